//go:build linux

// Speed compares this client with github.com/hashicorp/consul/api.
//
// It starts three servers, and drives their leader with each client in turn.
// The cost of a call is the CPU time of this process and of the servers. Each
// row is the round with the median ratio of those costs.
//
// Usage:
//
//	CURIA=/path/to/curia go run . [-rounds N] [-time DURATION]
package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"curia"
	"curia/internal/agenttest"

	"github.com/hashicorp/consul/api"
)

const (
	keyCount   = 10_000
	valueBytes = 100
)

var (
	rounds   = flag.Int("rounds", 3, "measurements of each client in each row")
	duration = flag.Duration("time", 2*time.Second, "length of a measurement")
)

// A workload is a row of the table.
type workload struct {
	isPut      bool // otherwise a consistent get
	goroutines int
	target     float64 // the greatest acceptable ratio
}

var workloads = []workload{
	{true, 1, 1}, {true, 256, 0.2}, {true, 4096, 0.2},
	{false, 1, 1}, {false, 256, 0.08}, {false, 4096, 0.08},
}

func (w workload) String() string {
	if w.isPut {
		return fmt.Sprint("put, ", w.goroutines)
	}
	return fmt.Sprint("consistent get, ", w.goroutines)
}

// A store is one of the two clients.
type store struct {
	put   func(key string, value []byte) error
	get   func(key string) ([]byte, error)
	close func()
}

type opener func(ctx context.Context, address string, goroutines int) (store, error)

func openNative(ctx context.Context, address string, _ int) (store, error) {
	client, err := curia.Dial(ctx, curia.Config{Addresses: []string{address}})
	if err != nil {
		return store{}, err
	}
	client = client.WithReadMode(curia.Consistent)
	return store{
		put: func(key string, value []byte) error { return client.Put(ctx, key, value) },
		get: func(key string) ([]byte, error) {
			entry, err := client.Get(ctx, key)
			return entry.Value, err
		},
		close: func() { client.Close() },
	}, nil
}

// openConsul keeps a connection for each goroutine, which is that client's best setting.
func openConsul(ctx context.Context, address string, goroutines int) (store, error) {
	config := api.DefaultConfig()
	config.Address, config.Transport.Proxy = "http://"+address, nil
	config.Transport.MaxIdleConns, config.Transport.MaxIdleConnsPerHost = goroutines, goroutines
	config.Transport.MaxConnsPerHost = goroutines
	client, err := api.NewClient(config)
	if err != nil {
		return store{}, err
	}
	write := new(api.WriteOptions).WithContext(ctx)
	read := (&api.QueryOptions{RequireConsistent: true}).WithContext(ctx)
	return store{
		put: func(key string, value []byte) error {
			_, err := client.KV().Put(&api.KVPair{Key: key, Value: value}, write)
			return err
		},
		get: func(key string) ([]byte, error) {
			pair, _, err := client.KV().Get(key, read)
			if pair == nil {
				return nil, err
			}
			return pair.Value, err
		},
		close: config.Transport.CloseIdleConnections,
	}, nil
}

// A cost is the result of a measurement. Its times are µs for one call.
type cost struct {
	client, servers float64
	latency         float64 // the mean
	perSecond       float64
}

// A round has a measurement of each client.
type round struct{ native, consul cost }

func (r round) ratio() float64 {
	return (r.native.client + r.native.servers) / (r.consul.client + r.consul.servers)
}

func main() {
	log.SetFlags(0)
	if flag.Parse(); *rounds < 1 || *duration <= 0 || flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	if err := run(); err != nil {
		log.Fatal("speed: ", err)
	}
}

