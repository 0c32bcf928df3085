package rlnode

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// This file puts the checks that are ready together into one frame. The system calls for a frame of
// its own are most of the cost of a check.

const (
	// With fewer calls in progress, a call seldom finds company.
	sharingCallsMin = 4
	// The reply then has 4 KiB for the details and headers of each call.
	sharedRecordsMax = 16
	// A padded frame crosses a network, where the loss of one fragment would lose all its calls.
	// This leaves room in an Ethernet packet for IPv6, UDP and a notice.
	paddedBytesMax = 1428
	// A deferred check delays its whole frame, so calls travel alone for this long after a notice.
	deferralMemory = 10 * time.Second
	// A shared frame takes no account of deadlines. It has ended well within this time, even at a
	// frozen node.
	sharedDeadlineMin = 3 * time.Second
)

// A sharedFrame has the records of several calls.
type sharedFrame struct {
	*frame
	// users counts the calls and the sender. The last to leave frees the frame.
	users atomic.Int32
	// miss and err are the results of ask, once answered is closed.
	answered chan struct{}
	miss     miss
	err      error
}

type sharing struct {
	// resumesAt is when calls may share again after a notice, or nil.
	resumesAt atomic.Pointer[time.Time]

	mu sync.Mutex
	// open is the frame that further calls can join, or nil.
	open *sharedFrame
}

// mayShare reports whether a call that has its place should look for company.
func (c *Client) mayShare(ctx context.Context) bool {
	// Under a fixed time-out, the node sends no notices.
	if len(c.places) < sharingCallsMin || c.isTimeoutFixed() || ctx.Err() != nil {
		return false
	}
	// The first frame of a client goes to the policy after one time-out, so it must have one call.
	if !c.wasCalled.Load() {
		return false
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < sharedDeadlineMin {
		return false
	}
	resumesAt := c.sharing.resumesAt.Load()
	return resumesAt == nil || hasPassed(*resumesAt)
}

func (s *sharing) handleNotice(now time.Time) {
	resumesAt := now.Add(deferralMemory)
	s.resumesAt.Store(&resumesAt)
}

// askShared copies the only record of own to the open frame, or opens one.
func (c *Client) askShared(ctx context.Context, own *frame, got *record) (miss, error) {
	f, index := c.join(own.request[headerBytes:], own.replyBytes-headerBytes)
	defer f.leave()
	if index == 0 {
		// The first call may end early, and the others still need the frame.
		c.active.Add(1)
		go c.sendShared(f)
	}
	select {
	case <-f.answered:
	case <-ctx.Done():
		return miss{}, ctx.Err()
	}
	if f.err == nil && f.miss.silence == "" {
		*got = f.records[index]
	}
	return f.miss, f.err
}

// join returns the frame that has taken a record, and its index there.
func (c *Client) join(encoded []byte, answerRoom int) (*sharedFrame, int) {
	c.sharing.mu.Lock()
	defer c.sharing.mu.Unlock()
	f := c.sharing.open
	if f == nil || !c.hasRoom(f, len(encoded), answerRoom) {
		f = &sharedFrame{frame: newFrame(c.timeout), answered: make(chan struct{})}
		f.users.Store(1)
		c.sharing.open = f
	}
	f.users.Add(1)
	f.request = append(f.request, encoded...)
	f.count++
	f.replyBytes += answerRoom
	return f, f.count - 1
}

func (c *Client) hasRoom(f *sharedFrame, size, answerRoom int) bool {
	if f.count == sharedRecordsMax || !f.fits(size) {
		return false
	}
	if max(len(f.request)+size, f.replyBytes+answerRoom) <= paddedBytesMax {
		return true
	}
	for _, route := range c.routes {
		if route.isPadded.Load() {
			return false
		}
	}
	return true
}

func (c *Client) sendShared(f *sharedFrame) {
	defer c.active.Done()
	defer f.leave()
	// The goroutines that are ready to run get their chance to join. The time-out starts afterwards.
	runtime.Gosched()
	c.sharing.mu.Lock()
	if c.sharing.open == f {
		c.sharing.open = nil
	}
	c.sharing.mu.Unlock()
	f.miss, f.err = c.askInPlace(context.Background(), f.frame, false)
	close(f.answered)
}

func (f *sharedFrame) leave() {
	if f.users.Add(-1) == 0 {
		f.free()
	}
}
