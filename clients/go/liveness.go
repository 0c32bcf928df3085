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
	// In an outage, a probe needs this many calls and this long since the last one, so that a dead
	// node gets few connections.
	outageCallsPerProbe = 16
	outageProbeGap      = 500 * time.Millisecond
)

// liveness counts unanswered probes instead of time, so that a stalled process does not blame the
// node. The caller passes in the time.
type liveness struct {
	mu              sync.Mutex
	signs           uint64
	failedProbes    int
	isProbing       bool
	probeAt         time.Time
	callsSinceProbe int
	// wasOverloaded says that the last sign of life was SilenceOverloaded.
	wasOverloaded bool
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

func (l *liveness) isOverloaded() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.wasOverloaded
}

// handleSignOfLife takes SilenceOverloaded, or no silence for an answer.
func (l *liveness) handleSignOfLife(silence Silence) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.signs++
	l.failedProbes, l.askedAt, l.hasFallenBack = 0, time.Time{}, false
	l.wasOverloaded = silence == SilenceOverloaded
}

// handleFrame reports whether a frame is patient, and whether it calls for probes. They find out if
// the node is slow or this process, or if a distant node is back.
func (l *liveness) handleFrame(now time.Time, mayWait bool) (isPatient, needsProbes bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failedProbes >= probesMax {
		l.callsSinceProbe++
		return false, l.callsSinceProbe >= outageCallsPerProbe
	}
	if mayWait && l.askedAt.IsZero() {
		l.askedAt = now
	}
	return mayWait, mayWait && now.Sub(l.askedAt) > probeTime
}

// pollProbes reports whether the caller must run a series of probes, and then call endProbes.
func (l *liveness) pollProbes(now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	dueAt := l.probeAt
	if l.failedProbes >= probesMax {
		dueAt = dueAt.Add(outageProbeGap)
	}
	if l.isProbing || now.Before(dueAt) {
		return false
	}
	l.isProbing, l.callsSinceProbe = true, 0
	return true
}

func (l *liveness) endProbes() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isProbing = false
}

func (l *liveness) handleProbe(sentAt, now time.Time, silence Silence) {
	isAlive := silence == "" || silence == SilenceOverloaded
	if isAlive {
		l.handleSignOfLife(silence)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.probeAt = sentAt.Add(probeTime)
	switch {
	case isAlive:
	case silence == SilenceTimedOut, silence == SilenceUnreachable && now.Sub(sentAt) > refusalTimeMax:
		l.failedProbes++
	default:
		l.failedProbes = probesMax
	}
}
