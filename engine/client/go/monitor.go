package curia

import (
	"errors"
	"fmt"
	"time"

	"curia/internal/wire"
)

// monitor closes the socket when the conn or the client is closed, or when the
// agent is silent. A slow request, a paused agent and one that is cut off look
// alike, so it sends status queries while the conn is in use. A live agent
// answers them at once, with its leader.
func (c *conn) monitor() {
	// Not the stream: TLS would first write to an agent that may not read.
	defer c.socket.Close()

	// Counting ticks keeps a pause of this process from counting as silence.
	const ticksPerTimeout, probeTicks = 20, 2
	silenceMax := c.pool.config.Timeout / 2
	tick := min(c.pool.config.Timeout/ticksPerTimeout, c.pool.keepAlive)
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	var (
		silent, unprobed     time.Duration
		isProbeDue, isProbed bool
	)
	for {
		select {
		case <-ticker.C:
		case <-c.closed:
			return
		case <-c.pool.ctx.Done():
			c.fail(ErrClosed)
			return
		}
		if c == c.lane.usable() && !answerOf(&c.hello, false).isOfClusterOf(answerOf(c.pool.hello.Load(), false)) {
			c.retire(errors.New("the cluster has been replaced"))
		}
		isUsed := c.takeUse()
		if c.heard.Swap(false) || c.isHeld.Load() {
			silent, isProbed = 0, false
		} else if silent > 0 || isUsed || isProbed {
			silent += tick
		}
		if silent >= silenceMax {
			c.fail(fmt.Errorf("the agent has been silent for %v", silenceMax))
			c.pool.doubt(c.target)
			return
		}
		unprobed += tick
		isProbeDue = isProbeDue || isUsed
		if isProbeDue && !isProbed && unprobed >= probeTicks*tick || unprobed >= c.pool.keepAlive {
			c.probe()
			unprobed, isProbeDue, isProbed = 0, false, true
		}
	}
}

// takeUse reports whether a call waits for the agent, or whether a request was
// sent since the last look. Silence counts also if its caller has given up.
func (c *conn) takeUse() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	isUsed := c.hasSent || len(c.sent) > 0 || c.queue.first != nil
	c.hasSent = false
	return isUsed
}

func (c *conn) probe() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.control = appendProbe(c.control)
	c.wakeWriter()
}

func appendProbe(dst []byte) []byte {
	status := wire.Request{Method: wire.Status}
	return status.AppendFrame(dst, probeID, wire.Placement{})
}
