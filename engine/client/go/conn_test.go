package curia

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"curia/internal/wire"
)

func put(key string) wire.Request { return wire.Request{Method: wire.Write, Op: wire.Op{Key: key}} }
func get(key string) wire.Request { return wire.Request{Method: wire.Get, Op: wire.Op{Key: key}} }

// awaitQueued waits until a call is queued on the connection of client.
func awaitQueued(t *testing.T, client *Client, key string) {
	t.Helper()
	c := client.pool.lanes[0].usable()
	for deadline := time.Now().Add(waitMax); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		c.mu.Lock()
		isQueued := c.queue.last != nil && c.queue.last.req.Key() == key
		c.mu.Unlock()
		if isQueued {
			return
		}
	}
	t.Fatalf("%q is not queued", key)
}

// fill sends as many writes as may be in flight, and returns the last ID.
func fill(client *Client, conn *mockConn) (id uint64) {
	for range callsInFlightMax {
		asyncPut(context.Background(), client, "filler")
	}
	for range callsInFlightMax {
		id = conn.expect(wire.KindPropose).ID
	}
	return id
}

func TestFailureKinds(t *testing.T) {
	for kind, want := range map[wire.FailureKind]struct{ read, write error }{
		wire.Busy:           {ErrUnavailable, ErrUnavailable},
		wire.Invalid:        {ErrRefused, ErrRefused},
		wire.DiskFull:       {ErrRefused, ErrRefused},
		wire.SpansShards:    {ErrRefused, ErrRefused},
		wire.Refused:        {ErrRefused, ErrRefused},
		wire.TooLarge:       {ErrTooLarge, ErrTooLarge},
		wire.Forbidden:      {ErrPermission, ErrPermission},
		wire.OutcomeUnknown: {ErrUnavailable, ErrOutcomeUnknown},
		wire.Internal:       {ErrUnavailable, ErrOutcomeUnknown},
		99:                  {ErrUnavailable, ErrOutcomeUnknown},
	} {
		t.Run(fmt.Sprint(kind), func(t *testing.T) {
			client, _, conn := dialMock(t, Config{})
			write := asyncPut(t.Context(), client, "a")
			writeID := conn.expectRequest(put("a"))
			read := asyncGet(t.Context(), client, "a")
			conn.fail(conn.expectRequest(get("a")), kind)
			conn.fail(writeID, kind)
			checkError(t, read, want.read)
			checkError(t, write, want.write)
		})
	}
}

func TestLostConnection(t *testing.T) {
	client, agent, conn := dialMock(t, Config{})
	write := asyncPut(t.Context(), client, "a")
	conn.expectRequest(put("a"))
	var list []Entry
	read := async(func() (err error) {
		list, err = client.List(t.Context(), "")
		return err
	})
	piece := rows("void")
	piece.More = true
	conn.reply(conn.expect(wire.KindQuery).ID, piece)
	conn.Close()
	checkError(t, write, ErrOutcomeUnknown)

	conn = agent.accept()
	conn.reply(conn.expect(wire.KindQuery).ID, rows("a"))
	checkError(t, read, nil)
	if len(list) != 1 || list[0].Key != "a" {
		t.Errorf("got %+v, want only the second reply", list)
	}
	client.Close()
	conn.expectClose()
}

func TestUnsentWrite(t *testing.T) {
	client, agent, conn := dialMock(t, Config{})
	id := fill(client, conn)

	ctx, cancel := context.WithCancel(t.Context())
	abandoned := asyncPut(ctx, client, "abandoned")
	awaitQueued(t, client, "abandoned")
	asyncPut(t.Context(), client, "next")
	awaitQueued(t, client, "next")
	cancel()
	checkError(t, abandoned, context.Canceled)
	conn.reply(id, written)
	conn.expectRequest(put("next"))

	moved := asyncPut(t.Context(), client, "moved")
	awaitQueued(t, client, "moved")
	conn.Close()
	conn = agent.accept()
	conn.reply(conn.expectRequest(put("moved")), written)
	checkError(t, moved, nil)
}

func TestBytesInFlight(t *testing.T) {
	client, _, conn := dialMock(t, Config{})
	value := make([]byte, 700<<10)
	var id uint64
	for range bytesInFlightMax / len(value) {
		go client.Put(t.Context(), "filler", value)
		id = conn.expect(wire.KindPropose).ID
	}
	go client.Put(t.Context(), "waits", value)
	awaitQueued(t, client, "waits")
	conn.reply(id, written)
	conn.expect(wire.KindPropose)
}

func TestBlockingQueriesDoNotCount(t *testing.T) {
	client, _, conn := dialMock(t, Config{})
	for range 2 {
		go client.do(t.Context(), &wire.Request{Method: wire.List, WaitIndex: 1, WaitMs: 1}, anyCluster)
		conn.expect(wire.KindQuery)
	}
	fill(client, conn)
}

