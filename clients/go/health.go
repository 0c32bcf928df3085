package rlnode

import (
	"math/rand/v2"
	"sync"
	"time"
)

const (
	backoffMin = 10 * time.Millisecond
	backoffMax = time.Second
	// doublingsMax takes backoffMin beyond backoffMax, and keeps the shift from overflowing.
	doublingsMax = 7
)

// health says whether an address is up, and when to try it again. An address is down at first.
// The caller passes in the time.
type health struct {
	mu sync.Mutex
	up bool
	// epoch grows with each silence, so frames that fail together count once.
	epoch       uint64
	failures    int
	retryAt     time.Time
	testedUntil time.Time
}

func (h *health) isUp() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.up
}

func (h *health) currentEpoch() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.epoch
}

// skips reports whether a call should pass over this down address.
func (h *health) skips(now time.Time, isAnotherUp bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return now.Before(h.retryAt) || isAnotherUp && now.Before(h.testedUntil)
}

func (h *health) setTestedUntil(end time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.testedUntil = end
}

// endBackoff is for a probe, and for a round that has succeeded after its callers gave up.
func (h *health) endBackoff() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.retryAt = time.Time{}
}

// handleAnswer marks the address up, and reports whether that ends an outage.
func (h *health) handleAnswer() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	endsOutage := h.failures > 0
	h.up, h.failures, h.retryAt = true, 0, time.Time{}
	return endsOutage
}

// handleSilence marks the address down, for a frame that was sent in the given epoch. If it was
// down already, the attempt counts as failed. It reports whether that starts an outage.
func (h *health) handleSilence(epoch uint64, now time.Time, backsOff bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if epoch != h.epoch {
		return false
	}
	h.epoch++
	if h.up {
		h.up = false
		return false
	}
	h.failures++
	if backsOff {
		ceiling := min(backoffMin<<min(h.failures, doublingsMax), backoffMax)
		h.retryAt = now.Add(backoffMin + rand.N(ceiling-backoffMin))
	}
	return h.failures == 1
}
