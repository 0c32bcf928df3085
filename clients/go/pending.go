package rlnode

import (
	"slices"
	"time"
)

// This file has the part of a link that its lock guards: which replies it still expects.

// register makes a frame pending, unless the link takes no more frames.
func (l *link) register(f *frame, id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state != linkOpen {
		return false
	}
	f.extension, f.silence = 0, ""
	l.pending[id] = f
	if l.isTCP && l.askedAt.IsZero() {
		l.askedAt = time.Now()
	}
	return true
}

// withdraw removes a frame that was not sent. It returns false if the frame is done already.
func (l *link) withdraw(id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, ok := l.pending[id]
	delete(l.pending, id)
	l.closeIfDrained()
	return ok
}

// abandon removes a frame that was sent. It returns false if the frame is done already.
func (l *link) abandon(id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	f, ok := l.pending[id]
	if !ok {
		return false
	}
	delete(l.pending, id)
	if f.op == wireReserve {
		if len(l.abandoned) == abandonedMax {
			l.abandoned = slices.Delete(l.abandoned, 0, 1)
		}
		l.abandoned = append(l.abandoned, id)
	}
	l.closeIfDrained()
	return true
}

// extension returns the time that a notice has added to the time-out of a frame.
func (l *link) extension(f *frame) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return f.extension
}

// handleFrame passes a reply or notice to its caller. It reports whether the frame is the first
// reply to an abandoned reserve. A duplicate of a delivered grant must never count as one.
func (l *link) handleFrame(b []byte) (isLate bool) {
	id, ok := decodeID(b)
	if !ok {
		return false
	}
	wait, isNotice := decodeNotice(b)

	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.pending[id]
	l.noteArrival(f != nil && !isNotice)
	switch {
	case f != nil && isNotice:
		f.extension = wait
	case f != nil:
		delete(l.pending, id)
		f.reply = append(f.reply[:0], b...)
		f.done <- struct{}{}
	case !isNotice:
		if i := slices.Index(l.abandoned, id); i >= 0 {
			l.abandoned, isLate = slices.Delete(l.abandoned, i, i+1), true
		}
	}
	l.closeIfDrained()
	return isLate
}

// noteArrival needs the lock. Over TCP only a timely reply is a sign of life, because a node that is
// always late checks nothing.
func (l *link) noteArrival(isTimelyReply bool) {
	l.answered = true
	switch {
	case isTimelyReply || !l.isTCP:
		l.silentSince, l.askedAt = time.Time{}, time.Time{}
	case l.silentSince.IsZero() && len(l.pending) == 0:
		// The call was cancelled, so a later time-out must not count from its frame.
		l.askedAt = time.Time{}
	}
}

func (l *link) handleTimeout(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.isTCP && l.askedAt.IsZero() {
		// A reply has come in time since the frame was sent.
		return
	}
	if l.silentSince.IsZero() {
		l.silentSince = now
	}
	if now.Sub(l.silentSince) >= silenceMax {
		l.state = max(l.state, linkRetired)
		l.closeIfDrained()
	}
}

func (l *link) retire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.state = max(l.state, linkRetired)
	l.closeIfDrained()
}

// closeIfDrained needs the lock.
func (l *link) closeIfDrained() {
	if l.state == linkRetired && len(l.pending) == 0 && len(l.abandoned) == 0 {
		l.state = linkClosed
		l.conn.Close()
	}
}

// close ends every pending frame with the given silence.
func (l *link) close(silence Silence) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, f := range l.pending {
		delete(l.pending, id)
		f.silence = silence
		f.done <- struct{}{}
	}
	l.state, l.abandoned = max(l.state, linkRetired), nil
	l.closeIfDrained()
}

// takesFrames also retires a TCP link whose node is frozen or too slow.
func (l *link) takesFrames() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.isTCP && !l.silentSince.IsZero() && time.Since(l.askedAt) >= tcpSilenceMax {
		l.state = max(l.state, linkRetired)
		l.closeIfDrained()
	}
	return l.state == linkOpen
}

func (l *link) isClosed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state == linkClosed
}

func (l *link) wasAnswered() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.answered
}
