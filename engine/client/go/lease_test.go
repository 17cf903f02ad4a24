package curia

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"curia/internal/wire"
)

// A stopped timer stands for a process that was paused.
func TestLeaseEndsByTheClockAndStaysEnded(t *testing.T) {
	const length = 50 * time.Millisecond
	l := newLease(t.Context(), time.Now(), length)
	l.timer.Stop()
	time.Sleep(length)
	l.extend(renewal, time.Now().Add(time.Hour))
	if l.Err() == nil || !errors.Is(context.Cause(l), ErrSessionLost) || l.addLock(time.Now()) {
		t.Errorf("got %v with the cause %v", l.Err(), context.Cause(l))
	}
}

func TestLockNeedsReadsOfItsKey(t *testing.T) {
	l := newLease(t.Context(), time.Now(), time.Hour)
	derived, cancel := context.WithCancel(l)
	defer cancel()
	l.addLock(time.Now().Add(10*time.Millisecond - time.Hour))
	l.fail(keyRead, ErrUnavailable)
	receive(t, derived.Done())
	if cause := context.Cause(derived); !errors.Is(cause, ErrLockLost) || errors.Is(cause, ErrUnavailable) {
		t.Errorf("got the cause %v", cause)
	}
}

// The agent answers no renewal before it has them all.
func TestRenewalsShareRequestsUntilOneFails(t *testing.T) {
	client, agent, _ := dialMock(t, Config{})
	schedule := &client.sessions.schedule
	var conn *mockConn
	var all []*Session
	var ids []string
	for range wire.RenewedAtOnceMax + 2 {
		created := async(func() error {
			s, err := client.NewSession(t.Context(), SessionOptions{TTL: time.Hour})
			all = append(all, s)
			return err
		})
		if conn == nil {
			conn = agent.accept()
		}
		conn.reply(conn.expect(wire.KindPropose).ID, written)
		if err := receive(t, created); err != nil {
			t.Fatal(err)
		}
		ids = append(ids, all[len(all)-1].id)
	}
	// An hour counts as a minute, and a third of that is the interval.
	for _, age := range []time.Duration{0, 7 * time.Second, 19 * time.Second} {
		if got := schedule.after(schedule.opened.Add(age), all[0].lease.length); got.since != 20*time.Second {
			t.Errorf("a session of the age %v is due at %v", age, got.since)
		}
	}
	// answer reads a renewal for each group of IDs, in any order, and then answers them.
	answer := func(groups [][]string, isOK ...bool) {
		got := map[string]uint64{}
		for range groups {
			request := conn.expect(wire.KindPropose)
			got[request.payload] = request.ID
		}
		for i, group := range groups {
			id, ok := got[string(wire.RenewSessions(group...).AppendFrame(nil, 0, wire.Placement{})[32:])]
			if !ok {
				t.Fatalf("no request renews %v", group)
			}
			conn.reply(id, wire.Reply{Body: wire.BodyWritten, OK: isOK[i]})
		}
	}
	for _, at := range slices.Collect(maps.Keys(schedule.due)) {
		schedule.renew(at)
	}
	const full = wire.RenewedAtOnceMax
	answer([][]string{ids[:full], ids[full:]}, true, false)
	answer([][]string{ids[full : full+1], ids[full+1:]}, true, false)
	ended := all[full+1].Context()
	if receive(t, ended.Done()); !errors.Is(context.Cause(ended), ErrSessionLost) {
		t.Errorf("got the cause %v", context.Cause(ended))
	}
	if left := running(all); len(left) != full+1 {
		t.Errorf("%d sessions are left", len(left))
	}
}

func TestLockFailures(t *testing.T) {
	lock, check := Op{op: wire.Op{Verb: wire.VerbLock}}, OpCheckSession("k", "s")
	for _, c := range []struct {
		op      Op
		failure wire.TxnError
		want    error
	}{
		{lock, wire.TxnError{Code: wire.CodeConflict}, ErrLocked},
		{lock, wire.TxnError{Code: wire.CodeLockDelay}, ErrLocked},
		{lock, wire.TxnError{Code: wire.CodeInvalidSession}, ErrSessionLost},
		{lock, wire.TxnError{What: `invalid session "s"`}, ErrSessionLost}, // from release 0.10
		{lock, wire.TxnError{Code: wire.CodePermissionDenied}, ErrPermission},
		{check, wire.TxnError{Code: wire.CodeConflict}, ErrLockLost},
		{check, wire.TxnError{Code: wire.CodePermissionDenied}, ErrPermission},
		{OpDeleteCAS("k", 1), wire.TxnError{Code: wire.CodeConflict}, ErrConflict},
	} {
		err := txnFailure(wire.Reply{Index: 5, TxnErrors: []wire.TxnError{c.failure}}, []Op{c.op})
		if got := err.(*TxnError).Failed[0].Err; got != c.want {
			t.Errorf("%+v: got %v, want %v", c.failure, got, c.want)
		}
	}
}
