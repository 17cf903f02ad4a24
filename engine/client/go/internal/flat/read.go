// Package flat reads and writes the part of FlatBuffers that the native
// protocol uses.
//
// The FlatBuffers library for Go has no verifier, and panics on a bad offset.
// This reader checks every offset. A field is named by its slot, which is its
// position in the table's declaration. A union takes two slots: one for its
// type, and one for its value.
package flat

import (
	"encoding/binary"
	"errors"
	"iter"
)

var le = binary.LittleEndian

var (
	errOffset  = errors.New("an offset or a length leads outside of the payload")
	errOverlap = errors.New("the fields are longer than the payload")
)

// elementBytesMin is the size of an empty table and the offset to it.
const elementBytesMin = 8

// A Reader reads one buffer. A damaged field reads as its zero value, and is
// reported by [Reader.Err].
type Reader struct {
	buf []byte
	// unread bounds the memory of the results. Without it, many offsets to
	// one long vector would each get a copy.
	unread int64
	err    error
}

// NewReader returns a Reader of buf.
func NewReader(buf []byte) Reader {
	return Reader{buf: buf, unread: int64(len(buf))}
}

// Err returns the first damage that was found.
func (r *Reader) Err() error { return r.err }

// Root returns the buffer's root table.
func (r *Reader) Root() Table { return r.table(r.follow(0)) }

// slice returns n bytes from position at, or nil if they do not exist.
func (r *Reader) slice(at, n int64) []byte {
	if r.err != nil {
		return nil
	}
	if at < 0 || at+n > int64(len(r.buf)) {
		r.err = errOffset
		return nil
	}
	return r.buf[at : at+n]
}

// uint returns the number of size bytes at position at.
func (r *Reader) uint(at, size int64) uint64 {
	switch b := r.slice(at, size); len(b) {
	case 1:
		return uint64(b[0])
	case 2:
		return uint64(le.Uint16(b))
	case 4:
		return uint64(le.Uint32(b))
	case 8:
		return le.Uint64(b)
	}
	return 0
}

// follow returns the position to which the offset at position at points.
func (r *Reader) follow(at int64) int64 { return at + int64(r.uint(at, 4)) }

func (r *Reader) table(at int64) Table {
	vtable := at - int64(int32(r.uint(at, 4)))
	return Table{r: r, at: at, vtable: r.slice(vtable, int64(r.uint(vtable, 2)))}
}

// consume counts n bytes as read, and reports whether the buffer has them.
func (r *Reader) consume(n int64) bool {
	if r.unread -= n; r.unread < 0 && r.err == nil {
		r.err = errOverlap
	}
	return r.err == nil
}

// A Table is a table in a buffer. An absent field reads as its zero value.
type Table struct {
	r      *Reader
	at     int64
	vtable []byte
}

// field returns the position of a field, or 0 if the field is absent.
func (t Table) field(slot int) int64 {
	entry := 4 + 2*slot
	if entry+2 > len(t.vtable) {
		return 0
	}
	offset := int64(le.Uint16(t.vtable[entry:]))
	if offset == 0 {
		return 0
	}
	return t.at + offset
}

func (t Table) scalar(slot int, size int64) uint64 {
	if at := t.field(slot); at != 0 {
		return t.r.uint(at, size)
	}
	return 0
}

// Bool returns a field of the type bool.
func (t Table) Bool(slot int) bool { return t.scalar(slot, 1) != 0 }

// Uint8 returns a field of the type ubyte.
func (t Table) Uint8(slot int) uint8 { return uint8(t.scalar(slot, 1)) }

// Uint16 returns a field of the type ushort.
func (t Table) Uint16(slot int) uint16 { return uint16(t.scalar(slot, 2)) }

// Uint32 returns a field of the type uint.
func (t Table) Uint32(slot int) uint32 { return uint32(t.scalar(slot, 4)) }

// Uint64 returns a field of the type ulong.
func (t Table) Uint64(slot int) uint64 { return t.scalar(slot, 8) }

// Int64 returns a field of the type long, whose default in the schema is absent.
func (t Table) Int64(slot int, absent int64) int64 {
	if t.field(slot) == 0 {
		return absent
	}
	return int64(t.scalar(slot, 8))
}

// vector returns the position of a vector's first element, and its length.
func (t Table) vector(slot int) (at, length int64) {
	if at = t.field(slot); at == 0 {
		return 0, 0
	}
	at = t.r.follow(at)
	return at + 4, int64(t.r.uint(at, 4))
}

// Bytes returns a string or a vector of bytes, as a slice of the buffer.
func (t Table) Bytes(slot int) []byte {
	at, length := t.vector(slot)
	if length == 0 {
		return nil
	}
	if b := t.r.slice(at, length); t.r.consume(length) {
		return b
	}
	return nil
}

// String returns a copy of a string or of a vector of bytes.
func (t Table) String(slot int) string { return string(t.Bytes(slot)) }

// Uint32s returns a copy of a vector of the type uint.
func (t Table) Uint32s(slot int) []uint32 {
	at, length := t.vector(slot)
	b := t.r.slice(at, 4*length)
	if length == 0 || !t.r.consume(4*length) {
		return nil
	}
	numbers := make([]uint32, length)
	for i := range numbers {
		numbers[i] = le.Uint32(b[4*i:])
	}
	return numbers
}

// Table returns a field that is a table, and whether it is present.
func (t Table) Table(slot int) (Table, bool) {
	if at := t.field(slot); at != 0 {
		return t.r.table(t.r.follow(at)), true
	}
	return Table{r: t.r}, false
}

// TableCount returns how many tables [Table.Tables] can yield at most.
func (t Table) TableCount(slot int) int {
	_, length := t.vector(slot)
	return int(max(min(length, t.r.unread/elementBytesMin), 0))
}

// Tables returns the elements of a vector of tables.
func (t Table) Tables(slot int) iter.Seq[Table] {
	return func(yield func(Table) bool) {
		at, length := t.vector(slot)
		for i := range length {
			element := t.r.table(t.r.follow(at + 4*i))
			if !t.r.consume(elementBytesMin) || !yield(element) {
				return
			}
		}
	}
}
