package curia

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"curia/internal/wire"
)

// damagedRepliesMax is how many damaged replies to one request end a watch.
// Each of them breaks a connection that other calls share.
const damagedRepliesMax = 3

// watchTimes are the intervals of a watch.
type watchTimes struct {
	// wait is how long a query waits for a change. Each reply moves the cursor
	// on, so a quiet watch stays within the server's history.
	wait time.Duration
	// giveUp ends a waiting query, which begins its wait anew after a reconnect.
	giveUp   time.Duration
	silence  time.Duration // without an answer, before each EventNoLeader
	progress time.Duration // after an event, before an EventProgress
}

var defaultWatchTimes = watchTimes{
	wait: 8 * time.Second, giveUp: 9 * time.Second, silence: 10 * time.Second, progress: time.Second,
}

// A part is a watch in one shard. While its goroutine runs, nothing else uses it.
type part struct {
	watch   *watch // of which it reads only the options, and shown before the state
	cluster *wire.ServerHello
	number  int
	scope   wire.Scope
	report  func(report) // waits for the loop; if that has ended, the next request fails
	retries backoff

	rows       []wire.Row // of the state, until that is yielded
	isFiltered bool       // whether ACLs may hide keys from that state
	place      place      // of the next query
	held       []Event    // changes whose transaction may have more
	isResumed  bool       // whether place is from a stored cursor
	isAbsent   bool       // whether the key of an exact watch is known not to exist
	lastEvent  time.Time  // zero if an EventProgress is due
}

func (p *part) request(method wire.Method) *wire.Request {
	req := &wire.Request{Method: method, Op: wire.Op{Key: p.watch.prefix}, Scope: p.scope}
	if p.watch.client.mode == Stale {
		req.Mode = uint8(Stale)
	}
	return req
}

// start asks for the origin before and after the rows, which have none.
func (p *part) start(ctx context.Context) error {
	for {
		var results [3]wire.Reply
		for i, method := range [...]wire.Method{wire.WatchNow, wire.WatchRows, wire.WatchNow} {
			var err error
			if results[i], err = p.ask(ctx, p.request(method)); err != nil {
				return err
			}
		}
		before, state, after := results[0].Changes, results[1], results[2].Changes
		if before.Origin != after.Origin {
			continue
		}
		p.rows = state.Rows
		p.isFiltered = state.Filtered
		p.place = place{origin: after.Origin ^ p.watch.keys, cursor: wire.After(state.Index)}
		p.isAbsent, p.lastEvent = len(p.rows) == 0, time.Now()
		return nil
	}
}

// askIfFiltered learns whether ACLs would hide keys from a state without a mark.
// Release 0.10 sets none unless such a key exists.
func (p *part) askIfFiltered(ctx context.Context) error {
	client := p.watch.client
	count := p.request(wire.RangeCount)
	get := &wire.Request{Method: wire.Get, Op: wire.Op{Key: cmp.Or(p.watch.shown, probeKey(&count.Op))}, Mode: count.Mode}
	if !client.isAnonymous() {
		// Only a count says that exactly, and one of an empty range costs nothing.
		count.Scope, count.Op.Args = wire.Scope{}, wire.NewArgs()
		count.Op.Args.Range = wire.Range{Start: count.Op.Key + "\x00", End: count.Op.Key + "\x00"}
		res, err := p.ask(ctx, count)
		if p.isFiltered = res.Filtered; !errors.Is(err, ErrRefused) {
			return err
		}
	}
	_, err := p.ask(ctx, get)
	if p.isFiltered = errors.Is(err, ErrPermission); p.isFiltered {
		client.pool.hidden.warn(p.watch.prefix)
	}
	if errors.Is(err, ErrRefused) {
		return nil // if it concerns the watch, the next query meets it too
	}
	return err
}

// follow reports changes until it fails.
func (p *part) follow(ctx context.Context) error {
	// A wait would delay held changes whose transaction has no more for this watch.
	for waits := !p.isResumed; ; {
		req := p.request(wire.WatchCursor)
		req.Cursor = p.place.cursor
		if waits {
			// The cursor decides when the query returns, but it waits only with an index.
			req.WaitIndex, req.WaitMs = 1, p.waitMs()
		}
		res, err := p.ask(ctx, req)
		if err != nil {
			return err
		}
		// A leader is behind the cursor only if an outage recovery has cut the log.
		isCut := res.Index < req.Cursor.Index && req.Mode != uint8(Stale)
		// Release 0.10 has stored the origin of the reply, which names no keys.
		origin := res.Changes.Origin ^ p.watch.keys
		isOwn := p.place.origin == origin || p.place.origin == res.Changes.Origin
		if res.Changes.Gone || !isOwn || isCut {
			return errStartAgain
		}
		p.place.origin = origin
		if err := p.hold(res.Changes.Changes); err != nil {
			return err
		}
		p.place.cursor, waits = res.Changes.Next, res.Changes.CaughtUp
		p.report(p.release(&res))
	}
}

func (p *part) waitMs() uint32 { return uint32(p.watch.client.pool.watchTimes.wait.Milliseconds()) }

