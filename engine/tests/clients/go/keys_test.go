// Tests of keys, transactions, watches and locks.

package clients

import (
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/hashicorp/consul/api/watch"
)

func statusOf(err error) int {
	if status, ok := errors.AsType[api.StatusError](err); ok {
		return status.Code
	}
	return 0
}

func receive[T any](t *testing.T, what string, values <-chan T) T {
	t.Helper()
	select {
	case value := <-values:
		return value
	case <-time.After(timeout):
		t.Fatalf("%s does not arrive", what)
		panic("unreachable")
	}
}

// runWatch runs one of the client's watch plans until the test ends, and returns its results.
func runWatch[T any](t *testing.T, token string, parameters map[string]any) <-chan T {
	plan := must(watch.Parse(parameters))
	results := make(chan T, 100)
	plan.Token = token
	plan.Handler = func(_ uint64, result any) { results <- result.(T) }
	go plan.Run(agentHost + ":8500")
	t.Cleanup(plan.Stop)
	return results
}

func TestKeysAndTransactions(t *testing.T) {
	client := connect(newToken(t, `key_prefix "keys/" { policy = "write" }`))
	kv := client.KV()
	must(kv.Put(&api.KVPair{Key: "keys/a b/ü", Value: []byte{0, 255}, Flags: 7}, nil))
	pair := mustRead(kv.Get("keys/a b/ü", &api.QueryOptions{RequireConsistent: true}))
	equal(t, "value", string(pair.Value), "\x00\xff")
	equal(t, "flags", pair.Flags, 7)
	pair.Value = []byte("new")
	equal(t, "first check-and-set", mustRead(kv.CAS(pair, nil)), true)
	equal(t, "second check-and-set", mustRead(kv.CAS(pair, nil)), false)

	operations := api.TxnOps{
		{KV: &api.KVTxnOp{Verb: api.KVCheckNotExists, Key: "keys/b"}},
		{KV: &api.KVTxnOp{Verb: api.KVSet, Key: "keys/b", Value: []byte("1")}},
	}
	for _, want := range []bool{true, false} {
		isCommitted, response, _, err := client.Txn().Txn(operations, nil)
		check(err)
		equal(t, "committed", isCommitted, want)
		equal(t, "has errors", len(response.Errors) > 0, !want)
	}

	must(admin.KV().Put(&api.KVPair{Key: "secret"}, nil))
	_, _, err := kv.Get("secret", nil)
	equal(t, "status of a forbidden key", statusOf(err), http.StatusForbidden)
	pairs, meta, err := kv.List("", nil)
	check(err)
	equal(t, "visible keys", len(pairs), 2)
	equal(t, "filtered", meta.ResultsFilteredByACLs, true)
}

func TestLockAndWatchOutlastTheLeader(t *testing.T) {
	token := newToken(t, `
		key_prefix "job/" { policy = "write" }
		session_prefix "" { policy = "write" }`)
	client := connect(token)
	changes := runWatch[api.KVPairs](t, token, map[string]any{"type": "keyprefix", "prefix": "job/state/"})
	equal(t, "keys at first", len(receive(t, "the first result", changes)), 0)

	holder := must(client.LockKey("job/lock"))
	lost := must(holder.Lock(nil))
	rival := must(client.LockOpts(&api.LockOptions{Key: "job/lock", LockTryOnce: true, LockWaitTime: time.Second}))
	killLeader(t)
	// A write that was on its way to the leader has an unknown outcome.
	waitFor("a write succeeds", timeout, func() bool {
		_, err := client.KV().Put(&api.KVPair{Key: "job/state/step", Value: []byte("2")}, nil)
		return err == nil
	})
	equal(t, "watched value", string(receive(t, "the change", changes)[0].Value), "2")
	equal(t, "the rival gives up", must(rival.Lock(nil)) == nil, true)
	select {
	case <-lost:
		t.Fatal("the holder has lost its lock")
	default:
	}
	check(holder.Unlock())
	equal(t, "the rival gets the lock", must(rival.Lock(nil)) != nil, true)
	check(rival.Unlock())
}

func TestSemaphoreAdmitsItsLimit(t *testing.T) {
	client := connect(newToken(t, `
		key_prefix "slots/" { policy = "write" }
		session_prefix "" { policy = "write" }`))
	for _, want := range []bool{true, true, false} {
		options := &api.SemaphoreOptions{Prefix: "slots/a", Limit: 2, SemaphoreTryOnce: !want, SemaphoreWaitTime: time.Second}
		semaphore := must(client.SemaphoreOpts(options))
		equal(t, "admitted", must(semaphore.Acquire(nil)) != nil, want)
	}
}
