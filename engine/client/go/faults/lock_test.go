package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"curia"
	"curia/internal/agenttest"
)

const shortTTLs = "-set=session_ttl_min=1s"

// short has a TTL that a test can wait for, and that a loaded machine can keep.
var short = curia.SessionOptions{TTL: 4 * time.Second, LockDelay: -1}

func takeLock(t *testing.T, client *curia.Client, key string, o curia.SessionOptions) *curia.Lock {
	t.Helper()
	lock, err := client.Campaign(testContext(t), key, []byte("holder"), o)
	must(t, err)
	return lock
}

// lossOf waits for the end of a session's or a lock's context, and returns its cause.
func lossOf(t *testing.T, held context.Context) error {
	t.Helper()
	select {
	case <-held.Done():
	case <-testContext(t).Done():
		t.Fatal("the loss was not noticed")
	}
	return context.Cause(held)
}

// wantHeld checks that a lock is still held after a time.
func wantHeld(t *testing.T, client *curia.Client, lock *curia.Lock, after time.Duration) {
	t.Helper()
	select {
	case <-lock.Context().Done():
		t.Fatal(context.Cause(lock.Context()))
	case <-time.After(after):
	}
	_, err := client.Txn(testContext(t), lock.Guard())
	must(t, err)
}

// The holder's agent leads, and is paused. The session is older than its TTL at the end.
func TestLockOutlivesItsServer(t *testing.T) {
	t.Parallel()
	const ttl = 12 * time.Second
	cluster := startCluster(t, 3)
	// Only the renewals can leave the agent before this timeout.
	client := dial(t, curia.Config{Timeout: time.Hour}, cluster...)
	lock := takeLock(t, client, "a/lock", curia.SessionOptions{TTL: ttl})
	must(t, cluster[0].Process().Signal(syscall.SIGSTOP))
	wantHeld(t, dial(t, curia.Config{}, cluster[1:]...), lock, ttl+time.Second)
	must(t, lock.Unlock())
}

// Level 9 refuses a renewal of several sessions.
func TestSessionsThatShareARenewalEndAlone(t *testing.T) {
	for _, level := range []string{"9", "10"} {
		t.Run(level, func(t *testing.T) {
			t.Parallel()
			cluster := startCluster(t, 1, shortTTLs, "-node-meta=curia-hold-feature-level:"+level)
			ctx, client := testContext(t), dial(t, curia.Config{}, startClientAgent(t, cluster))
			destroyed, err := client.NewSession(ctx, short)
			must(t, err)
			first, second := takeLock(t, client, "a/first", short), takeLock(t, client, "a/second", short)
			must(t, cluster[0].Request(http.MethodPut, "/v1/session/destroy/"+destroyed.ID(), "", nil))
			if loss := lossOf(t, destroyed.Context()); !strings.Contains(loss.Error(), "destroyed") {
				t.Errorf("got the cause %v", loss)
			}
			wantHeld(t, client, first, short.TTL)
			wantHeld(t, client, second, 0)
		})
	}
}

func TestLocksInAnOutage(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t, 1, shortTTLs)
	ctx, client := testContext(t), dial(t, curia.Config{Timeout: 3 * time.Second}, cluster...)
	lock := takeLock(t, client, "a/lock", short)
	unreleased := takeLock(t, client, "a/unreleased", short)
	session, err := client.NewSession(ctx, short)
	must(t, err)
	leaders, stop := iter.Pull2(client.Observe(ctx, "a/lock"))
	defer stop()
	if leader, err, _ := leaders(); leader.Session != lock.SessionID() {
		t.Fatalf("got %+v, %v", leader, err)
	}
	var next *curia.Lock
	won := make(chan error)
	go func() {
		var err error
		next, err = client.Campaign(ctx, "a/lock", nil, short)
		won <- err
	}()

	cluster.Kill()
	deadline := time.Now().Add(short.TTL)
	unlocked := make(chan error)
	go func() { unlocked <- unreleased.Unlock() }()
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	_, err = client.Campaign(limited, "a/other", nil, short)
	wantError(t, err, context.DeadlineExceeded)
	wantError(t, err, curia.ErrUnavailable)
	if lock.Context().Err() == nil || session.Context().Err() == nil {
		t.Error("a holder relies on a renewal for more than its TTL")
	}
	wantError(t, lossOf(t, lock.Context()), curia.ErrLockLost)
	wantError(t, lossOf(t, session.Context()), curia.ErrSessionLost)
	_, err, _ = leaders()
	wantError(t, err, curia.ErrUnavailable)
	wantError(t, <-unlocked, curia.ErrOutcomeUnknown)

	// The server still knows the lost session.
	must(t, cluster.Start("-executors=2", shortTTLs))
	_, err = client.Txn(ctx, lock.Guard(), curia.OpPut("a/late", nil))
	wantError(t, err, curia.ErrLockLost)
	must(t, lock.Unlock())
	must(t, <-won)
	for leader := (curia.Entry{}); leader.Session != next.SessionID(); {
		leader, err, _ = leaders()
		must(t, err)
	}
	// The release was never sent, so the key is free only when its session has expired.
	takeLock(t, client, "a/unreleased", short)
}

