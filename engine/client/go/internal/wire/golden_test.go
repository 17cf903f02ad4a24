package wire

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"curia/internal/flat"
)

const goldenDir = "../../../../../wire/golden"

// fields is an object in a JSON file of goldenDir.
type fields map[string]any

func (f fields) table(name string) fields {
	table, _ := f[name].(map[string]any)
	return table
}

func (f fields) tables(name string) (tables []fields) {
	list, _ := f[name].([]any)
	for _, table := range list {
		tables = append(tables, table.(map[string]any))
	}
	return tables
}

func (f fields) uint(name string) (n uint64) {
	if number, ok := f[name].(json.Number); ok {
		if err := json.Unmarshal([]byte(number), &n); err != nil {
			panic(err)
		}
	}
	return n
}

// int reads a number or a decimal string.
func (f fields) int(name string, absent int64) int64 {
	if f[name] == nil {
		return absent
	}
	n, err := strconv.ParseInt(fmt.Sprint(f[name]), 10, 64)
	if err != nil {
		panic(err)
	}
	return n
}

func (f fields) string(name string) string {
	if table := f.table(name); table != nil {
		return string(table.hex())
	}
	text, _ := f[name].(string)
	return text
}

func (f fields) hex() []byte {
	b, err := hex.DecodeString(f.string("hex"))
	if err != nil {
		panic(err)
	}
	return b
}

func readGolden(t testing.TB, file string) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(goldenDir, file))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func readJSON[T any](t testing.TB, file string) (v T) {
	t.Helper()
	decoder := json.NewDecoder(bytes.NewReader(readGolden(t, file)))
	decoder.UseNumber()
	if err := decoder.Decode(&v); err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	return v
}

// goldenNames returns the names of the frames that match a pattern.
func goldenNames(t testing.TB, pattern string) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(goldenDir, pattern+".frame"))
	if len(names) == 0 {
		t.Fatalf("no frame matches %q (error: %v)", pattern, err)
	}
	for i, path := range names {
		names[i] = strings.TrimSuffix(filepath.Base(path), ".frame")
	}
	return names
}

func split(frame []byte) (Header, []byte, error) {
	return ReadFrame(bufio.NewReader(bytes.NewReader(frame)))
}

// golden returns the payload of a frame, and its recorded fields.
func golden(t testing.TB, name string) ([]byte, fields) {
	t.Helper()
	_, payload, err := split(readGolden(t, name+".frame"))
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return payload, readJSON[fields](t, name+".json").table("payload")
}

// decode decodes a frame as a connection does.
func decode(frame []byte) error {
	h, payload, err := split(frame)
	if err == nil && h.Kind == KindHello {
		_, err = DecodeHello(payload)
	} else if err == nil {
		_, err = DecodeReply(payload)
	}
	return err
}

func checkEqual(t *testing.T, name string, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		gotText, _ := json.Marshal(got)
		wantText, _ := json.Marshal(want)
		t.Errorf("%s:\n got %s\nwant %s", name, gotText, wantText)
	}
}

func TestGoldenHeaders(t *testing.T) {
	for _, name := range goldenNames(t, "*") {
		got, _, err := split(readGolden(t, name+".frame"))
		f := readJSON[fields](t, name+".json")
		want := Header{Kind(f.uint("kind")), uint16(f.uint("shard")), f.uint("request")}
		if got != want || err != nil {
			t.Errorf("%s: got %v, %v; want %v", name, got, err, want)
		}
	}
	cancel := AppendFrame(nil, Header{Kind: KindCancel, ID: 11}, nil)
	checkEqual(t, "cancel", cancel, readGolden(t, "cancel.frame"))
}

func TestGoldenAffiliation(t *testing.T) {
	payload, f := golden(t, "hello-affiliation")
	got, err := DecodeHello(payload)
	if err != nil {
		t.Fatal(err)
	}
	id := f.string("cluster_id")
	checkEqual(t, "the affiliation", got.Affiliation, &Affiliation{Incarnation{id, 1<<32 | 7}, 3, 77, []Incarnation{{id, 0}}})
}

func TestGoldenHellos(t *testing.T) {
	payload, f := golden(t, "hello-token")
	got, err := DecodeHello(payload)
	if err != nil {
		t.Fatal(err)
	}
	want := ServerHello{f.string("cluster_id"), uint16(f.uint("shards")), uint16(f.uint("lanes")), nil, f.string("name"), nil}
	checkEqual(t, "the server's Hello", got, want)

	hello := ClientHello{f.string("token"), uint16(f.uint("lane")), uint16(f.uint("lanes"))}
	for name, payload := range map[string][]byte{"golden": payload, "encoded": hello.Append(nil)} {
		r := flat.NewReader(payload)
		root := r.Root()
		checkEqual(t, name, ClientHello{root.String(helloToken), root.Uint16(helloLane), root.Uint16(helloLanes)}, hello)
		checkEqual(t, name, uint64(root.Uint16(helloProtocol)), f.uint("protocol"))
	}
}

