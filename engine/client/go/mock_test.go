package curia

import (
	"bufio"
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"curia/internal/flat"
	"curia/internal/wire"
)

// waitMax is how long anything may take that must happen.
const waitMax = time.Minute

// A mockAgent accepts connections, whose requests the test then answers itself.
type mockAgent struct {
	*httptest.Server
	t     *testing.T
	hello atomic.Pointer[wire.ServerHello]
	conns chan *mockConn
}

func newMockAgent(t *testing.T) *mockAgent {
	a := &mockAgent{t: t, conns: make(chan *mockConn, 1000)}
	a.hello.Store(&wire.ServerHello{ClusterID: "first", Shards: 1})
	a.Server = httptest.NewServer(a)
	t.Cleanup(a.Close)
	return a
}

// dialMock returns a client, and the agent's end of its connection. The client
// sends no probes, unless config has a short Timeout.
func dialMock(t *testing.T, config Config) (*Client, *mockAgent, *mockConn) {
	t.Helper()
	agent := newMockAgent(t)
	client := agent.dial(config)
	return client, agent, agent.accept()
}

func (a *mockAgent) dial(config Config) *Client {
	a.t.Helper()
	if config.Timeout == 0 {
		config.Timeout = time.Hour
	}
	config.Addresses = append([]string{a.URL}, config.Addresses...)
	p, err := newPool(config)
	if err != nil {
		a.t.Fatal(err)
	}
	p.stagger = time.Hour // so that a slow start does not skip the agent
	client, err := p.connect(a.t.Context())
	if err != nil {
		a.t.Fatal(err)
	}
	a.t.Cleanup(func() { client.Close() })
	client.pool.watchTimes = watchTimes{wait: time.Hour, giveUp: time.Hour, silence: time.Hour, progress: time.Hour}
	return client
}

func (a *mockAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	conn := upgradeMock(a.t, w, r, a.hello.Load())
	if conn == nil {
		return
	}
	if h, _, err := wire.ReadFrame(conn.in); err == nil {
		conn.reply(h.ID, status(true))
		a.conns <- conn
	}
}

// upgradeMock exchanges the Hellos. It returns nil if the client has left.
func upgradeMock(t *testing.T, w http.ResponseWriter, r *http.Request, ours *wire.ServerHello) *mockConn {
	socket, rw, err := http.NewResponseController(w).Hijack()
	if err != nil {
		t.Error(err)
		return nil
	}
	context.AfterFunc(t.Context(), func() { socket.Close() })
	socket.SetDeadline(time.Now().Add(waitMax))
	socket.Write([]byte("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: curia-native\r\n\r\n"))
	_, payload, err := wire.ReadFrame(rw.Reader)
	if err != nil {
		return nil
	}
	socket.Write(buildFrame(wire.Header{Kind: wire.KindHello}, func(b *flat.Builder, root flat.Ref) {
		fields := []flat.Field{0: flat.Uint16(1), 7: flat.Offset(true), 9: flat.Uint16(ours.Lanes), 10: flat.Uint16(ours.Shards)}
		b.String(b.Child(b.Table(root, fields...), 7), ours.ClusterID)
	}))
	reader := flat.NewReader(payload)
	theirs := reader.Root()
	return &mockConn{
		Conn: socket, t: t, in: rw.Reader, upgrade: r,
		hello: wire.ClientHello{Lane: theirs.Uint16(8), Lanes: theirs.Uint16(9), Token: theirs.String(16)},
	}
}

func (a *mockAgent) accept() *mockConn {
	a.t.Helper()
	return receive(a.t, a.conns)
}

// A mockConn is the agent's end of a connection.
type mockConn struct {
	net.Conn
	t       *testing.T
	in      *bufio.Reader
	upgrade *http.Request
	hello   wire.ClientHello
}

// A mockRequest is a frame that the client has sent.
type mockRequest struct {
	wire.Header
	payload string
}

// expect reads the next frame, which must be of this kind.
func (c *mockConn) expect(kind wire.Kind) mockRequest {
	c.t.Helper()
	h, payload, err := wire.ReadFrame(c.in)
	if err != nil || h.Kind != kind {
		c.t.Fatalf("got the frame %+v and the error %v, want the kind %d", h, err, kind)
	}
	return mockRequest{h, string(payload)}
}

// expectRequest reads the next frame, which must be req.
func (c *mockConn) expectRequest(req wire.Request) uint64 {
	c.t.Helper()
	kind := wire.KindQuery
	if req.IsWrite() {
		kind = wire.KindPropose
	}
	got := c.expect(kind)
	if want := string(req.AppendFrame(nil, got.ID, wire.Placement{})[32:]); got.payload != want {
		c.t.Fatalf("got the payload %q, want %+v", got.payload, req)
	}
	return got.ID
}

