package rlnode

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"time"
)

// This file chooses the node for a frame, as docs/connect/clients.md specifies under "Fail-over".

// A route is one address of a client.
type route struct {
	dialer   dialer
	health   health
	isPadded atomic.Bool
}

func newRoute(address address, keyring *keyring, onLateReply func([]byte)) *route {
	r := &route{dialer: dialer{address: address, keyring: keyring, onLateReply: onLateReply}}
	d := &r.dialer
	d.resolver = resolver{lookUp: net.DefaultResolver.LookupNetIP, spawn: d.spawn}
	d.tryDescriptor = tryDescriptor
	d.onWelcome = r.health.endBackoff
	d.lifetime, d.cancel = context.WithCancel(context.Background())
	r.isPadded.Store(address.isRemote)
	return r
}

// probe spends nothing, whatever the limits are.
var probe = Request{Key: "-", Costs: []Cost{{Amount: 0}}}

// deliver offers a frame to each address in turn, until a node may have spent it. Without a silence
// and an error, the frame has its records. The error is a frameError, an ErrCredential or that of ctx.
func (c *Client) deliver(ctx context.Context, f *frame) (Silence, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	silence := SilenceUnreachable
	for _, r := range c.routes {
		var err error
		if !r.health.isUp() {
			if r.health.skips(time.Now(), c.hasRouteUpAfter(r)) {
				continue
			}
			if silence, err = c.test(ctx, r, f); err != nil {
				return "", err
			}
			if silence != "" {
				continue
			}
		}
		silence, err = c.send(ctx, r, f)
		if silence == "" || silence.MayHaveSpent() {
			return silence, err
		}
		if f.left == 0 {
			break
		}
	}
	for _, r := range c.routes {
		if err := r.dialer.lastFailure(); errors.Is(err, ErrCredential) {
			return "", err
		}
	}
	return silence, nil
}

// An earlier route cannot take the frame, even if a late reply has marked it up.
func (c *Client) hasRouteUpAfter(r *route) bool {
	later := c.routes[slices.Index(c.routes, r)+1:]
	return slices.ContainsFunc(later, func(r *route) bool { return r.health.isUp() })
}

// test peeks at a down address, with half of the time that a frame has left. It returns no silence
// if the frame should go there.
func (c *Client) test(ctx context.Context, r *route, f *frame) (Silence, error) {
	if len(c.routes) == 1 {
		return "", nil
	}
	peek := newFrame(f.left / 2)
	defer peek.free()
	peek.addCheck(OpPeek, &probe, 0)
	peek.skipsGrace = c.hasRouteUpAfter(r)

	// If this process stalls during the test, the frame still keeps its own half of the time.
	f.left -= peek.left
	r.health.setTestedUntil(time.Now().Add(peek.left))
	// A node that rejects the peek has answered too.
	silence, _ := c.send(ctx, r, peek)
	r.health.setTestedUntil(time.Time{})
	f.left += peek.left

	if silence.MayHaveSpent() {
		// The cause describes the frame, which has not left this process.
		silence = SilenceUnreachable
	}
	return silence, ctx.Err()
}

// send exchanges a frame with one node, and records the health of that node.
func (c *Client) send(ctx context.Context, r *route, f *frame) (Silence, error) {
	isPadded, epoch, id := r.isPadded.Load(), r.health.currentEpoch(), c.lastID.Add(1)
	started := time.Now()
	silence, err := r.dialer.exchange(ctx, f, id, f.seal(id, c.boundMicros, isPadded), started)
	if err != nil {
		return "", err
	}
	f.left = max(f.left-time.Since(started), 0)
	if f.extension > 0 {
		c.sharing.handleNotice(time.Now())
	}
	if silence == "" {
		silence, err = f.decode(&c.names)
	}

	if silence != "" {
		c.handleSilence(r, epoch, silence)
		return silence, nil
	}
	if r.health.handleAnswer() {
		c.logger.Info("rlnode: an address is up again", "address", r.dialer.address.target)
	}
	if rejection, ok := err.(frameError); ok && rejection.code == errorTooShort && !isPadded {
		r.isPadded.Store(true)
		return c.send(ctx, r, f)
	}
	return "", err
}

func (c *Client) handleSilence(r *route, epoch uint64, silence Silence) {
	// The only node stays in use while it is merely slow or starting. Over TCP, only a round shows
	// that it is gone.
	isGone := silence == SilenceUnreachable || silence == SilenceLost && !r.dialer.address.isTCP()
	if !r.health.handleSilence(epoch, time.Now(), isGone || len(c.routes) > 1) {
		return
	}
	fields := []any{"address", r.dialer.address.target, "cause", silence}
	if err := r.dialer.lastFailure(); err != nil {
		fields = append(fields, "error", err)
	}
	c.logger.Warn("rlnode: an address is down", fields...)
}
