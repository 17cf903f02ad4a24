package curia_test

import (
	"errors"
	"testing"

	"curia"
)

func TestOneWorkerTakesAJob(t *testing.T) {
	ctx, client := setUp(t, curia.Config{})
	written, err := client.Do(ctx, curia.OpPut("q/1", nil), curia.OpPut("q/2", nil))
	must(t, err)
	index := written.Index
	for _, op := range []curia.Op{curia.OpTake("q/1", index+1), curia.OpTake("q/1", 0), curia.OpTake("q/none", 0)} {
		_, err = client.Txn(ctx, op)
		wantError(t, err, curia.ErrConflict)
	}

	result, err := client.Do(ctx, curia.OpTake("q/1", index), curia.OpAdd("q/n", 7))
	if err != nil || len(result.Ops) != 2 || result.Ops[0].Key() != "q/1" || result.Ops[1].Number() != 7 {
		t.Fatalf("got %+v, %v", result, err)
	}
	_, err = client.Txn(ctx, curia.OpTake("q/2", index), curia.OpTake("q/1", index))
	wantError(t, err, curia.ErrConflict)
	if failure := new(curia.TxnError); !errors.As(err, &failure) || len(failure.Failed) != 1 || failure.Failed[0].Op != 1 {
		t.Errorf("got %v, want a failure of operation 1", err)
	}
	_, err = client.Txn(ctx, curia.OpTake("q/2", index))
	must(t, err)
	wantKeys(ctx, t, client, "q/n=7")
}
