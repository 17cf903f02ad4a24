package curia

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"curia/internal/wire"
)

// A lane is one connection of a pool, across reconnects. It connects only when
// a call needs it, and all waiting calls share one [search].
type lane struct {
	pool      *pool
	hello     wire.ClientHello
	conn      atomic.Pointer[conn]
	pieces    chan []wire.Row // for its connections; nil unless it is a streaming lane
	news      chan struct{}   // tells the search that a connection has changed
	hasWarned atomic.Bool     // of the present outage

	// The mutex of the pool guards the rest.
	endSearch    context.CancelFunc // nil unless a search is under way
	wantedUntil  time.Time          // when that search may give up
	changed      chan struct{}      // closed to wake the waiting calls
	lastErr      error              // why the search has found no agent with a leader
	refusedSince time.Time          // zero unless every agent refuses the client
	backoff      backoff
}

func newLane(p *pool, hello wire.ClientHello) *lane {
	return &lane{pool: p, hello: hello, news: make(chan struct{}, 1), changed: make(chan struct{})}
}

// usable returns the connection that takes requests, or nil.
func (l *lane) usable() *conn {
	if c := l.conn.Load(); c != nil && !c.retired.Load() {
		return c
	}
	return nil
}

// usableAt returns the usable connection if it has at least this rank, or nil.
func (l *lane) usableAt(least rank) *conn {
	if c := l.usable(); c != nil && c.rank.Load() >= least {
		return c
	}
	return nil
}

// await returns a connection of at least this rank, unless ctx ends or the
// deadline passes first.
func (l *lane) await(ctx context.Context, deadline time.Time, least rank) (*conn, error) {
	timeout := time.NewTimer(time.Until(deadline))
	defer timeout.Stop()
	for {
		c, changed, err := l.usableOrSearch(ctx, least)
		if changed == nil {
			return c, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, unavailable(fmt.Errorf("%w: %v", ctx.Err(), l.cause()))
		case <-l.pool.ctx.Done():
			return nil, ErrClosed
		case <-timeout.C:
			return nil, unavailable(fmt.Errorf("no agent can serve: %w", l.cause()))
		}
	}
}

// usableOrSearch returns a connection, an error, or a channel to wait for.
func (l *lane) usableOrSearch(ctx context.Context, least rank) (*conn, <-chan struct{}, error) {
	p := l.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		return nil, nil, ErrClosed
	}
	if c := l.usableAt(least); c != nil {
		if l.pieces != nil {
			l.stopSearch() // a stream cannot move
		}
		return c, nil, nil
	}
	patience := p.config.Timeout
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline))
	}
	l.startSearch(patience)
	// A reload may lift a refusal that comes after Dial, so that must last for most of a timeout.
	if !l.refusedSince.IsZero() && (p.lanes == nil || time.Since(l.refusedSince) >= p.config.Timeout/4*3) {
		return nil, nil, fmt.Errorf("%w: %w", ErrRefused, l.lastErr)
	}
	return nil, l.changed, nil
}

// startSearch starts or prolongs the search, for a call with this much time.
// The caller holds the mutex of the pool, which is open.
func (l *lane) startSearch(patience time.Duration) {
	// It spans the pause between two attempts of a watch.
	l.wantedUntil = time.Now().Add(l.pool.config.Timeout + 2*backoffMax)
	if l.endSearch != nil {
		return
	}
	ctx, cancel := context.WithCancel(l.pool.ctx)
	l.endSearch, l.lastErr, l.refusedSince = cancel, nil, time.Time{}
	s := &search{lane: l, patience: patience, first: l.pool.current, dialled: make(chan dialled)}
	delay := l.backoff.next()
	l.pool.start(func() {
		select {
		case <-time.After(delay):
			s.run(ctx)
		case <-ctx.Done():
		}
	})
}

// stopSearch ends the search, if any. The caller holds the mutex of the pool.
func (l *lane) stopSearch() {
	if l.endSearch != nil {
		l.endSearch()
		l.endSearch = nil
	}
}

// publish takes the findings of the search that has ctx, and ends it if it has
// found a leader or is no longer wanted.
func (l *lane) publish(ctx context.Context, f findings) {
	p := l.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if ctx.Err() != nil {
		return
	}
	old := l.conn.Load()
	wakes := f.isRefused
	if c := f.best; c != nil {
		wakes = c != old || c.rank.Load() > leaderless
		if c != old {
			p.current = c.target
			p.hello.Store(&c.hello)
			l.conn.Store(c)
			if old != nil {
				old.retire(errNoLeader)
			}
		}
	}
	l.lastErr = f.err
	if !f.isRefused {
		l.refusedSince = time.Time{}
	} else if l.refusedSince.IsZero() {
		l.refusedSince = time.Now()
	}
	isOver := l.usableAt(led) != nil
	if isOver {
		l.hasWarned.Store(false)
	}
	if isOver || time.Now().After(l.wantedUntil) {
		l.stopSearch()
		wakes = true
	}
	if wakes {
		close(l.changed)
		l.changed = make(chan struct{})
	}
}

// warnOfOutage logs what a watch or a campaign would wait through in silence.
func (l *lane) warnOfOutage() {
	if l.pool.hello.Load() != nil && l.pieces == nil && !l.hasWarned.Swap(true) {
		slog.Warn("curia: no agent with a leader is in reach; watches and campaigns wait for one", "cause", l.cause())
	}
}

// noteStatus takes the answer of c to a status query.
func (l *lane) noteStatus(c *conn, reply *wire.Reply) {
	switch {
	case !lacksLeader(reply):
		if c == l.usable() {
			l.pool.clusters.confirm(answerOf(&c.hello, true))
		}
		if c.rank.Swap(led) != led {
			l.tellSearch()
		}
	case c == l.usable():
		l.pool.doubt(c.target)
	default:
		c.rank.CompareAndSwap(led, leaderless)
	}
}

// lacksLeader reports whether the answer to a status query names no leader. An
// agent that refuses the query, as its http_config may, can still have one.
func lacksLeader(reply *wire.Reply) bool { return reply.Body == wire.BodyStatus && !reply.KnownLeader }

func (l *lane) tellSearch() {
	select {
	case l.news <- struct{}{}:
	default:
	}
}

// close ends the connection and the search of a lane that has no more calls.
func (l *lane) close() {
	l.pool.mu.Lock()
	defer l.pool.mu.Unlock()
	l.stopSearch()
	if c := l.conn.Load(); c != nil {
		c.retire(ErrClosed)
	}
}

// cause says why the lane has no connection with a leader.
func (l *lane) cause() error {
	l.pool.mu.Lock()
	defer l.pool.mu.Unlock()
	c := l.conn.Load()
	switch {
	case l.lastErr != nil:
		return l.lastErr
	case c == nil:
		return errors.New("the client is still connecting")
	case c.retired.Load():
		return fmt.Errorf("%s: %w", c.target, c.cause)
	}
	return fmt.Errorf("%s: %w", c.target, errNoLeader)
}
