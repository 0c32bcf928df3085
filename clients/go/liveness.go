package rlnode

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// This file tells an outage from an overloaded client, as docs/connect/middleware.md specifies under
// "Overload and outages".

const (
	probeRound = 50 * time.Millisecond
	// Together, probeRoundsMax rounds outlast the longest backoff.
	probeRoundsMax = 20
	// The node may have returned while the client was idle, so the last two rounds are repeated.
	probeRoundsKept = probeRoundsMax - 2
	idleMin         = time.Second
	reservePatience = time.Second
)

// liveness counts rounds instead of time, so that a stalled process does not blame the node. The
// caller passes in the time.
type liveness struct {
	answers atomic.Uint64

	mu sync.Mutex
	// rounds have begun since answers reached mark.
	rounds              int
	mark                uint64
	roundEnd, silenceAt time.Time
}

// patience returns what a reserve adds to the default time-out.
func (l *liveness) patience() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.rounds >= probeRoundsKept && l.mark == l.answers.Load() {
		return 0
	}
	return reservePatience
}

// handleSilence returns the number of answers so far.
func (l *liveness) handleSilence(now time.Time) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if answers := l.answers.Load(); answers != l.mark {
		l.mark, l.rounds = answers, 0
	} else if now.Sub(l.silenceAt) > idleMin {
		l.rounds = min(l.rounds, probeRoundsKept)
	}
	l.silenceAt = now
	return l.mark
}

// poll returns no pause to the one call that sends the probe of a round.
func (l *liveness) poll(now time.Time) (pause time.Duration, isDown bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Before(l.roundEnd) {
		pause = l.roundEnd.Sub(now)
	} else if l.rounds <= probeRoundsMax {
		l.rounds++
		l.roundEnd = now.Add(probeRound)
	}
	return pause, l.rounds > probeRoundsMax
}

// isDown waits until a node answers any frame, or counts as down. The error is that of ctx.
func (c *Client) isDown(ctx context.Context) (bool, error) {
	mark := c.liveness.handleSilence(time.Now())
	for c.liveness.answers.Load() == mark && ctx.Err() == nil {
		switch pause, isDown := c.liveness.poll(time.Now()); {
		case isDown:
			return true, nil
		case pause == 0:
			c.sendProbe(ctx)
		default:
			select {
			case <-time.After(pause):
			case <-ctx.Done():
			}
		}
	}
	return false, ctx.Err()
}

func (c *Client) sendProbe(ctx context.Context) {
	if c.beginCall() != nil {
		return
	}
	defer c.endCall()
	f := newFrame(probeRound)
	defer f.free()
	f.addCheck(OpPeek, &probe, 0)
	f.skipsGrace = true
	// Only the count of answers matters.
	_, _ = c.deliver(ctx, f)
}
