package curia

import (
	"time"

	"curia/internal/wire"
)

// An Op is one operation of a transaction. See [Client.Txn].
type Op struct {
	op    wire.Op
	err   error  // of an invalid argument, for the transaction to report
	lease *lease // whose end fails the operation, or nil

	deletes bool // whether a deletion of the key follows, as in [OpTake]
}

// OpGet reads a key, and fails if the key does not exist.
func OpGet(key string) Op {
	return Op{op: wire.Op{Verb: wire.VerbGet, Key: key}}
}

// OpGetOrEmpty reads a key. The entry of a missing key has only its Key. If the
// token may not read the key, a transaction without writes fails with [ErrPermission].
func OpGetOrEmpty(key string) Op {
	return Op{op: wire.Op{Verb: wire.VerbGetOrEmpty, Key: key}}
}

// OpList reads the keys that begin with prefix.
func OpList(prefix string) Op {
	return Op{op: wire.Op{Verb: wire.VerbGetTree, Key: prefix}}
}

// OpRange reads a range of the keys that begin with prefix.
func OpRange(prefix string, r Range) Op {
	args, err := r.args()
	return Op{op: wire.Op{Verb: wire.VerbGetRange, Key: prefix, Args: args}, err: err}
}

// OpPut writes a key, and removes its TTL.
func OpPut(key string, value []byte) Op {
	return Op{op: wire.Op{Verb: wire.VerbSet, Key: key, Value: value}}
}

// OpCAS writes a key, and fails where [OpCheck] would.
func OpCAS(key string, value []byte, index uint64) Op {
	return Op{op: wire.Op{Verb: wire.VerbCAS, Key: key, Value: value, Index: index}}
}

// OpExpire sets or restarts the TTL of a key, as [Op.WithTTL] does. With 0, it
// removes the TTL. It changes no index, and no watch reports it. It fails with
// [ErrNotFound] if the key does not exist.
func OpExpire(key string, ttl time.Duration) Op {
	op := Op{op: wire.Op{Verb: wire.VerbExpire, Key: key, Args: wire.NewArgs()}}
	if ttl == 0 {
		return op
	}
	return op.WithTTL(ttl)
}

// OpAdd adds delta to a key's value, which is a decimal int64. A missing key
// counts as 0. The key keeps its flags, its lock and its TTL. [OpResult.Number]
// returns the sum. OpAdd fails with [ErrNotANumber] or [ErrOutOfBounds].
func OpAdd(key string, delta int64) Op {
	args := wire.NewArgs()
	args.Delta, args.KeepTTL = delta, true
	return Op{op: wire.Op{Verb: wire.VerbAdd, Key: key, Args: args}}
}

// OpAppend writes a new key, which is prefix and 24 digits. Such keys sort in
// the order of their commits. [OpResult.Key] returns the key. The prefix must
// lie in one shard, and the token must be allowed to write all of it.
func OpAppend(prefix string, value []byte) Op {
	return Op{op: wire.Op{Verb: wire.VerbAppend, Key: prefix, Value: value, Args: wire.NewArgs()}}
}

// OpDelete removes a key, if it exists.
func OpDelete(key string) Op {
	return Op{op: wire.Op{Verb: wire.VerbDelete, Key: key}}
}

// OpDeleteCAS removes a key, and fails with [ErrConflict] if the key exists
// with another ModifyIndex. It succeeds if the key is missing, so to claim a
// key, use [OpTake].
func OpDeleteCAS(key string, index uint64) Op {
	return Op{op: wire.Op{Verb: wire.VerbDeleteCAS, Key: key, Index: index}}
}

// OpDeleteTree removes all keys that begin with prefix, which must not be empty.
func OpDeleteTree(prefix string) Op {
	return Op{op: wire.Op{Verb: wire.VerbDeleteTree, Key: prefix}}
}

// OpCheck fails unless index is the key's ModifyIndex. With the index 0, it
// fails if the key exists.
func OpCheck(key string, index uint64) Op {
	if index == 0 {
		return Op{op: wire.Op{Verb: wire.VerbCheckNotExists, Key: key}}
	}
	return Op{op: wire.Op{Verb: wire.VerbCheckIndex, Key: key, Index: index}}
}

// OpLock writes a key that s then holds, such as a worker's presence or its
// claim of a job. The end of s releases or deletes the key. OpLock fails with
// [ErrLocked] or [ErrSessionLost]. It succeeds if s holds the key already.
func OpLock(key string, value []byte, s *Session) Op {
	op := Op{op: wire.Op{Verb: wire.VerbLock, Key: key, Value: value}}
	if s == nil || s.lease == nil {
		return op.refuse("it has no session; create one with NewSession")
	}
	op.op.Session, op.lease = s.id, s.lease
	return op
}

