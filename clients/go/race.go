package rlnode

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"
)

const (
	// The next attempt begins after stagger without progress. Two frozen hosts leave a third one time
	// within the grace.
	stagger = 400 * time.Millisecond
	// attemptTime covers a lost SYN. With the stagger, it bounds the open attempts.
	attemptTime = 3 * time.Second
	// After a failed round, the client waits longer than a node does for a handshake.
	patientAttemptTime = 6 * time.Second
)

// A race greets the addresses of a round with staggered attempts, like Happy Eyeballs (RFC 8305).
//
// A client cannot tell a frozen node from a busy one. So it soon tries the next address, but keeps
// its place in the queue of the silent one. If it left, a storm of reconnections would never end.
type race struct {
	dialer   *dialer
	token    string
	config   *tls.Config
	timeout  time.Duration
	progress chan struct{}
	ends     chan attemptEnd

	waiting []netip.Addr
	open    int
	// failed get further attempts while others are open, so a frozen node hides none that is back.
	failed   []netip.Addr
	cutShort []netip.Addr
	failure  error
}

type attemptEnd struct {
	ip      netip.Addr
	session *session
	err     error
}

// reachTCP returns the first connection that a node welcomes. A refusal outranks other errors.
func (d *dialer) reachTCP(ips []netip.Addr) (net.Conn, error) {
	r := &race{
		dialer:   d,
		timeout:  attemptTime,
		progress: make(chan struct{}, 1),
		ends:     make(chan attemptEnd),
		waiting:  inTurn(ips, d.lastIP, nextTurn()),
	}
	if r.token, r.config = d.keyring.current(d.address.name); d.address.network != networkTLS {
		r.config = nil
	}
	if d.lastFailure() != nil {
		r.timeout = patientAttemptTime
	}
	end := r.run()
	if end.err != nil {
		return nil, end.err
	}
	d.lastIP = end.ip
	d.spawn(end.session.flush)
	return end.session, nil
}

// run waits for a welcome, which closes the other attempts, or until no attempt is open.
func (r *race) run() attemptEnd {
	ctx, cancel := context.WithCancel(r.dialer.lifetime)
	defer cancel()
	began := time.Now()
	r.beginNext(ctx)
	for r.open > 0 {
		select {
		case <-r.progress:
		case <-time.After(stagger):
			if time.Since(began) < r.timeout {
				r.waiting = append(r.waiting, r.failed...)
				r.failed = nil
			}
			r.beginNext(ctx)
		case end := <-r.ends:
			if end.err == nil {
				return end
			}
			r.handleFailure(end.ip, end.err)
			r.beginNext(ctx)
		case <-ctx.Done():
			return attemptEnd{err: ctx.Err()}
		}
	}
	return attemptEnd{err: r.failure}
}

func (r *race) beginNext(ctx context.Context) {
	if len(r.waiting) == 0 {
		return
	}
	node := netip.AddrPortFrom(r.waiting[0], r.dialer.address.port)
	r.waiting = r.waiting[1:]
	r.open++
	r.dialer.spawn(func() {
		s, err := openSession(ctx, node, r.token, r.config, r.timeout, r.handleProgress)
		select {
		case r.ends <- attemptEnd{node.Addr(), s, err}:
		case <-ctx.Done():
			if err == nil {
				s.Close()
			}
		}
	})
}

func (r *race) handleProgress() {
	select {
	case r.progress <- struct{}{}:
	default:
	}
}

func (r *race) handleFailure(ip netip.Addr, err error) {
	r.open--
	if isCutShort(err) && !slices.Contains(r.cutShort, ip) {
		r.cutShort = append(r.cutShort, ip)
		r.waiting = slices.Insert(r.waiting, 0, ip)
	} else if !errors.Is(err, ErrCredential) {
		r.failed = append(r.failed, ip)
	}
	if !errors.Is(r.failure, ErrCredential) {
		r.failure = err
	}
}

// isCutShort reports whether the node has ended a connection that it had accepted. The old process
// of a restart does that, and a second attempt reaches the new one.
func isCutShort(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
