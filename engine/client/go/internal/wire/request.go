package wire

import (
	"math"

	"curia/internal/flat"
)

const commandVersion = 1

// A Verb says what an [Op] does.
type Verb uint8

// The verbs. Those from VerbGet on need a transaction, and those from
// VerbSetTTL on need [Args].
const (
	VerbSet Verb = iota
	VerbDelete
	VerbDeleteCAS
	VerbDeleteTree
	VerbCAS
	VerbLock
	VerbUnlock
	VerbGet
	VerbGetOrEmpty
	VerbGetTree
	VerbCheckIndex
	VerbCheckSession
	VerbCheckNotExists
	VerbSetTTL
	VerbCASTTL
	VerbExpire
	VerbAdd
	VerbAppend
	VerbGetRange
)

// Writes reports whether v may change the state.
func (v Verb) Writes() bool { return v < VerbGet || VerbSetTTL <= v && v <= VerbAppend }

// An Op is the table KvCommand.
type Op struct {
	Verb    Verb
	Key     string
	Value   []byte
	Flags   uint64
	Index   uint64
	Session string
	Args    *Args
}

// Args is the table TxnArgs.
type Args struct {
	TTLMs    uint64
	KeepTTL  bool
	Delta    int64
	Min, Max int64
	Range    Range
}

// NewArgs returns the defaults of the schema.
func NewArgs() *Args { return &Args{Min: math.MinInt64, Max: math.MaxInt64} }

// A Range selects among the keys with a prefix. An empty bound is none, and so
// is the limit 0.
type Range struct {
	Start, End string
	Reverse    bool
	Limit      uint64
}

// A Cursor is a position between two changes.
type Cursor struct {
	Index    uint64
	Position uint32 // how many changes of the entry at Index precede it
}

// PositionAll is the position after all changes of an entry.
const PositionAll = math.MaxUint32

// After returns the cursor after all changes of the entry at index.
func After(index uint64) Cursor { return Cursor{Index: index, Position: PositionAll} }

// Passed reports whether all changes of the entry at index precede c.
func (c Cursor) Passed(index uint64) bool {
	return c.Index > index || c.Index == index && c.Position == PositionAll
}

// A Method selects the body of a [Request], and with it the fields that count.
type Method uint8

// The methods, and their fields.
const (
	Write       Method = iota // Op
	WriteTxn                  // Ops
	ReadTxn                   // Ops
	Get                       // Op.Key
	List                      // Op.Key
	Status                    // none
	WatchNow                  // Op.Key, Scope
	WatchRows                 // Op.Key, Scope
	WatchCursor               // Op.Key, Scope, Cursor
	RangeRows                 // Op.Key, Op.Args.Range
	RangeCount                // Op.Key, Op.Args.Range
	Session                   // Op.Value, which is MessagePack
)

// Members of the unions CommandBody and QueryBody.
const (
	commandKV     = 1
	commandTxn    = 3
	commandRecord = 4

	queryGet    = 1
	queryList   = 2
	queryStatus = 4
	queryTxn    = 5
	queryWatch  = 7
	queryRange  = 8
)

// selectCount is the value of KvRange.select for [RangeCount].
const selectCount = 2

// methods has each method's member of its union, and the body of its reply.
var methods = [...]struct {
	member uint8
	reply  Body
}{
	Write:       {commandKV, BodyWritten},
	WriteTxn:    {commandTxn, BodyTxnResult},
	ReadTxn:     {queryTxn, BodyTxnResult},
	Get:         {queryGet, BodyRows},
	List:        {queryList, BodyRows},
	Status:      {queryStatus, BodyStatus},
	WatchNow:    {queryWatch, BodyChanges},
	WatchRows:   {queryWatch, BodyRows},
	WatchCursor: {queryWatch, BodyChanges},
	RangeRows:   {queryRange, BodyRows},
	RangeCount:  {queryRange, BodyCount},
	Session:     {commandRecord, BodyWritten},
}

// A Scope narrows the prefix of a watch.
type Scope struct {
	Exact   bool // to the key that equals it
	OfShard bool // to its keys in Shard, if it spans shards
	Shard   uint16
}

// A Request is the table Command or Query.
type Request struct {
	Method Method
	Scope  Scope
	Op     Op
	Ops    []Op
	Cursor Cursor

	Mode      uint8 // the read mode
	WaitIndex uint64
	WaitMs    uint32
}

// IsWrite reports whether r may change the state.
func (r *Request) IsWrite() bool {
	return r.Method == Write || r.Method == WriteTxn || r.Method == Session
}

// IsBlocking reports whether r is a blocking query.
func (r *Request) IsBlocking() bool { return r.WaitMs > 0 }

// ReplyBody returns the body of a successful reply to r.
func (r *Request) ReplyBody() Body { return methods[r.Method].reply }

// Key returns the key or prefix that decides the shard of r.
func (r *Request) Key() string {
	if len(r.Ops) > 0 {
		return r.Ops[0].Key
	}
	return r.Op.Key
}

// Shard returns the shard of r's frame.
func (r *Request) Shard(placement Placement) uint16 {
	if r.Method == Session {
		return 0
	}
	if r.Scope.OfShard {
		return r.Scope.Shard
	}
	return placement.ShardOf(r.Key())
}

// Size returns an upper bound on the length of r's frame, in bytes.
func (r *Request) Size() int {
	const tablesBytesMax = 128 // of the tables around the operations
	size := headerBytes + tablesBytesMax + r.Op.size()
	for i := range r.Ops {
		size += r.Ops[i].size()
	}
	return size
}

