package httplimit

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"rlnode"
)

// warningInterval keeps an outage visible in the log without flooding it.
const warningInterval = 10 * time.Second

var credentialErrors, fallbacks atomic.Uint64

// Fallbacks returns how many requests were decided without a node, for any cause, in all middleware
// of this process.
func Fallbacks() uint64 { return fallbacks.Load() }

// CredentialErrors returns how many requests the policy has decided after an [rlnode.ErrCredential],
// in all middleware of this process. Alert when it grows, because no node counts those requests.
func CredentialErrors() uint64 { return credentialErrors.Load() }

// warnRefused reports that the policy has decided a request, because the node cannot serve this client.
func (m *middleware) warnRefused(ctx context.Context, message string, err error, now time.Time) {
	fallbacks.Add(1)
	if requests := m.refusals.add(now); requests > 0 {
		m.options.Logger.ErrorContext(ctx, message, "error", err, "requests", requests)
	}
}

// warn reports that a request was decided without a node.
func (m *middleware) warn(ctx context.Context, cause rlnode.Silence, now time.Time) {
	fallbacks.Add(1)
	if requests := m.silences.add(now); requests > 0 {
		m.options.Logger.WarnContext(ctx, "rlnode: the node does not answer",
			"cause", cause, "requests", requests)
	}
}

func (m *middleware) warnLostCommit(ctx context.Context, err error, now time.Time) {
	if requests := m.lostCommits.add(now); requests > 0 {
		m.options.Logger.WarnContext(ctx, "rlnode: a commit failed, so its reservation may expire",
			"error", err, "requests", requests)
	}
}

func (m *middleware) warnUnknownUnit(ctx context.Context, unit string, now time.Time) {
	if requests := m.unknownUnits.add(now); requests > 0 {
		m.options.Logger.WarnContext(ctx, "rlnode: no limit counts the unit; set it as the `unit` of a limit",
			"unit", unit, "requests", requests)
	}
}

// A warningCounter counts the requests that have had one problem since the last warning.
type warningCounter struct {
	mu       sync.Mutex
	requests int
	warnAt   time.Time
}

// add counts a request. If a warning is due, it returns the count and starts again. Otherwise it returns 0.
func (c *warningCounter) add(now time.Time) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests++
	if now.Before(c.warnAt) {
		return 0
	}
	requests := c.requests
	c.requests, c.warnAt = 0, now.Add(warningInterval)
	return requests
}
