package wire

import (
	"encoding/binary"
	"time"
)

// recordSession is the RecordKind of a command about a session.
const recordSession = 3

// Texts of wire/frames/src/texts.rs.
const (
	InvalidSession = "invalid session "    // begins the error of a lock whose session has ended
	outlivesNode   = "curia:outlives-node" // the check of a session that only its TTL ends
)

// A NewSession has the settings of a session without health checks.
type NewSession struct {
	ID, Name, Node string
	OutlivesNode   bool
	DeletesKeys    bool
	TTL            time.Duration // in whole milliseconds
	LockDelay      time.Duration
}

// CreateSession returns the request that creates s.
func CreateSession(s NewSession) *Request {
	if s.DeletesKeys {
		return s.command("create", "delete", s.TTL.String())
	}
	return s.command("create", "release", s.TTL.String())
}

// RenewedAtOnceMax is the most sessions of one renewal.
const RenewedAtOnceMax = 100

// RenewSessions returns the request that restarts the TTLs of sessions. Its reply
// is not OK if any has ended. More than one needs feature level 10.
func RenewSessions(ids ...string) *Request {
	if len(ids) == 1 {
		return NewSession{ID: ids[0]}.command("renew", "", "")
	}
	body := make(packed, 0, 16+40*len(ids)).object(1).text("Renew").texts(ids)
	return &Request{Method: Session, Op: Op{Value: body}}
}

// DestroySession returns the request that ends a session, if it exists.
func DestroySession(id string) *Request { return NewSession{ID: id}.command("destroy", "", "") }

// command has every field in the servers' own order, which they decode fastest.
func (s NewSession) command(op, behavior, ttl string) *Request {
	var checks []string
	if s.OutlivesNode {
		checks = []string{outlivesNode}
	}
	body := make(packed, 0, 256).object(2).text("Op").text(op).text("Session").object(12).
		text("ID").text(s.ID).
		text("Name").text(s.Name).
		text("Node").text(s.Node).
		text("LockDelay").number(uint64(s.LockDelay)).
		text("Behavior").text(behavior).
		text("TTL").text(ttl).
		text("NodeChecks").texts(checks).
		text("ServiceChecks").texts(nil).
		text("CreateIndex").number(0).
		text("ModifyIndex").number(0).
		text("TtlMs").number(uint64(s.TTL.Milliseconds())).
		text("RenewedAtMs").number(0)
	return &Request{Method: Session, Op: Op{Value: body}}
}

// packed is MessagePack. An object has at most 15 fields, and an array 65,535 texts.
type packed []byte

func (p packed) object(fields byte) packed { return append(p, 0x80|fields) }

func (p packed) number(n uint64) packed {
	if n < 0x80 {
		return append(p, byte(n))
	}
	return binary.BigEndian.AppendUint64(append(p, 0xcf), n)
}

func (p packed) text(s string) packed {
	switch {
	case len(s) < 32:
		p = append(p, 0xa0|byte(len(s)))
	case len(s) < 256:
		p = append(p, 0xd9, byte(len(s)))
	default:
		p = binary.BigEndian.AppendUint32(append(p, 0xdb), uint32(len(s)))
	}
	return append(p, s...)
}

func (p packed) texts(list []string) packed {
	if len(list) < 16 {
		p = append(p, 0x90|byte(len(list)))
	} else {
		p = binary.BigEndian.AppendUint16(append(p, 0xdc), uint16(len(list)))
	}
	for _, s := range list {
		p = p.text(s)
	}
	return p
}
