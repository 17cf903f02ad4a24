package curia

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// A lease is a context that ends when a session, or its lock, can no longer be
// relied on. Its methods read the clock, so a process that was paused learns of
// the loss before any timer has run. A lease that has ended stays so.
type lease struct {
	context.Context
	cancel context.CancelCauseFunc
	client context.Context // ends when the client is closed
	length time.Duration

	mu    sync.Mutex
	terms []term // by their proof
	timer *time.Timer
}

// A proof is a kind of request that must succeed once in each length of a lease.
type proof int

const (
	renewal proof = iota
	keyRead       // only for a lock
)

var missingProofs = [...]string{renewal: "the session was not renewed", keyRead: "the lock's key could not be read"}

// A term is the time for which the last success of a proof counts.
type term struct {
	until   time.Time
	failure error // of the last attempt since then
}

// newLease returns the lease of a session whose creation was sent at start.
func newLease(client context.Context, start time.Time, length time.Duration) *lease {
	l := &lease{client: client, length: length, terms: []term{renewal: {until: start.Add(length)}}}
	l.Context, l.cancel = context.WithCancelCause(context.Background())
	l.mu.Lock()
	defer l.mu.Unlock()
	l.timer = time.AfterFunc(l.remaining(), func() { l.update(func() { l.timer.Reset(l.remaining()) }) })
	stop := context.AfterFunc(client, func() { l.update(func() {}) })
	context.AfterFunc(l.Context, func() {
		stop()
		l.timer.Stop()
	})
	return l
}

func (l *lease) Done() <-chan struct{} {
	l.update(func() {})
	return l.Context.Done()
}

func (l *lease) Err() error {
	l.update(func() {})
	return l.Context.Err()
}

// cause returns why the lease has ended, or nil.
func (l *lease) cause() error {
	l.update(func() {})
	return context.Cause(l.Context)
}

// update ends a lease that has run out, and otherwise calls change under l.mu.
func (l *lease) update(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.client.Err() != nil {
		l.cancel(ErrClosed)
	}
	if l.Context.Err() != nil {
		return
	}
	for p, t := range l.terms {
		if time.Until(t.until) <= 0 {
			l.lose(fmt.Sprintf("%s for %v", missingProofs[p], l.length), t.failure)
			return
		}
	}
	change()
}

// remaining returns the time until a term ends. The caller holds l.mu.
func (l *lease) remaining() time.Duration {
	remaining := l.length
	for _, t := range l.terms {
		remaining = min(remaining, time.Until(t.until))
	}
	return remaining
}

// lose ends the lease, after a failed request unless that is nil. The caller
// holds l.mu.
func (l *lease) lose(why string, failure error) {
	class := ErrSessionLost
	if len(l.terms) > int(keyRead) {
		class = ErrLockLost
	}
	switch {
	case errors.Is(failure, ErrPermission):
		l.cancel(fmt.Errorf("%w: %s: %w", class, why, failure))
	case failure != nil:
		// A loss must not belong to the class of an outage too.
		l.cancel(fmt.Errorf("%w: %s: %v", class, why, failure))
	default:
		l.cancel(fmt.Errorf("%w: %s", class, why))
	}
}

// end ends the lease as lost.
func (l *lease) end(why string) { l.update(func() { l.lose(why, nil) }) }

// extend records a proof of the state at a time.
func (l *lease) extend(p proof, at time.Time) {
	l.update(func() {
		if until := at.Add(l.length); until.After(l.terms[p].until) {
			l.terms[p] = term{until: until}
			l.timer.Reset(l.remaining()) // cheaper than its wake-up
		}
	})
}

// fail records why a proof is missing.
func (l *lease) fail(p proof, err error) { l.update(func() { l.terms[p].failure = err }) }

// addLock makes l the lease of a lock whose acquisition was sent at start. It
// reports whether the lease still runs.
func (l *lease) addLock(start time.Time) (ok bool) {
	l.update(func() {
		l.terms, ok = append(l.terms, term{until: start.Add(l.length)}), true
		l.timer.Reset(l.remaining())
	})
	return ok
}
