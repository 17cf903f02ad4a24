package curia

import (
	"context"
	"errors"
	"iter"
	"slices"

	"curia/internal/wire"
)

// A Scan is a streamed read of a range. Create it with [Client.Scan]. It is not
// safe for concurrent use.
type Scan struct {
	all        iter.Seq2[Entry, error]
	cursor     Cursor
	isFiltered bool
}

// Scan returns a read of a range that shows one moment in each shard, and whose
// memory does not grow with the number of keys. It leaves out those that the
// token may not read. The read begins with the loop over [Scan.All].
//
// A scan opens a connection, or one for each shard that the prefix spans. For a
// few keys, [Client.Page] is cheaper.
func (c *Client) Scan(ctx context.Context, prefix string, r Range) *Scan {
	s := new(Scan)
	s.all = func(yield func(Entry, error) bool) {
		s.cursor, s.isFiltered = "", false
		cursor, err := s.run(ctx, c, prefix, r, yield)
		if err != nil && err != errStopped {
			yield(Entry{}, callError("scan", prefix, err))
		}
		s.cursor = cursor
	}
	return s
}

// All yields the entries in the range's order, and ends after an error. Each
// loop reads the range anew.
//
// A scan cannot move to another agent. If its own is lost after the first
// entry, or gives up the view of a slow reader, the error is an [ErrUnavailable].
func (s *Scan) All() iter.Seq2[Entry, error] { return s.all }

// Cursor returns the position from which a watch of the prefix yields exactly
// the changes after the scan; see [WatchAfter].
//
// It is empty unless the loop has read the zero [Range] to its end, and if the
// cluster cannot name the position. Such a watch begins with an [EventState].
func (s *Scan) Cursor() Cursor { return s.cursor }

// Filtered reports whether ACLs may have hidden keys from a loop that has read
// the range to its end; see [Page.Filtered].
func (s *Scan) Filtered() bool { return s.isFiltered }

// run reads a whole prefix as a watch reads its state, because only that gives
// the index of each shard's view. The server merges the shards of other ranges.
func (s *Scan) run(ctx context.Context, c *Client, prefix string, r Range, yield func(Entry, error) bool) (Cursor, error) {
	merge := func(cluster *wire.ServerHello, reqs ...*wire.Request) ([]*rowStream, error) {
		isEmpty := true
		streams, err := c.merge(ctx, reqs, cluster, func(entry Entry, err error) bool {
			isEmpty = false
			return yield(entry, err)
		})
		s.isFiltered = slices.ContainsFunc(streams, func(stream *rowStream) bool { return stream.last.Filtered })
		if err == nil && isEmpty && !s.isFiltered {
			l := c.pool.streamingLane(reqs[0]) // the shared lanes may be at a frozen agent
			defer l.close()
			s.isFiltered, err = c.hidesUnmarked(ctx, l, &reqs[0].Op)
		}
		return streams, err
	}
	req, err := c.rangeRequest(wire.RangeRows, prefix, r)
	if err != nil {
		return "", err
	}
	if r != (Range{}) {
		_, err := merge(anyCluster, req)
		return "", err
	}

	var reqs []*wire.Request
	cluster := c.pool.hello.Load()
	for _, scope := range scopesOf(cluster, prefix, false) {
		reqs = append(reqs, &wire.Request{Method: wire.WatchRows, Op: wire.Op{Key: prefix}, Scope: scope, Mode: req.Mode})
	}
	before, err := c.origins(ctx, reqs, cluster)
	if errors.Is(err, ErrRefused) {
		// The server's watches are off, or its cluster is new.
		list := wire.Request{Method: wire.List, Op: wire.Op{Key: prefix}, Mode: req.Mode}
		_, err := merge(anyCluster, &list)
		return "", err
	}
	if err != nil {
		return "", err
	}
	streams, err := merge(cluster, reqs...)
	if err != nil {
		return "", err
	}
	// The entries are complete, so a failure here costs only the cursor.
	if after, _ := c.origins(ctx, reqs, cluster); !slices.Equal(before, after) {
		return "", nil
	}
	places := make([]place, len(streams))
	for i, stream := range streams {
		places[i] = place{origin: before[i] ^ wire.WatchedKeys(prefix, false), cursor: wire.After(stream.last.Index)}
	}
	return cursorOf(places), nil
}

// origins returns the present origin for each of the requests of a watch.
func (c *Client) origins(ctx context.Context, reqs []*wire.Request, cluster *wire.ServerHello) ([]uint64, error) {
	origins := make([]uint64, len(reqs))
	for i, req := range reqs {
		now := *req
		now.Method = wire.WatchNow
		res, err := c.do(ctx, &now, cluster)
		if err != nil {
			return nil, err
		}
		origins[i] = res.Changes.Origin
	}
	return origins, nil
}

// merge yields the rows of several replies, each in ascending order, or of one
// reply in any order. It returns their ended streams.
func (c *Client) merge(
	ctx context.Context, reqs []*wire.Request, cluster *wire.ServerHello, yield func(Entry, error) bool,
) ([]*rowStream, error) {
	streams := make([]*rowStream, len(reqs))
	for i, req := range reqs {
		streams[i] = c.openStream(ctx, req, cluster)
		defer streams[i].close()
	}
	for {
		var least *rowStream
		for _, s := range streams {
			if err := s.fill(); err != nil {
				return nil, err
			}
			if len(s.rows) > 0 && (least == nil || s.rows[0].Key < least.rows[0].Key) {
				least = s
			}
		}
		if least == nil {
			return streams, nil
		}
		if !yield(Entry(least.rows[0]), nil) {
			return nil, errStopped
		}
		least.rows = least.rows[1:]
	}
}

// A rowStream is a reply that is read piece by piece. It has its own
// connection, because a slow reader must stop the agent but not other calls.
type rowStream struct {
	lane     *lane
	cancel   context.CancelFunc
	rows     []wire.Row // the rest of the present piece
	hasEnded bool       // whether that piece is the last

	done chan struct{}
	last wire.Reply // valid after done is closed, as is err
	err  error
}

func (c *Client) openStream(ctx context.Context, req *wire.Request, cluster *wire.ServerHello) *rowStream {
	ctx, cancel := context.WithCancel(ctx)
	s := &rowStream{lane: c.pool.streamingLane(req), cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(s.done)
		defer s.lane.close()
		s.last, s.err = c.doOn(ctx, s.lane, req, cluster)
	}()
	return s
}

// fill waits for the next piece, if the present one is used up.
func (s *rowStream) fill() error {
	if len(s.rows) > 0 || s.hasEnded {
		return nil
	}
	select {
	case s.rows = <-s.lane.pieces:
		return nil
	case <-s.done:
		s.rows, s.hasEnded = s.last.Rows, true
		return s.err
	}
}

func (s *rowStream) close() {
	s.cancel()
	<-s.done
}
