package curia

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"strings"

	"curia/internal/wire"
)

// A WatchOption changes what [Client.Watch] yields.
type WatchOption func(*watch)

// WatchAfter makes a watch go on from the cursor of an [Event] or a [Scan] of
// the same prefix, without a first [EventState]. The watch still yields a state
// if the cursor is empty or of other keys, or if the changes since then are no
// longer known.
func WatchAfter(cursor Cursor) WatchOption { return func(w *watch) { w.after = cursor } }

// WatchExact makes a watch follow only the key that equals its prefix. Every
// removal of that key is an [EventDelete].
func WatchExact() WatchOption { return func(w *watch) { w.isExact = true } }

// WatchProgress makes a watch yield an event for each shard at least every 10
// seconds: an [EventProgress] with a newer cursor, or an [EventNoLeader].
func WatchProgress() WatchOption { return func(w *watch) { w.tellsProgress = true } }

// Watch yields the keys that begin with prefix as an [EventState], and then
// each change of them once, in order. It yields no change of a transaction
// before it has them all, and marks the last with [Event.Last].
//
// It waits through outages, and resumes where it was. If the changes since then
// are no longer known, as after a restore or a change of the token's
// permissions, it yields a new EventState; see [Event.Filtered]. The watch of a
// [Stale] client needs no leader, so it also starts during an outage.
//
// The sequence ends only with an error: that of ctx, [ErrClosed], an
// [ErrRefused], as when every agent keeps refusing the client's certificate, or
// an [ErrUnavailable] if the agents keep sending damaged replies. Leaving the
// loop ends the watch too.
//
// If the prefix spans shards, changes in different shards have no order, and
// the removal of a prefix that spans them yields a new EventState.
func (c *Client) Watch(ctx context.Context, prefix string, options ...WatchOption) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		w := watch{client: c, prefix: prefix, yield: yield}
		for _, option := range options {
			option(&w)
		}
		w.keys = wire.WatchedKeys(prefix, w.isExact)
		if err := w.run(ctx); err != errStopped {
			yield(Event{}, callError("watch", prefix, err))
		}
	}
}

var (
	errStopped    = errors.New("the program has left the loop")
	errStartAgain = errors.New("the changes do not continue the state")
)

// A watch is one loop over [Client.Watch]. With several shards it has a goroutine
// for each, and yields their events in the goroutine of the loop.
type watch struct {
	client        *Client
	prefix        string
	after         Cursor
	isExact       bool
	keys          uint64 // the digest of prefix and isExact
	tellsProgress bool
	yield         func(Event, error) bool

	// places has that of each part as of the last yielded event, so the last
	// state and the yielded changes add up to the keys there. It is nil while
	// the program's keys have no position.
	places []place
	shown  string // a key that the token could read, if any
}

// run returns why the watch has ended.
func (w *watch) run(ctx context.Context) error {
	if err := checkKey(w.prefix, !w.isExact); err != nil {
		return err
	}
	stored, ok := w.after.places()
	if !ok && w.after != "" {
		return classified(ErrRefused, "%.100q is not the cursor of a watch; pass one unchanged, or none to start over", w.after)
	}
	var restarts backoff
	for ; ; stored = nil {
		err := w.follow(ctx, w.client.pool.hello.Load(), stored)
		if err != nil && err != errStartAgain && !errors.Is(err, errReplaced) {
			return err
		}
		w.client.pause(ctx, &restarts)
	}
}

// follow yields a state, unless it can resume at stored, and then changes.
func (w *watch) follow(ctx context.Context, cluster *wire.ServerHello, stored []place) error {
	var parts []*part
	for i, scope := range scopesOf(cluster, w.prefix, w.isExact) {
		parts = append(parts, &part{watch: w, cluster: cluster, number: i, scope: scope})
	}
	if len(stored) == len(parts) {
		w.places = stored
		for i, p := range parts {
			p.place, p.isResumed = stored[i], true
		}
	} else if err := w.start(ctx, parts); err != nil {
		return err
	}
	return w.each(ctx, parts, (*part).follow)
}