func TestGoldenReplies(t *testing.T) {
	for _, name := range goldenNames(t, "reply-*") {
		payload, f := golden(t, name)
		got, err := DecodeReply(payload)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		checkEqual(t, name, got, recordedReply(f))
	}
}

func recordedReply(f fields) Reply {
	bodies := map[string]Body{
		"Written": BodyWritten, "Rows": BodyRows, "Keys": BodyKeys, "Failed": BodyFailed, "ClusterStatus": BodyStatus,
		"TxnResult": BodyTxnResult, "Document": BodyDocument, "KvChanges": BodyChanges, "Count": BodyCount,
	}
	body := f.table("body")
	reply := Reply{
		Index: f.uint("index"), KnownLeader: f["known_leader"] == true, More: f["more"] == true, Filtered: f["filtered"] == true,
		Body: bodies[f.string("body_type")], OK: body["ok"] == true, Count: body.uint("count"),
		NothingReadable: f["nothing_readable"] == true,
	}
	counts, _ := body["row_counts"].([]any)
	for _, count := range counts {
		reply.RowCounts = append(reply.RowCounts, uint32(fields{"count": count}.uint("count")))
	}
	for _, row := range body.tables("rows") {
		reply.Rows = append(reply.Rows, recordedRow(row))
	}
	for _, e := range body.tables("errors") {
		reply.TxnErrors = append(reply.TxnErrors, TxnError{uint32(e.uint("op")), e.string("what"), TxnCode(e.uint("code"))})
	}
	switch reply.Body {
	case BodyFailed:
		reply.Failure = &Failure{Kind: FailureKind(body.uint("kind")), Message: body.string("message")}
	case BodyChanges:
		reply.Changes = &Changes{
			Origin: body.uint("origin"), Next: recordedCursor(body), CaughtUp: body["caught_up"] == true, Gone: body["gone"] == true,
		}
		for _, c := range body.tables("changes") {
			change := Change{ChangeOp(c.uint("op")), c.uint("index"), recordedRow(c.table("row")), c["expired"] == true}
			reply.Changes.Changes = append(reply.Changes.Changes, change)
		}
	}
	return reply
}

func recordedRow(f fields) Row {
	return Row{
		Key: f.string("key"), Value: []byte(f.string("value")), Flags: f.uint("flags"), Session: f.string("session"),
		CreateIndex: f.uint("create_index"), ModifyIndex: f.uint("modify_index"), LockIndex: f.uint("lock_index"),
		TTL: time.Duration(f.uint("ttl_ms")) * time.Millisecond,
	}
}

func recordedCursor(f fields) Cursor { return Cursor{f.uint("index"), uint32(f.uint("position"))} }

// The golden frame and this package's encoding must both have the recorded fields.
func TestGoldenRequests(t *testing.T) {
	for name, method := range map[string]Method{
		"propose": Write, "propose-token": Write, "propose-txn": WriteTxn, "query-txn": ReadTxn, "query-get": Get,
		"query-wait": Get, "query-list": List, "query-status": Status, "query-watch": WatchCursor,
		"propose-txn-args": WriteTxn, "query-range": RangeRows, "query-range-count": RangeCount,
		"query-watch-exact": WatchRows, "query-watch-shard": WatchRows,
	} {
		payload, f := golden(t, name)
		want := recordedRequest(method, f)
		checkEqual(t, name, decodeRequest(t, want.IsWrite(), payload), want)

		// The frames of a batch begin at any alignment.
		frame := want.AppendFrame([]byte("odd"), 7, Placement{})[len("odd"):]
		h, payload, err := split(frame)
		if err != nil || len(frame) > want.Size() {
			t.Fatalf("%s: %d bytes with Size %d, error %v", name, len(frame), want.Size(), err)
		}
		checkEqual(t, name+", encoded", decodeRequest(t, h.Kind == KindPropose, payload), want)
	}
}

func recordedArgs(f fields) *Args {
	return &Args{
		TTLMs: f.uint("ttl_ms"), KeepTTL: f["keep_ttl"] == true,
		Delta: f.int("delta", 0), Min: f.int("min", math.MinInt64), Max: f.int("max", math.MaxInt64),
		Range: Range{f.string("start"), f.string("end"), f["reverse"] == true, f.uint("limit")},
	}
}

