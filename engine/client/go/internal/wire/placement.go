package wire

import (
	"math/bits"
	"strings"
)

// A Placement is a cluster's rule for the shard of a key.
type Placement struct {
	Shards uint16 // 0 counts as 1
	Depths []Depth
}

// A Depth says how many path segments, counted from the start of a key, decide
// the shard of the keys below a prefix. Elsewhere the first one does.
type Depth struct {
	Prefix   string
	Segments uint8
}

// ShardOf returns the shard of a key.
func (p Placement) ShardOf(key string) uint16 {
	if p.Shards <= 1 {
		return 0
	}
	partition, _ := p.partition(key)
	return uint16(xxh64([]byte(partition)) % uint64(p.Shards))
}

// Spans reports whether the keys with a prefix can be in several shards.
func (p Placement) Spans(prefix string) bool {
	if p.Shards <= 1 {
		return false
	}
	for _, depth := range p.Depths {
		if strings.HasPrefix(depth.Prefix, prefix) {
			return true
		}
	}
	_, isWhole := p.partition(prefix)
	return !isWhole
}

// partition returns the leading non-empty segments that decide the shard of a
// key, and whether the key has all of them and a slash after the last.
func (p Placement) partition(key string) (partition string, isWhole bool) {
	longest := Depth{Segments: 1}
	for _, depth := range p.Depths {
		if len(depth.Prefix) > len(longest.Prefix) && strings.HasPrefix(key, depth.Prefix) {
			longest = depth
		}
	}
	rest := key
	for range longest.Segments {
		_, rest, isWhole = strings.Cut(strings.TrimLeft(rest, "/"), "/")
	}
	return strings.Trim(key[:len(key)-len(rest)], "/"), isWhole
}

const (
	prime1 uint64 = 0x9e3779b185ebca87
	prime2 uint64 = 0xc2b2ae3d27d4eb4f
	prime3 uint64 = 0x165667b19e3779f9
	prime4 uint64 = 0x85ebca77c2b2ae63
	prime5 uint64 = 0x27d4eb2f165667c5
)

// WatchedKeys returns the digest of the key or prefix of a watch. A stored
// origin is that of a reply XOR this digest.
func WatchedKeys(prefix string, isExact bool) uint64 {
	kind := byte(0)
	if isExact {
		kind = 1
	}
	return xxh64(append([]byte{kind}, prefix...))
}

// xxh64 returns the hash XXH64 of b, with the seed 0. The standard library
// lacks it, and it would be the module's only dependency.
func xxh64(b []byte) uint64 {
	length, h := uint64(len(b)), prime5
	if len(b) >= 32 {
		acc := [4]uint64{prime1, prime2, 0, 0}
		acc[0] += prime2
		acc[3] -= prime1
		for ; len(b) >= 32; b = b[32:] {
			for i := range acc {
				acc[i] = round(acc[i], le.Uint64(b[8*i:]))
			}
		}
		h = bits.RotateLeft64(acc[0], 1) + bits.RotateLeft64(acc[1], 7) +
			bits.RotateLeft64(acc[2], 12) + bits.RotateLeft64(acc[3], 18)
		for _, a := range acc {
			h = (h^round(0, a))*prime1 + prime4
		}
	}
	h += length
	for ; len(b) >= 8; b = b[8:] {
		h = bits.RotateLeft64(h^round(0, le.Uint64(b)), 27)*prime1 + prime4
	}
	if len(b) >= 4 {
		h = bits.RotateLeft64(h^uint64(le.Uint32(b))*prime1, 23)*prime2 + prime3
		b = b[4:]
	}
	for _, c := range b {
		h = bits.RotateLeft64(h^uint64(c)*prime5, 11) * prime1
	}
	h = (h ^ h>>33) * prime2
	h = (h ^ h>>29) * prime3
	return h ^ h>>32
}

func round(acc, input uint64) uint64 {
	return bits.RotateLeft64(acc+input*prime2, 31) * prime1
}
