package curia

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"curia/internal/wire"
)

const (
	// leaderlessHold is how long a client waits for its own cluster's next
	// leader. It is also how long an answer or a failure counts.
	leaderlessHold = 10 * time.Second

	// rivalSilenceMax is the longest silence of an address that the choice waits for.
	rivalSilenceMax = 2 * time.Second

	// A cluster of so many voters, which was never recovered, has not come from
	// a mistake at one server.
	ordinaryVotersMin = 3
)

var errUndecided = errors.New("the other addresses have not yet named their cluster")

// A clusterChoice keeps a client with its cluster when its addresses lead to
// several, as after a mistaken recovery or bootstrap. The rule is that of client
// agents; the cases are in wire/golden/cluster-choice.json.
//
// A client belongs to the first cluster in which it finds a leader. It takes
// another only after it has tried all addresses, and found its own gone.
type clusterChoice struct {
	mu              sync.Mutex
	own             *answer   // of the cluster in which the client has last found a leader
	leaderlessSince time.Time // the first attempt since then, or zero
	attempts        map[string]attempt
}

// An attempt is the last news of an address. A failure leaves the last answer,
// so that a lost connection does not erase what the server has seen.
type attempt struct {
	triedAt, answeredAt time.Time
	answer              answer
}

// An answer is what an agent has said of its cluster.
type answer struct {
	wire.Affiliation
	hasEpoch  bool // false for release 0.10, which names only the cluster's ID
	hasLeader bool
}

func answerOf(hello *wire.ServerHello, hasLeader bool) answer {
	if hello.Affiliation != nil {
		return answer{*hello.Affiliation, true, hasLeader}
	}
	return answer{wire.Affiliation{Incarnation: wire.Incarnation{ClusterID: hello.ClusterID}}, false, hasLeader}
}

func (a answer) isOfClusterOf(other answer) bool {
	return a.ClusterID == other.ClusterID && (a.Epoch == other.Epoch || !a.hasEpoch || !other.hasEpoch)
}

// missed records that an address has failed, or has been silent for long enough.
func (c *clusterChoice) missed(address string, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.noteAttempt(address, now)
}

// confirm records a later answer on a connection that is in use.
func (c *clusterChoice) confirm(a answer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.own == nil || c.own.isOfClusterOf(a) {
		c.adopt(a)
	}
}

// judge records the answer of one of addresses, and returns why the client does
// not use it, or nil.
func (c *clusterChoice) judge(address string, a answer, addresses []string, now time.Time) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.noteAttempt(address, now)
	c.attempts[address] = attempt{now, now, a}
	switch s := c.survey(addresses, now); {
	case s.addresses <= 1:
	case c.own == nil:
		err = s.firstChoice(a)
	case !c.own.isOfClusterOf(a):
		err = s.whyStay(c.own.Incarnation, a, now.Sub(c.leaderlessSince))
	}
	if err == nil {
		c.adopt(a)
	}
	return err
}

func (c *clusterChoice) noteAttempt(address string, now time.Time) {
	maps.DeleteFunc(c.attempts, func(_ string, a attempt) bool { return now.Sub(a.triedAt) >= leaderlessHold })
	if c.attempts == nil {
		c.attempts = make(map[string]attempt)
	}
	last := c.attempts[address]
	last.triedAt = now
	c.attempts[address] = last
	if c.leaderlessSince.IsZero() {
		c.leaderlessSince = now
	}
}

// adopt takes a cluster only once it has a leader: until then, a recovery may be given up.
func (c *clusterChoice) adopt(a answer) {
	if !a.hasLeader {
		return
	}
	c.leaderlessSince = time.Time{}
	if c.own == nil || !c.own.hasEpoch || !c.own.isOfClusterOf(a) {
		c.own = &a
	}
}

func (c *clusterChoice) survey(addresses []string, now time.Time) survey {
	addresses = slices.Compact(slices.Sorted(slices.Values(addresses)))
	s := survey{addresses: len(addresses), isComplete: true}
	for _, address := range addresses {
		last, isTried := c.attempts[address]
		s.isComplete = s.isComplete && isTried
		if now.Sub(last.answeredAt) >= leaderlessHold {
			continue
		}
		if c.own != nil && c.own.isOfClusterOf(last.answer) {
			last.answer.Incarnation = c.own.Incarnation
		}
		s.answers = append(s.answers, last.answer)
	}
	return s
}

