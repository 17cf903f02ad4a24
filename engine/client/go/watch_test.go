package curia

import (
	"strings"
	"testing"
	"time"

	"curia/internal/wire"
)

// startWatch returns the events of a watch, as "KIND KEYS CURSOR". Origins are
// those of the replies, without their leading zeros.
func startWatch(t *testing.T, client *Client, prefix string, options ...WatchOption) <-chan string {
	events := make(chan string, 100)
	var w watch
	for _, option := range options {
		option(&w)
	}
	go func() {
		for event, err := range client.Watch(t.Context(), prefix, options...) {
			words := []string{event.Kind.String(), event.Entry.Key}
			for _, entry := range event.Entries {
				words = append(words, entry.Key)
			}
			if event.Last {
				words = append(words, "@"+strings.ReplaceAll(string(xorKeys(event.Cursor, prefix, w.isExact)), zeros, ""))
			}
			if err != nil {
				words = []string{err.Error()}
			}
			select {
			case events <- strings.Join(strings.Fields(strings.Join(words, " ")), " "):
			case <-t.Context().Done():
			}
		}
	}()
	return events
}

// xorKeys adds the watched keys to the origins of a cursor, or removes them.
func xorKeys(cursor Cursor, prefix string, isExact bool) Cursor {
	places, _ := cursor.places()
	for i := range places {
		places[i].origin ^= wire.WatchedKeys(prefix, isExact)
	}
	return cursorOf(places)
}

// zeros precede an origin of one digit.
const zeros = "000000000000000"

func checkEvent(t *testing.T, events <-chan string, want string) {
	t.Helper()
	if got := receive(t, events); got != want {
		t.Fatalf("got the event %q, want %q", got, want)
	}
}