// hold adds the events of changes to the held ones.
func (p *part) hold(changes []wire.Change) error {
	p.held = slices.Grow(p.held, len(changes))
	for _, change := range changes {
		key := change.Row.Key
		isRemoval := change.Op == wire.ChangeDelete || change.Op == wire.ChangeDeleteTree
		if p.scope.Exact && isRemoval && p.isAbsent {
			continue
		}
		p.isAbsent = isRemoval
		event := Event{Index: change.Index, Shard: int(p.scope.Shard), Entry: Entry{Key: key}}
		switch {
		case !isRemoval:
			event.Kind, event.Entry = EventPut, Entry(change.Row)
			event.Entry.Value = bytes.Clone(event.Entry.Value) // other watches may have the same reply
		case change.Op == wire.ChangeDelete || p.scope.Exact:
			event.Kind, event.Expired = EventDelete, change.Expired
		case p.cluster.Placement().Spans(key):
			// It concerns only this shard's keys, but a program would apply it to all.
			return errStartAgain
		default:
			event.Kind = EventDeleteTree
		}
		p.held = append(p.held, event)
	}
	return nil
}

// release returns the held changes that are complete after res. Only its cursor
// can tell, because a reply leaves out what the token may not read.
func (p *part) release(res *wire.Reply) report {
	next, n := res.Changes.Next, 0
	for ; n < len(p.held) && next.Passed(p.held[n].Index); n++ {
		p.held[n].Last = n+1 == len(p.held) || p.held[n+1].Index != p.held[n].Index
	}
	r := report{origin: p.place.origin, changes: p.held[:n], next: next}
	p.held = p.held[n:]
	switch {
	case !p.watch.tellsProgress:
	case n > 0:
		p.lastEvent = time.Now()
	case res.Changes.CaughtUp && time.Since(p.lastEvent) >= p.watch.client.pool.watchTimes.progress:
		r.notice, p.lastEvent = p.progress(res.KnownLeader, next.Index), time.Now()
	}
	return r
}

// progress returns the event for an answer without news.
func (p *part) progress(hasLeader bool, index uint64) Event {
	if !hasLeader {
		return Event{Kind: EventNoLeader, Shard: int(p.scope.Shard), Last: true}
	}
	return Event{Kind: EventProgress, Index: index, Shard: int(p.scope.Shard), Last: true}
}

// ask makes a request, and meanwhile reports that it has no answer.
func (p *part) ask(ctx context.Context, req *wire.Request) (res wire.Reply, err error) {
	if !p.watch.tellsProgress {
		return p.repeat(ctx, req, func() {})
	}
	// Many rows take long, so their time counts only after a failure.
	silence := p.watch.client.pool.watchTimes.silence
	alarm := time.NewTicker(silence)
	defer alarm.Stop()
	var counts atomic.Bool
	counts.Store(req.Method != wire.WatchRows)
	done := make(chan struct{})
	go func() {
		defer close(done)
		res, err = p.repeat(ctx, req, func() { counts.Store(true) })
	}()
	for {
		select {
		case <-done:
			return res, err
		case <-alarm.C:
			if counts.Load() {
				p.report(report{notice: p.progress(false, 0)})
				p.lastEvent = time.Time{}
				alarm.Reset(silence) // the loop may have been slow
			}
		}
	}
}

// repeat makes a request until the cluster is available, and calls failed after
// each other attempt. Starting a state again instead would need three successes
// in a row, which a rate limit may never allow.
func (p *part) repeat(ctx context.Context, req *wire.Request, failed func()) (wire.Reply, error) {
	client := p.watch.client
	for damaged := 0; ; req = withoutWait(req) {
		res, err := p.attempt(ctx, req)
		if errors.Is(err, wire.ErrDamaged) {
			damaged++
		}
		if !errors.Is(err, ErrUnavailable) || damaged == damagedRepliesMax {
			return res, err
		}
		failed()
		client.pause(ctx, &p.retries)
	}
}

func (p *part) attempt(ctx context.Context, req *wire.Request) (wire.Reply, error) {
	client := p.watch.client
	if !req.IsBlocking() {
		return client.do(ctx, req, p.cluster)
	}
	key := queryKey{p.cluster.ClusterID, req.Op.Key, req.Scope, req.Mode, req.Cursor}
	res, err := client.pool.queries.do(ctx, key, func() (wire.Reply, error) { return p.wait(ctx, req) })
	if err == errAskerLeft {
		// A new wait would delay the next event of progress.
		return client.do(ctx, withoutWait(req), p.cluster)
	}
	return res, err
}

func withoutWait(req *wire.Request) *wire.Request {
	again := *req
	again.WaitIndex, again.WaitMs = 0, 0
	return &again
}

// wait makes a blocking query.
func (p *part) wait(ctx context.Context, req *wire.Request) (wire.Reply, error) {
	client := p.watch.client
	limited, cancel := context.WithTimeout(ctx, client.pool.watchTimes.giveUp)
	defer cancel()
	res, err := client.do(limited, req, p.cluster)
	if errors.Is(err, context.DeadlineExceeded) {
		// If it was the deadline of ctx, the next attempt says so.
		err = ErrUnavailable
	}
	return res, err
}

// pause delays the next request, which reports the end of ctx or of the client.
func (c *Client) pause(ctx context.Context, b *backoff) {
	select {
	case <-time.After(b.next()):
	case <-ctx.Done():
	case <-c.pool.ctx.Done():
	}
}