// A survey is what the client's addresses have answered lately.
type survey struct {
	addresses  int
	isComplete bool // whether each of them was tried
	answers    []answer
}

func otherCluster(theirs, ours wire.Incarnation, why string) error {
	return fmt.Errorf("it is of %v, not of %v, %s", theirs, ours, why)
}

// whyStay returns why a client of own does not move to the cluster of a, or nil.
func (s survey) whyStay(own wire.Incarnation, a answer, leaderlessFor time.Duration) error {
	theirs := a.Incarnation
	isReplaced := s.hasMostAddresses(theirs) || leaderlessFor >= leaderlessHold && !s.hasWorkedBeside(own, theirs)
	switch {
	// A cluster that has worked beside its recovery was not replaced by it.
	case theirs.IsOlderThan(own) && !s.hasWorkedBeside(theirs, own):
		return otherCluster(theirs, own, "which is a later recovery; to go back, dial again")
	case s.isRunning(own):
		return otherCluster(theirs, own, "which still runs")
	case !isReplaced || !a.hasLeader || !s.isComplete:
		return otherCluster(theirs, own, "whose servers may still elect a leader")
	}
	return nil
}

// firstChoice decides for a client without a cluster. It waits for other answers
// only if this one may come from a mistake.
func (s survey) firstChoice(a answer) error {
	isBeyondDoubt := a.Voters >= s.addresses || a.Epoch == 0 && a.Voters >= ordinaryVotersMin || s.hasMostAddresses(a.Incarnation)
	if !a.hasEpoch || a.hasLeader && isBeyondDoubt {
		return nil
	}
	if !s.isComplete {
		return errUndecided
	}
	for _, rival := range s.answers {
		if !rival.isOfClusterOf(a) && s.compare(rival, a) > 0 {
			return otherCluster(a.Incarnation, rival.Incarnation, "which other addresses lead to; list the agents of one cluster")
		}
	}
	return nil
}

// compare prefers the cluster with the most voters, unless it is down and may have been replaced.
func (s survey) compare(a, b answer) int {
	if isCurrent := s.isCurrent(a.Incarnation); isCurrent != s.isCurrent(b.Incarnation) {
		if isCurrent {
			return 1
		}
		return -1
	}
	return cmp.Or(
		cmp.Compare(a.Voters, b.Voters),
		cmp.Compare(len(s.of(a.Incarnation)), len(s.of(b.Incarnation))),
		cmp.Compare(a.Epoch, b.Epoch),
	)
}

func (s survey) isCurrent(cluster wire.Incarnation) bool {
	return s.isRunning(cluster) || !slices.ContainsFunc(s.answers, func(a answer) bool {
		other := a.Incarnation
		isSuccessor := cluster.IsOlderThan(other) || other.ClusterID != cluster.ClusterID && s.isRunning(other)
		return isSuccessor && !s.hasWorkedBeside(cluster, other)
	})
}

func (s survey) of(cluster wire.Incarnation) []answer {
	return slices.DeleteFunc(slices.Clone(s.answers), func(a answer) bool { return a.Incarnation != cluster })
}

func (s survey) hasMostAddresses(cluster wire.Incarnation) bool {
	return 2*len(s.of(cluster)) > s.addresses
}

// isRunning reports whether a cluster has a leader, or the voters to elect one.
func (s survey) isRunning(cluster wire.Incarnation) bool {
	servers, voters := s.of(cluster), map[uint64]bool{}
	for _, server := range servers {
		if server.Voter != 0 {
			voters[server.Voter] = true
		}
	}
	return slices.ContainsFunc(servers, func(a answer) bool { return a.hasLeader || a.hasEpoch && 2*len(voters) > a.Voters })
}

// hasWorkedBeside reports whether a server of cluster has seen other, while its own worked.
func (s survey) hasWorkedBeside(cluster, other wire.Incarnation) bool {
	return slices.ContainsFunc(s.of(cluster), func(a answer) bool { return slices.Contains(a.SecondClusters, other) })
}
