package rlnode

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// linksMax bounds the open links of an address. All but the newest only wait for late replies,
	// so the dialer closes the oldest at the bound.
	linksMax = 8
	// lookupTimeMax ends a lookup that hangs, so that a later call can start another.
	lookupTimeMax = 10 * time.Second
	// receiveBufferBytes lets a UDP socket hold the replies to all calls in flight. The system
	// may grant less.
	receiveBufferBytes = 1 << 20
)

// A dialer owns the links to one address, and opens a new one when it needs to.
type dialer struct {
	address address
	lookUp  func(ctx context.Context, network, host string) ([]netip.Addr, error)
	// onLateReply gets the replies to abandoned reserves. It must not block or keep the bytes.
	onLateReply func(reply []byte)

	mu     sync.Mutex
	links  []*link // the newest is last
	lookup *lookup // nil unless one is running, or its result is unused
	// turn selects among the IP addresses of a name. It grows with each link that never got a reply.
	turn       int
	goroutines sync.WaitGroup
}

// A lookup resolves a host name. It has its result once done is closed.
type lookup struct {
	done   chan struct{}
	cancel context.CancelFunc
	ips    []netip.Addr
}

// exchange sends a request once, and waits for the reply with its id. It returns only the error of ctx.
func (d *dialer) exchange(
	ctx context.Context, f *frame, id uint64, request []byte, deadline time.Time,
) (Silence, error) {
	// An open link may have broken since its last use. It then sends nothing, and a new one may.
	for range 2 {
		l := d.connect(ctx, deadline)
		if l == nil {
			break
		}
		if silence, err := l.exchange(ctx, f, id, request, deadline); silence != SilenceUnreachable {
			return silence, err
		}
	}
	return SilenceUnreachable, ctx.Err()
}

// connect returns a link that takes frames, or nil.
func (d *dialer) connect(ctx context.Context, deadline time.Time) *link {
	l, lookup := d.open()
	if lookup == nil {
		return l
	}
	// The resolver gets half of the time. A slower lookup goes on, and serves a later call.
	timer := time.NewTimer(time.Until(deadline) / 2)
	defer timer.Stop()
	select {
	case <-lookup.done:
		if len(lookup.ips) == 0 {
			d.forget(lookup)
			return nil
		}
		l, _ = d.open()
	case <-timer.C:
	case <-ctx.Done():
	}
	return l
}

// open returns the current link or a new one. If that needs an IP address first, it returns the
// lookup to wait for.
func (d *dialer) open() (*link, *lookup) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := len(d.links); n > 0 && d.links[n-1].takesFrames() {
		return d.links[n-1], nil
	}
	if d.address.name == "" {
		return d.dial(d.address.target), nil
	}
	if d.lookup == nil {
		d.lookup = d.startLookup()
	}
	if !d.lookup.hasFound() {
		return nil, d.lookup
	}
	if n := len(d.links); n > 0 && !d.links[n-1].wasAnswered() {
		d.turn++
	}
	ip := d.lookup.ips[d.turn%len(d.lookup.ips)]
	d.lookup = nil
	l := d.dial(netip.AddrPortFrom(ip, d.address.port).String())
	if l == nil {
		d.turn++
	}
	return l, nil
}

// dial needs the lock. Neither UDP nor a unix socket has a handshake, so it never waits.
func (d *dialer) dial(target string) *link {
	d.links = slices.DeleteFunc(d.links, (*link).isClosed)
	conn, err := net.Dial(d.address.network, target)
	if err != nil {
		return nil
	}
	if udp, ok := conn.(*net.UDPConn); ok {
		// The default buffer works too, and only drops replies sooner.
		_ = udp.SetReadBuffer(receiveBufferBytes)
	}
	if len(d.links) == linksMax {
		d.links[0].close(SilenceLost)
		d.links = slices.Delete(d.links, 0, 1)
	}
	l := newLink(conn, d.address.network, d.onLateReply)
	d.links = append(d.links, l)
	d.spawn(l.receive)
	return l
}

func (d *dialer) startLookup() *lookup {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeMax)
	l := &lookup{done: make(chan struct{}), cancel: cancel}
	d.spawn(func() {
		defer close(l.done)
		defer cancel()
		// A failure leaves no addresses, which the caller reports as an unreachable node.
		ips, _ := d.lookUp(ctx, "ip", d.address.name)
		for _, ip := range ips {
			l.ips = append(l.ips, ip.Unmap())
		}
		// IPv4 comes first, like a node's default.
		slices.SortFunc(l.ips, netip.Addr.Compare)
	})
	return l
}

func (l *lookup) hasFound() bool {
	select {
	case <-l.done:
		return len(l.ips) > 0
	default:
		return false
	}
}

// forget lets the next call repeat a lookup that has failed.
func (d *dialer) forget(failed *lookup) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lookup == failed {
		d.lookup = nil
	}
}

func (d *dialer) spawn(run func()) {
	d.goroutines.Add(1)
	go func() {
		defer d.goroutines.Done()
		run()
	}()
}

// close ends the links and goroutines. No exchange may run or follow.
func (d *dialer) close() {
	d.mu.Lock()
	for _, l := range d.links {
		l.close(SilenceLost)
	}
	if d.lookup != nil {
		d.lookup.cancel()
	}
	d.mu.Unlock()
	d.goroutines.Wait()
}