// expectClose fails if the client sends another frame.
func (c *mockConn) expectClose() {
	c.t.Helper()
	var timeout net.Error
	if h, _, err := wire.ReadFrame(c.in); err == nil || errors.As(err, &timeout) && timeout.Timeout() {
		c.t.Fatalf("got the frame %+v and the error %v, want the end of the connection", h, err)
	}
}

func (c *mockConn) fail(id uint64, kind wire.FailureKind) {
	c.reply(id, wire.Reply{Body: wire.BodyFailed, Failure: &wire.Failure{Kind: kind}})
}

var written = wire.Reply{Body: wire.BodyWritten, OK: true}

func status(hasLeader bool) wire.Reply {
	return wire.Reply{Body: wire.BodyStatus, KnownLeader: hasLeader}
}

func rows(keys ...string) wire.Reply {
	reply := wire.Reply{Body: wire.BodyRows}
	for _, key := range keys {
		reply.Rows = append(reply.Rows, wire.Row{Key: key})
	}
	return reply
}

// reply sends r. Of a row, it sends only the key and the value.
func (c *mockConn) reply(id uint64, r wire.Reply) error {
	flag, child := flat.Bool, flat.Offset(true)
	_, err := c.Write(buildFrame(wire.Header{Kind: wire.KindReply, ID: id}, func(b *flat.Builder, root flat.Ref) {
		row := func(ref flat.Ref, row wire.Row) {
			t := b.Table(ref, child, flat.Offset(row.Value != nil))
			b.String(b.Child(t, 0), row.Key)
			if row.Value != nil {
				b.String(b.Child(t, 1), string(row.Value))
			}
		}
		fields := []flat.Field{0: flat.Uint64(r.Index), 1: flag(r.KnownLeader), 3: flag(r.More), 4: flat.Uint8(uint8(r.Body)), 5: child, 6: flag(r.Filtered)}
		body := b.Child(b.Table(root, fields...), 5)
		switch r.Body {
		case wire.BodyFailed:
			b.Table(body, flat.Uint8(uint8(r.Failure.Kind)))
		case wire.BodyRows, wire.BodyTxnResult:
			t := b.Table(body, child, child)
			b.Tables(b.Child(t, 0), len(r.Rows), func(i int, ref flat.Ref) { row(ref, r.Rows[i]) })
			b.Tables(b.Child(t, 1), len(r.TxnErrors), func(i int, ref flat.Ref) {
				e := r.TxnErrors[i]
				code, cause := e.Code, e.Code
				if code > wire.CodeTooLarge {
					code = wire.CodeOther
				}
				b.String(b.Child(b.Table(ref, flat.Uint32(e.Op), child, flat.Uint8(uint8(code)), flat.Uint8(uint8(cause))), 1), e.What)
			})
		case wire.BodyChanges:
			c := r.Changes
			t := b.Table(body, flat.Uint64(c.Origin), flat.Uint64(c.Next.Index), flat.Uint32(c.Next.Position),
				flag(c.CaughtUp), flag(c.Gone), child)
			b.Tables(b.Child(t, 5), len(c.Changes), func(i int, ref flat.Ref) {
				change := c.Changes[i]
				fields := []flat.Field{0: flat.Uint8(uint8(change.Op)), 1: flat.Uint64(change.Index), 3: child}
				row(b.Child(b.Table(ref, fields...), 3), change.Row)
			})
		default:
			b.Table(body, flag(r.OK))
		}
	}))
	return err
}

func buildFrame(h wire.Header, build func(*flat.Builder, flat.Ref)) []byte {
	return wire.AppendFrame(nil, h, func(dst []byte) []byte {
		b, root := flat.NewBuilder(dst)
		build(&b, root)
		return b.Finish()
	})
}

func receive[T any](t *testing.T, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(waitMax):
		t.Fatalf("nothing has happened within %v", waitMax)
		panic("unreachable")
	}
}

// async starts a call, and returns the channel of its error.
func async(call func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- call() }()
	return done
}

func asyncPut(ctx context.Context, client *Client, key string) <-chan error {
	return async(func() error { return client.Put(ctx, key, nil) })
}

func asyncGet(ctx context.Context, client *Client, key string) <-chan error {
	return async(func() error {
		_, err := client.Get(ctx, key)
		return err
	})
}

// checkError waits for an error. It must match each of want, and no other class.
func checkError(t *testing.T, done <-chan error, want ...error) {
	t.Helper()
	err := receive(t, done)
	for _, class := range []error{ErrOutcomeUnknown, ErrUnavailable, ErrRefused} {
		if errors.Is(err, class) != errors.Is(errors.Join(want...), class) {
			t.Errorf("got the error %v, which is wrong about %v", err, class)
		}
	}
	for _, want := range want {
		if !errors.Is(err, want) {
			t.Errorf("got the error %v, want %v", err, want)
		}
	}
}