// scopesOf returns the scope of a watch in each shard that may have its keys.
func scopesOf(cluster *wire.ServerHello, prefix string, isExact bool) []wire.Scope {
	placement := cluster.Placement()
	if isExact || !placement.Spans(prefix) {
		return []wire.Scope{{Exact: isExact, Shard: placement.ShardOf(prefix)}}
	}
	scopes := make([]wire.Scope, cluster.Shards)
	for i := range scopes {
		scopes[i] = wire.Scope{OfShard: true, Shard: uint16(i)}
	}
	return scopes
}

// start yields one state with the rows of all parts.
func (w *watch) start(ctx context.Context, parts []*part) error {
	if err := w.each(ctx, parts, (*part).start); err != nil {
		return err
	}
	// A token that has lost its permission would otherwise see a prefix that stays empty.
	if !w.isExact && !slices.ContainsFunc(parts, func(p *part) bool { return len(p.rows) > 0 || p.isFiltered }) {
		if err := w.each(ctx, parts[:1], (*part).askIfFiltered); err != nil {
			return err
		}
	}
	state := Event{Kind: EventState, Shard: int(parts[0].scope.Shard), Entries: []Entry{}, Last: true}
	w.places = nil
	for _, p := range parts {
		w.places = append(w.places, p.place)
		state.Index = max(state.Index, p.place.cursor.Index)
		state.Filtered = state.Filtered || p.isFiltered
		state.Entries = slices.Grow(state.Entries, len(p.rows))
		for _, row := range p.rows {
			state.Entries = append(state.Entries, Entry(row))
		}
		p.rows = nil
	}
	if len(parts) > 1 {
		slices.SortFunc(state.Entries, func(a, b Entry) int { return strings.Compare(a.Key, b.Key) })
	}
	return w.emit(state)
}

// A report is what the goroutine of a part hands to the loop.
type report struct {
	part    int         // its number
	origin  uint64      // of its place, if it has had a reply
	changes []Event     // whole transactions
	next    wire.Cursor // after the changes, unless it is inside a transaction
	notice  Event       // an EventProgress or EventNoLeader that follows, if it has a Kind
}

// each runs task for all parts at once, and yields what they report. The first
// error ends them all.
func (w *watch) each(ctx context.Context, parts []*part, task func(*part, context.Context) error) error {
	if len(parts) == 1 {
		return w.alone(ctx, parts[0], task)
	}
	ctx, cancel := context.WithCancel(ctx)
	reports, ends := make(chan report), make(chan error)
	running := len(parts)
	defer func() {
		cancel()
		for range running {
			<-ends
		}
	}()
	for _, p := range parts {
		p.report = func(r report) {
			r.part = p.number
			select {
			case reports <- r:
			case <-ctx.Done():
			}
		}
		go func() { ends <- task(p, ctx) }()
	}
	for running > 0 {
		var err error
		select {
		case r := <-reports:
			err = w.relay(r)
		case err = <-ends:
			running--
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// alone runs task in the goroutine of the loop, which saves a switch of
// goroutines for each change.
func (w *watch) alone(ctx context.Context, p *part, task func(*part, context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var stopped error
	p.report = func(r report) {
		if stopped != nil {
			return
		}
		if stopped = w.relay(r); stopped != nil {
			cancel()
		}
	}
	err := task(p, ctx)
	return cmp.Or(stopped, err)
}

// relay yields the events of a report, and moves the place of its part.
func (w *watch) relay(r report) error {
	if r.origin != 0 {
		w.places[r.part].origin = r.origin
	}
	for _, event := range r.changes {
		if event.Last {
			w.places[r.part].cursor = wire.After(event.Index)
		}
		if err := w.emit(event); err != nil {
			return err
		}
	}
	if r.next.Position == wire.PositionAll {
		w.places[r.part].cursor = r.next
	}
	if r.notice.Kind != 0 {
		return w.emit(r.notice)
	}
	return nil
}

func (w *watch) emit(event Event) error {
	if event.Kind == EventPut {
		w.shown = event.Entry.Key
	} else if len(event.Entries) > 0 {
		w.shown = event.Entries[0].Key
	}
	if event.Last {
		event.Cursor = cursorOf(w.places)
	}
	if !w.yield(event, nil) {
		return errStopped
	}
	return nil
}
