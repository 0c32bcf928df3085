package rlnode

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"
)

// Calls wait for a round over TCP until roundGrace after its start, before their time-outs begin.
const roundGrace = time.Second

// A round opens a link that needs a lookup or a handshake. It runs in a goroutine of its own, so
// no caller's time-out or context ends it.
type round struct {
	// graceEnd is zero if calls wait only within their time-outs.
	graceEnd time.Time
	// link is valid once done is closed. It is nil if the round has failed.
	done chan struct{}
	link *link
}

// await returns the link of the round, or nil. It adds its wait within the grace to the time-out of f.
func (r *round) await(ctx context.Context, f *frame, started time.Time) *link {
	if now := time.Now(); now.Before(r.graceEnd) && !f.skipsGrace {
		waitFor(ctx, r.done, r.graceEnd.Sub(now))
		f.left += time.Since(now)
	}
	// The other half is for the reply, or for the next address of a list.
	waitFor(ctx, r.done, time.Until(started.Add(f.left))/2)
	select {
	case <-r.done:
		return r.link
	default:
		return nil
	}
}

func waitFor(ctx context.Context, done <-chan struct{}, timeout time.Duration) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	case <-ctx.Done():
	}
}

// startRound needs the lock.
func (d *dialer) startRound() *round {
	r := &round{done: make(chan struct{})}
	if d.address.isTCP() && d.failure == nil {
		r.graceEnd = time.Now().Add(roundGrace)
	}
	wasAnswered := len(d.links) > 0 && d.links[len(d.links)-1].wasAnswered()
	d.spawn(func() {
		defer close(r.done)
		conn, err := d.reach(wasAnswered)

		d.mu.Lock()
		defer d.mu.Unlock()
		d.failure, d.round = err, nil
		if err != nil {
			return
		}
		if r.link = d.adopt(conn); d.lifetime.Err() != nil {
			r.link.close(SilenceLost)
		} else if d.address.isTCP() {
			d.onWelcome()
		}
	})
	return r
}

// reach connects to an IP address of the host. wasAnswered describes the previous link.
func (d *dialer) reach(wasAnswered bool) (net.Conn, error) {
	ips, err := d.resolver.resolve(d.lifetime, d.address.name)
	switch {
	case err != nil:
		// A resolver without a descriptor may report an unknown name.
		return nil, errors.Join(err, d.tryDescriptor())
	case d.address.isTCP():
		return d.reachTCP(ips)
	case wasAnswered:
		d.mute = nil
	}
	return d.reachUDP(ips)
}

func (d *dialer) reachUDP(ips []netip.Addr) (conn net.Conn, err error) {
	for range ips {
		d.lastIP, d.mute = chooseForUDP(ips, d.mute, d.lastIP, nextTurn())
		d.mute = append(d.mute, d.lastIP)
		if conn, err = dialAtOnce(networkUDP, netip.AddrPortFrom(d.lastIP, d.address.port).String()); err == nil {
			break
		}
	}
	return conn, err
}
