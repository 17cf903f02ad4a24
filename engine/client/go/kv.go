package curia

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"curia/internal/wire"
)

// An Entry is a key with its value.
type Entry struct {
	Key         string
	Value       []byte
	Flags       uint64 // stored beside the value; see [Op.WithFlags]
	CreateIndex uint64 // of the write that created the key
	ModifyIndex uint64 // of the last write that changed it
	LockIndex   uint64 // how often a session has locked it
	Session     string // the session that holds its lock, if any

	// TTL is the time until the key expires, or 0 if it has no TTL. The
	// changes of a watch do not have it.
	TTL time.Duration
}

func entries(rows []wire.Row) []Entry {
	list := make([]Entry, len(rows))
	for i, row := range rows {
		list[i] = Entry(row)
	}
	return list
}

// Get reads a key. If the key does not exist, it returns the zero Entry and
// [ErrNotFound].
func (c *Client) Get(ctx context.Context, key string) (Entry, error) {
	res, err := c.read(ctx, wire.Get, key)
	if err == nil && len(res.Rows) == 0 {
		err = ErrNotFound
	}
	if err != nil {
		return Entry{}, callError("get", key, err)
	}
	return Entry(res.Rows[0]), nil
}

// List reads the keys that begin with prefix, in their order. It leaves out
// those that the token may not read, and logs a warning; [Client.Page] tells the
// program. If the token's rules allow no key with the prefix, the error is an
// [ErrPermission]; an agent of release 0.10 does not tell that. If the prefix
// spans shards, each is read at a moment of its own.
func (c *Client) List(ctx context.Context, prefix string) ([]Entry, error) {
	res, err := c.read(ctx, wire.List, prefix)
	if err == nil && res.NothingReadable {
		err = prefixDenied()
	}
	if err != nil {
		return nil, callError("list", prefix, err)
	}
	return entries(res.Rows), nil
}

func (c *Client) read(ctx context.Context, method wire.Method, key string) (wire.Reply, error) {
	if err := checkKey(key, method == wire.List); err != nil {
		return wire.Reply{}, err
	}
	req := wire.Request{Method: method, Op: wire.Op{Key: key}, Mode: uint8(c.mode)}
	return c.do(ctx, &req, anyCluster)
}

// Put writes a key, sets its flags to 0, and removes its TTL. It does not
// retain value. To learn the index of a write, use [Client.Do].
func (c *Client) Put(ctx context.Context, key string, value []byte) error {
	return callError("put", key, c.write(ctx, OpPut(key, value)))
}

// PutTTL is like [Client.Put], but the key expires. See [Op.WithTTL].
func (c *Client) PutTTL(ctx context.Context, key string, value []byte, ttl time.Duration) error {
	_, err := c.writeInTxn(ctx, OpPut(key, value).WithTTL(ttl))
	return callError("put", key, err)
}

// Expire sets, restarts or removes the TTL of a key. See [OpExpire].
func (c *Client) Expire(ctx context.Context, key string, ttl time.Duration) error {
	_, err := c.writeInTxn(ctx, OpExpire(key, ttl))
	return callError("expire", key, err)
}

// Add adds delta to the number in a key, and returns the sum. See [OpAdd].
//
// After [ErrOutcomeUnknown], a second call may add delta again. To be able to
// repeat it, create a marker key in the same transaction, as in the example.
func (c *Client) Add(ctx context.Context, key string, delta int64) (int64, error) {
	result, err := c.writeInTxn(ctx, OpAdd(key, delta))
	if err != nil {
		return 0, callError("add", key, err)
	}
	sum, err := strconv.ParseInt(string(result.first().Value), 10, 64)
	if err != nil {
		return 0, callError("add", key, outcomeUnknown(errors.New("the reply lacks the sum")))
	}
	return sum, nil
}

// Append writes a new key that begins with prefix, and returns that key. See
// [OpAppend], and [Client.Add] on an unknown outcome.
func (c *Client) Append(ctx context.Context, prefix string, value []byte) (string, error) {
	result, err := c.writeInTxn(ctx, OpAppend(prefix, value))
	if err == nil && result.Key() == "" {
		err = outcomeUnknown(errors.New("the reply lacks the new key"))
	}
	return result.Key(), callError("append", prefix, err)
}

// CAS is like [Client.Put], but fails with [ErrConflict] unless index is the
// key's ModifyIndex. The index 0 requires that the key does not exist.
//
// Writing the value that a key has keeps its index, so two such calls with one
// index both succeed. To count, use [Client.Add].
func (c *Client) CAS(ctx context.Context, key string, value []byte, index uint64) error {
	return callError("cas", key, c.write(ctx, OpCAS(key, value, index)))
}

// Delete removes a key. It succeeds if the key does not exist.
func (c *Client) Delete(ctx context.Context, key string) error {
	return callError("delete", key, c.write(ctx, OpDelete(key)))
}

// DeleteTree removes all keys that begin with prefix, which must not be empty.
// If the prefix spans shards, the removal is atomic only within each.
func (c *Client) DeleteTree(ctx context.Context, prefix string) error {
	return callError("delete tree", prefix, c.write(ctx, OpDeleteTree(prefix)))
}

// DeleteAll removes every key. With several shards, the removal is atomic only
// within each.
func (c *Client) DeleteAll(ctx context.Context) error {
	return callError("delete all", "", c.writeUnchecked(ctx, OpDeleteTree("")))
}

func (c *Client) write(ctx context.Context, op Op) error {
	if err := op.check(); err != nil {
		return err
	}
	return c.writeUnchecked(ctx, op)
}

func (c *Client) writeUnchecked(ctx context.Context, op Op) error {
	res, err := c.do(ctx, &wire.Request{Method: wire.Write, Op: op.op}, c.clusterOf(op))
	if err == nil && !res.OK {
		return ErrConflict
	}
	return err
}

// writeInTxn applies an operation that only a transaction takes. Its errors do
// not name the operation's position.
func (c *Client) writeInTxn(ctx context.Context, op Op) (OpResult, error) {
	if err := op.check(); err != nil {
		return OpResult{}, err
	}
	res, err := c.txn(ctx, []Op{op})
	if failure, ok := err.(*TxnError); ok {
		err = classified(failure, "%s", failure.Failed[0].Message)
	}
	return OpResult{Entries: entries(res.Rows)}, err
}

// clusterOf returns the cluster from which the indexes of ops must come, which
// is the one that the client has last seen.
func (c *Client) clusterOf(ops ...Op) *wire.ServerHello {
	for i := range ops {
		if ops[i].op.Index != 0 {
			return c.pool.hello.Load()
		}
	}
	return anyCluster
}

func checkKey(key string, isPrefix bool) error {
	switch {
	case key == "" && !isPrefix:
		return classified(ErrRefused, "the key is empty")
	case strings.HasPrefix(key, "/"):
		return classified(ErrRefused, "the key begins with a slash, which Consul's clients drop; remove it")
	case len(key) > wire.KeyBytesMax:
		return classified(ErrTooLarge, "the key has %d bytes; the limit is %d", len(key), wire.KeyBytesMax)
	}
	return nil
}
