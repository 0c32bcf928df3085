package rlnode

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// lookupTimeMax ends a lookup that hangs, so that a later round can start another.
	lookupTimeMax = 10 * time.Second
	// After lookupPatience the last result serves, so a silent name server leaves a round enough
	// of its grace to connect.
	lookupPatience = 200 * time.Millisecond
)

// The counter spreads the connections of this process, and its random start those of a fleet.
var (
	firstTurn = uint64(rand.Uint32())
	turns     atomic.Uint64
)

func nextTurn() uint64 { return firstTurn + turns.Add(1) }

// A resolver finds the IP addresses of one host.
type resolver struct {
	lookUp func(ctx context.Context, network, host string) ([]netip.Addr, error)
	spawn  func(func())

	mu      sync.Mutex
	known   []netip.Addr // sorted, and never changed in place
	err     error
	running chan struct{} // closed at the end of the lookup in progress, or nil
}

// resolve returns at least one address, or an error. A slow lookup goes on, and serves a later call.
func (r *resolver) resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	r.mu.Lock()
	if r.running == nil {
		r.running = make(chan struct{})
		r.spawn(func() { r.refresh(ctx, host) })
	}
	running, patience := r.running, Never
	if len(r.known) > 0 {
		patience = lookupPatience
	}
	r.mu.Unlock()

	waitFor(ctx, running, patience)

	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.known) == 0 {
		return nil, fmt.Errorf("`%s` has no address: %v", host, r.err)
	}
	return r.known, nil
}

func (r *resolver) refresh(ctx context.Context, host string) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeMax)
	defer cancel()
	found, err := r.lookUp(ctx, "ip", host)
	ips := make([]netip.Addr, len(found))
	for i, ip := range found {
		ips[i] = ip.Unmap()
	}
	slices.SortFunc(ips, netip.Addr.Compare)

	r.mu.Lock()
	defer r.mu.Unlock()
	if len(ips) > 0 {
		r.known = slices.Compact(ips)
	}
	close(r.running)
	r.running, r.err = nil, err
}

// inTurn rotates addresses by turn, and puts the one that the client has left last. That one takes
// no part in the rotation, or its successor would get a double share.
func inTurn(ips []netip.Addr, left netip.Addr, turn uint64) []netip.Addr {
	if i := slices.Index(ips, left); i >= 0 && len(ips) > 1 {
		return append(inTurn(slices.Concat(ips[:i], ips[i+1:]), left, turn), left)
	}
	start := turn % uint64(len(ips))
	return slices.Concat(ips[start:], ips[:start])
}

// chooseForUDP returns the address for a new link, and what remains of mute: the addresses whose
// links got no reply. It tries every address before it repeats one of those. IPv4 comes first, like
// a node's default.
func chooseForUDP(ips, mute []netip.Addr, left netip.Addr, turn uint64) (netip.Addr, []netip.Addr) {
	untried := slices.DeleteFunc(slices.Clone(ips), func(ip netip.Addr) bool { return slices.Contains(mute, ip) })
	mute = slices.DeleteFunc(mute, func(ip netip.Addr) bool { return !slices.Contains(ips, ip) })
	if len(untried) == 0 {
		untried, mute = ips, nil
	}
	if i := slices.IndexFunc(untried, netip.Addr.Is6); i > 0 {
		untried = untried[:i]
	}
	return inTurn(untried, left, turn)[0], mute
}
