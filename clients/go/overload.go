package rlnode

import (
	"context"
	"errors"
	"syscall"
	"time"
)

// This file sends frames so that only an outage leaves them to the policy, as
// docs/connect/clients.md specifies under "Overload and outages".

const (
	// A UDP socket of Linux holds defaultPlaces usual frames, even with the default rmem_max.
	defaultPlaces = 256
	// fixedPlaces is the number of frames in flight under a time-out that the user has set.
	fixedPlaces = 1024
	// probePause is how often a call looks at the result of a probe.
	probePause = 5 * time.Millisecond
)

// A miss says why a frame has no answer. Its zero value stands for an answer.
type miss struct {
	silence Silence
	// isOverload says that a node is alive, so the frame is denied under every policy.
	isOverload bool
}

// ask waits for a place, and sends a frame. The errors are those of deliver.
func (c *Client) ask(ctx context.Context, f *frame) (miss, error) {
	isFirstCall := !c.wasCalled.Swap(true)
	isGuarded := f.isStrict || !c.isTimeoutFixed() && !isFirstCall
	isSkipped := false
	select {
	case c.places <- struct{}{}:
	default:
		select {
		case c.places <- struct{}{}:
			isSkipped = c.liveness.isSilent()
		case <-ctx.Done():
			return miss{}, ctx.Err()
		}
	}
	defer func() { <-c.places }()

	m := miss{silence: SilenceNotAsked}
	var err error
	if !isSkipped {
		// In a list, the usual time-out is what causes fail-over.
		m.silence, err = c.attempt(ctx, f, isGuarded && len(c.routes) == 1)
	}
	if m.silence != "" && isGuarded {
		m, err = c.askAgain(ctx, f, m.silence)
	}
	if m.silence != "" && !m.isOverload {
		c.liveness.handleFallback()
	}
	return m, err
}

// askAgain asks a living node once more, without spending a cost twice.
func (c *Client) askAgain(ctx context.Context, f *frame, first Silence) (miss, error) {
	if isDown, err := c.isDown(ctx, first); isDown || err != nil {
		return miss{silence: first, isOverload: !isDown}, err
	}
	if first.MayHaveSpent() && !f.isStrict && !f.turnIntoPeeks() {
		return miss{silence: first, isOverload: true}, nil
	}
	silence, err := c.attempt(ctx, f, true)
	if silence == "" {
		return miss{}, err
	}
	isDown, err := c.isDown(ctx, silence)
	if first.MayHaveSpent() {
		silence = first
	}
	return miss{silence: silence, isOverload: !isDown}, err
}

// attempt is deliver with the client's time-out. It notes the signs of life.
func (c *Client) attempt(ctx context.Context, f *frame, mayWait bool) (Silence, error) {
	sentAt := time.Now()
	var isPatient, isInDoubt bool
	if mayWait && !c.isTimeoutFixed() {
		isPatient, isInDoubt = c.liveness.beginPatience(sentAt)
	}
	if isInDoubt {
		c.probeIfDue()
	}
	f.left = c.timeout
	if isPatient && f.isStrict {
		f.left += strictExtraWait
	} else if isPatient {
		f.left += extraWait
	}
	silence, err := c.deliver(ctx, f)
	isAnswered := silence == "" && (err == nil || errors.Is(err, ErrRejected))
	if isAnswered && (!isPatient || f.isStrict || time.Since(sentAt) <= probeTime) {
		c.liveness.handleSignOfLife()
	}
	return silence, err
}

// isDown waits for a sign of life or an outage, after a silence. The error is that of ctx.
func (c *Client) isDown(ctx context.Context, silence Silence) (bool, error) {
	before, _ := c.liveness.state()
	if silence == SilenceOverloaded {
		c.liveness.handleSignOfLife()
	}
	for {
		if signs, isOutage := c.liveness.state(); isOutage || signs != before || ctx.Err() != nil {
			return isOutage, ctx.Err()
		}
		waitFor(ctx, c.probeIfDue(), probePause)
	}
}

// probeIfDue returns a channel that closes with the end of the probe, or nil. The probe has its own
// goroutine, so that calls with short deadlines find an outage too.
func (c *Client) probeIfDue() <-chan struct{} {
	sentAt := time.Now()
	if !c.liveness.pollProbe(sentAt) {
		return nil
	}
	if !c.beginBackgroundWork() {
		// The calls that Close waits for must come to an end.
		c.liveness.handleProbe(sentAt, sentAt, SilenceLost)
		return nil
	}
	done := make(chan struct{})
	go func() {
		defer c.active.Done()
		defer close(done)
		for _, r := range c.routes {
			r.health.endBackoff()
		}
		f := newFrame(probeTime)
		defer f.free()
		f.addCheck(OpPeek, &probe, 0)
		f.skipsGrace = true
		silence, err := c.deliver(context.Background(), f)
		if errors.Is(err, ErrCredential) {
			silence = SilenceUnreachable
		}
		c.liveness.handleProbe(sentAt, time.Now(), silence)
	}()
	return done
}

func (c *Client) isTimeoutFixed() bool {
	return c.boundMicros != waitDefault
}

// isShortage reports whether this process lacks the descriptors or the memory for a socket.
func isShortage(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) ||
		errors.Is(err, syscall.ENOBUFS) || errors.Is(err, syscall.ENOMEM)
}
