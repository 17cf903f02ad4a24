package curia

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"curia/internal/wire"
)

// A renewalSchedule has the sessions that wait for their next renewal. All of a
// client's sessions with one TTL are due at the same moments, so that they share
// requests. No session has a goroutine or a timer here.
type renewalSchedule struct {
	opened time.Time

	mu  sync.Mutex
	due map[renewalTime][]*Session
}

// A renewalTime is a multiple of an interval since the schedule was opened.
type renewalTime struct{ interval, since time.Duration }

// after returns the time of the renewal that follows one that was sent at a time.
func (s *renewalSchedule) after(sent time.Time, lease time.Duration) renewalTime {
	interval := lease / 3
	return renewalTime{interval, sent.Sub(s.opened).Truncate(interval) + interval}
}

// add schedules sessions of one TTL, whose creation or renewal was sent at a time.
func (s *renewalSchedule) add(sent time.Time, sessions ...*Session) {
	at := s.after(sent, sessions[0].lease.length)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.due[at] == nil {
		time.AfterFunc(time.Until(s.opened.Add(at.since)), func() { s.renew(at) })
	}
	s.due[at] = append(s.due[at], sessions...)
}

// renew starts the renewals that are due at a time.
func (s *renewalSchedule) renew(at renewalTime) {
	s.mu.Lock()
	sessions := s.due[at]
	delete(s.due, at)
	s.mu.Unlock()
	startRenewers(sessions, wire.RenewedAtOnceMax)
}

// startRenewers starts a renewer for each group of so many sessions.
func startRenewers(sessions []*Session, groupMax int) {
	for group := range slices.Chunk(running(sessions), groupMax) {
		r := &renewer{client: group[0].client, lease: group[0].lease.length, sessions: group}
		r.mu.Lock()
		r.timer = time.AfterFunc(0, r.renew)
		r.mu.Unlock()
	}
}

// running returns the sessions whose leases have not ended.
func running(sessions []*Session) []*Session {
	return slices.DeleteFunc(slices.Clone(sessions), func(s *Session) bool { return s.lease.Err() != nil })
}

// A renewer makes one renewal of some sessions. It tries until that succeeds or
// their leases end.
type renewer struct {
	client   *Client
	lease    time.Duration // the length of each session's
	sessions []*Session

	mu       sync.Mutex
	timer    *time.Timer // for the next attempt, or the end of the patience with one
	retries  backoff
	attempts int    // so far
	isOpen   bool   // whether the last attempt awaits its answer
	isDone   bool   // whether the sessions have been passed on
	conn     *conn  // that the lane had when the timer was set for that attempt
	renewals uint64 // of the lane at that time
}

func (r *renewer) renew() {
	sessions := running(r.sessions)
	if len(sessions) == 0 {
		return
	}
	attempt, ok := r.begin()
	if !ok {
		return
	}
	ids := make([]string, len(sessions))
	for i, s := range sessions {
		ids[i] = s.id
	}
	shared := r.client.sessions
	sent := time.Now() // the server starts the TTL later
	ctx, cancel := context.WithTimeout(context.Background(), r.lease)
	defer cancel()
	res, err := r.client.doOn(ctx, shared.lane(), wire.RenewSessions(ids...), anyCluster)
	switch {
	case err == nil && res.OK:
		shared.renewals.Add(1)
		for _, s := range sessions {
			s.lease.extend(renewal, sent)
		}
		if r.finish() {
			shared.schedule.add(sent, sessions...)
		}
	case len(sessions) > 1 && !isTransient(err):
		// The answer does not say which session has ended or was denied.
		if r.finish() {
			startRenewers(sessions, 1)
		}
	case err == nil:
		sessions[0].lease.end("the session was destroyed, or has expired")
	default:
		for _, s := range sessions {
			s.lease.fail(renewal, err)
		}
		r.retryAfter(attempt, err)
	}
}

// finish ends the attempts, and reports whether this call has done so.
func (r *renewer) finish() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.timer.Stop()
	wasDone := r.isDone
	r.isDone = true
	return !wasDone
}

// retryAfter sets the timer after an attempt has failed, unless a later one has it.
func (r *renewer) retryAfter(attempt int, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if attempt != r.attempts || r.isDone {
		return
	}
	pause := r.patience() // a denial seldom passes, and each is an audit event
	if !errors.Is(err, ErrPermission) {
		pause = min(r.retries.next(), pause)
	}
	r.isOpen = false
	r.timer.Reset(pause)
}

// patience is how long an agent may answer no renewal. One that is paused or
// cut off must leave time for the others.
func (r *renewer) patience() time.Duration {
	return min(r.lease/6, r.client.pool.config.Timeout/5)
}

// begin returns the number of a new attempt, unless the last is still worth
// waiting for. That one goes on in any case, since all agents may be as slow.
func (r *renewer) begin() (attempt int, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isDone {
		return 0, false
	}
	r.timer.Reset(r.patience())
	shared := r.client.sessions
	lastConn, lastRenewals := r.conn, r.renewals
	r.conn, r.renewals = shared.lane().usable(), shared.renewals.Load()
	if r.isOpen {
		isQueued := r.renewals != lastRenewals && r.conn == lastConn
		if lastConn == nil || isQueued {
			return 0, false
		}
		shared.leaveAgent(lastConn)
		r.conn = nil
	}
	r.attempts++
	r.isOpen = true
	return r.attempts, true
}
