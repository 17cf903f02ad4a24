package wire

import (
	"bytes"
	"math"
	"slices"
	"time"

	"curia/internal/flat"
)

// A Body is a member of the union ReplyBody.
type Body uint8

// The members of ReplyBody.
const (
	BodyWritten Body = iota + 1
	BodyRows
	BodyKeys
	BodyFailed
	BodyStatus
	BodyTxnResult
	BodyDocument
	BodyChanges
	BodyCount
)

// A FailureKind says why a request failed. Later releases may add kinds.
type FailureKind uint8

// The kinds of failures.
const (
	NoLeader FailureKind = iota
	NotLeader
	OutcomeUnknown
	Busy
	Invalid
	TooLarge
	DiskFull
	NotMember
	ShuttingDown
	SpansShards
	Refused
	Internal
	Forbidden
)

// A TxnCode says why an operation failed. Later releases may add codes.
type TxnCode uint8

// The codes of failed operations.
const (
	CodeOther TxnCode = iota
	CodeConflict
	CodeNotFound
	CodeNotANumber
	CodeOutOfBounds
	CodeTTLWithLock
	CodeTooLarge

	// These are sent as TxnError.cause, which release 0.10 lacks.
	CodePermissionDenied
	CodeInvalidSession
	CodeLockDelay
)

// A Refusal is the cause of a [Failure]. Later releases may add causes.
type Refusal uint8

// MissingNode refuses a new session whose node is not registered.
const MissingNode Refusal = 3

// A ChangeOp says what a [Change] has done.
type ChangeOp uint8

// The operations of changes.
const (
	ChangeSet ChangeOp = iota
	ChangeLock
	ChangeUnlock
	ChangeDelete
	ChangeDeleteTree
)

// A Reply is the answer to a request, or one piece of it.
type Reply struct {
	Index       uint64
	KnownLeader bool
	More        bool // whether further pieces follow
	Filtered    bool // whether ACLs may have hidden rows
	Body        Body

	NothingReadable bool // whether the token's rules allow no key of a listing; never from release 0.10

	OK        bool       // of BodyWritten
	Rows      []Row      // of BodyRows and BodyTxnResult
	TxnErrors []TxnError // of BodyTxnResult
	RowCounts []uint32   // of BodyTxnResult: for each operation
	Count     uint64     // of BodyCount
	Failure   *Failure   // of BodyFailed
	Changes   *Changes   // of BodyChanges
}

// A Row is the table KvRow.
type Row struct {
	Key         string
	Value       []byte
	Flags       uint64
	CreateIndex uint64
	ModifyIndex uint64
	LockIndex   uint64
	Session     string
	TTL         time.Duration
}

// A TxnError is the table TxnError.
type TxnError struct {
	Op   uint32
	What string
	Code TxnCode
}

// A Failure is the table Failed.
type Failure struct {
	Kind    FailureKind
	Message string
	Refusal Refusal
}

// Changes is the table KvChanges.
type Changes struct {
	Origin   uint64
	Next     Cursor
	CaughtUp bool
	Gone     bool
	Changes  []Change
}

// A Change is the table KvChange.
type Change struct {
	Op      ChangeOp
	Index   uint64
	Row     Row
	Expired bool
}

// DecodeReply decodes the payload of a frame of the kind [KindReply]. The
// result shares no memory with the payload.
func DecodeReply(payload []byte) (Reply, error) {
	r := flat.NewReader(payload)
	t := r.Root()
	reply := Reply{Index: t.Uint64(0), KnownLeader: t.Bool(1), More: t.Bool(3), Body: Body(t.Uint8(4)), Filtered: t.Bool(6)}
	reply.NothingReadable = t.Bool(7)
	err := reply.decodeBody(t)
	if r.Err() != nil {
		err = Damaged("%v", r.Err())
	}
	if err != nil {
		return Reply{}, err
	}
	return reply, nil
}

func (reply *Reply) decodeBody(root flat.Table) (err error) {
	t, ok := root.Table(5)
	if !ok {
		return Damaged("the reply has no body")
	}
	switch reply.Body {
	case BodyWritten:
		reply.OK = t.Bool(0)
	case BodyRows:
		reply.Rows = decodeRows(t)
	case BodyFailed:
		reply.Failure = &Failure{Kind: FailureKind(t.Uint8(0)), Message: t.String(1), Refusal: Refusal(t.Uint8(4))}
	case BodyTxnResult:
		reply.Rows, reply.RowCounts = decodeRows(t), t.Uint32s(2)
		for e := range t.Tables(1) {
			reply.TxnErrors = append(reply.TxnErrors, decodeTxnError(e))
		}
	case BodyChanges:
		reply.Changes, err = decodeChanges(t)
	case BodyCount:
		reply.Count = t.Uint64(0)
	case BodyKeys, BodyStatus, BodyDocument:
		// This client uses none of their fields.
	default:
		err = Damaged("the reply has the unknown body %d", reply.Body)
	}
	return err
}

func decodeTxnError(t flat.Table) TxnError {
	e := TxnError{Op: t.Uint32(0), What: t.String(1), Code: TxnCode(t.Uint8(2))}
	if cause := TxnCode(t.Uint8(3)); CodePermissionDenied <= cause && cause <= CodeLockDelay {
		e.Code = cause
	}
	return e
}

func decodeRows(t flat.Table) (rows []Row) {
	rows = slices.Grow(rows, t.TableCount(0))
	for row := range t.Tables(0) {
		rows = append(rows, decodeRow(row))
	}
	return rows
}

func decodeRow(t flat.Table) Row {
	const ttlMsMax = uint64(math.MaxInt64 / time.Millisecond)
	return Row{
		Key:         t.String(0),
		Value:       bytes.Clone(t.Bytes(1)),
		Flags:       t.Uint64(2),
		CreateIndex: t.Uint64(3),
		ModifyIndex: t.Uint64(4),
		LockIndex:   t.Uint64(5),
		Session:     t.String(6),
		TTL:         time.Duration(min(t.Uint64(7), ttlMsMax)) * time.Millisecond,
	}
}

func decodeChanges(t flat.Table) (*Changes, error) {
	changes := &Changes{
		Origin:   t.Uint64(0),
		Next:     Cursor{Index: t.Uint64(1), Position: t.Uint32(2)},
		CaughtUp: t.Bool(3),
		Gone:     t.Bool(4),
	}
	for change := range t.Tables(5) {
		op := ChangeOp(change.Uint8(0))
		if op > ChangeDeleteTree {
			return nil, Damaged("a change has the unknown operation %d", op)
		}
		row, ok := change.Table(3)
		if !ok {
			return nil, Damaged("a change has no row")
		}
		changes.Changes = append(changes.Changes, Change{
			Op: op, Index: change.Uint64(1), Row: decodeRow(row), Expired: change.Bool(4),
		})
	}
	return changes, nil
}
