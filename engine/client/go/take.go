package curia

import (
	"slices"

	"curia/internal/wire"
)

// OpTake removes a key, and fails with [ErrConflict] unless the key exists with
// this ModifyIndex. So of several workers that take one job, only one succeeds.
// Its entry is that of an [OpCheck], and it counts as two operations.
func OpTake(key string, index uint64) Op {
	return Op{op: wire.Op{Verb: wire.VerbCheckIndex, Key: key, Index: index}, deletes: true}
}

// addDeletions adds the deletion of each [OpTake] to req, which has one
// operation for each of ops. For each operation of req, it returns the position
// in ops. Without an OpTake, it returns nil.
func addDeletions(req *wire.Request, ops []Op) (origins []uint32) {
	if !slices.ContainsFunc(ops, func(op Op) bool { return op.deletes }) {
		return nil
	}
	req.Method, req.Ops = wire.WriteTxn, nil
	for i, op := range ops {
		req.Ops, origins = append(req.Ops, op.op), append(origins, uint32(i))
		if op.deletes {
			req.Ops, origins = append(req.Ops, wire.Op{Verb: wire.VerbDelete, Key: op.op.Key}), append(origins, uint32(i))
		}
	}
	return origins
}

// foldDeletions makes res the reply to the operations from before [addDeletions].
func foldDeletions(res *wire.Reply, origins []uint32) {
	if origins == nil {
		return
	}
	for i, e := range res.TxnErrors {
		if uint64(e.Op) < uint64(len(origins)) {
			res.TxnErrors[i].Op = origins[e.Op]
		}
	}
	res.TxnErrors = slices.CompactFunc(res.TxnErrors, func(a, b wire.TxnError) bool { return a.Op == b.Op })
	if len(res.RowCounts) != len(origins) {
		res.RowCounts = nil
		return
	}
	counts := make([]uint32, origins[len(origins)-1]+1)
	for i, n := range res.RowCounts {
		counts[origins[i]] += n
	}
	res.RowCounts = counts
}
