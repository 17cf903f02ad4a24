package curia

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"curia/internal/wire"
)

// warnedMax bounds the map of a hiddenKeys, which starts anew when it is full.
const warnedMax = 1024

// hiddenKeys keeps a result from which ACLs may have removed keys from passing
// for a complete one, where the program gets no mark or does not look at it.
type hiddenKeys struct {
	mu     sync.Mutex
	warned map[string]bool // the prefixes that were logged
}

// warn logs once that a result for a prefix may lack keys.
func (h *hiddenKeys) warn(prefix string) {
	prefix = fmt.Sprintf("%.*s", keyRunesMax, prefix)
	h.mu.Lock()
	isKnown := h.warned[prefix]
	if h.warned == nil || !isKnown && len(h.warned) == warnedMax {
		h.warned = make(map[string]bool)
	}
	h.warned[prefix] = true
	h.mu.Unlock()
	if !isKnown {
		slog.Warn("curia: ACLs may hide keys from a result; the token lacks the permission key:read on them", "prefix", prefix)
	}
}

// isAnonymous reports whether the client may have the anonymous token, whose
// results the servers do not mark as filtered.
func (c *Client) isAnonymous() bool {
	return c.pool.config.Token == "" || c.pool.config.Token == "anonymous"
}

// probeKey returns a key that stands for those that a listing could have.
func probeKey(op *wire.Op) string {
	key := op.Key
	if op.Args != nil && strings.HasPrefix(op.Args.Range.Start, key) {
		key = op.Args.Range.Start
	}
	return key[:min(len(key), wire.KeyBytesMax-1)] + "\x00"
}

// denial returns an [ErrPermission] if the token may not read the keys of a
// listing, or the error that keeps the client from knowing. It asks on l, or on
// the key's lane if that is nil.
func (c *Client) denial(ctx context.Context, l *lane, op *wire.Op) error {
	req := wire.Request{Method: wire.Get, Op: wire.Op{Key: probeKey(op)}, Mode: uint8(Stale)}
	_, err := c.doOn(ctx, cmp.Or(l, c.pool.laneOf(&req)), &req, anyCluster)
	if errors.Is(err, ErrPermission) {
		c.pool.hidden.warn(op.Key)
		return prefixDenied()
	}
	return err
}

func prefixDenied() error {
	return classified(ErrPermission, "the token lacks the permission key:read on the prefix")
}

// hidesUnmarked reports whether an empty listing without a mark may be due to ACLs.
func (c *Client) hidesUnmarked(ctx context.Context, l *lane, op *wire.Op) (bool, error) {
	if !c.isAnonymous() {
		return false, nil
	}
	err := c.denial(ctx, l, op)
	if errors.Is(err, ErrPermission) {
		return true, nil
	}
	return false, err
}

// hidesFromTxn reports whether an unmarked result may lack entries due to ACLs.
// The transaction has succeeded, so a failure to find that out counts as yes.
func (c *Client) hidesFromTxn(ctx context.Context, ops []Op, result *Result) bool {
	for i := range ops {
		entries := result.Entries
		if result.Ops != nil {
			entries = result.Ops[i].Entries
		}
		if len(entries) > 0 {
			continue
		}
		switch op := &ops[i].op; op.Verb {
		case wire.VerbGet, wire.VerbGetOrEmpty:
			return true
		case wire.VerbGetTree, wire.VerbGetRange:
			if hides, err := c.hidesUnmarked(ctx, nil, op); hides || err != nil {
				return true
			}
		}
	}
	return false
}

// hiddenEntry returns the failure of the first [OpGetOrEmpty] without an entry,
// or nil. A program would take the next entry for it.
func hiddenEntry(ops []Op, rows []wire.Row) error {
	for i := range ops {
		op := &ops[i].op
		if op.Verb == wire.VerbGetOrEmpty && !slices.ContainsFunc(rows, func(row wire.Row) bool { return row.Key == op.Key }) {
			message := fmt.Sprintf("the token lacks the permission key:read on %.*q", keyRunesMax, op.Key)
			return &TxnError{Failed: []OpFailure{{Op: i, Message: message, Err: ErrPermission}}}
		}
	}
	return nil
}