func TestContextEndsAfterSending(t *testing.T) {
	client, _, conn := dialMock(t, Config{})
	ctx, cancel := context.WithCancel(t.Context())
	write := asyncPut(ctx, client, "a")
	writeID := conn.expectRequest(put("a"))
	read := asyncGet(ctx, client, "a")
	readID := conn.expectRequest(get("a"))
	cancel()
	checkError(t, write, ErrOutcomeUnknown, context.Canceled)
	checkError(t, read, context.Canceled)
	if got := conn.expect(wire.KindCancel).ID; got != readID {
		t.Errorf("request %d is cancelled, want %d", got, readID)
	}
	checkError(t, asyncPut(ctx, client, "too late"), context.Canceled)

	// Late replies must not reach a later call.
	read = asyncGet(t.Context(), client, "b")
	id := conn.expectRequest(get("b"))
	conn.reply(writeID, written)
	conn.reply(readID, rows("a"))
	conn.reply(id, rows())
	checkError(t, read, ErrNotFound)
}

func TestRefusedWriteMovesAndSentWritesAreAwaited(t *testing.T) {
	for _, kind := range []wire.FailureKind{wire.NotLeader, wire.NotMember, wire.ShuttingDown, wire.NoLeader} {
		other := newMockAgent(t)
		client, _, old := dialMock(t, Config{Addresses: []string{other.URL}})
		slow := asyncPut(t.Context(), client, "slow")
		slowID := old.expectRequest(put("slow"))
		refused := asyncPut(t.Context(), client, "refused")
		old.fail(old.expectRequest(put("refused")), kind)

		conn := other.accept()
		conn.reply(conn.expectRequest(put("refused")), written)
		checkError(t, refused, nil)
		old.reply(slowID, written)
		checkError(t, slow, nil)
		old.expectClose()
	}
}

func TestCloseWithCallsInFlight(t *testing.T) {
	client, _, conn := dialMock(t, Config{})
	write := asyncPut(t.Context(), client, "a")
	conn.expectRequest(put("a"))
	read := asyncGet(t.Context(), client, "a")
	conn.expectRequest(get("a"))
	client.Close()
	checkError(t, write, ErrOutcomeUnknown, ErrClosed)
	checkError(t, read, ErrClosed)
	conn.expectClose()
}

func TestPiecesAreJoined(t *testing.T) {
	client, _, conn := dialMock(t, Config{})
	var keys string
	listed := async(func() error {
		entries, err := client.List(t.Context(), "")
		for _, entry := range entries {
			keys += entry.Key
		}
		return err
	})
	id := conn.expectRequest(wire.Request{Method: wire.List})
	for i, piece := range []wire.Reply{rows("a", "b"), rows(), rows("c"), rows("d")} {
		piece.More = i < 3
		conn.reply(id, piece)
	}
	if err := receive(t, listed); err != nil || keys != "abcd" {
		t.Errorf("got %q, %v", keys, err)
	}
}

func TestFailureVoidsPieces(t *testing.T) {
	client, _, conn := dialMock(t, Config{})
	read := asyncGet(t.Context(), client, "a")
	id, piece := conn.expectRequest(get("a")), rows("a")
	piece.More = true
	conn.reply(id, piece)
	conn.fail(id, wire.Busy)
	checkError(t, read, ErrUnavailable)
}

func TestDamagedReply(t *testing.T) {
	empty := func(kind wire.Kind, id uint64) []byte {
		return wire.AppendFrame(nil, wire.Header{Kind: kind, ID: id}, nil)
	}
	for name, send := range map[string]func(c *mockConn, id uint64){
		"no frame":   func(c *mockConn, _ uint64) { c.Write([]byte(strings.Repeat("x", 32))) },
		"no payload": func(c *mockConn, id uint64) { c.Write(empty(wire.KindReply, id)) },
		"no reply":   func(c *mockConn, id uint64) { c.Write(empty(wire.KindHello, id)) },
		"wrong body": func(c *mockConn, id uint64) { c.reply(id, written) },
		"too long": func(c *mockConn, id uint64) {
			frame := empty(wire.KindReply, id)
			frame[19] = 0xff
			c.Write(frame)
		},
	} {
		t.Run(name, func(t *testing.T) {
			client, agent, conn := dialMock(t, Config{})
			write := asyncPut(t.Context(), client, "a")
			conn.expectRequest(put("a"))
			read := asyncGet(t.Context(), client, "a")
			send(conn, conn.expectRequest(get("a")))
			checkError(t, read, ErrUnavailable, wire.ErrDamaged)
			checkError(t, write, ErrOutcomeUnknown, wire.ErrDamaged)

			write = asyncPut(t.Context(), client, "b")
			conn = agent.accept()
			conn.reply(conn.expectRequest(put("b")), written)
			checkError(t, write, nil)
		})
	}
}

