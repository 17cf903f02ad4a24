package curia_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"strconv"
	"strings"

	"curia"
)

func Example() {
	ctx := context.Background()
	config, err := curia.ConfigFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	client, err := curia.Dial(ctx, config)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	if err := client.Put(ctx, "app/greeting", []byte("hello")); err != nil {
		log.Fatal(err)
	}
	entry, err := client.Get(ctx, "app/greeting")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s = %s\n", entry.Key, entry.Value)
	// Output: app/greeting = hello
}

// connect returns a client, as in the package's example.
func connect(ctx context.Context) *curia.Client {
	config, err := curia.ConfigFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	client, err := curia.Dial(ctx, config)
	if err != nil {
		log.Fatal(err)
	}
	return client
}

// This example increments a counter that other programs increment too.
func ExampleClient_CAS() {
	ctx := context.Background()
	client := connect(ctx)
	defer client.Close()
	defer client.Delete(ctx, "app/visits")

	for {
		// A missing key has the index 0, with which CAS creates it.
		entry, err := client.Get(ctx, "app/visits")
		if err != nil && !errors.Is(err, curia.ErrNotFound) {
			log.Fatal(err)
		}
		visits, _ := strconv.Atoi(string(entry.Value))
		err = client.CAS(ctx, "app/visits", []byte(strconv.Itoa(visits+1)), entry.ModifyIndex)
		switch {
		case err == nil:
			fmt.Println("visit", visits+1)
			return
		case errors.Is(err, curia.ErrConflict):
			continue // another program was faster
		case errors.Is(err, curia.ErrOutcomeUnknown):
			log.Fatal("the visit may have been counted: ", err)
		default:
			log.Fatal("the visit was not counted: ", err)
		}
	}
	// Output: visit 1
}

// This example creates a job, unless it exists.
func ExampleClient_Txn() {
	ctx := context.Background()
	client := connect(ctx)
	defer client.Close()
	defer client.DeleteTree(ctx, "jobs/17/")

	for range 2 {
		_, err := client.Txn(ctx,
			curia.OpCheck("jobs/17/state", 0),
			curia.OpPut("jobs/17/state", []byte("queued")),
			curia.OpPut("jobs/17/input", []byte("report.csv")),
		)
		var failure *curia.TxnError
		switch {
		case err == nil:
			fmt.Println("created")
		case errors.As(err, &failure):
			fmt.Println("operation", failure.Failed[0].Op, "has failed")
		default:
			log.Fatal(err)
		}
	}
	// Output:
	// created
	// operation 0 has failed
}

// This example keeps a copy of the keys with a prefix.
func ExampleClient_Watch() {
	ctx := context.Background()
	client := connect(ctx)
	defer client.Close()
	go client.Put(ctx, "settings/color", []byte("green"))

	settings := make(map[string]string)
	for event, err := range client.Watch(ctx, "settings/") {
		if err != nil {
			log.Fatal(err)
		}
		switch event.Kind {
		case curia.EventState:
			clear(settings)
			for _, entry := range event.Entries {
				settings[entry.Key] = string(entry.Value)
			}
		case curia.EventPut:
			settings[event.Entry.Key] = string(event.Entry.Value)
		case curia.EventDelete:
			delete(settings, event.Entry.Key)
		case curia.EventDeleteTree:
			maps.DeleteFunc(settings, func(key, _ string) bool { return strings.HasPrefix(key, event.Entry.Key) })
		}
		if color, ok := settings["settings/color"]; ok {
			fmt.Println(color)
			break
		}
	}
	// Output: green
}