func run() error {
	dir, err := os.MkdirTemp("", "curia-speed-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	b := bench{cluster: agenttest.NewCluster(dir, 3)}
	defer b.cluster.Kill()
	if err := b.cluster.Start(); err != nil {
		return err
	}
	if err := b.createKeys(); err != nil {
		return err
	}

	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	defer table.Flush()
	fmt.Fprintf(table, "%s, %d cores, %d keys, values of %d bytes; CPU µs of the client + the servers, for one call\n",
		runtime.Version(), runtime.NumCPU(), keyCount, valueBytes)
	fmt.Fprintln(table, "call, goroutines\tnative\tconsul/api\tratio\trange\ttarget\tcalls/s\tmean latency, µs")
	for _, w := range workloads {
		log.Printf("measuring %v", w)
		all, err := b.compare(w)
		if err != nil {
			return fmt.Errorf("%v: %w", w, err)
		}
		r := all[len(all)/2]
		fmt.Fprintf(table, "%v\t%.1f + %.1f\t%.1f + %.1f\t%.3f\t%.3f to %.3f\t%v\t%.0f, %.0f\t%.0f, %.0f\n",
			w, r.native.client, r.native.servers, r.consul.client, r.consul.servers,
			r.ratio(), all[0].ratio(), all[len(all)-1].ratio(), w.target,
			r.native.perSecond, r.consul.perSecond, r.native.latency, r.consul.latency)
	}
	return nil
}

type bench struct {
	cluster agenttest.Cluster // the leader first
	keys    []string
}

func (b *bench) createKeys() error {
	client, err := curia.Dial(context.Background(), curia.Config{Addresses: []string{b.cluster[0].Address}})
	if err != nil {
		return err
	}
	defer client.Close()
	var ops []curia.Op
	for i := range keyCount {
		b.keys = append(b.keys, fmt.Sprintf("speed/%05d", i))
		ops = append(ops, curia.OpPut(b.keys[i], make([]byte, valueBytes)))
	}
	for batch := range slices.Chunk(ops, 100) {
		if _, err := client.Txn(context.Background(), batch...); err != nil {
			return err
		}
	}
	return nil
}

// compare returns the rounds of a workload, in the order of their ratios.
func (b *bench) compare(w workload) ([]round, error) {
	all := make([]round, *rounds)
	for i := range all {
		var nativeErr, consulErr error
		all[i].native, nativeErr = b.measure(w, openNative)
		all[i].consul, consulErr = b.measure(w, openConsul)
		if err := errors.Join(nativeErr, consulErr); err != nil {
			return nil, err
		}
	}
	if leader, err := b.cluster.Leader(); leader != 0 || err != nil {
		return nil, errors.Join(errors.New("the leader has changed; run again on a quiet machine"), err)
	}
	slices.SortFunc(all, func(a, b round) int { return cmp.Compare(a.ratio(), b.ratio()) })
	return all, nil
}

// measure begins when each goroutine has made some calls, and so has its
// connection. It ends when the last call has returned.
func (b *bench) measure(w workload, open opener) (cost, error) {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	s, err := open(ctx, b.cluster[0].Address, w.goroutines)
	if err != nil {
		return cost{}, err
	}
	defer s.close()
	runtime.GC()
	b.drive(w, s, *duration/4, cancel)

	before, beforeErr := b.cpuTimes()
	began := time.Now()
	calls := float64(b.drive(w, s, *duration, cancel))
	elapsed := time.Since(began)
	after, afterErr := b.cpuTimes()
	perCall := func(d time.Duration) float64 { return float64(d.Microseconds()) / calls }
	return cost{
		client:    perCall(after.client - before.client),
		servers:   perCall(after.servers - before.servers),
		latency:   perCall(elapsed) * float64(w.goroutines),
		perSecond: calls / elapsed.Seconds(),
	}, errors.Join(context.Cause(ctx), beforeErr, afterErr)
}

// drive makes calls for a time, at least one from each goroutine, and counts them.
func (b *bench) drive(w workload, s store, d time.Duration, fail func(error)) int64 {
	var isOver atomic.Bool
	time.AfterFunc(d, func() { isOver.Store(true) })
	var total atomic.Int64
	var wg sync.WaitGroup
	for range w.goroutines {
		wg.Go(func() {
			value, calls := make([]byte, valueBytes), int64(0)
			for ; calls == 0 || !isOver.Load(); calls++ {
				if err := s.call(w, b.keys[rand.N(keyCount)], value); err != nil {
					fail(err)
					return
				}
			}
			total.Add(calls)
		})
	}
	wg.Wait()
	return total.Load()
}

func (s store) call(w workload, key string, value []byte) error {
	if w.isPut {
		// A put of the same value would change nothing, and cost less.
		binary.LittleEndian.PutUint64(value, rand.Uint64())
		return s.put(key, value)
	}
	got, err := s.get(key)
	if err == nil && len(got) != valueBytes {
		return fmt.Errorf("%s has %d bytes, not %d", key, len(got), valueBytes)
	}
	return err
}

type cpuTimes struct{ client, servers time.Duration }

func (b *bench) cpuTimes() (t cpuTimes, err error) {
	t.client, err = cpuTime(os.Getpid())
	for _, server := range b.cluster {
		d, serverErr := cpuTime(server.Process().Pid)
		t.servers, err = t.servers+d, errors.Join(err, serverErr)
	}
	return t, err
}

// cpuTime returns the user and system time of a process. See proc_pid_stat(5).
func cpuTime(pid int) (time.Duration, error) {
	const tick, userField = 10 * time.Millisecond, 11 // counted from the field after the name
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	var user, system time.Duration
	_, err = fmt.Sscan(fields[userField]+" "+fields[userField+1], &user, &system)
	return (user + system) * tick, err
}
