package curia

import (
	"context"
	"errors"
	"fmt"
	"time"

	"curia/internal/wire"
)

// A Client makes calls to one cluster. It is safe for concurrent use by
// multiple goroutines. Create it with [Dial].
type Client struct {
	pool     *pool
	mode     ReadMode
	sessions *sessionLane
}

// A ReadMode says how fresh the result of a read must be.
type ReadMode uint8

const (
	// Default reads are linearizable. They rely on the leader's lease.
	Default ReadMode = iota
	// Consistent reads are linearizable, and confirmed by a quorum.
	Consistent
	// Stale reads are answered by any server, and may be out of date.
	Stale
)

// Dial connects to an agent. It tries until ctx ends or [Config.Timeout] has
// passed, unless every agent refuses. Once Dial has returned, ctx does not
// affect the client.
func Dial(ctx context.Context, config Config) (*Client, error) {
	p, err := newPool(config)
	if err != nil {
		return nil, callError("dial", "", classified(ErrRefused, "%v", err))
	}
	return p.connect(ctx)
}

func (p *pool) connect(ctx context.Context) (*Client, error) {
	if err := p.open(ctx); err != nil {
		p.close()
		return nil, callError("dial", "", err)
	}
	return &Client{pool: p, sessions: newSessionLane(p)}, nil
}

// Close ends all calls and watches, and waits for the client's goroutines. A
// write that was sent and not yet answered fails with [ErrOutcomeUnknown].
// Sessions and locks that are still open count as lost, and are left to expire.
// Close always returns nil, and may be called more than once.
func (c *Client) Close() error {
	c.pool.close()
	return nil
}

// WithReadMode returns a client whose reads use mode. Its watches are either
// [Stale] or [Default]. It shares the connections of c, so closing either
// closes both.
func (c *Client) WithReadMode(mode ReadMode) *Client {
	return &Client{pool: c.pool, mode: mode, sessions: c.sessions}
}

// anyCluster is the cluster of a request that has no index.
var anyCluster *wire.ServerHello

// A notDoneError ends an attempt that has had no effect, so that the request
// can be made on another connection.
type notDoneError struct{ cause error }

func (e notDoneError) Error() string { return e.cause.Error() }

// A heldError is the cause of a [notDoneError] after the agent has waited for a
// leader in vain.
type heldError struct{ error }

// do makes a request, on as many connections as it takes. If the request has
// an index, cluster names the cluster from which that index comes.
func (c *Client) do(ctx context.Context, req *wire.Request, cluster *wire.ServerHello) (wire.Reply, error) {
	return c.doOn(ctx, c.pool.laneOf(req), req, cluster)
}

func (c *Client) doOn(ctx context.Context, l *lane, req *wire.Request, cluster *wire.ServerHello) (wire.Reply, error) {
	if size := req.Size(); size > wire.RequestBytesMax {
		return wire.Reply{}, classified(ErrTooLarge,
			"the request has about %d bytes; the limit is %d", size, wire.RequestBytesMax)
	}
	least := lastResort
	if req.Mode == uint8(Stale) && !req.IsWrite() {
		least = leaderless
	}
	var (
		deadline time.Time // set at the first delay, which spares most calls the clock
		held     error     // why an agent has given the request up, if one has
	)
	for {
		if err := ctx.Err(); err != nil {
			return wire.Reply{}, err
		}
		conn := l.usableAt(least)
		if conn == nil {
			if deadline.IsZero() {
				deadline = time.Now().Add(c.pool.config.Timeout)
			}
			var err error
			if conn, err = l.await(ctx, deadline, least); err != nil {
				if held != nil && err != ErrClosed {
					err = fmt.Errorf("%w; before that, %w", err, held)
				}
				return wire.Reply{}, err
			}
		}
		if cluster != anyCluster && cluster.ClusterID != conn.hello.ClusterID {
			return wire.Reply{}, errReplaced
		}
		reply, err := conn.roundTrip(ctx, req)
		notDone, ok := err.(notDoneError)
		switch {
		case !ok:
			if reply.Filtered = reply.Filtered || reply.NothingReadable; reply.Filtered {
				c.pool.hidden.warn(req.Key())
			}
			return reply, err
		case errors.Is(notDone.cause, ErrClosed):
			return wire.Reply{}, ErrClosed
		case !deadline.IsZero() && time.Now().After(deadline):
			return wire.Reply{}, unavailable(fmt.Errorf("%s: %w", conn.target, notDone.cause))
		}
		if _, ok := notDone.cause.(heldError); ok {
			least, held = led, fmt.Errorf("%s: %w", conn.target, notDone.cause)
			if deadline.IsZero() {
				// By default, the agent has used up 7 of the call's 10 seconds.
				deadline = time.Now().Add(c.pool.config.Timeout / 4)
			}
		}
	}
}