func recordedRequest(method Method, f fields) Request {
	op := func(f fields) Op {
		op := Op{
			Verb: Verb(f.uint("verb")), Key: f.string("key") + f.string("prefix"), Flags: f.uint("flags"),
			Session: f.string("session"),
		}
		if value := f.string("value"); value != "" {
			op.Value, op.Index = []byte(value), f.uint("index")
		}
		if op.Verb >= VerbSetTTL {
			op.Args = recordedArgs(f.table("args"))
		}
		return op
	}
	body := f.table("body")
	r := Request{
		Method: method, Op: op(body), Scope: Scope{Exact: body["exact"] == true, OfShard: body["of_shard"] == true},
		Mode: uint8(f.uint("mode")), WaitIndex: f.uint("wait_index"), WaitMs: uint32(f.uint("wait_ms")),
	}
	switch method {
	case WatchCursor:
		r.Cursor = recordedCursor(body)
	case RangeRows, RangeCount:
		r.Op.Args = recordedArgs(body)
	case ReadTxn:
		body = body.table("command").table("body")
	}
	for _, f := range body.tables("ops") {
		r.Ops = append(r.Ops, op(f))
	}
	return r
}

// decodeRequest reads what Request.AppendFrame writes.
func decodeRequest(t *testing.T, isWrite bool, payload []byte) (r Request) {
	t.Helper()
	reader := flat.NewReader(payload)
	root := reader.Root()
	member := root.Uint8(2)
	body, _ := root.Table(3)
	op := func(t flat.Table) Op {
		op := Op{Verb(t.Uint8(0)), t.String(1), t.Bytes(2), t.Uint64(3), t.Uint64(4), t.String(5), nil}
		if a, ok := t.Table(6); ok {
			op.Args = &Args{
				a.Uint64(0), a.Bool(1), a.Int64(2, 0), a.Int64(3, math.MinInt64), a.Int64(4, math.MaxInt64),
				Range{a.String(5), a.String(6), a.Bool(7), a.Uint64(8)},
			}
		}
		return op
	}
	switch {
	case isWrite && root.Uint8(0) != commandVersion:
		t.Errorf("the command's version is %d", root.Uint8(0))
	case isWrite && member == commandKV:
		r = Request{Method: Write, Op: op(body)}
	case isWrite && member == commandTxn:
		r.Method = WriteTxn
		for t := range body.Tables(0) {
			r.Ops = append(r.Ops, op(t))
		}
	case member == queryTxn:
		r = Request{Method: ReadTxn, Ops: decodeRequest(t, true, body.Bytes(0)).Ops}
	case member == queryWatch:
		r = Request{Method: WatchNow + Method(body.Uint8(1)), Cursor: Cursor{body.Uint64(2), body.Uint32(3)}}
		r.Op.Key, r.Scope = body.String(0), Scope{Exact: body.Bool(4), OfShard: body.Bool(5)}
	case member == queryRange:
		r.Method = map[uint8]Method{0: RangeRows, selectCount: RangeCount}[body.Uint8(5)]
		r.Op = Op{Key: body.String(0), Args: NewArgs()}
		r.Op.Args.Range = Range{body.String(1), body.String(2), body.Bool(3), body.Uint64(4)}
	default:
		r.Method = map[uint8]Method{queryGet: Get, queryList: List, queryStatus: Status}[member]
		r.Op.Key = body.String(0)
	}
	if !isWrite {
		r.Mode, r.WaitIndex, r.WaitMs = root.Uint8(0), root.Uint64(4), root.Uint32(5)
	}
	if reader.Err() != nil {
		t.Error(reader.Err())
	}
	return r
}

// The cases of shards-depths.json have the depths of hello-depths.
func TestGoldenShards(t *testing.T) {
	payload, _ := golden(t, "hello-depths")
	hello, err := DecodeHello(payload)
	if err != nil {
		t.Fatal(err)
	}
	for file, depths := range map[string][]Depth{"shards.json": nil, "shards-depths.json": hello.Depths} {
		for _, f := range readJSON[[]fields](t, file) {
			key := f.string("key")
			for name, shards := range map[string]uint16{"of_4": 4, "of_7": 7, "of_64": 64} {
				checkEqual(t, key+" "+name, uint64(Placement{shards, depths}.ShardOf(key)), f.uint(name))
			}
			checkEqual(t, key+" spans", Placement{4, depths}.Spans(key), f["spans"])
			if one := (Placement{1, depths}); one.ShardOf(key) != 0 || one.Spans(key) {
				t.Errorf("%q is not in the only shard", key)
			}
		}
	}
}

func TestGoldenDamage(t *testing.T) {
	for _, f := range readJSON[[]fields](t, "damaged.json") {
		if err := decode(f.hex()); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: got %v, want ErrDamaged", f.string("damage"), err)
		}
	}
}