// OpCheckSession fails with [ErrLockLost] unless the session with this ID holds
// the key. It keeps a former holder from writing.
func OpCheckSession(key, session string) Op {
	return Op{op: wire.Op{Verb: wire.VerbCheckSession, Key: key, Session: session}}
}

// WithFlags returns an [OpPut], [OpCAS], [OpAppend] or [OpLock] that stores
// flags beside the value.
func (o Op) WithFlags(flags uint64) Op {
	switch o.op.Verb {
	case wire.VerbSet, wire.VerbCAS, wire.VerbSetTTL, wire.VerbCASTTL, wire.VerbAppend, wire.VerbLock:
	default:
		return o.refuse("it stores no flags; use WithFlags on OpPut, OpCAS, OpAppend or OpLock")
	}
	o.op.Flags = flags
	return o
}

// WithTTL returns an [OpPut], [OpCAS], [OpAdd] or [OpAppend] whose key is
// deleted after ttl, which is from one second to 365 days. A key never expires
// early, and an outage extends its time. If the key is locked, the operation
// fails with [ErrTTLWithLock].
func (o Op) WithTTL(ttl time.Duration) Op {
	if ttl < wire.TTLMin || ttl > wire.TTLMax {
		return o.refuse("the TTL is %v; use one from a second to 365 days", ttl)
	}
	if !o.takeTTL() {
		return o.refuse("it takes no TTL; use WithTTL on OpPut, OpCAS, OpAdd or OpAppend")
	}
	o.op.Args.TTLMs, o.op.Args.KeepTTL = uint64((ttl+time.Millisecond-1)/time.Millisecond), false
	return o
}

// KeepTTL returns an [OpPut] or [OpCAS] that leaves the key's deadline as it is.
func (o Op) KeepTTL() Op {
	if o.op.Verb == wire.VerbExpire || o.op.Verb == wire.VerbAppend || !o.takeTTL() {
		return o.refuse("it cannot keep a TTL; use KeepTTL on OpPut or OpCAS")
	}
	o.op.Args.TTLMs, o.op.Args.KeepTTL = 0, true
	return o
}

// WithMin returns an [OpAdd] that fails with [ErrOutOfBounds] if the sum is
// less than n.
func (o Op) WithMin(n int64) Op {
	if o.op.Verb != wire.VerbAdd {
		return o.refuse("it takes no bound; use WithMin on OpAdd")
	}
	o.ownArgs().Min = n
	return o
}

// WithMax returns an [OpAdd] that fails with [ErrOutOfBounds] if the sum is
// greater than n.
func (o Op) WithMax(n int64) Op {
	if o.op.Verb != wire.VerbAdd {
		return o.refuse("it takes no bound; use WithMax on OpAdd")
	}
	o.ownArgs().Max = n
	return o
}

// takeTTL gives o the verb and the arguments for a TTL, and reports whether it
// has such a verb.
func (o *Op) takeTTL() bool {
	switch o.op.Verb {
	case wire.VerbSet:
		o.op.Verb = wire.VerbSetTTL
	case wire.VerbCAS:
		o.op.Verb = wire.VerbCASTTL
	case wire.VerbSetTTL, wire.VerbCASTTL, wire.VerbExpire, wire.VerbAdd, wire.VerbAppend:
	default:
		return false
	}
	o.ownArgs()
	return true
}

// ownArgs returns o's arguments, which no copy of o then shares.
func (o *Op) ownArgs() *wire.Args {
	args := wire.NewArgs()
	if o.op.Args != nil {
		*args = *o.op.Args
	}
	o.op.Args = args
	return args
}

func (o Op) refuse(format string, args ...any) Op {
	o.err = classified(ErrRefused, format, args...)
	return o
}

func (o *Op) check() error {
	const appendPrefixBytesMax = wire.KeyBytesMax - wire.SequenceSuffixBytes
	verb, key := o.op.Verb, o.op.Key
	switch {
	case o.err != nil:
		return o.err
	case verb == wire.VerbCheckSession && o.op.Session == "":
		// The server would pass the check if nobody holds the lock.
		return classified(ErrRefused, "the session ID is empty")
	case verb == wire.VerbDeleteTree && key == "":
		return classified(ErrRefused, "the prefix is empty, which matches every key; to delete all keys, use DeleteAll")
	case verb == wire.VerbAppend && len(key) > appendPrefixBytesMax:
		return classified(ErrTooLarge, "the prefix has %d bytes; the limit is %d", len(key), appendPrefixBytesMax)
	}
	return checkKey(key, verb == wire.VerbGetTree || verb == wire.VerbGetRange || verb == wire.VerbAppend)
}
