package curia

import (
	"encoding/binary"
	"encoding/hex"
	"strconv"
	"strings"

	"curia/internal/wire"
)

// A Cursor is a position in the changes of one prefix or key. It is a text that
// a program can store, and that the HTTP stream, the command line and the Rust
// client share. The empty Cursor is no position.
type Cursor string

// Reached reports whether a watch of key that is at cursor has yielded the
// write with this [Result.Index]. A write that changes no watched key has no
// event, so only a later one reaches it; see [WatchProgress].
func (c *Client) Reached(cursor Cursor, key string, index uint64) bool {
	places, ok := cursor.places()
	hello := c.pool.hello.Load()
	switch {
	case ok && len(places) == 1:
		return places[0].cursor.Passed(index)
	case ok && len(places) == int(hello.Shards):
		return places[hello.Placement().ShardOf(key)].cursor.Passed(index)
	}
	return false
}

// A place is a position in the history of one shard. The text of a Cursor is
// that of its places in the order of their shards, with commas between them.
type place struct {
	origin uint64 // identifies the history and the watched keys
	cursor wire.Cursor
}

// append appends the text ORIGIN-INDEX or ORIGIN-INDEX.POSITION.
func (p place) append(text []byte) []byte {
	var origin [8]byte
	binary.BigEndian.PutUint64(origin[:], p.origin)
	text = append(hex.AppendEncode(text, origin[:]), '-')
	text = strconv.AppendUint(text, p.cursor.Index, 10)
	if p.cursor.Position != wire.PositionAll {
		text = strconv.AppendUint(append(text, '.'), uint64(p.cursor.Position), 10)
	}
	return text
}

func cursorOf(places []place) Cursor {
	text := make([]byte, 0, 64)
	for i, p := range places {
		if i > 0 {
			text = append(text, ',')
		}
		text = p.append(text)
	}
	return Cursor(text)
}

// places accepts only a text that cursorOf returns.
func (c Cursor) places() (places []place, ok bool) {
	for _, text := range strings.SplitN(string(c), ",", wire.ShardsMax) {
		origin, rest, _ := strings.Cut(text, "-")
		index, position, hasPosition := strings.Cut(rest, ".")
		// A number that does not parse prints as another text.
		p := place{cursor: wire.After(0)}
		p.origin, _ = strconv.ParseUint(origin, 16, 64)
		p.cursor.Index, _ = strconv.ParseUint(index, 10, 64)
		if hasPosition {
			n, _ := strconv.ParseUint(position, 10, 32)
			p.cursor.Position = uint32(n)
		}
		if p.cursor.Index > wire.IndexMax || string(p.append(nil)) != text {
			return nil, false
		}
		places = append(places, p)
	}
	return places, true
}
