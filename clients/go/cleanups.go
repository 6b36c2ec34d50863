package meshstore

import (
	"sync"
	"time"
)

// cleanups holds the calls that a client or an engine must still make before it closes, so that no message stays claimed.
type cleanups struct {
	mu      sync.Mutex
	closing bool
	pending map[*func()]bool
}

// add registers a cleanup until remove is called. It returns false if closing has begun.
func (c *cleanups) add(run func()) (remove func(), ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closing {
		return nil, false
	}
	if c.pending == nil {
		c.pending = map[*func()]bool{}
	}
	c.pending[&run] = true
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.pending, &run)
	}, true
}

// run runs all cleanups concurrently, and waits for them for at most closeTimeout.
func (c *cleanups) run() {
	c.mu.Lock()
	pending := c.pending
	c.closing, c.pending = true, nil
	c.mu.Unlock()

	finished := make(chan struct{}, len(pending))
	for each := range pending {
		go func(run func()) {
			run()
			finished <- struct{}{}
		}(*each)
	}
	timeout := time.NewTimer(closeTimeout)
	defer timeout.Stop()
	for range pending {
		select {
		case <-finished:
		case <-timeout.C:
			return
		}
	}
}
