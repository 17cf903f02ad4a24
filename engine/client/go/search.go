package curia

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"curia/internal/wire"
)

// A rank says which calls a connection gets. An agent without a leader may be
// cut off from the others, and would hold a write that another could serve.
type rank = int32

const (
	leaderless rank = iota // only stale reads
	lastResort             // all calls, since no agent has named a leader for a while
	led                    // all calls, also those that have failed for lack of a leader
)

const (
	staggerMax     = 300 * time.Millisecond // between two dials, as in net.Dialer
	pollMin        = 10 * time.Millisecond
	pollMax        = 500 * time.Millisecond
	lookupInterval = time.Second
)

var (
	errNoLeader = errors.New("the agent names no leader")
	errNoAnswer = errors.New("the agent has not answered")
)

// A search finds a lane an agent that names a leader; the cases are in
// wire/golden/agent-choice.json. It dials the agents in their order, each when
// the one before has failed or is slow, and then keeps trying all at once. So no
// agent delays another. Meanwhile the lane gets an agent without a leader.
type search struct {
	lane     *lane
	patience time.Duration // of the call that has started it
	first    target        // where it begins
	dialled  chan dialled

	began      time.Time
	candidates []*candidate
	lookupErrs []error   // of the names without an address
	nextAt     time.Time // when the next candidate is due
	isInDoubt  bool      // whether an agent may be of another cluster, so that all must be asked
}

// A candidate is what a search knows about one target.
type candidate struct {
	target     target
	conn       *conn             // or nil
	hello      *wire.ServerHello // of this search, or nil
	err        error             // why it is of no use; nil until it is tried
	foreign    error             // why the client does not take its cluster, or nil
	isDialling bool
	dialledAt  time.Time
	retryAt    time.Time
	retries    backoff
}

// dialled is the outcome of a dial.
type dialled struct {
	candidate *candidate
	conn      *conn
	err       error
}

// findings are the state of a search.
type findings struct {
	best      *conn // for the lane to use, or nil
	err       error // why the others are of no use
	isRefused bool  // whether the configuration fits none of the agents
}

// run returns when ctx ends, which the lane decides.
func (s *search) run(ctx context.Context) {
	l, p := s.lane, s.lane.pool
	defer func() {
		for _, c := range s.candidates {
			s.release(c)
		}
	}()
	s.began = time.Now()
	// Only a slow name server leaves the search with the addresses of an earlier lookup.
	select {
	case <-p.lookUp():
	case <-time.After(s.stagger(len(p.addresses))):
	case <-ctx.Done():
	}
	lookedUp, pollAt := s.began, s.began
	for ctx.Err() == nil {
		s.list()
		s.dialDue(ctx)
		now := time.Now()
		if !now.Before(pollAt) {
			s.poll()
			// So waiting for a poll adds a tenth to an outage.
			pollAt = now.Add(min(max(now.Sub(s.began)/10, pollMin), pollMax))
		}
		if now.Sub(lookedUp) >= lookupInterval {
			p.lookUp()
			lookedUp = now
		}
		s.judge()
		l.publish(ctx, s.findings())
		if ctx.Err() == nil && now.Sub(s.began) >= p.config.Timeout {
			l.warnOfOutage()
		}
		wakeAt := pollAt
		if s.nextAt.After(now) && s.nextAt.Before(pollAt) {
			wakeAt = s.nextAt
		}
		select {
		case d := <-s.dialled:
			s.record(d)
		case <-l.news:
		case <-time.After(time.Until(wakeAt)):
		case <-ctx.Done():
		}
	}
}

// stagger returns how long each of n steps may delay the next, so that the last
// begins within half of the call's time.
func (s *search) stagger(n int) time.Duration {
	p := s.lane.pool
	return min(p.stagger, s.patience/time.Duration(2*max(n, 1)))
}

// list makes the candidates those of the latest lookups. A target that has just
// failed the lane comes last.
func (s *search) list() {
	var targets []target
	targets, s.lookupErrs = s.lane.pool.targets()
	own := s.lane.conn.Load()
	first := max(slices.Index(targets, s.first), 0)
	if own != nil && own.target == s.first {
		first = slices.Index(targets, s.first) + 1
	}
	targets = slices.Concat(targets[first:], targets[:first])
	if own != nil && !own.retired.Load() {
		targets = slices.Insert(targets, 0, own.target)
	}
	s.candidates = slices.DeleteFunc(s.candidates, func(c *candidate) bool {
		isGone := !c.isDialling && !slices.Contains(targets, c.target)
		if isGone {
			s.release(c)
		}
		return isGone
	})
	for _, t := range targets {
		if slices.ContainsFunc(s.candidates, func(c *candidate) bool { return c.target == t }) {
			continue
		}
		c := &candidate{target: t}
		if own != nil && own.target == t && !own.retired.Load() {
			c.conn, c.err = own, errNoLeader
		}
		s.candidates = append(s.candidates, c)
	}
}

