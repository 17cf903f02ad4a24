package curia

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"curia/internal/wire"
)

const (
	// Calls beyond these limits wait in the queue. Blocking queries do not count.
	callsInFlightMax = 4096
	bytesInFlightMax = 32 << 20

	// batchBytesMax ends a batch, so that few calls count as sent while the
	// socket has not taken them.
	batchBytesMax = 64 << 10

	// probeID is the request ID of status queries. No call has it.
	probeID = 1
)

// A conn is one connection to an agent. One goroutine writes to it, one reads
// from it, and one notices if the agent is silent.
//
// A call waits in the queue until the writer encodes it, and is sent from then
// on. Only a call that leaves the queue unsent is known to have had no effect
// without an answer. Whoever removes a call from the conn ends it.
type conn struct {
	pool   *pool
	lane   *lane
	target target
	socket net.Conn
	stream net.Conn // the socket, or TLS on it
	in     *bufio.Reader
	hello  wire.ServerHello

	// pieces, if not nil, takes the rows of each piece of a reply but the last.
	// The reader waits for that, so the conn must have only one call.
	pieces chan<- []wire.Row
	isHeld atomic.Bool // whether the reader is waiting there

	wake    chan struct{} // tells the writer to look for work
	closed  chan struct{}
	heard   atomic.Bool  // whether bytes have arrived since the monitor last looked
	retired atomic.Bool  // whether the conn takes no more calls
	rank    atomic.Int32 // which calls it gets
	cause   error        // why it is retired; set once, before retired

	mu            sync.Mutex
	queue         callQueue
	sent          map[uint64]*call
	abandoned     map[uint64]bool // the IDs of unanswered writes of keys whose callers have gone
	ended         callQueue       // calls whose callers are still to be woken
	control       []byte          // frames that belong to no call
	lastID        uint64
	callsInFlight int
	bytesInFlight int
	hasSent       bool // whether a call was sent since the monitor last looked
	isClosed      bool
}

func newConn(l *lane, t target, socket net.Conn) *conn {
	return &conn{
		pool:   l.pool,
		lane:   l,
		pieces: l.pieces,
		target: t,
		socket: socket,
		stream: socket,
		wake:   make(chan struct{}, 1),
		closed: make(chan struct{}),
		sent:   make(map[uint64]*call),
		lastID: probeID,

		abandoned: make(map[uint64]bool),
	}
}

func (c *conn) start() {
	c.pool.start(func() { c.fail(c.read()) })
	c.pool.start(c.write)
	c.pool.start(c.monitor)
}

// roundTrip makes one attempt at a request. It returns a [notDoneError] if the
// request may be made again.
func (c *conn) roundTrip(ctx context.Context, req *wire.Request) (wire.Reply, error) {
	call := newCall(req)
	defer call.recycle()

	c.mu.Lock()
	if c.retired.Load() {
		c.mu.Unlock()
		return wire.Reply{}, notDoneError{c.cause}
	}
	if c.queue.first == nil {
		c.wakeWriter()
	}
	c.queue.push(call)
	c.mu.Unlock()

	select {
	case <-call.done:
	case <-ctx.Done():
		c.abandon(call, ctx.Err())
		<-call.done
	}
	if notDone, ok := call.err.(notDoneError); ok && call.hasPieces && !errors.Is(notDone.cause, ErrClosed) {
		// Another attempt would repeat rows, and read them from another state.
		return wire.Reply{}, unavailable(fmt.Errorf("%s: %w", c.target, notDone.cause))
	}
	return call.reply, call.err
}

func (c *conn) wakeWriter() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// abandon ends a call whose caller stops waiting, unless it has ended.
func (c *conn) abandon(call *call, cause error) {
	c.mu.Lock()
	defer c.unlockAndWake()
	switch {
	case call.hasEnded:
	case call.id == 0:
		c.queue.remove(call)
		c.end(call, cause)
		c.wakeWriter() // the next call may fit the limits
	case call.req.IsWrite():
		if call.req.Method != wire.Session {
			c.abandoned[call.id] = true
		}
		c.endSent(call, outcomeUnknown(cause))
		c.dropAbandoned()
	default:
		c.cancel(call, cause)
	}
}

// dropAbandoned closes a retired conn on which the agent could still apply an
// abandoned write, after a newer one at another agent. That costs the answers to
// the other writes. The caller holds c.mu.
func (c *conn) dropAbandoned() {
	if len(c.abandoned) > 0 && c.retired.Load() {
		c.endAll(c.cause)
	}
}