func changes(index uint64, c wire.Changes) wire.Reply {
	return wire.Reply{Index: index, KnownLeader: true, Body: wire.BodyChanges, Changes: &c}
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

const hourMs = 3_600_000

// fromCursor returns the query for the changes of "w/".
func fromCursor(cursor wire.Cursor, waits bool) wire.Request {
	req := wire.Request{Method: wire.WatchCursor, Op: wire.Op{Key: "w/"}, Cursor: cursor}
	if waits {
		req.WaitIndex, req.WaitMs = 1, hourMs
	}
	return req
}

func (c *mockConn) expectCursor(cursor wire.Cursor, waits bool) uint64 {
	c.t.Helper()
	return c.expectRequest(fromCursor(cursor, waits))
}

func change(op wire.ChangeOp, index uint64, key string) wire.Change {
	return wire.Change{Op: op, Index: index, Row: wire.Row{Key: key}}
}

// upTo returns a reply of the origin 1. It has caught up unless next is inside
// a transaction.
func upTo(next wire.Cursor, list ...wire.Change) wire.Reply {
	return changes(next.Index, wire.Changes{Origin: 1, Next: next, CaughtUp: next.Passed(next.Index), Changes: list})
}

func TestWatchHoldsATransactionThroughAnOutage(t *testing.T) {
	client, agent, conn := dialMock(t, Config{})
	events := startWatch(t, client, "w/")
	conn.serveState(2, 1, "of an unknown origin")
	conn.serveState(1, 1, "w/a")
	checkEvent(t, events, "state w/a @1-10")

	inside := wire.Cursor{Index: 12, Position: 1}
	conn.reply(conn.expectCursor(wire.After(10), true), upTo(inside, change(0, 11, "w/b"), change(0, 12, "w/c")))
	checkEvent(t, events, "put w/b @1-11")
	conn.fail(conn.expectCursor(inside, false), wire.Busy)
	conn.expectCursor(inside, false)
	conn.Close()
	conn = agent.accept()
	further := wire.Cursor{Index: 12, Position: 2}
	conn.reply(conn.expectCursor(inside, false), upTo(further, change(wire.ChangeDelete, 12, "w/d")))
	id := conn.expectCursor(further, false)
	if len(events) > 0 {
		t.Fatalf("got the event %q of an incomplete transaction", <-events)
	}
	// The rest of the transaction is not for this watch.
	conn.reply(id, upTo(wire.After(15)))
	checkEvent(t, events, "put w/c")
	checkEvent(t, events, "delete w/d @1-12")
	conn.expectCursor(wire.After(15), true)
}

func TestWatchAfterAStoredCursor(t *testing.T) {
	// This one is of release 0.10, and names no keys.
	client, _, conn := dialMock(t, Config{})
	events := startWatch(t, client, "w/", WatchAfter(zeros+"1-41.7"), WatchProgress())
	conn.reply(conn.expectCursor(wire.Cursor{Index: 41, Position: 7}, false), upTo(wire.After(50)))
	checkEvent(t, events, "progress @1-50")
	conn.reply(conn.expectCursor(wire.After(50), true), upTo(wire.After(51))) // too soon for an event
	conn.reply(conn.expectCursor(wire.After(51), true), upTo(wire.After(52), change(0, 52, "w/a")))
	checkEvent(t, events, "put w/a @1-52")

	client, _, conn = dialMock(t, Config{})
	events = startWatch(t, client, "w/", WatchAfter(zeros+"1-41,"+zeros+"2-41"))
	conn.serveState(1, 1, "w/a")
	checkEvent(t, events, "state w/a @1-10")
}

func TestCursorNamesTheWatchedKeys(t *testing.T) {
	// The Rust client and the HTTP stream compute the same origins.
	for isExact, want := range map[bool]Cursor{false: "7c710dc20f9d1091-1", true: "74efed567721c8b8-1"} {
		if got := xorKeys(zeros+"7-1", "app/", isExact); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	client, _, conn := dialMock(t, Config{})
	events := startWatch(t, client, "w/", WatchAfter(xorKeys(zeros+"1-41", "w/a/", false)))
	conn.reply(conn.expectCursor(wire.After(41), false), upTo(wire.After(42), change(0, 42, "w/a/2")))
	conn.serveState(1, 1, "w/b")
	checkEvent(t, events, "state w/b @1-10")
}

func TestCursorText(t *testing.T) {
	const one = "00c0ffee00000001-57"
	for _, text := range []string{one, one + ".2", one + ".0", one + strings.Repeat(","+one, wire.ShardsMax-1)} {
		if places, ok := Cursor(text).places(); !ok || string(cursorOf(places)) != text {
			t.Errorf("%q is read as %v, %v", text, places, ok)
		}
	}
	client, _, _ := dialMock(t, Config{})
	for _, text := range []string{
		"57", "-57", "c0ffee-57", "00c0ffee00000001-", one + ",", one + ".", one + ".4294967295", one + ".4294967296",
		"00c0ffee00000001-+57", "00c0ffee00000001-057", strings.ToUpper(one), one + " ",
		"00c0ffee00000001-4611686018427387905", one + strings.Repeat(","+one, wire.ShardsMax),
	} {
		if got := receive(t, startWatch(t, client, "w/", WatchAfter(Cursor(text)))); !strings.Contains(got, "not the cursor") {
			t.Errorf("%q: got %q", text, got)
		}
	}
}

func TestReached(t *testing.T) {
	agent := newMockAgent(t)
	agent.hello.Store(&wire.ServerHello{Shards: 4})
	client := agent.dial(Config{})
	// The key is in shard 3.
	for text, want := range map[string]bool{
		"": false, "1-6": false, "1-7.3": false, "1-7": true, "1-8.1": true,
		"1-9,1-9,1-9,1-6": false, "1-1,1-1,1-1,1-7": true, "1-9,1-9": false,
	} {
		if got := client.Reached(Cursor(strings.ReplaceAll(text, "1-", zeros+"1-")), "a/b", 7); got != want {
			t.Errorf("%q: got %v", text, got)
		}
	}
}

func TestExactWatch(t *testing.T) {
	client, _, conn := dialMock(t, Config{})
	events := startWatch(t, client, "w/a", WatchExact())
	req := wire.Request{Op: wire.Op{Key: "w/a"}, Scope: wire.Scope{Exact: true}}
	state := rows()
	state.Index = 10
	for i, reply := range []wire.Reply{upTo(wire.After(10)), state, upTo(wire.After(10))} {
		req.Method = []wire.Method{wire.WatchNow, wire.WatchRows}[i%2]
		conn.reply(conn.expectRequest(req), reply)
	}
	checkEvent(t, events, "state @1-10")
	conn.reply(conn.expect(wire.KindQuery).ID, upTo(wire.After(14),
		change(wire.ChangeDeleteTree, 11, "w/a"), change(0, 12, "w/a"), change(wire.ChangeDeleteTree, 14, "w/a")))
	checkEvent(t, events, "put w/a @1-12")
	checkEvent(t, events, "delete w/a @1-14")
}

func TestWatchSaysThatItHasNoAnswer(t *testing.T) {
	client, _, conn := dialMock(t, Config{})
	client.pool.watchTimes.silence, client.pool.watchTimes.giveUp = 50*time.Millisecond, 20*time.Millisecond
	events := startWatch(t, client, "w/", WatchProgress())
	checkEvent(t, events, "no-leader @")
	conn.serveState(1, 1, "w/a")
	skipTo := func(want string) {
		t.Helper()
		for got := ""; got != want; {
			if got = receive(t, events); got != want && !strings.HasPrefix(got, "no-leader") {
				t.Fatalf("got the event %q, want %q", got, want)
			}
		}
	}
	skipTo("state w/a @1-10")
	// The waiting query may be given up before it is sent.
	want := fromCursor(wire.After(10), false)
	var id uint64
	for id == 0 {
		h, payload, err := wire.ReadFrame(conn.in)
		if err != nil {
			t.Fatal(err)
		}
		if string(payload) == string(want.AppendFrame(nil, 0, wire.Placement{})[32:]) {
			id = h.ID
		}
	}
	checkEvent(t, events, "no-leader @1-10")
	conn.reply(id, upTo(wire.After(12)))
	skipTo("progress @1-12")
}

func TestStaleWatchAtAServerThatIsBehind(t *testing.T) {
	client, _, conn := dialMock(t, Config{})
	events := startWatch(t, client.WithReadMode(Stale), "w/", WatchAfter(xorKeys(zeros+"1-41", "w/", false)), WatchProgress())
	req, reply := fromCursor(wire.After(41), false), upTo(wire.After(41))
	req.Mode, reply.Index, reply.KnownLeader = uint8(Stale), 30, false
	conn.reply(conn.expectRequest(req), reply)
	checkEvent(t, events, "no-leader @1-41")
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
	checkEvent(t, events, "state w/a @1-0")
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
		conn.reply(conn.expectCursor(wire.After(10), i == 0), written)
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
			checkEvent(t, events, "state w/old @1-10")
			inside := wire.Cursor{Index: 11, Position: 1}
			conn.reply(conn.expectCursor(wire.After(10), true), upTo(inside, change(0, 11, "w/held")))
			conn.reply(conn.expectCursor(inside, false), reply)
			conn.serveState(1, 1, "w/new")
			checkEvent(t, events, "state w/new @1-10")
			conn.reply(conn.expectCursor(wire.After(10), true), upTo(wire.After(11), change(0, 11, "w/a")))
			checkEvent(t, events, "put w/a @1-11")
		})
	}
}

func TestWatchStartsAgainInANewCluster(t *testing.T) {
	client, agent, conn := dialMock(t, Config{})
	events := startWatch(t, client, "w/")
	conn.serveState(1, 1, "w/old")
	checkEvent(t, events, "state w/old @1-10")
	agent.hello.Store(&wire.ServerHello{ClusterID: "second", Shards: 1})
	conn.Close()
	agent.accept().serveState(1, 1, "w/new")
	checkEvent(t, events, "state w/new @1-10")
}

func TestExactWatchOfAHiddenKey(t *testing.T) {
	client, _, conn := dialMock(t, Config{})
	done := async(func() error {
		for _, err := range client.Watch(t.Context(), "w/a", WatchExact()) {
			return err
		}
		return nil
	})
	conn.fail(conn.expect(wire.KindQuery).ID, wire.Forbidden)
	checkError(t, done, ErrRefused, ErrPermission)
}