func TestSilentAgent(t *testing.T) {
	t.Parallel()
	client, _, conn := dialMock(t, Config{Timeout: 4 * time.Second})
	write := asyncPut(t.Context(), client, "a")
	conn.expectRequest(put("a"))
	// Together these take longer than the agent may be silent.
	for range 6 {
		conn.reply(conn.expectRequest(wire.Request{Method: wire.Status}), status(true))
	}
	conn.expect(wire.KindQuery)
	checkError(t, write, ErrOutcomeUnknown)
	conn.expectClose()
}

func TestIdleConnectionIsKeptAlive(t *testing.T) {
	agent := newMockAgent(t)
	p, err := newPool(Config{Addresses: []string{agent.URL}, Timeout: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	defer p.close()
	p.keepAlive = time.Millisecond
	if err := p.open(t.Context()); err != nil {
		t.Fatal(err)
	}
	conn := agent.accept()
	for range 20 {
		conn.expectRequest(wire.Request{Method: wire.Status})
	}
}

func TestOverlongHandshake(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Long", strings.Repeat("x", handshakeBytesMax))
		w.WriteHeader(http.StatusForbidden)
	}))
	defer server.Close()
	p, err := newPool(Config{Addresses: []string{server.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer p.close()
	targets, _ := p.resolve(&p.addresses[0])
	if _, err := newLane(p, wire.ClientHello{}).dial(t.Context(), targets[0]); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v, want the end of the input", err)
	}
}

func TestIndexOfAFormerCluster(t *testing.T) {
	client, agent, conn := dialMock(t, Config{})
	agent.hello.Store(&wire.ServerHello{ClusterID: "second", Shards: 1})
	cas := async(func() error { return client.CAS(t.Context(), "a", nil, 7) })
	conn.fail(conn.expect(wire.KindPropose).ID, wire.NotMember)
	checkError(t, cas, ErrConflict)
	client.Close()
	agent.accept().expectClose()
}

func TestLanes(t *testing.T) {
	agent := newMockAgent(t)
	agent.hello.Store(&wire.ServerHello{Shards: 4, Lanes: 2})
	client := agent.dial(Config{Token: "secret"})
	agent.accept().expectClose()
	for key, shard := range map[string]uint16{"a/b": 3, "service/web": 2} {
		asyncPut(t.Context(), client, key)
		conn := agent.accept()
		want := wire.ClientHello{Token: "secret", Lane: shard % 2, Lanes: 2}
		if got := conn.expect(wire.KindPropose).Shard; got != shard || conn.hello != want {
			t.Errorf("%s: got the shard %d after %+v, want %d after %+v", key, got, conn.hello, shard, want)
		}
	}
}

func TestUpgradeThroughAProxy(t *testing.T) {
	agent := newMockAgent(t)
	agent.URL = strings.Replace(agent.URL, "://", "://user:p%40ss@", 1) + "/consul/"
	agent.dial(Config{})
	req := agent.accept().upgrade
	user, password, _ := req.BasicAuth()
	if got := fmt.Sprintln(req.URL, req.Header["Upgrade"], user, password); got != "/consul/v1/native [curia-native] user p@ss\n" {
		t.Errorf("got %q", got)
	}
}

func TestDialFailures(t *testing.T) {
	for status, want := range map[int]error{
		403: ErrRefused, 404: ErrRefused, 426: ErrRefused, 501: ErrRefused, 429: ErrUnavailable, 503: ErrUnavailable,
	} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			t.Parallel()
			var attempts atomic.Int32
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				attempts.Add(1)
				http.Error(w, "the reason", status)
			}))
			defer server.Close()
			config := Config{Addresses: []string{server.URL}, Timeout: waitMax}
			if want == ErrUnavailable {
				config.Timeout = time.Second
			}
			_, err := Dial(t.Context(), config)
			if !errors.Is(err, want) || want == ErrRefused && !strings.Contains(err.Error(), "the reason") {
				t.Errorf("got %v, want %v with the reason", err, want)
			}
			if n := attempts.Load(); n > 12 {
				t.Errorf("%d attempts within a second", n)
			}
		})
	}
}

func TestContextEndsWithoutAnAgent(t *testing.T) {
	client, agent, conn := dialMock(t, Config{})
	agent.Close()
	ctx, cancel := context.WithCancel(t.Context())
	write := asyncPut(ctx, client, "a")
	conn.fail(conn.expectRequest(put("a")), wire.NotLeader)
	conn.expectClose()
	cancel()
	if err := receive(t, write); !errors.Is(err, context.Canceled) || errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("got %v, want a known outcome and the context's error", err)
	}
}
