package curia

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"curia/internal/wire"
)

// A TxnError lists the operations that have failed a transaction. It is an
// [ErrRefused]: nothing has changed. For [errors.Is], it is also the
// [OpFailure.Err] of each of them.
type TxnError struct {
	Failed []OpFailure
}

// An OpFailure says why an operation of a transaction has failed.
type OpFailure struct {
	Op      int // the position of the operation, from 0
	Message string

	// Err is [ErrConflict] if an [OpCAS] or [OpCheck] has found another index.
	// Otherwise it is [ErrPermission], [ErrNotFound], [ErrNotANumber],
	// [ErrOutOfBounds], [ErrTTLWithLock], [ErrTooLarge], [ErrLocked],
	// [ErrLockLost], [ErrSessionLost] or just [ErrRefused].
	Err error
}

func (e *TxnError) Error() string {
	texts := make([]string, len(e.Failed))
	for i, f := range e.Failed {
		texts[i] = fmt.Sprintf("operation %d: %s", f.Op, f.Message)
	}
	return strings.Join(texts, "; ")
}

func (e *TxnError) Unwrap() error { return ErrRefused }

// Is reports whether an operation has failed with target.
func (e *TxnError) Is(target error) bool {
	return slices.ContainsFunc(e.Failed, func(f OpFailure) bool { return errors.Is(f.Err, target) })
}

var txnCodes = map[wire.TxnCode]error{
	wire.CodeConflict:         ErrConflict,
	wire.CodeNotFound:         ErrNotFound,
	wire.CodeNotANumber:       ErrNotANumber,
	wire.CodeOutOfBounds:      ErrOutOfBounds,
	wire.CodeTTLWithLock:      ErrTTLWithLock,
	wire.CodeTooLarge:         ErrTooLarge,
	wire.CodePermissionDenied: ErrPermission,
	wire.CodeInvalidSession:   ErrSessionLost,
	wire.CodeLockDelay:        ErrLocked,
}

// codeOf returns the code of e, which is from a reply with this index. It is the
// only place that makes up for the codes that release 0.10 lacks.
func codeOf(e wire.TxnError, index uint64) wire.TxnCode {
	switch {
	case e.Code != wire.CodeOther:
		return e.Code
	case strings.HasPrefix(e.What, wire.InvalidSession):
		return wire.CodeInvalidSession
	case index == 0: // only ACLs fail operations before a shard gives them an index
		return wire.CodePermissionDenied
	}
	return wire.CodeOther
}

// classOf returns the [OpFailure.Err] for a failure of ops[op].
func classOf(code wire.TxnCode, ops []Op, op uint32) error {
	if code == wire.CodeConflict && uint64(op) < uint64(len(ops)) {
		switch ops[op].op.Verb {
		case wire.VerbCheckSession:
			// Programs read and try again after an ErrConflict, which never regains a lock.
			return ErrLockLost
		case wire.VerbLock:
			return ErrLocked
		}
	}
	return cmp.Or(txnCodes[code], ErrRefused)
}

// Txn applies all of ops, or none. If operations fail, the error wraps a
// [*TxnError]. With several shards, all keys must be in one. By default, a
// cluster accepts 128 operations.
//
// The result has the entries of the operations, in their order. Only those of
// [OpGet], [OpGetOrEmpty], [OpList], [OpRange] and [OpAdd] have values.
// Removals, an [OpCheck] of the index 0, and keys that the token may not read
// have no entries.
// [Client.Do] tells the operations' entries apart, and whether ACLs hide any.
//
// A transaction is never [Stale], because its checks would prove nothing.
func (c *Client) Txn(ctx context.Context, ops ...Op) ([]Entry, error) {
	res, err := c.txn(ctx, ops)
	if err != nil || len(ops) == 0 {
		return nil, callError("txn", "", err)
	}
	return entries(res.Rows), nil
}

// A Result is what a transaction has done.
type Result struct {
	// Index is that of the write, and so of the events that watches yield for
	// it; see [Client.Reached]. Without a write, it is that of the state that
	// was read.
	Index uint64

	// Entries are those that [Client.Txn] returns.
	Entries []Entry

	// Ops has one result for each operation.
	Ops []OpResult

	// Filtered says that ACLs may have hidden entries; see [Page.Filtered].
	Filtered bool
}

