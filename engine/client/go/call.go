package curia

import (
	"sync"

	"curia/internal/wire"
)

// A call is one attempt at a request. The mutex of its conn guards it until it
// has ended.
type call struct {
	req  wire.Request
	size int    // of the request, in bytes
	id   uint64 // 0 until the request is sent

	reply     wire.Reply
	earlier   [][]wire.Row // the rows of the pieces before the last
	replySize int          // of the pieces so far, in bytes
	err       error
	hasEnded  bool
	hasPieces bool          // whether rows have gone to the pieces of its conn
	done      chan struct{} // gets one value when the caller may go on

	prev, next *call // in a callQueue
}

var freeCalls = sync.Pool{New: func() any { return &call{done: make(chan struct{}, 1)} }}

func newCall(req *wire.Request) *call {
	c := freeCalls.Get().(*call)
	c.req, c.size = *req, req.Size()
	return c
}

func (c *call) recycle() {
	*c = call{done: c.done}
	freeCalls.Put(c)
}

// A callQueue is a list of calls, from which any one can be removed in
// constant time.
type callQueue struct{ first, last *call }

func (q *callQueue) push(c *call) {
	if c.prev = q.last; c.prev != nil {
		c.prev.next = c
	} else {
		q.first = c
	}
	q.last = c
}

func (q *callQueue) remove(c *call) {
	if c.prev != nil {
		c.prev.next = c.next
	} else {
		q.first = c.next
	}
	if c.next != nil {
		c.next.prev = c.prev
	} else {
		q.last = c.prev
	}
	c.prev, c.next = nil, nil
}
