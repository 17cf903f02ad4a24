package curia

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"curia/internal/flat"
	"curia/internal/wire"
)

// A choiceCase is an element of agent-choice.json, which wire/schema/README.md explains.
type choiceCase struct {
	Name, Call, Outcome     string
	Agents, Then            []string
	At                      []int
	Every, Deadline, Within percent
}

const choiceTimeout = 6 * time.Second

type percent int

func (p percent) duration() time.Duration { return choiceTimeout * time.Duration(p) / 100 }

func TestChoiceOfAnAgent(t *testing.T) {
	t.Parallel()
	file, err := os.Open("../../../wire/golden/agent-choice.json")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var cases []choiceCase
	decoder := json.NewDecoder(file)
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&cases); err != nil {
		t.Fatal(err)
	}
	// The cases mostly wait, so they run side by side.
	var running sync.WaitGroup
	for _, c := range cases {
		running.Add(1)
		go func() {
			defer running.Done()
			t.Run(c.Name, c.play)
		}()
		// If all connected at once, they could delay a healthy agent until the client passes it.
		time.Sleep(50 * time.Millisecond)
	}
	running.Wait()
}

func (c choiceCase) play(t *testing.T) {
	var (
		agents  []*playedAgent
		applied sync.Map
		config  = Config{Timeout: choiceTimeout}
	)
	for i, condition := range c.Agents {
		agents = append(agents, playAgent(t, i, condition, &applied))
		config.Addresses = append(config.Addresses, agents[i].URL)
	}
	began, first := time.Now(), 0
	client, err := Dial(t.Context(), config)
	if err == nil {
		defer client.Close()
	}
	if c.Then != nil {
		if err == nil {
			first, err = playCall(t.Context(), client, "read", "first")
		}
		if err != nil {
			t.Fatal(err)
		}
		// The list is a ring, in which a slow start may have skipped an agent.
		for i, condition := range c.Then {
			agents[(first+i)%len(agents)].become(condition)
		}
		began = time.Now()
	}
	got, want := outcomeOf(err), []string{c.Outcome}
	for _, at := range c.At {
		want = append(want, fmt.Sprint(c.Outcome, " at ", (first+at)%len(agents)))
	}
	ctx, cancel := context.WithDeadline(t.Context(), began.Add(c.Within.duration()))
	defer cancel()
	for n := 1; client != nil && ctx.Err() == nil; n++ {
		limited, cancel := ctx, context.CancelFunc(func() {})
		if c.Deadline > 0 {
			limited, cancel = context.WithTimeout(ctx, c.Deadline.duration())
		}
		var at int
		at, err = playCall(limited, client, c.Call, fmt.Sprint(first, "/", n))
		cancel()
		if got = outcomeOf(err); err == nil {
			if c.Call == "write" {
				where, _ := applied.Load(fmt.Sprint(first, "/", n))
				at = where.(int)
			}
			got = fmt.Sprint("served at ", at)
		}
		if c.Every == 0 || slices.Contains(want, got) {
			break
		}
		time.Sleep(time.Until(began.Add(time.Duration(n) * c.Every.duration())))
	}
	if took := time.Since(began); !slices.Contains(want, got) || took >= c.Within.duration() {
		t.Errorf("got %q (%v) after %v, want one of %q within %v", got, err, took, want, c.Within.duration())
	}
}

// playCall makes a call of a case. For a read, it returns the agent that has answered.
func playCall(ctx context.Context, client *Client, kind, key string) (int, error) {
	req := get(key)
	switch kind {
	case "write":
		return 0, client.Put(ctx, key, nil)
	case "stale read":
		req.Mode = uint8(Stale)
	case "watch":
		req.WaitIndex, req.WaitMs = 1, hourMs
	case "read":
	default:
		panic("unknown call " + kind)
	}
	reply, err := client.do(ctx, &req, anyCluster)
	return int(reply.Index), err
}

func outcomeOf(err error) string {
	for class, name := range map[error]string{ErrOutcomeUnknown: "unknown", ErrUnavailable: "unavailable", ErrRefused: "refused"} {
		if errors.Is(err, class) {
			return name
		}
	}
	return fmt.Sprint(err)
}

// A playedAgent answers by itself, as its condition says.
type playedAgent struct {
	*httptest.Server
	t       *testing.T
	number  int
	applied *sync.Map // the agent of each written key

	mu        sync.Mutex
	condition string
	since     time.Time
	conns     []net.Conn
}

