package curia

import "curia/internal/wire"

// The refusals of sessions and locks. Each of them is also an [ErrRefused].
var (
	// ErrLocked means that another session holds the key of [Client.TryLock]
	// or [OpLock], or that the key is in its lock-delay. It is an [ErrConflict].
	ErrLocked = classified(ErrConflict, "the key is held by another session, or is in its lock-delay")

	// ErrLockLost means that the session of a [Lock] or an [OpCheckSession] no
	// longer holds the key, or cannot know that it does.
	ErrLockLost = classified(ErrRefused, "the lock is lost")

	// ErrSessionLost means that a [Session] has ended, or may have.
	ErrSessionLost = classified(ErrRefused, "the session is lost")

	// ErrNotALock means that the key of a lock holds other data.
	ErrNotALock = classified(ErrRefused, "the key exists without the flags of a lock; use another key, or delete it")
)

// lostLease returns the failure of the first of ops whose lease has ended, or
// nil. The servers might still accept it, but a loss is final.
func lostLease(ops []Op) error {
	for i := range ops {
		lease := ops[i].lease
		if lease == nil || lease.Err() == nil {
			continue
		}
		failure := OpFailure{Op: i, Message: lease.cause().Error(), Err: ErrSessionLost}
		if lease.cause() == lease.Err() {
			failure.Message = "the program has closed the session, or unlocked its lock"
		}
		if ops[i].op.Verb == wire.VerbCheckSession {
			failure.Err = ErrLockLost
		}
		return &TxnError{Failed: []OpFailure{failure}}
	}
	return nil
}