// end ends a call that is neither queued nor sent. The caller holds c.mu.
func (c *conn) end(call *call, err error) {
	call.earlier = nil
	call.err, call.hasEnded = err, true
	c.ended.push(call)
}

// unlockAndWake lets the callers of ended calls go on. It unlocks c.mu first,
// because most of them make their next call at once.
func (c *conn) unlockAndWake() {
	call := c.ended.first
	c.ended = callQueue{}
	c.mu.Unlock()
	for call != nil {
		next := call.next // the caller recycles the call
		call.done <- struct{}{}
		call = next
	}
}

// Read refills c.in. It first wakes the callers of all replies so far, which
// costs less than waking them one by one.
func (c *conn) Read(b []byte) (int, error) {
	c.mu.Lock()
	c.unlockAndWake()
	n, err := c.stream.Read(b)
	if n > 0 {
		c.heard.Store(true)
	}
	return n, err
}

// cancel ends a sent read, and tells the agent. The caller holds c.mu.
func (c *conn) cancel(call *call, err error) {
	c.control = wire.AppendFrame(c.control, wire.Header{Kind: wire.KindCancel, ID: call.id}, nil)
	c.wakeWriter()
	c.endSent(call, err)
}

// endSent ends a call that was sent. The caller holds c.mu.
func (c *conn) endSent(call *call, err error) {
	delete(c.sent, call.id)
	if !call.req.IsBlocking() {
		c.callsInFlight--
		c.bytesInFlight -= call.size
		if c.queue.first != nil {
			c.wakeWriter()
		}
	}
	c.end(call, err)
	c.closeIfDrained()
}

// retire moves all calls to another connection, except the sent writes. The
// conn closes when those have ended, or one of them is abandoned.
func (c *conn) retire(cause error) {
	c.mu.Lock()
	defer c.unlockAndWake()
	c.retireLocked(cause)
}

func (c *conn) retireLocked(cause error) {
	if c.retired.Load() {
		return
	}
	c.cause = cause
	c.retired.Store(true)
	for c.queue.first != nil {
		call := c.queue.first
		c.queue.remove(call)
		c.end(call, notDoneError{cause})
	}
	var err error = notDoneError{cause}
	if errors.Is(cause, wire.ErrDamaged) {
		// A repeated read could get the same reply, and break the next connection.
		err = unavailable(fmt.Errorf("%s: %w", c.target, cause))
	}
	for _, call := range c.sent {
		if !call.req.IsWrite() {
			c.endSent(call, err)
		}
	}
	c.dropAbandoned()
	c.closeIfDrained()
	c.lane.tellSearch()
}

// closeIfDrained lets the monitor close a retired conn without calls. The
// caller holds c.mu.
func (c *conn) closeIfDrained() {
	if len(c.sent) == 0 && c.retired.Load() && !c.isClosed {
		c.isClosed = true
		close(c.closed)
	}
}

// fail closes the conn, and ends all of its calls.
func (c *conn) fail(cause error) {
	c.mu.Lock()
	defer c.unlockAndWake()
	c.retireLocked(cause)
	c.endAll(cause)
}

// endAll ends the writes of a retired conn. The caller holds c.mu.
func (c *conn) endAll(cause error) {
	err := outcomeUnknown(fmt.Errorf("%s: %w", c.target, cause))
	for _, call := range c.sent {
		c.endSent(call, err)
	}
}

// write sends batches until the conn is closed. A batch has whatever was queued
// during the last write, so it needs no timer.
func (c *conn) write() {
	var batch []byte
	for {
		select {
		case <-c.wake:
		case <-c.closed:
			return
		}
		// Callers that are ready to run join this batch, which saves system calls.
		runtime.Gosched()
		if batch = c.appendBatch(batch[:0]); len(batch) == 0 {
			continue
		}
		if _, err := c.stream.Write(batch); err != nil {
			// The reader fails the conn, after the replies that have arrived.
			c.retire(err)
			return
		}
	}
}