func playAgent(t *testing.T, number int, condition string, applied *sync.Map) *playedAgent {
	a := &playedAgent{t: t, number: number, applied: applied}
	a.become(condition)
	a.Server = httptest.NewServer(a)
	t.Cleanup(a.Close)
	return a
}

func (a *playedAgent) become(condition string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.condition, a.since = condition, time.Now()
	switch condition {
	case "down", "refusing":
		for _, conn := range a.conns {
			conn.Close()
		}
	case "healthy", "slow", "distant", "frozen", "cut off", "electing", "handing over", "stopping", "removed":
	default:
		a.t.Fatalf("unknown condition %q", condition)
	}
}

// is reports whether the agent has one of the conditions.
func (a *playedAgent) is(conditions ...string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.condition == "electing" && time.Since(a.since) >= percent(30).duration() {
		a.condition = "healthy"
	}
	return slices.Contains(conditions, a.condition)
}

func (a *playedAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch {
	case a.is("down"): // it keeps its port, which another test could get
		panic(http.ErrAbortHandler)
	case a.is("frozen"):
		<-a.t.Context().Done()
	case a.is("refusing"):
		w.WriteHeader(http.StatusForbidden)
	case a.is("stopping", "removed"):
		w.WriteHeader(http.StatusServiceUnavailable)
	default:
		if a.is("distant") {
			time.Sleep(percent(15).duration())
		}
		conn := upgradeMock(a.t, w, r, &wire.ServerHello{Shards: 1})
		if conn == nil {
			return
		}
		a.mu.Lock()
		a.conns = append(a.conns, conn)
		a.mu.Unlock()
		for {
			h, payload, err := wire.ReadFrame(conn.in)
			if err != nil {
				return
			}
			if h.Kind != wire.KindCancel {
				go a.answer(conn, decodePlayed(h, payload))
			}
		}
	}
}

// A playedRequest is what a playedAgent needs of a request.
type playedRequest struct {
	id                           uint64
	key                          string
	isWrite, isStale, isBlocking bool
}

func decodePlayed(h wire.Header, payload []byte) playedRequest {
	reader := flat.NewReader(payload)
	root := reader.Root()
	body, _ := root.Table(3)
	switch {
	case h.ID == probeID:
		return playedRequest{id: h.ID}
	case h.Kind == wire.KindPropose:
		return playedRequest{id: h.ID, key: body.String(1), isWrite: true}
	}
	return playedRequest{id: h.ID, key: body.String(0), isStale: root.Uint8(0) == uint8(Stale), isBlocking: root.Uint32(5) > 0}
}

func (a *playedAgent) answer(conn *mockConn, req playedRequest) {
	apply := func() {
		if !req.isWrite {
			return
		}
		if other, ok := a.applied.LoadOrStore(req.key, a.number); ok {
			a.t.Errorf("agent %d applies a write that agent %d has applied", a.number, other)
		}
	}
	lacksLeader := func() bool { return a.is("cut off", "electing") }
	holdEnd := time.Now().Add(percent(70).duration())
	switch {
	case a.is("frozen"):
		apply() // as it may when it resumes
		return
	case a.is("stopping"):
		conn.fail(req.id, wire.NotLeader)
		return
	case a.is("removed"):
		conn.fail(req.id, wire.NotMember)
		return
	case req.id == probeID:
		conn.reply(req.id, wire.Reply{Body: wire.BodyStatus, KnownLeader: !lacksLeader()})
		return
	case a.is("handing over"):
		a.become("healthy")
		conn.fail(req.id, wire.NotLeader)
		return
	case req.isBlocking && strings.HasPrefix(req.key, strconv.Itoa(a.number)+"/"):
		return // the key begins with the number of the first agent
	}
	for (a.is("slow") || lacksLeader() && !req.isStale) && time.Now().Before(holdEnd) {
		select {
		case <-time.After(10 * time.Millisecond):
		case <-a.t.Context().Done():
			return
		}
	}
	if lacksLeader() && !req.isStale {
		conn.fail(req.id, wire.NoLeader)
		return
	}
	apply()
	reply := wire.Reply{Body: wire.BodyRows, Index: uint64(a.number), KnownLeader: !lacksLeader()}
	if req.isWrite {
		reply = written
	}
	conn.reply(req.id, reply)
}