func (op *Op) size() int {
	const tableBytesMax = 96 // with its vtable, lengths and padding
	size := tableBytesMax + len(op.Key) + len(op.Value) + len(op.Session)
	if op.Args != nil {
		const argsBytesMax = 112
		size += argsBytesMax + len(op.Args.Range.Start) + len(op.Args.Range.End)
	}
	return size
}

// AppendFrame appends r to dst, for a cluster with this placement.
func (r *Request) AppendFrame(dst []byte, id uint64, placement Placement) []byte {
	h := Header{Kind: KindQuery, Shard: r.Shard(placement), ID: id}
	if r.IsWrite() {
		h.Kind = KindPropose
	}
	return AppendFrame(dst, h, r.appendPayload)
}

func (r *Request) appendPayload(dst []byte) []byte {
	b, root := flat.NewBuilder(dst)
	if r.IsWrite() {
		r.buildCommand(&b, root, methods[r.Method].member)
	} else {
		r.buildQuery(&b, root)
	}
	return b.Finish()
}

func (r *Request) buildCommand(b *flat.Builder, ref flat.Ref, member uint8) {
	command := b.Table(ref,
		flat.Uint8(commandVersion),
		flat.Field{}, // ignore_unknown
		flat.Uint8(member),
		flat.Offset(true),
	)
	body := b.Child(command, 3)
	if member == commandKV {
		r.Op.build(b, body)
		return
	}
	if member == commandRecord {
		b.Bytes(b.Child(b.Table(body, flat.Uint8(recordSession), flat.Offset(true)), 1), r.Op.Value)
		return
	}
	txn := b.Table(body, flat.Offset(true))
	b.Tables(b.Child(txn, 0), len(r.Ops), func(i int, ref flat.Ref) { r.Ops[i].build(b, ref) })
}

func (op *Op) build(b *flat.Builder, ref flat.Ref) {
	fields := []flat.Field{
		flat.Uint8(uint8(op.Verb)),
		flat.Offset(op.Key != ""),
		flat.Offset(len(op.Value) > 0),
		flat.Uint64(op.Flags),
		flat.Uint64(op.Index),
		flat.Offset(op.Session != ""),
		flat.Offset(true), // args
	}
	if op.Args == nil {
		fields = fields[:6] // even an absent field would lengthen each log entry
	}
	t := b.Table(ref, fields...)
	b.String(b.Child(t, 1), op.Key)
	b.Bytes(b.Child(t, 2), op.Value)
	b.String(b.Child(t, 5), op.Session)
	if op.Args != nil {
		op.Args.build(b, b.Child(t, 6))
	}
}

func (a *Args) build(b *flat.Builder, ref flat.Ref) {
	t := b.Table(ref,
		flat.Uint64(a.TTLMs),
		flat.Bool(a.KeepTTL),
		flat.Int64(a.Delta, 0),
		flat.Int64(a.Min, math.MinInt64),
		flat.Int64(a.Max, math.MaxInt64),
		flat.Offset(a.Range.Start != ""),
		flat.Offset(a.Range.End != ""),
		flat.Bool(a.Range.Reverse),
		flat.Uint64(a.Range.Limit),
	)
	b.String(b.Child(t, 5), a.Range.Start)
	b.String(b.Child(t, 6), a.Range.End)
}

func (r *Request) buildQuery(b *flat.Builder, ref flat.Ref) {
	query := b.Table(ref,
		flat.Uint8(r.Mode),
		flat.Field{}, // min_index
		flat.Uint8(methods[r.Method].member),
		flat.Offset(true),
		flat.Uint64(r.WaitIndex),
		flat.Uint32(r.WaitMs),
	)
	body := b.Child(query, 3)
	switch r.Method {
	case Status:
		b.Table(body)
	case Get, List:
		b.String(b.Child(b.Table(body, flat.Offset(true)), 0), r.Op.Key)
	case ReadTxn:
		command := b.Child(b.Table(body, flat.Offset(true)), 0)
		b.Nested(command, func(root flat.Ref) { r.buildCommand(b, root, commandTxn) })
	case WatchNow, WatchRows, WatchCursor:
		watch := b.Table(body,
			flat.Offset(true),
			flat.Uint8(uint8(r.Method-WatchNow)), // from
			flat.Uint64(r.Cursor.Index),
			flat.Uint32(r.Cursor.Position),
			flat.Bool(r.Scope.Exact),
			flat.Bool(r.Scope.OfShard),
		)
		b.String(b.Child(watch, 0), r.Op.Key)
	case RangeRows:
		r.Op.Args.Range.build(b, body, r.Op.Key, 0)
	case RangeCount:
		r.Op.Args.Range.build(b, body, r.Op.Key, selectCount)
	}
}

// build appends the table KvRange.
func (r *Range) build(b *flat.Builder, ref flat.Ref, prefix string, selected uint8) {
	t := b.Table(ref,
		flat.Offset(true),
		flat.Offset(r.Start != ""),
		flat.Offset(r.End != ""),
		flat.Bool(r.Reverse),
		flat.Uint64(r.Limit),
		flat.Uint8(selected),
	)
	b.String(b.Child(t, 0), prefix)
	b.String(b.Child(t, 1), r.Start)
	b.String(b.Child(t, 2), r.End)
}
