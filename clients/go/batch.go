package rlnode

import (
	"context"
	"errors"
)

// A Call is one element of a batch. The caller sets Op and Request, and [Client.Batch] sets Answer
// and Err.
type Call struct {
	Op      Op
	Request Request
	// Answer is valid if Err is nil.
	Answer Answer
	Err    error
}

// Batch makes any number of calls, in order. It packs up to 256 of them into a frame, and sends one
// frame at a time. After a frame without an answer, the policy answers the rest.
//
// An invalid or rejected call gets its own Err, and does not affect the others. [ErrCredential] is
// in the calls too. Batch itself returns only [ErrBusy], [ErrClosed] or the error of ctx. The
// unfinished calls then have that error too.
func (c *Client) Batch(ctx context.Context, calls []Call) error {
	if err := c.beginCall(); err != nil {
		return failCalls(calls, err)
	}
	defer c.endCall()

	var m miss
	for len(calls) > 0 {
		taken, cause, err := c.callFrame(ctx, calls, m)
		if err != nil {
			return failCalls(calls, err)
		}
		if cause.silence != "" {
			m = miss{silence: SilenceNotAsked, isOverload: cause.isOverload}
		}
		calls = calls[taken:]
	}
	return nil
}

// callFrame finishes the first calls that fit in one frame, and returns their number. If m is
// set already, it asks no node.
func (c *Client) callFrame(ctx context.Context, calls []Call, m miss) (int, miss, error) {
	f := newFrame(c.timeout)
	defer f.free()
	calls = calls[:c.pack(f, calls)]

	var err error
	if m.silence == "" && f.count > 0 {
		m, err = c.ask(ctx, f)
		if err != nil && !errors.Is(err, ErrRejected) && !errors.Is(err, ErrCredential) {
			return 0, miss{}, err
		}
	}
	index := 0
	for i := range calls {
		switch call := &calls[i]; {
		case call.Err != nil:
			// The call is invalid, so the frame has no record for it.
		case err != nil:
			call.Err = err
		case m.silence != "":
			call.Answer, call.Err = c.answer(call.Op, &call.Request, nil, m)
		default:
			call.Answer, call.Err = c.answer(call.Op, &call.Request, &f.records[index], m)
			index++
		}
	}
	return len(calls), m, nil
}

// pack adds the valid calls to a frame until it is full, and returns how many calls it has taken.
func (c *Client) pack(f *frame, calls []Call) int {
	for i := range calls {
		call := &calls[i]
		size, err := validateCheck(call.Op, &call.Request)
		call.Answer, call.Err = Answer{}, err
		if err != nil {
			continue
		}
		if !f.fits(size) {
			return i
		}
		f.addCheck(call.Op, &call.Request, c.maxWaitMicros)
	}
	return len(calls)
}

func failCalls(calls []Call, err error) error {
	for i := range calls {
		calls[i].Answer, calls[i].Err = Answer{}, err
	}
	return err
}