func TestLocksInARestore(t *testing.T) {
	t.Parallel()
	server := startCluster(t, 1)[0]
	client := dial(t, curia.Config{}, server)
	options := curia.SessionOptions{LockDelay: -1}
	kept := takeLock(t, client, "a/kept", options)
	var archive string
	must(t, server.Request(http.MethodGet, "/v1/snapshot", "", &archive))
	lost := takeLock(t, client, "a/lost", options)
	must(t, server.Request(http.MethodPut, "/v1/snapshot", archive, nil))

	wantError(t, lossOf(t, lost.Context()), curia.ErrLockLost)
	if next := takeLock(t, client, "a/lost", options); next.Token() <= lost.Token() {
		t.Errorf("the token %d follows %d", next.Token(), lost.Token())
	}
	wantHeld(t, client, kept, 100*time.Millisecond)
}

func TestLocksOfARevokedToken(t *testing.T) {
	t.Parallel()
	server := startCluster(t, 1, append([]string{shortTTLs}, withACLs...)...)[0]
	rules := `key "a/lock" { policy = "write" } session_prefix "" { policy = "write" }`
	must(t, server.Request(http.MethodPut, "/v1/acl/policy", fmt.Sprintf(`{"Name":"app","Rules":%q}`, rules), nil))
	var token struct{ AccessorID, SecretID string }
	must(t, server.Request(http.MethodPut, "/v1/acl/token", `{"Policies":[{"Name":"app"}]}`, &token))
	ctx, client := testContext(t), dial(t, curia.Config{Token: token.SecretID}, server)

	anonymous := dial(t, curia.Config{}, server)
	_, err := anonymous.NewSession(ctx, short)
	wantError(t, err, curia.ErrPermission)
	_, err = client.Campaign(ctx, "a/other", nil, short)
	wantError(t, err, curia.ErrPermission)
	for _, err := range anonymous.Observe(ctx, "a/lock") {
		wantError(t, err, curia.ErrPermission)
		break
	}

	lock := takeLock(t, client, "a/lock", short)
	leaders, stop := iter.Pull2(client.Observe(ctx, "a/lock"))
	defer stop()
	_, err, _ = leaders()
	must(t, err)
	waiter := make(chan error)
	go func() {
		_, err := client.Campaign(ctx, "a/lock", nil, short)
		waiter <- err
	}()
	must(t, server.Request(http.MethodDelete, "/v1/acl/token/"+token.AccessorID, "", nil))
	cause := lossOf(t, lock.Context())
	wantError(t, cause, curia.ErrLockLost)
	wantError(t, cause, curia.ErrPermission)
	wantError(t, <-waiter, curia.ErrPermission)
	_, err, _ = leaders()
	wantError(t, err, curia.ErrPermission)
	wantError(t, lock.Unlock(), curia.ErrPermission)
}

