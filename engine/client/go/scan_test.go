package curia

import (
	"errors"
	"iter"
	"os"
	"strings"
	"testing"
	"time"

	"curia/internal/wire"
)

func piece(keys ...string) wire.Reply {
	reply := rows(keys...)
	reply.More = true
	return reply
}

// A pulledScan reads the entries of a scan one at a time.
type pulledScan struct {
	next func() (Entry, error, bool)
	stop func()
}

func pullScan(t *testing.T, client *Client) pulledScan {
	next, stop := iter.Pull2(client.Scan(t.Context(), "", Range{Reverse: true}).All())
	return pulledScan{next, stop}
}

// expect starts to read the next entry, which must have this key.
func (s pulledScan) expect(key string) <-chan error {
	return async(func() error {
		entry, err, _ := s.next()
		if err == nil && entry.Key != key {
			return errors.New("got the key " + entry.Key)
		}
		return err
	})
}

func TestScanMovesOnlyBeforeItsFirstEntry(t *testing.T) {
	client, agent, _ := dialMock(t, Config{})
	scan := pullScan(t, client)
	first := scan.expect("b")
	conn := agent.accept()
	conn.reply(conn.expect(wire.KindQuery).ID, piece())
	conn.Close()
	conn = agent.accept()
	conn.reply(conn.expect(wire.KindQuery).ID, piece("b"))
	checkError(t, first, nil)
	conn.Close()
	checkError(t, scan.expect("a"), ErrUnavailable)
	if _, _, ok := scan.next(); ok {
		t.Error("the scan goes on after its error")
	}
}

func TestPausedScanStopsOnlyItsOwnConnection(t *testing.T) {
	client, agent, shared := dialMock(t, Config{MaxResultBytes: 1000})
	scan := pullScan(t, client)
	key := strings.Repeat("k", 500<<10)
	first := scan.expect(key)
	conn := agent.accept()
	id := conn.expect(wire.KindQuery).ID
	conn.reply(id, piece(key))
	checkError(t, first, nil)

	// That is far more than the buffers of both sockets.
	const piecesMax = 200
	var err error
	for i := 0; i < piecesMax && err == nil; i++ {
		conn.SetWriteDeadline(time.Now().Add(200 * time.Millisecond))
		err = conn.reply(id, piece(key))
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("got %v, want a client that has stopped reading", err)
	}
	read := asyncGet(t.Context(), client, "a")
	shared.reply(shared.expectRequest(get("a")), rows("a"))
	checkError(t, read, nil)

	checkError(t, scan.expect(key), nil)
	scan.stop()
	for err = nil; err == nil; {
		_, _, err = wire.ReadFrame(conn.in)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the connection of the scan stays open")
	}
}

func TestScanHasNoCursorIfTheOriginChanges(t *testing.T) {
	client, agent, shared := dialMock(t, Config{})
	for origin, want := range map[uint64]Cursor{1: xorKeys(zeros+"1-10", "w/", false), 2: ""} {
		scan := client.Scan(t.Context(), "w/", Range{})
		done := async(func() (last error) {
			for _, err := range scan.All() {
				last = err
			}
			return last
		})
		req := wire.Request{Method: wire.WatchNow, Op: wire.Op{Key: "w/"}}
		shared.reply(shared.expectRequest(req), upTo(wire.After(9)))
		conn := agent.accept()
		conn.reply(conn.expect(wire.KindQuery).ID, wire.Reply{Index: 10, Body: wire.BodyRows, Rows: rows("w/a").Rows})
		shared.reply(shared.expectRequest(req), changes(11, wire.Changes{Origin: origin}))
		checkError(t, done, nil)
		if scan.Cursor() != want {
			t.Errorf("got the cursor %q, want %q", scan.Cursor(), want)
		}
	}
}
