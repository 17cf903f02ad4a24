package wire

import (
	"bytes"
	"errors"
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"curia/internal/flat"
)

func TestCutOrFlippedFrameIsAnError(t *testing.T) {
	for _, name := range goldenNames(t, "reply-*") {
		frame := readGolden(t, name+".frame")
		for length := range len(frame) {
			if decode(frame[:length]) == nil {
				t.Errorf("%s is accepted with %d bytes", name, length)
			}
		}
		for bit := range 8 * len(frame) {
			flipped := bytes.Clone(frame)
			flipped[bit/8] ^= 1 << (bit % 8)
			if decode(flipped) == nil {
				t.Errorf("%s is accepted with bit %d flipped", name, bit)
			}
		}
	}
}

func TestLongestFrame(t *testing.T) {
	for length, want := range map[int]error{FrameBytesMax: nil, FrameBytesMax + 1: ErrDamaged} {
		frame := AppendFrame(nil, Header{Kind: KindReply}, func(b []byte) []byte {
			return append(b, make([]byte, length-headerBytes)...)
		})
		if _, _, err := split(frame); !errors.Is(err, want) {
			t.Errorf("%d bytes: got %v, want %v", length, err, want)
		}
	}
}

// A thousand offsets to one long row must not become a thousand copies.
func TestSharedRowsAreRefused(t *testing.T) {
	b, root := flat.NewBuilder(nil)
	reply := b.Table(root, []flat.Field{4: flat.Uint8(uint8(BodyRows)), 5: flat.Offset(true)}...)
	rows := b.Table(b.Child(reply, 5), flat.Offset(true))
	var refs []flat.Ref
	b.Tables(b.Child(rows, 0), 1000, func(_ int, ref flat.Ref) { refs = append(refs, ref) })
	row := b.Table(refs[0], flat.Field{}, flat.Offset(true))
	b.Bytes(b.Child(row, 1), make([]byte, 100_000))
	payload := b.Finish()
	for _, ref := range refs {
		le.PutUint32(payload[ref:], le.Uint32(payload[refs[0]:])-uint32(ref-refs[0]))
	}
	if _, err := DecodeReply(payload); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
}

func TestSizeIsAnUpperBound(t *testing.T) {
	for length := range 16 {
		text := strings.Repeat("x", length)
		op := Op{VerbCAS, text, []byte(text), math.MaxUint64, math.MaxUint64, text, nil}
		withArgs := op
		withArgs.Args = &Args{1, true, 1, 1, 1, Range{text, text, true, 1}}
		for method := range Method(len(methods)) {
			r := Request{Method: method, Op: op, Cursor: After(1), Mode: 1, WaitIndex: 1, WaitMs: 1}
			r.Scope = Scope{Exact: true, OfShard: true}
			if method >= RangeRows || length >= 8 {
				r.Op = withArgs
			}
			for range 50 * (length % 2) {
				r.Ops = append(r.Ops, r.Op)
			}
			if got := len(r.AppendFrame(nil, 1, Placement{})); got > r.Size() {
				t.Errorf("method %d, length %d: the frame has %d bytes, and Size is %d", method, length, got, r.Size())
			}
		}
	}
}

func TestNumbersAreThoseOfTheSchema(t *testing.T) {
	schema, err := os.ReadFile(goldenDir + "/../schema/wire.fbs")
	if err != nil {
		t.Fatal(err)
	}
	for name, number := range map[string]uint8{
		"Set": uint8(VerbSet), "Delete": uint8(VerbDelete), "DeleteTree": uint8(VerbDeleteTree), "Cas": uint8(VerbCAS),
		"Get": uint8(VerbGet), "GetTree": uint8(VerbGetTree), "CheckIndex": uint8(VerbCheckIndex),
		"CheckSession": uint8(VerbCheckSession), "CheckNotExists": uint8(VerbCheckNotExists),
		"SetTtl": uint8(VerbSetTTL), "CasTtl": uint8(VerbCASTTL), "Expire": uint8(VerbExpire), "Add": uint8(VerbAdd),
		"Append": uint8(VerbAppend), "GetRange": uint8(VerbGetRange), "Count": selectCount,
		"Conflict": uint8(CodeConflict), "NotFound": uint8(CodeNotFound), "NotANumber": uint8(CodeNotANumber),
		"OutOfBounds": uint8(CodeOutOfBounds), "TtlWithLock": uint8(CodeTTLWithLock),
		"PermissionDenied": uint8(CodePermissionDenied), "InvalidSession": uint8(CodeInvalidSession),
		"LockDelay": uint8(CodeLockDelay), "MissingNode": uint8(MissingNode),
		"NoLeader": uint8(NoLeader), "NotLeader": uint8(NotLeader), "OutcomeUnknown": uint8(OutcomeUnknown),
		"Busy": uint8(Busy), "Invalid": uint8(Invalid), "TooLarge": uint8(TooLarge), "DiskFull": uint8(DiskFull),
		"NotMember": uint8(NotMember), "ShuttingDown": uint8(ShuttingDown), "SpansShards": uint8(SpansShards),
		"Refused": uint8(Refused), "Internal": uint8(Internal), "Forbidden": uint8(Forbidden),
	} {
		list := schema
		if name == "TtlWithLock" || name == "PermissionDenied" || name == "InvalidSession" { // also values of Failed.refusal
			_, list, _ = bytes.Cut(schema, []byte("Values of TxnError.code"))
		}
		match := regexp.MustCompile(`(?m)^// +(\d+) ` + name + `\b`).FindSubmatch(list)
		if match == nil || string(match[1]) != strconv.Itoa(int(number)) {
			t.Errorf("%s is %d, and the schema has %q", name, number, match)
		}
	}
}

// FuzzDecode takes each input as a frame, and as a payload whose checksum was
// right. No input may panic, or decode to more bytes than it has.
func FuzzDecode(f *testing.F) {
	for _, name := range goldenNames(f, "*") {
		payload, _ := golden(f, name)
		f.Add(bytes.Clone(payload))
		f.Add(readGolden(f, name+".frame"))
	}
	for _, damaged := range readJSON[[]fields](f, "damaged.json") {
		f.Add(damaged.hex()[headerBytes:])
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		_ = decode(input)
		if hello, err := DecodeHello(input); err == nil && (hello.Shards == 0 || hello.Shards > ShardsMax) {
			t.Errorf("the Hello has %d shards", hello.Shards)
		}
		reply, err := DecodeReply(input)
		if err != nil {
			return
		}
		if (reply.Failure != nil) != (reply.Body == BodyFailed) || (reply.Changes != nil) != (reply.Body == BodyChanges) {
			t.Errorf("the fields do not fit the body: %+v", reply)
		}
		rows, size := reply.Rows, 0
		if reply.Changes != nil {
			for _, change := range reply.Changes.Changes {
				rows = append(rows, change.Row)
			}
		}
		for _, row := range rows {
			size += 1 + len(row.Key) + len(row.Value) + len(row.Session)
		}
		if size > len(input) {
			t.Errorf("%d bytes decode to %d", len(input), size)
		}
	})
}