// The client agent leaves at the end, which ends no session that it has created.
func TestLocksInSeveralShards(t *testing.T) {
	t.Parallel()
	cluster := startCluster(t, 1, shortTTLs, "-shards=4", "-shard-depth=objects/=2")
	agent := startClientAgent(t, cluster)
	ctx, client := testContext(t), dial(t, curia.Config{}, agent, cluster[0])
	worker, err := client.NewSession(ctx, curia.SessionOptions{DeleteKeys: true})
	must(t, err)
	var locks []*curia.Lock
	for i := range 8 {
		bucket := fmt.Sprintf("objects/%d/", i)
		lock := takeLock(t, client, bucket+"lock", short)
		_, err := client.Txn(ctx, lock.Guard(), curia.OpLock(bucket+"claim", nil, worker))
		must(t, err)
		locks = append(locks, lock)
	}
	must(t, agent.Request(http.MethodPut, "/v1/agent/leave", "", nil))
	wantHeld(t, client, locks[0], short.TTL+time.Second)
	for _, lock := range locks {
		wantHeld(t, client, lock, 0)
		must(t, lock.Unlock())
	}
	must(t, errors.Join(context.Cause(worker.Context()), worker.Close()))
	if list, err := client.List(ctx, "objects/"); len(list) != len(locks) {
		t.Errorf("got %+v, %v", list, err)
	}
}

// A muter forwards connections to an agent. From the first request that has its
// mark on, it drops the replies of that connection, and hands it to the test.
type muter struct {
	address string
	muted   chan net.Conn
}

func startMuter(t *testing.T, agent *agenttest.Agent, mark string) muter {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	m := muter{listener.Addr().String(), make(chan net.Conn, 1)}
	var hasMuted atomic.Bool
	forward := func(client net.Conn) {
		defer client.Close()
		server, err := net.Dial("tcp", agent.Address)
		if err != nil {
			return
		}
		defer server.Close()
		var isMuted atomic.Bool
		go io.Copy(writerFunc(func(b []byte) (int, error) {
			if isMuted.Load() {
				return len(b), nil
			}
			return client.Write(b)
		}), server)
		io.Copy(writerFunc(func(b []byte) (int, error) {
			if bytes.Contains(b, []byte(mark)) && !hasMuted.Swap(true) {
				isMuted.Store(true)
				m.muted <- client
			}
			return server.Write(b)
		}), client)
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go forward(client)
		}
	}()
	return m
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

func TestLockWritesWithAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	server := startCluster(t, 1)[0]
	ctx, direct := testContext(t), dial(t, curia.Config{}, server)
	// Nothing expires during the test, and a wrong order starts a long lock-delay.
	options := curia.SessionOptions{Name: "the session", TTL: time.Hour, LockDelay: time.Minute}
	holder := func() curia.Entry {
		list, err := direct.Txn(ctx, curia.OpGetOrEmpty("a/lock"))
		must(t, err)
		return list[0]
	}
	sessions := func() int {
		var list []struct{}
		must(t, server.Request(http.MethodGet, "/v1/session/list", "", &list))
		return len(list)
	}
	await := func(condition func() bool) {
		for !condition() {
			must(t, ctx.Err())
			time.Sleep(5 * time.Millisecond)
		}
	}
	isHeld := func() bool { return holder().Session != "" }
	type method func(*curia.Client, context.Context, string, []byte, curia.SessionOptions) (*curia.Lock, error)
	for _, c := range []struct {
		method    method
		mark      string
		isApplied func() bool
		cancels   bool
		want      error
	}{
		{(*curia.Client).Campaign, "the session", func() bool { return sessions() == 1 }, false, nil},
		{(*curia.Client).Campaign, "the value", isHeld, false, nil},
		{(*curia.Client).Campaign, "the value", isHeld, true, context.Canceled},
		{(*curia.Client).TryLock, "the value", isHeld, false, curia.ErrOutcomeUnknown},
	} {
		muter := startMuter(t, server, c.mark)
		client := dial(t, curia.Config{Addresses: []string{muter.address}})
		call, cancel := context.WithCancel(ctx)
		var lock *curia.Lock
		end := make(chan error, 1)
		go func() {
			var err error
			lock, err = c.method(client, call, "a/lock", []byte("the value"), options)
			end <- err
		}()
		conn := <-muter.muted
		await(c.isApplied)
		if c.cancels {
			cancel()
			wantError(t, <-end, c.want)
			conn.Close()
		} else {
			conn.Close()
			wantError(t, <-end, c.want)
			cancel()
		}
		if lock != nil {
			if entry := holder(); entry.Session != lock.SessionID() || entry.ModifyIndex != lock.Token() {
				t.Errorf("got %+v with the token %d", entry, lock.Token())
			}
			must(t, lock.Unlock())
		}
		await(func() bool { return sessions() == 0 })
		free, err := direct.TryLock(ctx, "a/lock", nil, options)
		must(t, err)
		must(t, free.Unlock())
	}
}
