package curia

import (
	"errors"
	"fmt"
	"strconv"

	"curia/internal/wire"
)

// The classes of errors. No error belongs to more than one of them.
var (
	// ErrOutcomeUnknown means that a write was sent, and may or may not take
	// effect, even after a read has shown that it has not yet. Only a write
	// with a condition, such as [Client.CAS], cannot overwrite a later one. For
	// an addition or an append, see [Client.Add].
	ErrOutcomeUnknown = errors.New("outcome unknown")

	// ErrUnavailable means that no agent could be used, or that the cluster
	// has no leader or is overloaded. Nothing has changed.
	ErrUnavailable = errors.New("unavailable")

	// ErrRefused means that the client or the cluster has rejected the request,
	// or that every agent keeps refusing the connection, as for an expired
	// certificate. Nothing has changed.
	ErrRefused = errors.New("refused")
)

// Particular refusals. Each of them is also an [ErrRefused].
var (
	// ErrConflict means that a key does not have the expected index.
	ErrConflict = classified(ErrRefused, "the key does not have the expected index")

	// ErrPermission means that the token does not exist or lacks a
	// permission, or that the agent's configuration forbids the request.
	ErrPermission = classified(ErrRefused, "permission denied")

	// ErrTooLarge means that a request or its result exceeds a limit.
	ErrTooLarge = classified(ErrRefused, "too large")

	// ErrNotANumber means that the value of an [OpAdd] is no decimal int64.
	ErrNotANumber = classified(ErrRefused, "the value is not a number")

	// ErrOutOfBounds means that the sum of an [OpAdd] is outside its bounds,
	// or overflows.
	ErrOutOfBounds = classified(ErrRefused, "the sum is out of bounds")

	// ErrTTLWithLock means that a key would have both a TTL and a lock.
	ErrTTLWithLock = classified(ErrRefused, "a locked key cannot have a TTL")
)

var (
	// ErrNotFound means that the key of [Client.Get], [Client.Expire], [OpGet]
	// or [OpExpire] does not exist.
	ErrNotFound = errors.New("no such key")

	// ErrClosed is returned by the calls of a closed [Client].
	ErrClosed = errors.New("the client is closed")
)

// errReplaced ends a request that has an index of a former cluster.
var errReplaced = classified(ErrConflict,
	"the agent now belongs to another cluster, in which earlier indexes mean nothing; read again")

// errMissingNode refuses a new session.
var errMissingNode = classified(ErrRefused, "the node is not registered")

// keyRunesMax bounds a key in a message.
const keyRunesMax = 100

// An Error records a failed call. The methods of [Client] return this type.
type Error struct {
	Op  string // the method, such as "put"
	Key string // the key or the prefix, if the call has one
	Err error
}

func (e *Error) Error() string {
	op := e.Op
	if e.Key != "" {
		op += " " + strconv.Quote(fmt.Sprintf("%.*s", keyRunesMax, e.Key))
	}
	return "curia: " + op + ": " + e.Err.Error()
}

func (e *Error) Unwrap() error { return e.Err }

// callError returns err as an [Error], or nil if err is nil.
func callError(op, key string, err error) error {
	if err == nil {
		return nil
	}
	return &Error{Op: op, Key: key, Err: err}
}

// A classifiedError belongs to a class, whose text it does not repeat.
type classifiedError struct {
	class error
	text  string
}

func (e *classifiedError) Error() string { return e.text }
func (e *classifiedError) Unwrap() error { return e.class }

func classified(class error, format string, args ...any) error {
	return &classifiedError{class, fmt.Sprintf(format, args...)}
}

func outcomeUnknown(cause error) error { return fmt.Errorf("%w: %w", ErrOutcomeUnknown, cause) }
func unavailable(cause error) error    { return fmt.Errorf("%w: %w", ErrUnavailable, cause) }

// failureError returns the error for a request that the agent has failed.
func failureError(f *wire.Failure, req *wire.Request) error {
	switch f.Kind {
	case wire.Busy:
		return unavailable(errors.New(f.Message))
	case wire.Forbidden:
		return classified(ErrPermission, "%s", f.Message)
	case wire.TooLarge:
		return classified(ErrTooLarge, "%s", f.Message)
	case wire.Invalid, wire.SpansShards, wire.DiskFull, wire.Refused:
		if f.Refusal == wire.MissingNode {
			return classified(errMissingNode, "%s", f.Message)
		}
		return classified(ErrRefused, "%s", f.Message)
	}
	// No other kind promises that nothing has changed.
	if req.IsWrite() {
		return outcomeUnknown(errors.New(f.Message))
	}
	return unavailable(errors.New(f.Message))
}