// An OpResult is the part of a [Result] that belongs to one operation.
type OpResult struct {
	Entries []Entry
}

// Key returns the key of the first entry, such as the new key of an
// [OpAppend]. Without an entry, it returns "".
func (r OpResult) Key() string { return r.first().Key }

// Number returns the value of the first entry as a number, such as the sum of
// an [OpAdd]. Without such a value, it returns 0.
func (r OpResult) Number() int64 {
	n, err := strconv.ParseInt(string(r.first().Value), 10, 64)
	if err != nil {
		return 0
	}
	return n
}

func (r OpResult) first() Entry {
	if len(r.Entries) == 0 {
		return Entry{}
	}
	return r.Entries[0]
}

// Do is like [Client.Txn], but returns the index and a result for each
// operation.
func (c *Client) Do(ctx context.Context, ops ...Op) (Result, error) {
	res, err := c.txn(ctx, ops)
	if err != nil || len(ops) == 0 {
		return Result{}, callError("txn", "", err)
	}
	result := Result{Index: res.Index, Entries: entries(res.Rows), Filtered: res.Filtered}
	if len(ops) == 1 {
		result.Ops = []OpResult{{Entries: result.Entries}}
	} else if len(res.RowCounts) == len(ops) {
		result.Ops = splitEntries(result.Entries, res.RowCounts)
	}
	result.Filtered = result.Filtered || c.hidesFromTxn(ctx, ops, &result)
	return result, nil
}

// splitEntries returns nil unless counts add up to the length of list.
func splitEntries(list []Entry, counts []uint32) []OpResult {
	results := make([]OpResult, len(counts))
	for i, n := range counts {
		if uint64(n) > uint64(len(list)) {
			return nil
		}
		results[i].Entries, list = list[:n:n], list[n:]
	}
	if len(list) > 0 {
		return nil
	}
	return results
}

func (c *Client) txn(ctx context.Context, ops []Op) (wire.Reply, error) {
	if len(ops) == 0 {
		return wire.Reply{}, nil
	}
	if len(ops) > wire.TxnOpsMax {
		return wire.Reply{}, classified(ErrTooLarge, "it has %d operations; the limit is %d", len(ops), wire.TxnOpsMax)
	}
	req := wire.Request{Method: wire.ReadTxn, Ops: make([]wire.Op, len(ops))}
	if c.mode != Stale {
		req.Mode = uint8(c.mode)
	}
	for i, op := range ops {
		if err := op.check(); err != nil {
			return wire.Reply{}, fmt.Errorf("operation %d: %w", i, err)
		}
		if op.op.Verb.Writes() {
			req.Method = wire.WriteTxn
		}
		req.Ops[i] = op.op
	}
	if err := lostLease(ops); err != nil && c.pool.ctx.Err() == nil {
		return wire.Reply{}, err
	}
	origins := addDeletions(&req, ops)
	if len(origins) > wire.TxnOpsMax {
		return wire.Reply{}, classified(ErrTooLarge, "it has %d operations, with two for each OpTake; the limit is %d", len(origins), wire.TxnOpsMax)
	}
	res, err := c.do(ctx, &req, c.clusterOf(ops...))
	if err != nil {
		return res, err
	}
	foldDeletions(&res, origins)
	if err := txnFailure(res, ops); err != nil || req.IsWrite() {
		return res, err
	}
	return res, hiddenEntry(ops, res.Rows)
}

// txnFailure returns the [*TxnError] in the reply to ops, or nil.
func txnFailure(res wire.Reply, ops []Op) error {
	if len(res.TxnErrors) == 0 {
		return nil
	}
	failure := new(TxnError)
	for _, e := range res.TxnErrors {
		class := classOf(codeOf(e, res.Index), ops, e.Op)
		failure.Failed = append(failure.Failed, OpFailure{Op: int(e.Op), Message: e.What, Err: class})
	}
	return failure
}
