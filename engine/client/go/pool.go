package curia

import (
	"context"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"curia/internal/wire"
)

// A pool has the connections of a client: one for each of the server's
// executors that is in use, so that requests need not cross threads there.
type pool struct {
	config     Config
	addresses  []address
	keepAlive  time.Duration // between two status queries on an idle connection
	stagger    time.Duration // between the dials of two agents, at most
	lookupIP   func(context.Context, string) ([]net.IPAddr, error)
	watchTimes watchTimes
	queries    sharedQueries
	hidden     hiddenKeys
	clusters   clusterChoice
	lanes      []*lane                          // fixed by open
	hello      atomic.Pointer[wire.ServerHello] // of the newest connection

	ctx     context.Context // ends when the client is closed
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu      sync.Mutex // orders cancel and running.Add; guards the rest, and the fields of lanes
	shared  []*lane    // all that last as long as the pool
	lookups []lookup   // of each address
	current target     // of the newest connection
}

func newPool(config Config) (*pool, error) {
	config, err := config.withDefaults()
	if err != nil {
		return nil, err
	}
	// An agent closes a connection that has sent nothing for 5 minutes.
	p := &pool{config: config, keepAlive: time.Minute, watchTimes: defaultWatchTimes}
	p.stagger, p.lookupIP = min(staggerMax, config.Timeout/20), net.DefaultResolver.LookupIPAddr
	p.lookups = make([]lookup, len(config.Addresses))
	for _, text := range config.Addresses {
		a, err := parseAddress(text, config.TLS != nil)
		if err != nil {
			return nil, err
		}
		p.addresses = append(p.addresses, a)
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p, nil
}

// open makes the first connection, whose Hello decides the number of lanes.
func (p *pool) open(ctx context.Context) error {
	first := newLane(p, wire.ClientHello{Token: p.config.Token})
	conn, err := first.await(ctx, time.Now().Add(p.config.Timeout), leaderless)
	if err != nil {
		return err
	}
	lanes := []*lane{first}
	if count := min(conn.hello.Lanes, conn.hello.Shards); count > 1 {
		// Any executor may serve the first connection, so no lane takes it over.
		first.close()
		lanes = nil
		for i := range count {
			lanes = append(lanes, newLane(p, wire.ClientHello{Token: p.config.Token, Lane: i, Lanes: count}))
		}
	}
	p.lanes = lanes
	p.share(lanes...)
	return nil
}

// share lets lanes learn from the others that an agent is in trouble.
func (p *pool) share(lanes ...*lane) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.shared = append(p.shared, lanes...)
}

// doubt makes the lanes that use an agent look for a better one, until that
// agent names a leader again.
func (p *pool) doubt(t target) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.shared {
		c := l.usable()
		if c == nil || c.target != t || p.ctx.Err() != nil {
			continue
		}
		// A search polls the agent, and must not prolong itself.
		if c.rank.CompareAndSwap(led, leaderless); l.endSearch == nil {
			l.startSearch(p.config.Timeout)
		}
	}
}

func (p *pool) close() {
	p.mu.Lock()
	p.cancel()
	p.mu.Unlock()
	p.running.Wait()
}

// start runs f in a goroutine for which close waits. The caller must be such
// a goroutine, or hold p.mu and have seen that the pool is open.
func (p *pool) start(f func()) {
	p.running.Add(1)
	go func() {
		defer p.running.Done()
		f()
	}()
}

// laneOf returns the lane for a request. That is only a hint to the server:
// every connection serves every shard.
func (p *pool) laneOf(req *wire.Request) *lane {
	if len(p.lanes) == 1 {
		return p.lanes[0]
	}
	return p.lanes[int(req.Shard(p.hello.Load().Placement()))%len(p.lanes)]
}

// streamingLane returns a new lane for req alone, which the caller must close.
func (p *pool) streamingLane(req *wire.Request) *lane {
	l := newLane(p, p.laneOf(req).hello)
	l.pieces = make(chan []wire.Row)
	return l
}

// A backoff spaces out attempts that follow each other closely. It counts
// successful ones too, since an agent may fail each connection at once.
type backoff struct {
	delay time.Duration
	last  time.Time
}

const (
	backoffMin = 10 * time.Millisecond
	backoffMax = time.Second
)

// next returns the delay before the next attempt.
func (b *backoff) next() time.Duration {
	if time.Since(b.last) > 2*backoffMax {
		b.delay = 0
	} else {
		b.delay = min(max(2*b.delay, backoffMin), backoffMax)
	}
	b.last = time.Now()
	return b.delay - rand.N(b.delay/2+1)
}
