package curia

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"curia/internal/wire"
)

// A sessionLane has what the sessions and locks of a client share. Their
// connection is their own, so that a renewal never waits behind other calls,
// and can leave a slow agent early.
type sessionLane struct {
	lane     func() *lane
	schedule renewalSchedule
	renewals atomic.Uint64 // that were answered
	turns    turns
}

func newSessionLane(p *pool) *sessionLane {
	return &sessionLane{
		schedule: renewalSchedule{opened: time.Now(), due: map[renewalTime][]*Session{}},
		lane: sync.OnceValue(func() *lane {
			l := newLane(p, p.lanes[0].hello) // that of shard 0, which has the sessions
			p.share(l)
			return l
		}),
	}
}

// leaveAgent moves the lane to the next agent, if it still uses the connection
// c. Writes that were sent may still be answered.
func (s *sessionLane) leaveAgent(c *conn) {
	if c != nil {
		c.retire(errors.New("the agent has not answered the renewal of a session in time"))
	}
}

// agentName returns the node name of the agent that takes sessions.
func (c *Client) agentName(ctx context.Context) (string, error) {
	conn, err := c.sessions.lane().await(ctx, time.Now().Add(c.pool.config.Timeout), lastResort)
	if err != nil {
		return "", err
	}
	return conn.hello.Name, nil
}

// writeToEnd makes a write that the program cannot interrupt, because the write
// that undoes it must not overtake it.
func (c *Client) writeToEnd(req *wire.Request, cluster *wire.ServerHello) (wire.Reply, error) {
	return c.doWithin(context.Background(), c.pool.config.Timeout, c.sessions.lane(), req, cluster)
}

// doWithin makes a request, for which the end of limit is an outage.
func (c *Client) doWithin(ctx context.Context, limit time.Duration, l *lane, req *wire.Request, cluster *wire.ServerHello) (wire.Reply, error) {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	res, err := c.doOn(limited, l, req, cluster)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		class := ErrUnavailable
		if errors.Is(err, ErrOutcomeUnknown) {
			class = ErrOutcomeUnknown
		}
		err = classified(class, "no answer within %v: %v", limit, err)
	}
	return res, err
}

// repeat makes a write that may be applied twice, for at most the client's
// timeout. After an error, the session is left to expire.
func (c *Client) repeat(req *wire.Request) (wire.Reply, error) {
	ctx, cancel := context.WithTimeout(context.Background(), c.pool.config.Timeout)
	defer cancel()
	var retries backoff
	for {
		res, err := c.doOn(ctx, c.sessions.lane(), req, anyCluster)
		if !isTransient(err) && !errors.Is(err, context.DeadlineExceeded) {
			return res, err
		}
		if c.pause(ctx, &retries); ctx.Err() != nil {
			return res, classified(ErrOutcomeUnknown,
				"no answer within %v, so the session will expire by itself: %v", c.pool.config.Timeout, err)
		}
	}
}

// isTransient reports whether the cause of err may pass by itself.
func isTransient(err error) bool {
	return errors.Is(err, ErrUnavailable) || errors.Is(err, ErrOutcomeUnknown)
}

// undoWait is how long a cancelled call waits until its writes are undone. The
// program may be about to exit, which would leave them until the session expires.
const undoWait = 200 * time.Millisecond

// detach returns the result of work, unless ctx ends first. Then work goes on
// in the background, and its result is undone.
func detach[T any](ctx context.Context, work func() (*T, error), undo func(*T) error) (*T, error) {
	var (
		result *T
		err    error
	)
	handOver, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		result, err = work()
		select {
		case handOver <- struct{}{}:
		case <-ctx.Done():
			if err == nil {
				_ = undo(result) // after an error, the session expires
			}
		}
	}()
	select {
	case <-handOver:
		return result, err
	case <-ctx.Done():
	}
	select {
	case <-ended:
	case <-time.After(undoWait):
	}
	return nil, ctx.Err()
}
