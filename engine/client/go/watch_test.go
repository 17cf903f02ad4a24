package curia

import (
	"fmt"
	"testing"

	"curia/internal/wire"
)

// startWatch returns the events of a watch, as text.
func startWatch(t *testing.T, client *Client, prefix string) <-chan string {
	events := make(chan string, 100)
	go func() {
		for event, err := range client.Watch(t.Context(), prefix) {
			text := fmt.Sprint(event.Kind, " ", event.Entry.Key)
			for _, entry := range event.Entries {
				text += entry.Key
			}
			if err != nil {
				text = err.Error()
			}
			events <- text
		}
	}()
	return events
}

func checkEvent(t *testing.T, events <-chan string, want string) {
	t.Helper()
	if got := receive(t, events); got != want {
		t.Fatalf("got the event %q, want %q", got, want)
	}
}

func changes(index uint64, c wire.Changes) wire.Reply {
	return wire.Reply{Index: index, Body: wire.BodyChanges, Changes: &c}
}

// serveState answers the three queries for the state of "w/", at index 10.
func (c *mockConn) serveState(originBefore, originAfter uint64, key string) {
	c.t.Helper()
	state := rows(key)
	state.Index = 10
	prefix := wire.Op{Key: "w/"}
	c.reply(c.expectRequest(wire.Request{Method: wire.WatchNow, Op: prefix}), changes(9, wire.Changes{Origin: originBefore}))
	c.reply(c.expectRequest(wire.Request{Method: wire.WatchRows, Op: prefix}), state)
	c.reply(c.expectRequest(wire.Request{Method: wire.WatchNow, Op: prefix}), changes(11, wire.Changes{Origin: originAfter}))
}

func (c *mockConn) expectCursor(cursor wire.Cursor) uint64 {
	c.t.Helper()
	return c.expectRequest(wire.Request{
		Method: wire.WatchCursor, Op: wire.Op{Key: "w/"}, Cursor: cursor, WaitIndex: 1, WaitMs: watchWaitMs,
	})
}

func TestWatchResumesInsideATransaction(t *testing.T) {
	client, agent, conn := dialMock(t, Config{})
	events := startWatch(t, client, "w/")
	conn.serveState(1, 2, "of an unknown origin")
	conn.serveState(2, 2, "w/a")
	checkEvent(t, events, "state w/a")

	inside := wire.Cursor{Index: 12, Position: 1}
	first := wire.Changes{Origin: 2, Next: inside, Changes: []wire.Change{{Row: wire.Row{Key: "w/b"}}}}
	conn.reply(conn.expectCursor(wire.After(10)), changes(12, first))
	checkEvent(t, events, "put w/b")
	conn.fail(conn.expectCursor(inside), wire.Busy)
	conn.expectCursor(inside)
	conn.Close()
	agent.accept().expectCursor(inside)
}

// Under a rate limit, three requests in a row may never pass.
func TestWatchRepeatsOnlyTheFailedRequest(t *testing.T) {
	client, _, conn := dialMock(t, Config{})
	events := startWatch(t, client, "w/")
	for _, method := range []wire.Method{wire.WatchNow, wire.WatchRows, wire.WatchNow} {
		req, reply := wire.Request{Method: method, Op: wire.Op{Key: "w/"}}, rows("w/a")
		if method == wire.WatchNow {
			reply = changes(0, wire.Changes{Origin: 1})
		}
		conn.fail(conn.expectRequest(req), wire.Busy)
		conn.reply(conn.expectRequest(req), reply)
	}
	checkEvent(t, events, "state w/a")
}

func TestWatchEndsAfterRepeatedDamage(t *testing.T) {
	client, agent, conn := dialMock(t, Config{})
	done := async(func() (last error) {
		for _, err := range client.Watch(t.Context(), "w/") {
			last = err
		}
		return last
	})
	conn.serveState(1, 1, "w/a")
	for i := range damagedRepliesMax {
		if i > 0 {
			conn = agent.accept()
		}
		conn.reply(conn.expectCursor(wire.After(10)), written)
	}
	checkError(t, done, ErrUnavailable, wire.ErrDamaged)
}

func TestWatchStartsAgain(t *testing.T) {
	void := []wire.Change{{Row: wire.Row{Key: "w/void"}}}
	for name, reply := range map[string]wire.Reply{
		"gone":       changes(20, wire.Changes{Origin: 1, Gone: true}),
		"new origin": changes(20, wire.Changes{Origin: 2, Changes: void}),
		"cut log":    changes(9, wire.Changes{Origin: 1, Changes: void}),
	} {
		t.Run(name, func(t *testing.T) {
			client, _, conn := dialMock(t, Config{})
			events := startWatch(t, client, "w/")
			conn.serveState(1, 1, "w/old")
			checkEvent(t, events, "state w/old")
			conn.reply(conn.expectCursor(wire.After(10)), reply)
			conn.serveState(2, 2, "w/new")
			checkEvent(t, events, "state w/new")
		})
	}
}

func TestWatchStartsAgainInANewCluster(t *testing.T) {
	client, agent, conn := dialMock(t, Config{})
	events := startWatch(t, client, "w/")
	conn.serveState(1, 1, "w/old")
	checkEvent(t, events, "state w/old")
	agent.hello.Store(&wire.ServerHello{ClusterID: "second", Shards: 1})
	conn.Close()
	agent.accept().serveState(1, 1, "w/new")
	checkEvent(t, events, "state w/new")
}

func TestWatchAcrossShardsSkipsOnlyAnUnchangedListing(t *testing.T) {
	agent := newMockAgent(t)
	agent.hello.Store(&wire.ServerHello{Shards: 4})
	events := startWatch(t, agent.dial(Config{}), "")
	conn := agent.accept()
	req := wire.Request{Method: wire.List}
	for _, listing := range []struct {
		index uint64
		key   string
	}{{5, "a"}, {5, "a"}, {5, "b"}, {6, "b"}} {
		reply := rows(listing.key)
		reply.Index = listing.index
		conn.reply(conn.expectRequest(req), reply)
		req.WaitIndex, req.WaitMs = listing.index, watchWaitMs
	}
	for _, want := range []string{"state a", "state b", "state b"} {
		checkEvent(t, events, want)
	}
}