// release closes the connection of c, unless the lane uses it.
func (s *search) release(c *candidate) {
	if c.conn != nil && c.conn != s.lane.conn.Load() {
		c.conn.retire(ErrClosed)
	}
}

// dialDue dials the next candidate and the failed ones, if they are due.
func (s *search) dialDue(ctx context.Context) {
	now := time.Now()
	for _, c := range s.candidates {
		if c.conn != nil && c.conn.retired.Load() {
			c.fail(c.conn.cause)
		}
		// The lane's agent is greeted again, since it may have seen a mistaken recovery by now.
		isGreeted := c.conn != nil && (c.hello != nil || !s.isInDoubt)
		switch {
		case c.isDialling || isGreeted || now.Before(c.retryAt):
			continue
		case c.err == nil && now.Before(s.nextAt) && !s.isInDoubt:
			continue
		case c.err == nil:
			c.err, s.nextAt = errNoAnswer, now.Add(s.stagger(len(s.candidates)))
		}
		c.isDialling, c.dialledAt = true, now
		s.lane.pool.start(func() {
			conn, err := s.lane.dial(ctx, c.target)
			select {
			case s.dialled <- dialled{c, conn, err}:
			case <-ctx.Done():
				if err == nil {
					conn.socket.Close()
				}
			}
		})
	}
}

func (c *candidate) fail(err error) {
	c.conn, c.hello, c.foreign = nil, nil, nil
	c.err, c.retryAt = err, time.Now().Add(c.retries.next())
}

func (s *search) record(d dialled) {
	c := d.candidate
	if c.err == errNoAnswer && (d.err != nil || d.conn.rank.Load() != led) {
		s.nextAt = time.Time{}
	}
	c.isDialling = false
	// A server that serves nothing may still know that a recovery was a mistake.
	if status := new(statusError); errors.As(d.err, &status) && status.affiliation != nil {
		_ = s.lane.pool.clusters.judge(c.target.name(), answer{*status.affiliation, true, false}, s.addresses(), time.Now())
	}
	switch {
	case c.conn != nil && d.err != nil:
		c.hello = &c.conn.hello
	case c.conn != nil:
		c.hello = &d.conn.hello
		d.conn.socket.Close()
	case d.err != nil:
		c.fail(d.err)
	default:
		c.conn, c.hello, c.err = d.conn, &d.conn.hello, errNoLeader
		c.conn.start()
	}
}

func (s *search) addresses() (names []string) {
	for _, c := range s.candidates {
		names = append(names, c.target.name())
	}
	return names
}

// judge tells the choice of a cluster what each candidate has answered, and
// notes which of them are of a cluster that the client does not take.
func (s *search) judge() {
	p, addresses, now := s.lane.pool, s.addresses(), time.Now()
	for _, c := range s.candidates {
		hasFailed := c.conn == nil && c.err != nil && c.err != errNoAnswer
		isSilent := c.isDialling && now.Sub(c.dialledAt) >= min(p.config.Timeout/4, rivalSilenceMax)
		switch {
		case c.hello != nil:
			c.foreign = p.clusters.judge(c.target.name(), answerOf(c.hello, c.conn.rank.Load() == led), addresses, now)
			s.isInDoubt = s.isInDoubt || c.foreign != nil
		case hasFailed && !c.isDialling || isSilent:
			p.clusters.missed(c.target.name(), now)
		}
	}
}

// poll asks the connected agents for their leader again.
func (s *search) poll() {
	for _, c := range s.candidates {
		if c.conn != nil && c.conn.rank.Load() != led {
			c.conn.probe()
		}
	}
}

func (s *search) findings() findings {
	own, age, timeout := s.lane.usable(), time.Since(s.began), s.lane.pool.config.Timeout
	f := findings{best: own, isRefused: len(s.lookupErrs) == 0}
	errs := slices.Clone(s.lookupErrs)
	isSettled := true // whether each candidate has had its time
	for _, c := range s.candidates {
		if c.err == nil || c.err == errNoAnswer && time.Now().Before(s.nextAt) {
			isSettled = false
		}
		if c.err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", c.target, cmp.Or(c.foreign, c.err)))
		}
		f.isRefused = f.isRefused && isRefusal(c.err)
	}
	f.err = errors.Join(errs...)
	for _, c := range s.candidates {
		switch {
		case c.conn == nil || c.foreign != nil || f.best != nil && f.best.rank.Load() == led:
		case c.conn.rank.Load() == led || f.best == nil && isSettled:
			f.best = c.conn
		}
	}
	// The agent names only the leader of shard 0, and may be able to serve the others.
	if f.best != nil && (len(errs) == 1 && isSettled || age >= timeout/4) {
		f.best.rank.CompareAndSwap(leaderless, lastResort)
	}
	return f
}
