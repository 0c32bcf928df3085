package rlnode

import (
	"sync"
	"time"
)

// This file tells an outage from an overloaded client, as docs/connect/clients.md specifies under
// "Overload and outages".

const (
	// probeTime is the time-out of a probe, and the least time between two. A slower answer is no
	// sign of life.
	probeTime = 50 * time.Millisecond
	probesMax = 16
	// extraWait is what a patient frame adds to the default time-out. With the probes, a frozen node
	// costs about a second.
	extraWait       = 400 * time.Millisecond
	strictExtraWait = time.Second
	// A probe that took longer than refusalTimeMax to find no node has waited for a connection or a test.
	refusalTimeMax = probeTime / 4
)

// liveness counts unanswered probes instead of time, so that a stalled process does not blame the
// node. The caller passes in the time.
type liveness struct {
	mu           sync.Mutex
	signs        uint64
	failedProbes int
	isProbing    bool
	probeAt      time.Time
	// askedAt is when the first patient frame since the last sign of life was sent, or zero.
	askedAt time.Time
	// hasFallenBack says that the policy has answered since the last sign of life.
	hasFallenBack bool
}

// state returns the number of signs of life so far, and whether there is an outage.
func (l *liveness) state() (signs uint64, isOutage bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.signs, l.failedProbes >= probesMax
}

func (l *liveness) isSilent() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.hasFallenBack
}

func (l *liveness) handleFallback() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hasFallenBack = true
}

func (l *liveness) handleSignOfLife() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.signs++
	l.failedProbes, l.askedAt, l.hasFallenBack = 0, time.Time{}, false
}

// beginPatience reports whether a frame may be patient, and whether probes must find out if the node
// is slow, or this process.
func (l *liveness) beginPatience(now time.Time) (isPatient, isInDoubt bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failedProbes >= probesMax {
		return false, false
	}
	if l.askedAt.IsZero() {
		l.askedAt = now
	}
	return true, now.Sub(l.askedAt) > probeTime
}

// pollProbe reports whether the caller must send the next probe.
func (l *liveness) pollProbe(now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.isProbing || now.Before(l.probeAt) {
		return false
	}
	l.isProbing = true
	return true
}

func (l *liveness) handleProbe(sentAt, now time.Time, silence Silence) {
	isAlive := silence == "" || silence == SilenceOverloaded
	if isAlive {
		l.handleSignOfLife()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isProbing, l.probeAt = false, sentAt.Add(probeTime)
	switch {
	case isAlive:
	case silence == SilenceTimedOut, silence == SilenceUnreachable && now.Sub(sentAt) > refusalTimeMax:
		l.failedProbes++
	default:
		l.failedProbes = probesMax
	}
}
