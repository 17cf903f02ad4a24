package curia_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"strconv"
	"strings"
	"time"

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

// This example changes a value that other programs change too. For a counter,
// [curia.Client.Add] needs only one call.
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

// This example counts an order exactly once, also after an unknown outcome.
func ExampleClient_Add() {
	ctx := context.Background()
	client := connect(ctx)
	defer client.Close()
	defer client.DeleteTree(ctx, "shop/")

	count := func(order string) error {
		for {
			// The marker must outlive all attempts.
			_, err := client.Do(ctx,
				curia.OpCAS("shop/counted/"+order, nil, 0).WithTTL(time.Hour),
				curia.OpAdd("shop/orders", 1),
			)
			switch {
			case errors.Is(err, curia.ErrConflict):
				return nil // an earlier attempt has counted it
			case ctx.Err() != nil, !errors.Is(err, curia.ErrOutcomeUnknown) && !errors.Is(err, curia.ErrUnavailable):
				return err
			}
			time.Sleep(100 * time.Millisecond)
		}
	}
	if err := errors.Join(count("17"), count("17")); err != nil {
		log.Fatal(err)
	}
	fmt.Println(client.Add(ctx, "shop/orders", 0))
	// Output: 1 <nil>
}

// This example stores files within a quota of 100 bytes.
func ExampleOpAdd() {
	ctx := context.Background()
	client := connect(ctx)
	defer client.Close()
	defer client.DeleteTree(ctx, "ann/")

	for _, name := range []string{"a", "b"} {
		result, err := client.Do(ctx,
			curia.OpAdd("ann/used", 60).WithMax(100),
			curia.OpPut("ann/files/"+name, make([]byte, 60)),
		)
		switch {
		case err == nil:
			fmt.Println(result.Ops[0].Number(), "bytes are used")
		case errors.Is(err, curia.ErrOutOfBounds):
			fmt.Println(name, "does not fit")
		default:
			log.Fatal(err)
		}
	}
	// Output:
	// 60 bytes are used
	// b does not fit
}

// This example fills a queue, and takes its head until it is empty.
func ExampleClient_Append() {
	ctx := context.Background()
	client := connect(ctx)
	defer client.Close()

	for _, job := range []string{"build", "test"} {
		if _, err := client.Append(ctx, "queue/", []byte(job)); err != nil {
			log.Fatal(err)
		}
	}
	for {
		page, err := client.Page(ctx, "queue/", curia.Range{Limit: 1})
		if err != nil {
			log.Fatal(err)
		}
		if len(page.Entries) == 0 {
			break
		}
		head := page.Entries[0]
		_, err = client.Txn(ctx, curia.OpTake(head.Key, head.ModifyIndex))
		if err == nil {
			fmt.Printf("%s\n", head.Value)
		} else if !errors.Is(err, curia.ErrConflict) { // else another worker was faster
			log.Fatal(err)
		}
	}
	// Output:
	// build
	// test
}

// This example reads many keys, and then follows them until it has its own write.
func ExampleClient_Scan() {
	ctx := context.Background()
	client := connect(ctx)
	defer client.Close()
	defer client.DeleteTree(ctx, "routes/")
	if err := client.Put(ctx, "routes/a", nil); err != nil {
		log.Fatal(err)
	}

	scan := client.Scan(ctx, "routes/", curia.Range{})
	for entry, err := range scan.All() {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("has", entry.Key)
	}
	renamed, err := client.Do(ctx, curia.OpDelete("routes/a"), curia.OpPut("routes/b", nil))
	if err != nil {
		log.Fatal(err)
	}
	for event, err := range client.Watch(ctx, "routes/", curia.WatchAfter(scan.Cursor())) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(event.Kind, event.Entry.Key, event.Last)
		if client.Reached(event.Cursor, "routes/b", renamed.Index) {
			break
		}
	}
	// Output:
	// has routes/a
	// delete routes/a false
	// put routes/b true
}
