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
	// receiveBufferBytes lets a UDP socket hold the replies to all calls in flight. The system
	// may grant less.
	receiveBufferBytes = 1 << 20
)

// A dialer owns the links to one address, and opens a new one when it needs to.
type dialer struct {
	address  address
	resolver resolver
	keyring  *keyring
	// tryDescriptor is a field so that a test can run out of descriptors.
	tryDescriptor func() error
	// onLateReply gets the replies to abandoned reserves. It must not block or keep the bytes.
	onLateReply func(reply []byte)
	onWelcome   func()

	// lifetime ends the rounds and lookups when the client closes.
	lifetime   context.Context
	cancel     context.CancelFunc
	goroutines sync.WaitGroup

	// Only the running round uses these fields. lastIP is that of the newest link, and mute has
	// those of the UDP links since the last one that got a reply.
	lastIP netip.Addr
	mute   []netip.Addr

	mu      sync.Mutex
	links   []*link // the newest is last
	round   *round  // nil unless one is running
	failure error   // that of the last attempt to open a link
}

// exchange sends a request once, and waits for the reply with its id. It returns only the error of
// ctx. The time-out of f runs from started, and grows by any wait within the grace of a round.
func (d *dialer) exchange(
	ctx context.Context, f *frame, id uint64, request []byte, started time.Time,
) (Silence, error) {
	// An open link may have broken since its last use. It then sends nothing, and a new one may.
	for range 2 {
		l, r := d.open()
		if r != nil {
			l = r.await(ctx, f, started)
		}
		if l == nil && isShortage(d.lastFailure()) {
			return SilenceOverloaded, ctx.Err()
		}
		if l == nil {
			break
		}
		if silence, err := l.exchange(ctx, f, id, request, started.Add(f.left)); silence != SilenceUnreachable {
			return silence, err
		}
	}
	return SilenceUnreachable, ctx.Err()
}

// open returns the current link, a new one, or the round to wait for. It returns neither if the
// node is unreachable.
func (d *dialer) open() (*link, *round) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := len(d.links); n > 0 && d.links[n-1].takesFrames() {
		return d.links[n-1], nil
	}
	if d.address.name != "" {
		if d.round == nil {
			d.round = d.startRound()
		}
		return nil, d.round
	}
	conn, err := dialAtOnce(d.address.network, d.address.target)
	if d.failure = err; err != nil {
		return nil, nil
	}
	return d.adopt(conn), nil
}

// dialAtOnce opens a UDP or unix socket. Neither has a handshake, so it never waits.
func dialAtOnce(network, target string) (net.Conn, error) {
	conn, err := net.Dial(network, target)
	if udp, ok := conn.(*net.UDPConn); ok {
		// The default buffer works too, and only drops replies sooner.
		_ = udp.SetReadBuffer(receiveBufferBytes)
	}
	return conn, err
}

// adopt makes a connection the newest link. It needs the lock.
func (d *dialer) adopt(conn net.Conn) *link {
	d.links = slices.DeleteFunc(d.links, (*link).isClosed)
	if len(d.links) == linksMax {
		d.links[0].close(SilenceLost)
		d.links = slices.Delete(d.links, 0, 1)
	}
	l := newLink(conn, d.address.network, d.onLateReply)
	d.links = append(d.links, l)
	d.spawn(l.receive)
	return l
}

func (d *dialer) lastFailure() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.failure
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
	d.cancel()
	d.mu.Lock()
	for _, l := range d.links {
		l.close(SilenceLost)
	}
	d.mu.Unlock()
	d.goroutines.Wait()
}
