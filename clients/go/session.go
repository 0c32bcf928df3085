package rlnode

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"
)

// queuedBytesMax bounds the frames for a node that does not read. At the bound a write fails, and
// its frame goes to a new link.
const queuedBytesMax = 8 << 20

var errQueueFull = errors.New("rlnode: the node does not read")

// A session is a TCP connection, with or without TLS, that a node has welcomed.
//
// A write that times out breaks a TLS connection for all its callers. So Write only queues, and one
// goroutine runs flush. Concurrent calls then also share their TLS records and system calls.
type session struct {
	// Conn is the socket. Closing it never blocks, unlike closing the TLS connection.
	net.Conn
	stream net.Conn
	reader *bufio.Reader

	mu      sync.Mutex
	changed sync.Cond
	queued  []byte
	err     error
}

// openSession uses TLS unless config is nil. It calls onProgress after the handshakes of TCP and TLS.
// Package net sets TCP_NODELAY and keep-alives.
func openSession(
	ctx context.Context, node netip.AddrPort, token string, config *tls.Config, timeout time.Duration,
	onProgress func(),
) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	socket, err := new(net.Dialer).DialContext(ctx, networkTCP, node.String())
	if err != nil {
		return nil, err
	}
	onProgress()
	s := &session{Conn: socket, stream: socket}
	if config != nil {
		s.stream = tls.Client(socket, config)
	}
	s.reader, s.changed.L = bufio.NewReaderSize(s.stream, frameBytesMax), &s.mu

	disarm := context.AfterFunc(ctx, func() { socket.Close() })
	if err = s.greet(token, onProgress); !disarm() {
		err = ctx.Err()
	}
	if err != nil {
		socket.Close()
		return nil, greetingError(node, err)
	}
	return s, nil
}

func (s *session) greet(token string, onSent func()) error {
	// The read fails too if this does. It may find the alert that says why the node has closed.
	_, _ = s.stream.Write(encodeHello(token))
	onSent()
	frame, err := s.nextFrame()
	if err != nil {
		return err
	}
	return decodeWelcome(frame)
}

// greetingError returns an [ErrCredential] if either side has refused the other.
func greetingError(node netip.AddrPort, err error) error {
	var (
		rejection frameError
		untrusted *tls.CertificateVerificationError
		failed    *net.OpError
	)
	switch {
	case errors.As(err, &rejection) && refusalMeanings[rejection.code] != "":
		return fmt.Errorf("%w: the node at `%v` %s", ErrCredential, node, refusalMeanings[rejection.code])
	case errors.As(err, &untrusted):
		return fmt.Errorf("%w: the certificate of the node at `%v` is not trusted (%w); "+
			"check the CA file and the server name", ErrCredential, node, untrusted.Err)
	case errors.As(err, &failed) && failed.Op == "remote error": // Package tls has no public type for this alert.
		return fmt.Errorf("%w: the node at `%v` sent a TLS alert (%w); check the client's certificate",
			ErrCredential, node, failed.Err)
	default:
		return fmt.Errorf("no welcome from `%v`: %w", node, err)
	}
}

func (s *session) nextFrame() ([]byte, error) { return nextFrame(s.reader) }

func (s *session) Read(b []byte) (int, error) { return s.reader.Read(b) }

// Write queues all of b or nothing.
func (s *session) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return 0, s.err
	}
	if len(s.queued)+len(b) > queuedBytesMax {
		return 0, errQueueFull
	}
	s.queued = append(s.queued, b...)
	s.changed.Signal()
	return len(b), nil
}

// SetWriteDeadline has nothing to do, because Write never blocks.
func (*session) SetWriteDeadline(time.Time) error { return nil }

func (s *session) Close() error {
	s.fail(net.ErrClosed)
	return s.Conn.Close()
}

// flush sends the queue until the session ends. After an error, replies can still be read.
func (s *session) flush() {
	for b := s.take(nil); b != nil; b = s.take(b) {
		if _, err := s.stream.Write(b); err != nil {
			s.fail(err)
		}
	}
}

// take waits for queued bytes, and swaps their buffer for spare. It returns nil at the end.
func (s *session) take(spare []byte) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.err == nil {
		if b := s.queued; len(b) > 0 {
			s.queued = spare[:0]
			return b
		}
		s.changed.Wait()
	}
	return nil
}

func (s *session) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
	s.changed.Signal()
}
