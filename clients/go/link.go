package rlnode

import (
	"bufio"
	"context"
	"errors"
	"net"
	"os"
	"runtime"
	"sync"
	"time"
)

const (
	// After silenceMax without a reply, a new link looks for a node whose name or socket has moved.
	silenceMax = time.Second
	// A TCP link is left once a frame has timed out, and no reply has come in time for tcpSilenceMax.
	// That outlasts one retransmission.
	tcpSilenceMax = 500 * time.Millisecond
	// abandonedMax bounds the reserves whose late grants a link recognises. At the bound it forgets
	// the oldest, whose grant then expires by itself.
	abandonedMax = 1024
	// A write to a full socket looks at its context after writeWaitMax. It gets writeWaitMin even
	// after its time-out, because a connection does not try a write whose deadline has passed.
	writeWaitMin = time.Millisecond
	writeWaitMax = 10 * time.Millisecond
	// A time-out that is noticed stallMin late shows that this process has stalled. The reply may
	// then be in the socket, so the frame waits that long again, and at least stallGrace.
	stallMin   = 2 * time.Millisecond
	stallGrace = 5 * time.Millisecond
)

// A link is a connection with any number of frames in flight. Each caller writes its own frame, and
// one goroutine runs receive to hand out the replies.
type link struct {
	conn        net.Conn
	network     string
	isTCP       bool
	onLateReply func(reply []byte)
	// writing is a lock that a caller can stop waiting for.
	writing chan struct{}

	mu      sync.Mutex
	state   linkState
	pending map[uint64]*frame
	// abandoned has the ids of the reserves that no caller waits for any more, oldest first.
	abandoned []uint64
	answered  bool
	// silentSince is the time of the first time-out since the last sign of life, or zero.
	silentSince time.Time
	// askedAt is when a TCP link sent its first frame since the last sign of life, or zero.
	askedAt time.Time
}

type linkState uint8

const (
	linkOpen linkState = iota
	// A retired link takes no frames, and closes once it expects no reply.
	linkRetired
	linkClosed
)

func newLink(conn net.Conn, network string, onLateReply func([]byte)) *link {
	return &link{
		conn:        conn,
		network:     network,
		isTCP:       isTCP(network),
		onLateReply: onLateReply,
		writing:     make(chan struct{}, 1),
		pending:     make(map[uint64]*frame),
	}
}

// exchange sends a request, and waits until f has the reply with its id. After SilenceUnreachable,
// the node has not received the request. The error is that of ctx.
func (l *link) exchange(ctx context.Context, f *frame, id uint64, request []byte, deadline time.Time) (Silence, error) {
	if !l.lockWriting(ctx, f.timer, deadline) {
		return unsent(ctx)
	}
	isSent := l.send(ctx, f, id, request, deadline)
	<-l.writing
	if !isSent {
		return unsent(ctx)
	}
	return l.await(ctx, f, id, deadline)
}

func unsent(ctx context.Context) (Silence, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	return SilenceUnreachable, nil
}

func (l *link) lockWriting(ctx context.Context, timer *time.Timer, deadline time.Time) bool {
	select {
	case l.writing <- struct{}{}:
		return true
	default:
	}
	// Before Go 1.23, a reused timer can deliver an old tick. So the clock has the last word.
	for time.Now().Before(deadline) {
		timer.Reset(time.Until(deadline))
		select {
		case l.writing <- struct{}{}:
			return true
		case <-ctx.Done():
			return false
		case <-timer.C:
		}
	}
	return false
}

// send needs the lock for writing. If it returns true, the frame is pending or done.
func (l *link) send(ctx context.Context, f *frame, id uint64, request []byte, deadline time.Time) bool {
	if !l.register(f, id) {
		return false
	}
	written, err := l.write(ctx, request, deadline)
	if err == nil {
		return true
	}
	if !l.withdraw(id) {
		<-f.done
	}
	switch isFull := errors.Is(err, os.ErrDeadlineExceeded); {
	case isFull && written == 0:
		// The link is intact, and its node may read again.
	case !isFull && l.network == networkUDP:
		// This write has consumed the report of a closed port, which concerns the pending frames.
		l.close(SilenceLost)
	default:
		// No frame can follow a part of one, but earlier frames may still get their replies.
		l.retire()
	}
	return false
}

func (l *link) write(ctx context.Context, b []byte, deadline time.Time) (written int, err error) {
	for {
		now := time.Now()
		wait := min(max(deadline.Sub(now), writeWaitMin), writeWaitMax)
		if err := l.conn.SetWriteDeadline(now.Add(wait)); err != nil {
			return written, err
		}
		n, err := l.conn.Write(b[written:])
		written += max(n, 0)
		if !errors.Is(err, os.ErrDeadlineExceeded) || ctx.Err() != nil || time.Now().After(deadline) {
			return written, err
		}
	}
}

// await waits until a pending frame is done, or else abandons it.
func (l *link) await(ctx context.Context, f *frame, id uint64, deadline time.Time) (Silence, error) {
	hadGrace := false
	for wait := time.Until(deadline); ; {
		f.timer.Reset(wait)
		select {
		case <-f.done:
			return f.silence, nil
		case <-ctx.Done():
			if l.abandon(id) {
				return "", ctx.Err()
			}
		case <-f.timer.C:
			if wait = time.Until(deadline.Add(l.extension(f))); wait > 0 {
				continue
			}
			// A timer's goroutine overtakes those that are ready to run, such as the link's reader.
			runtime.Gosched()
			if late := time.Since(deadline.Add(l.extension(f))); late > stallMin && !hadGrace {
				wait, hadGrace = min(max(late, stallGrace), silenceMax), true
				deadline = deadline.Add(late + wait)
				continue
			}
			if l.abandon(id) {
				l.handleTimeout(time.Now())
				return SilenceTimedOut, nil
			}
		}
		// The frame was done just before the caller gave up.
		<-f.done
		return f.silence, nil
	}
}

// receive reads frames until the link closes.
func (l *link) receive() {
	next := l.frameReader()
	for {
		frame, err := next()
		switch {
		case errors.Is(err, errMalformed):
			l.close(SilenceGarbled)
			return
		case err != nil:
			l.close(SilenceLost)
			return
		case l.isTCP && hasKind(frame, kindGoaway):
			l.retire()
		case l.handleFrame(frame):
			l.onLateReply(frame)
		}
	}
}

func (l *link) frameReader() func() ([]byte, error) {
	if s, ok := l.conn.(*session); ok {
		return s.nextFrame
	}
	if l.network == networkStream {
		stream := bufio.NewReaderSize(l.conn, frameBytesMax)
		return func() ([]byte, error) { return nextFrame(stream) }
	}
	buffer := make([]byte, frameBytesMax)
	return func() ([]byte, error) {
		n, err := l.conn.Read(buffer)
		return buffer[:max(n, 0)], err
	}
}
