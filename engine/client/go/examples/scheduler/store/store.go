// Package store has the scheduler's reads and writes. A write may be repeated, or arrive late.
package store

import (
	"context"
	"iter"

	"curia"
)

// The keys have the same first segment, so they are in one shard.
const (
	Live    = "scheduler/live/" // what the cache has
	Queue   = Live + "queue/"   // the jobs that wait, in order
	Claims  = Live + "claims/"  // each worker's job; not locked, so a restore treats it like the queue
	Workers = Live + "workers/" // a lock for each worker
	Status  = Live + "status"   // the controller's summary
)

// A Store is the state of the scheduler.
type Store struct{ *curia.Client }

// Hold waits for the lock of the controller or of a worker.
func (s Store) Hold(ctx context.Context, key, name string, o curia.SessionOptions) (*curia.Lock, error) {
	return s.Campaign(ctx, key, []byte(name), o)
}

// Changes yields the keys below [Live], and then their changes.
func (s Store) Changes(ctx context.Context) iter.Seq2[curia.Event, error] { return s.Watch(ctx, Live) }

// Submit queues a job. It fails with [curia.ErrConflict] if the job is known.
func (s Store) Submit(ctx context.Context, job string) error {
	_, err := s.Txn(ctx, curia.OpCAS("scheduler/jobs/"+job, nil, 0), curia.OpAppend(Queue, []byte(job)))
	return err
}

// Claim returns the worker's claim, or else claims the head of the queue. The index is 0 if
// there is no job. Claim fails with [curia.ErrConflict] if another worker was faster.
func (s Store) Claim(ctx context.Context, worker *curia.Lock, name string) (curia.Entry, error) {
	found, err := s.Txn(ctx, curia.OpGetOrEmpty(Claims+name), curia.OpRange(Queue, curia.Range{Limit: 1}))
	if err != nil {
		return curia.Entry{}, err
	}
	if found[0].ModifyIndex != 0 || len(found) == 1 {
		return found[0], nil
	}
	head := found[1]
	result, err := s.Do(ctx, worker.Guard(), curia.OpTake(head.Key, head.ModifyIndex), curia.OpCAS(Claims+name, head.Value, 0))
	return curia.Entry{Key: Claims + name, Value: head.Value, ModifyIndex: result.Index}, err
}

// Finish stores a job's result. It fails with [curia.ErrConflict] if the claim has ended.
func (s Store) Finish(ctx context.Context, claim curia.Entry, result []byte) error {
	_, err := s.Txn(ctx, curia.OpTake(claim.Key, claim.ModifyIndex), curia.OpAppend("scheduler/done/", result))
	return err
}

// Control writes the status and queues abandoned jobs again, unless the controller is deposed.
func (s Store) Control(ctx context.Context, controller *curia.Lock, status string, abandoned []curia.Entry) error {
	ops := []curia.Op{controller.Guard(), curia.OpPut(Status, []byte(status))}
	for _, claim := range abandoned {
		ops = append(ops, curia.OpTake(claim.Key, claim.ModifyIndex), curia.OpAppend(Queue, claim.Value))
	}
	_, err := s.Txn(ctx, ops...)
	return err
}