// appendBatch encodes queued calls, and counts them as sent.
func (c *conn) appendBatch(batch []byte) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	batch = append(batch, c.control...)
	c.control = c.control[:0]
	for call := c.queue.first; call != nil; call = c.queue.first {
		if len(batch) >= batchBytesMax {
			c.wakeWriter()
			break
		}
		if !call.req.IsBlocking() {
			if c.callsInFlight == callsInFlightMax || c.bytesInFlight+call.size > bytesInFlightMax {
				break
			}
			c.callsInFlight++
			c.bytesInFlight += call.size
		}
		c.queue.remove(call)
		c.hasSent = true
		c.lastID++
		call.id = c.lastID
		c.sent[call.id] = call
		batch = call.req.AppendFrame(batch, call.id, c.hello.Placement())
	}
	return batch
}

// read delivers replies, and returns why it cannot go on.
func (c *conn) read() error {
	for {
		id, piece, size, err := c.readReply()
		if err != nil {
			return err
		}
		if c.pieces != nil && piece.More && piece.Body == wire.BodyRows {
			c.handOver(id, piece.Rows)
		} else if err := c.deliver(id, &piece, size); err != nil {
			return err
		}
		if id == probeID {
			c.lane.noteStatus(c, &piece)
		}
	}
}

// readReply returns the next piece of a reply, with its request ID and its size.
func (c *conn) readReply() (id uint64, piece wire.Reply, size int, err error) {
	h, payload, err := wire.ReadFrame(c.in)
	switch {
	case errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF):
		err = errors.New("the agent has closed the connection")
	case err != nil:
	case h.Kind != wire.KindReply:
		err = wire.Damaged("its kind is %d, where a reply was due", h.Kind)
	default:
		piece, err = wire.DecodeReply(payload)
	}
	return h.ID, piece, len(payload), err
}

// handOver sends the rows of a piece to c.pieces. Meanwhile the socket fills,
// which stops the agent.
func (c *conn) handOver(id uint64, rows []wire.Row) {
	c.mu.Lock()
	call := c.sent[id]
	if call == nil || len(rows) == 0 {
		c.mu.Unlock()
		return
	}
	call.hasPieces = true
	c.mu.Unlock()

	c.isHeld.Store(true)
	defer c.isHeld.Store(false)
	select {
	case c.pieces <- rows:
	case <-c.closed:
	}
}

// deliver adds a piece of size bytes to the reply of a call.
func (c *conn) deliver(id uint64, piece *wire.Reply, size int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	call := c.sent[id]
	if call == nil {
		delete(c.abandoned, id)
	}
	if piece.Failure != nil {
		c.deliverFailure(call, piece.Failure)
		return nil
	}
	if call == nil {
		return nil // the answer to a probe, or to an abandoned call
	}
	if piece.Body != call.req.ReplyBody() || piece.More && piece.Body != wire.BodyRows {
		return wire.Damaged("the body %d does not fit request %d", piece.Body, id)
	}
	// A write has taken effect, which an error would hide. Its reply is one frame.
	limit := c.pool.config.MaxResultBytes
	if size > limit-call.replySize && !call.req.IsWrite() && c.pieces == nil {
		c.cancel(call, classified(ErrTooLarge,
			"the result has more than %d bytes; read a longer prefix, use Scan, or raise Config.MaxResultBytes", limit))
		return nil
	}
	call.replySize += size
	if piece.More {
		// Appending would copy a long result about five times.
		call.earlier = append(call.earlier, piece.Rows)
		return nil
	}
	if len(call.earlier) > 0 {
		piece.Rows = slices.Concat(append(call.earlier, piece.Rows)...)
	}
	call.reply = *piece
	c.endSent(call, nil)
	return nil
}

// deliverFailure ends a call, unless that is nil, and leaves an agent that
// cannot serve. The caller holds c.mu.
func (c *conn) deliverFailure(call *call, f *wire.Failure) {
	if !isForAnother(f) {
		if call != nil {
			c.endSent(call, failureError(f, &call.req))
		}
		return
	}
	cause := errors.New(f.Message)
	if call != nil && f.Kind == wire.NoLeader {
		c.endSent(call, notDoneError{heldError{cause}})
	} else if call != nil {
		c.endSent(call, notDoneError{cause})
	}
	c.retireLocked(cause)
}

// isForAnother reports whether a request has had no effect, and another agent
// may serve it. One without a leader may be cut off from the others.
func isForAnother(f *wire.Failure) bool {
	return f.Kind == wire.NotLeader || f.Kind == wire.NotMember || f.Kind == wire.ShuttingDown || f.Kind == wire.NoLeader
}
