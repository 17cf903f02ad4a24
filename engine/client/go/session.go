package curia

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"curia/internal/wire"
)

const (
	sessionTimeDefault = 15 * time.Second // of the TTL and the lock-delay
	sessionTTLMax      = 24 * time.Hour

	// lockDelayMax is the longest that the servers keep the next holder out, and
	// so the longest that a holder may rely on one renewal.
	lockDelayMax = time.Minute
)

// SessionOptions are the settings of a session, or of that of a lock. The zero
// value has the defaults.
type SessionOptions struct {
	// Name is for people, who see it in "curia session list".
	Name string

	// Node binds the session to a node of the catalog, whose removal ends it.
	// By default the session has the name of the connected agent's node, and
	// outlives that node. The token needs session:write on the name.
	Node string

	// TTL is 15 seconds by default, and at least the servers' session_ttl_min.
	// The session is renewed after a third of it, counts as lost after all of
	// it, and expires after twice as long. For the first two, a TTL above a
	// minute counts as a minute.
	TTL time.Duration

	// LockDelay is how long nobody can lock the keys that the session holds at
	// its end. It is 15 seconds by default, and at most a minute. A negative
	// value means none. Below the TTL or the default, a holder that is cut off
	// may learn of its loss only after its successor has begun.
	LockDelay time.Duration

	// DeleteKeys makes the end of the session delete its keys, which it
	// otherwise releases.
	DeleteKeys bool
}

// settings returns those of a session that still lacks its ID.
func (o SessionOptions) settings() (wire.NewSession, error) {
	ttl := cmp.Or(o.TTL, sessionTimeDefault)
	if ttl < time.Millisecond || ttl > sessionTTLMax {
		return wire.NewSession{}, classified(ErrRefused,
			"the session's TTL is %v; use one from the servers' session_ttl_min to a day", ttl)
	}
	return wire.NewSession{
		Name:         cmp.Or(o.Name, "curia-client"),
		Node:         o.Node,
		OutlivesNode: o.Node == "",
		DeletesKeys:  o.DeleteKeys,
		TTL:          ttl.Truncate(time.Millisecond),
		LockDelay:    min(max(cmp.Or(o.LockDelay, sessionTimeDefault), 0), lockDelayMax),
	}, nil
}

// A Session holds keys for as long as its program lives; see [OpLock]. It has
// no health checks, and is renewed at any agent until it is closed or lost.
type Session struct {
	client  *Client
	id      string
	lease   *lease
	destroy func() error // acts once
}

// NewSession creates a session, which the caller must close. Once it has
// returned, ctx does not affect the session. After an error, a session that may
// have been created is destroyed in the background.
func (c *Client) NewSession(ctx context.Context, o SessionOptions) (*Session, error) {
	s, err := detach(ctx, func() (*Session, error) { return c.createSession(ctx, o) }, (*Session).Close)
	return s, callError("new session", "", err)
}

// ID returns the session's ID, which is the [Entry.Session] of its keys.
func (s *Session) ID() string { return s.id }

// Context returns a context that ends when the session is closed or lost, at
// the latest one TTL after the last successful renewal was sent. After a loss,
// [context.Cause] returns an [ErrSessionLost] that says why. It is also an
// [ErrPermission] if the renewals were denied.
func (s *Session) Context() context.Context { return s.lease }

// Close destroys the session, which frees its keys after the lock-delay. It
// waits for at most [Config.Timeout]. After an error, the session expires by
// itself. Close may be called more than once, and after a loss.
func (s *Session) Close() error {
	s.lease.cancel(nil)
	return callError("close session", "", s.destroy())
}

// createSession lets ctx end only its waits, and not its write.
func (c *Client) createSession(ctx context.Context, o SessionOptions) (*Session, error) {
	settings, err := o.settings()
	if err != nil {
		return nil, err
	}
	var retries backoff
	for began := time.Now(); ctx.Err() == nil; c.pause(ctx, &retries) {
		agent, err := c.agentName(ctx)
		if err != nil {
			return nil, err
		}
		settings.ID, settings.Node = randomUUID(), cmp.Or(o.Node, agent)
		s := &Session{client: c, id: settings.ID}
		s.destroy = sync.OnceValue(func() error {
			_, err := c.repeat(wire.DestroySession(s.id))
			return err
		})
		sent := time.Now()
		_, err = c.writeToEnd(wire.CreateSession(settings), anyCluster)
		switch {
		case err == nil:
			s.lease = newLease(c.pool.ctx, sent, min(settings.TTL, lockDelayMax))
			c.sessions.schedule.add(sent, s)
			return s, nil
		case errors.Is(err, ErrOutcomeUnknown):
			go s.destroy()
			return nil, err
		case !errors.Is(err, errMissingNode):
			return nil, err
		case o.Node != "" || time.Since(began) >= c.pool.config.Timeout:
			return nil, fmt.Errorf("%w: register the node %q, or name another in SessionOptions", err, settings.Node)
		}
		// An agent that has just started is not registered yet.
	}
	return nil, ctx.Err()
}

// randomUUID returns a UUID of version 4.
func randomUUID() string {
	var b [16]byte
	rand.Read(b[:])
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}
