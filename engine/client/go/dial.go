package curia

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"strings"

	"curia/internal/wire"
)

const (
	readBufferBytes   = 64 << 10
	handshakeBytesMax = 1 << 20 // of the HTTP response and the Hello together
	refusalBytesMax   = 512     // that an error quotes
)

// dial opens a connection. The caller must start it.
func (l *lane) dial(ctx context.Context, t target) (*conn, error) {
	limit := l.pool.config.Timeout
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	socket, err := new(net.Dialer).DialContext(ctx, t.network, t.socket)
	if err == nil {
		if tcp, ok := socket.(*net.TCPConn); ok {
			// Closing it, also by the end of the process, then sends a reset. That drops
			// unsent writes, and tells the agent not to apply those that it has yet to read.
			_ = tcp.SetLinger(0) // which fails only if the connection has ended
		}
		c := newConn(l, t, socket)
		stop := context.AfterFunc(ctx, func() { socket.Close() })
		if err = c.handshake(l.hello); stop() && err == nil {
			return c, nil
		}
		socket.Close()
	}
	if ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded) {
		// Not the context's error, which a caller would take for that of its own.
		err = fmt.Errorf("no answer within %v", limit)
	}
	return nil, err
}

// handshake starts TLS, switches to the native protocol, exchanges Hellos, and
// asks for the leader.
func (c *conn) handshake(hello wire.ClientHello) error {
	if a := c.target.address; a.url.Scheme == "https" {
		config := cmp.Or(c.pool.config.TLS.Clone(), new(tls.Config))
		config.ServerName = cmp.Or(config.ServerName, a.host())
		// The program may have changed the authorities that it got from ConfigFromEnv.
		if files := c.pool.config.authorities; files != nil && files.first.Equal(config.RootCAs) {
			config.RootCAs = files.latest()
		}
		config.NextProtos = []string{"http/1.1"}
		c.stream = tls.Client(c.socket, config)
	}
	limited := &io.LimitedReader{R: c, N: handshakeBytesMax}
	c.in = bufio.NewReaderSize(limited, readBufferBytes)
	if err := c.upgrade(); err != nil {
		return err
	}
	if err := c.greet(hello); err != nil {
		return err
	}
	err := c.askForLeader()
	limited.N = math.MaxInt64
	return err
}

func (c *conn) upgrade() error {
	u := c.target.address.url
	u.Path, u.RawPath = strings.TrimSuffix(u.Path, "/")+"/v1/native", ""
	req := &http.Request{Method: http.MethodGet, URL: &u, Header: http.Header{
		"Connection": {"Upgrade"},
		"Upgrade":    {"curia-native"},
		"User-Agent": {"curia-go"},
	}}
	if u.User != nil {
		password, _ := u.User.Password()
		req.SetBasicAuth(u.User.Username(), password)
	}
	if err := req.Write(c.stream); err != nil {
		return err
	}
	resp, err := http.ReadResponse(c.in, req)
	if isAlert(err) {
		return fmt.Errorf("the agent refuses the connection (check the client's certificate): %w", err)
	} else if err != nil {
		return fmt.Errorf("no HTTP response (check the port, and whether it needs TLS): %w", err)
	}
	if resp.StatusCode == http.StatusSwitchingProtocols {
		return nil
	}
	// The status is the error, so a body that breaks off changes nothing.
	body, _ := io.ReadAll(io.LimitReader(resp.Body, refusalBytesMax))
	affiliation := wire.ParseAffiliation(resp.Header.Get("X-Curia-Affiliation"))
	return &statusError{resp.StatusCode, strings.TrimSpace(string(body)), affiliation}
}

func (c *conn) greet(hello wire.ClientHello) error {
	if _, err := c.stream.Write(wire.AppendFrame(nil, wire.Header{Kind: wire.KindHello}, hello.Append)); err != nil {
		return err
	}
	h, payload, err := wire.ReadFrame(c.in)
	if err != nil {
		return err
	}
	if h.Kind == wire.KindHello {
		c.hello, err = wire.DecodeHello(payload)
		return err
	}
	if reply, _ := wire.DecodeReply(payload); h.Kind == wire.KindReply && reply.Failure != nil {
		return errors.New(reply.Failure.Message)
	}
	return wire.Damaged("the first frame is of the kind %d", h.Kind)
}

// askForLeader sets the first rank. The Hello at an HTTP address names no leader.
func (c *conn) askForLeader() error {
	if _, err := c.stream.Write(appendProbe(nil)); err != nil {
		return err
	}
	_, reply, _, err := c.readReply()
	switch {
	case err != nil:
		return err
	case reply.Failure != nil && isForAnother(reply.Failure):
		return errors.New(reply.Failure.Message)
	case !lacksLeader(&reply):
		c.rank.Store(led)
	}
	return nil
}

// A statusError is an HTTP response other than the switch of protocols.
type statusError struct {
	code int
	body string

	affiliation *wire.Affiliation // of a server that serves nothing, or nil
}

func (e *statusError) Error() string {
	text := fmt.Sprintf("GET /v1/native: status %d: %q", e.code, e.body)
	if e.code == http.StatusNotFound || e.code == http.StatusNotImplemented {
		text += "; the agent and its servers must be curia 0.10 or later"
	}
	return text
}

// isRefusal reports whether dialling again would fail in the same way.
func isRefusal(err error) bool {
	if status := new(statusError); errors.As(err, &status) {
		isTransient := status.code >= 500 || status.code == http.StatusTooManyRequests ||
			status.code == http.StatusRequestTimeout
		return !isTransient || status.code == http.StatusNotImplemented
	}
	return isAlert(err) || errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(tls.RecordHeaderError))
}

// isAlert reports whether the agent has sent a TLS alert, as for a missing certificate.
func isAlert(err error) bool {
	op := new(net.OpError)
	return errors.As(err, &op) && op.Op == "remote error"
}
