package wire

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
)

// secondClustersMax is the most second clusters that are read.
const secondClustersMax = 32

// An Incarnation is a cluster and its recovery epoch. Each outage recovery
// begins another.
type Incarnation struct {
	ClusterID string // 16 bytes, which are not text
	Epoch     uint64 // whose upper half counts the recoveries
}

// IsOlderThan reports whether other is a later recovery of the same cluster.
func (i Incarnation) IsOlderThan(other Incarnation) bool {
	return i.ClusterID == other.ClusterID && i.Epoch>>32 < other.Epoch>>32
}

func (i Incarnation) String() string {
	id := hex.EncodeToString([]byte(i.ClusterID))
	if len(id) == 32 {
		id = strings.Join([]string{id[:8], id[8:12], id[12:16], id[16:20], id[20:]}, "-")
	}
	if i.Epoch == 0 {
		return "cluster " + id
	}
	return fmt.Sprintf("cluster %s (recovery epoch %x)", id, i.Epoch)
}

// An Affiliation is what a server tells a client about its cluster.
type Affiliation struct {
	Incarnation
	Voters         int
	Voter          uint64        // the server's raft ID, or 0 if it does not vote
	SecondClusters []Incarnation // that it has seen beside its own, while that worked
}

// ParseAffiliation reads "UUID EPOCH VOTERS VOTER[,UUID EPOCH]...". It returns
// nil for any other text.
func ParseAffiliation(text string) *Affiliation {
	isValid := true
	number := func(word string, bits int) uint64 {
		n, err := strconv.ParseUint(word, 16, bits)
		isValid = isValid && err == nil
		return n
	}
	incarnation := func(words []string) Incarnation {
		id, err := hex.DecodeString(strings.ReplaceAll(words[0], "-", ""))
		isValid = isValid && err == nil && len(id) == 16
		return Incarnation{string(id), number(words[1], 64)}
	}
	parts := strings.SplitN(text, ",", secondClustersMax+2)
	words := strings.Split(parts[0], " ")
	if len(words) != 4 {
		return nil
	}
	a := &Affiliation{Incarnation: incarnation(words), Voters: int(number(words[2], 16)), Voter: number(words[3], 64)}
	for _, part := range parts[1:min(len(parts), 1+secondClustersMax)] {
		if words = strings.Split(part, " "); len(words) != 2 {
			return nil
		}
		a.SecondClusters = append(a.SecondClusters, incarnation(words))
	}
	if !isValid {
		return nil
	}
	return a
}
