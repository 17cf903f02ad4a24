package curia

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
)

// A target is one socket address of an agent.
type target struct {
	address         *address
	network, socket string
}

// String returns the address, and for a host name the IP address too.
func (t target) String() string {
	if ip, _, _ := net.SplitHostPort(t.socket); t.network == "tcp" && ip != t.address.host() {
		return fmt.Sprintf("%s (%s)", t.address, ip)
	}
	return t.address.String()
}

// name returns its name in the choice of a cluster. The two addresses of
// localhost count as one.
func (t target) name() string { return strings.Replace(t.socket, "[::1]:", "127.0.0.1:", 1) }

// A lookup is what is known about the host of an address.
type lookup struct {
	targets []target // of the last answer, which outlives an outage of the name servers
	err     error    // of the last failure
}

var errNoLookup = errors.New("the name server has not answered")

// lookUp looks up all hosts at once, and returns a channel that is closed when
// that is done. A lookup has the resolver's own time limits, because a shorter
// one would end before a second name server is asked.
func (p *pool) lookUp() <-chan struct{} {
	done := make(chan struct{})
	var running atomic.Int64
	running.Store(int64(len(p.addresses)))
	for i := range p.addresses {
		p.start(func() {
			targets, err := p.resolve(&p.addresses[i])
			p.mu.Lock()
			if p.lookups[i].err = err; err == nil {
				p.lookups[i].targets = targets
			}
			p.mu.Unlock()
			if running.Add(-1) == 0 {
				close(done)
			}
		})
	}
	return done
}

func (p *pool) resolve(a *address) (targets []target, err error) {
	if a.socket != "" {
		return []target{{a, "unix", a.socket}}, nil
	}
	ips, err := p.lookupIP(p.ctx, a.host())
	for _, ip := range ips {
		targets = append(targets, target{a, "tcp", net.JoinHostPort(ip.String(), a.port())})
	}
	return targets, err
}

// targets returns the known targets, and an error for each address without one.
func (p *pool) targets() (targets []target, errs []error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, found := range p.lookups {
		targets = append(targets, found.targets...)
		if len(found.targets) == 0 {
			// Not wrapped, because it may be the error of a context.
			errs = append(errs, fmt.Errorf("%s: %v", &p.addresses[i], cmp.Or(found.err, errNoLookup)))
		}
	}
	return targets, errs
}
