package curia

import (
	"errors"
	"testing"
	"time"

	"curia/internal/wire"
)

func TestAddAndAppendAreNotRepeated(t *testing.T) {
	client, agent, conn := dialMock(t, Config{})
	add := async(func() error {
		_, err := client.Add(t.Context(), "n", 1)
		return err
	})
	conn.fail(conn.expect(wire.KindPropose).ID, wire.OutcomeUnknown)
	checkError(t, add, ErrOutcomeUnknown)
	appended := async(func() error {
		_, err := client.Append(t.Context(), "q/", nil)
		return err
	})
	conn.expect(wire.KindPropose)
	conn.Close()
	checkError(t, appended, ErrOutcomeUnknown)

	asyncGet(t.Context(), client, "next")
	agent.accept().expectRequest(get("next"))
}

// Each would do something else than it says, or make the server drop the request.
func TestInvalidOperationsAreNotSent(t *testing.T) {
	client, _, conn := dialMock(t, Config{})
	long := string(make([]byte, wire.BoundBytesMax+1))
	for i, op := range []Op{
		OpPut("a", nil).WithTTL(0), OpPut("a", nil).WithTTL(time.Second - 1), OpPut("a", nil).WithTTL(wire.TTLMax + 1),
		OpExpire("a", -time.Second), OpExpire("a", time.Second).KeepTTL(), OpDelete("a").WithTTL(time.Second),
		OpGet("a").KeepTTL(), OpPut("a", nil).WithMin(0), OpAppend("a", nil).WithMax(0), OpAdd("", 1),
		OpAdd("a", 1).WithFlags(7), OpExpire("a", 0).WithFlags(7), OpDelete("a").WithFlags(7), OpAppend("a", nil).KeepTTL(),
		OpAppend(long[:wire.KeyBytesMax-wire.SequenceSuffixBytes+1], nil),
		OpRange("a", Range{Limit: -1}), OpRange("a", Range{End: long}), OpRange("a", Range{After: long[1:]}),
	} {
		if _, err := client.Do(t.Context(), op); !errors.Is(err, ErrRefused) {
			t.Errorf("operation %d: got %v", i, err)
		}
	}
	client.Close()
	conn.expectClose()
}

func TestOptionsLeaveTheirOperandAsItIs(t *testing.T) {
	op := OpAdd("a", 1)
	want := *op.op.Args
	if op.WithTTL(time.Second+1).WithMin(0).WithMax(9).op.Args.TTLMs != 1001 || *op.op.Args != want {
		t.Errorf("got %+v, want %+v and a TTL that is rounded up", *op.op.Args, want)
	}
}

func TestTextDoesNotClassifyAFailure(t *testing.T) {
	for _, test := range []struct {
		index   uint64
		failure wire.TxnError
		want    error
	}{
		{0, wire.TxnError{What: "in other words"}, ErrPermission},
		{5, wire.TxnError{What: "Permission denied"}, ErrRefused},
		{5, wire.TxnError{What: `failed to set key "a", index is stale`, Code: 99}, ErrRefused},
	} {
		err := txnFailure(wire.Reply{Index: test.index, TxnErrors: []wire.TxnError{test.failure}}, []Op{OpDelete("a")})
		if got := err.(*TxnError).Failed[0].Err; got != test.want {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}

func TestCodesOfFailedOperations(t *testing.T) {
	client, _, conn := dialMock(t, Config{})
	do := func(failure wire.TxnError) <-chan error {
		done := async(func() error {
			_, err := client.Do(t.Context(), OpDelete("a"), OpCAS("b", nil, 0))
			return err
		})
		reply := wire.Reply{Body: wire.BodyTxnResult, Index: 5, TxnErrors: []wire.TxnError{failure}}
		conn.reply(conn.expect(wire.KindPropose).ID, reply)
		return done
	}
	checkError(t, do(wire.TxnError{Op: 1, Code: wire.CodeConflict}), ErrConflict)
	checkError(t, do(wire.TxnError{Op: 9, Code: wire.CodeConflict}), ErrConflict)
	checkError(t, do(wire.TxnError{Code: 99}), ErrRefused)
	checkError(t, do(wire.TxnError{Code: wire.CodeNotFound}), ErrRefused, ErrNotFound)
	checkError(t, do(wire.TxnError{Code: wire.CodeTooLarge}), ErrTooLarge)
	checkError(t, do(wire.TxnError{Code: wire.CodePermissionDenied}), ErrPermission)
}
