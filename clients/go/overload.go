package rlnode

import (
	"context"
	"errors"
	"os"
	"syscall"
	"time"
)

// This file sends frames so that no flood leaves them to the policy, as
// docs/connect/clients.md specifies under "Overload and outages".

const (
	// A UDP socket of Linux holds defaultPlaces usual frames, even with the default rmem_max.
	defaultPlaces = 256
	// fixedPlaces is the number of frames in flight under a time-out that the user has set.
	fixedPlaces = 1024
	// With fewer calls in progress, no flood can be the reason for a missing answer.
	loadedCallsMin = 16
	// probePause is how often a call looks at the result of the probes.
	probePause = 5 * time.Millisecond
)

// A miss says why a frame has no answer. Its zero value stands for an answer.
type miss struct {
	silence Silence
	// isOverload says that a flood may be the reason, so the frame is denied under every policy.
	isOverload bool
}

// ask waits for a place, and sends a frame. The errors are those of deliver.
func (c *Client) ask(ctx context.Context, f *frame) (miss, error) {
	isSkipped, err := c.takePlace(ctx)
	if err != nil {
		return miss{}, err
	}
	defer c.leavePlace()
	return c.askInPlace(ctx, f, isSkipped)
}

// takePlace reports whether the call has waited behind calls that got no answer, and so need not
// try itself. The error is that of ctx.
func (c *Client) takePlace(ctx context.Context) (isSkipped bool, err error) {
	select {
	case c.places <- struct{}{}:
		return false, nil
	default:
	}
	select {
	case c.places <- struct{}{}:
		return c.liveness.isSilent(), nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

func (c *Client) leavePlace() { <-c.places }

// askInPlace sends a frame whose calls have their places.
func (c *Client) askInPlace(ctx context.Context, f *frame, isSkipped bool) (miss, error) {
	isFirstCall := !c.wasCalled.Swap(true)
	isGuarded := f.isStrict || !c.isTimeoutFixed() && !isFirstCall
	if deadline, ok := ctx.Deadline(); ok && !f.isStrict {
		// The last quarter covers late timers, and leaves the caller time to use the answer.
		f.patienceEnd = deadline.Add(-time.Until(deadline) / 4)
	}
	m := miss{silence: SilenceNotAsked}
	loadedBefore := c.loadedCalls.Load()
	if c.isLoaded() {
		c.loadedCalls.Add(1)
	}
	var err error
	if !isSkipped {
		// In a list, the usual time-out is what causes fail-over.
		m.silence, err = c.attempt(ctx, f, isGuarded && len(c.routes) == 1)
	}
	if m.silence != "" && isGuarded {
		// A load may begin and end while this call waits.
		isLoaded := f.isStrict || c.loadedCalls.Load() != loadedBefore || c.isLoaded()
		m, err = c.askAgain(ctx, f, m.silence, isLoaded)
	}
	if m.silence != "" && !m.isOverload {
		c.liveness.handleFallback()
	}
	return m, err
}

// askAgain asks a living node once more, without spending a cost twice.
func (c *Client) askAgain(ctx context.Context, f *frame, first Silence, isLoaded bool) (miss, error) {
	if isDown, err := c.isDown(ctx, first, f.patienceEnd); isDown || err != nil {
		return miss{silence: first, isOverload: !isDown}, err
	}
	// A peek could deny a check for its own spending, which only a flood justifies.
	if first.MayHaveSpent() && !f.isStrict && (!isLoaded || !f.turnIntoPeeks()) {
		return miss{silence: first, isOverload: isLoaded}, nil
	}
	silence := first
	if !hasPassed(f.patienceEnd) {
		var err error
		if silence, err = c.attempt(ctx, f, true); silence == "" {
			return miss{}, err
		}
	}
	isDown, err := c.isDown(ctx, silence, f.patienceEnd)
	isShort := silence == SilenceOverloaded || !silence.MayHaveSpent() && c.liveness.isOverloaded()
	if first.MayHaveSpent() {
		silence = first
	}
	return miss{silence: silence, isOverload: !isDown && (isLoaded || isShort)}, err
}

// attempt is deliver with the client's time-out. It notes the signs of life.
func (c *Client) attempt(ctx context.Context, f *frame, mayWait bool) (Silence, error) {
	sentAt := time.Now()
	isPatient, needsProbes := c.liveness.handleFrame(sentAt, mayWait && !c.isTimeoutFixed())
	if needsProbes {
		c.probeIfDue()
	}
	f.left = c.timeout
	if isPatient && f.isStrict {
		f.left += strictExtraWait
	} else if isPatient {
		f.left += extraWait
	}
	if !f.patienceEnd.IsZero() {
		f.left = max(min(f.left, f.patienceEnd.Sub(sentAt)), c.timeout)
	}
	silence, err := c.deliver(ctx, f)
	isAnswered := silence == "" && (err == nil || errors.Is(err, ErrRejected))
	if isAnswered && (!isPatient || f.isStrict || time.Since(sentAt) <= probeTime) {
		c.liveness.handleSignOfLife("")
	}
	return silence, err
}

// isDown waits for a sign of life or an outage, after a silence. It gives up at end, unless that is
// zero. The error is that of ctx.
func (c *Client) isDown(ctx context.Context, silence Silence, end time.Time) (bool, error) {
	before, _ := c.liveness.state()
	if silence == SilenceOverloaded {
		c.liveness.handleSignOfLife(silence)
	}
	for {
		if signs, isOutage := c.liveness.state(); isOutage || signs != before || ctx.Err() != nil {
			return isOutage, ctx.Err()
		}
		done := c.probeIfDue()
		if hasPassed(end) {
			return false, nil
		}
		waitFor(ctx, done, probePause)
	}
}

// probeIfDue returns a channel that closes with the end of the probes, or nil. They have their own
// goroutine, so that calls with short deadlines find an outage too.
func (c *Client) probeIfDue() <-chan struct{} {
	if !c.liveness.pollProbes(time.Now()) {
		return nil
	}
	done := make(chan struct{})
	signs, _ := c.liveness.state()
	if !c.beginBackgroundWork() {
		c.liveness.handleProbe(time.Now(), time.Now(), SilenceLost)
		c.liveness.endProbes()
		return nil
	}
	go func() {
		defer c.active.Done()
		defer close(done)
		defer c.liveness.endProbes()
		for {
			sentAt := time.Now()
			silence := c.probeOnce()
			c.liveness.handleProbe(sentAt, time.Now(), silence)
			if now, isOutage := c.liveness.state(); isOutage || now != signs {
				return
			}
			time.Sleep(probeTime - time.Since(sentAt))
		}
	}()
	return done
}

func (c *Client) probeOnce() Silence {
	c.mu.Lock()
	isClosed := c.isClosed
	c.mu.Unlock()
	if isClosed {
		// The calls that Close waits for must come to an end.
		return SilenceLost
	}
	for _, r := range c.routes {
		r.health.endBackoff()
	}
	f := newFrame(probeTime)
	defer f.free()
	f.addCheck(OpPeek, &probe, 0)
	f.skipsGrace = true
	silence, err := c.deliver(context.Background(), f)
	if errors.Is(err, ErrCredential) {
		return SilenceUnreachable
	}
	return silence
}

func (c *Client) isLoaded() bool {
	return len(c.places) >= loadedCallsMin
}

func hasPassed(end time.Time) bool {
	return !end.IsZero() && time.Now().After(end)
}

func (c *Client) isTimeoutFixed() bool {
	return c.boundMicros != waitDefault
}

// isShortage reports whether this process lacks the descriptors or the memory for a socket.
func isShortage(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) ||
		errors.Is(err, syscall.ENOBUFS) || errors.Is(err, syscall.ENOMEM)
}

// tryDescriptor returns the error of opening a file, if any.
func tryDescriptor() error {
	file, err := os.Open(os.DevNull)
	if err != nil {
		return err
	}
	return file.Close()
}
