package rlnode

import (
	"bufio"
	"net"
	"net/http"
	"strconv"
	"time"
)

const (
	// endless is the length of a stream.
	endless = 1<<63 - 1
	// flushDelay is Traefik's default for a head that waits for its body. Traefik's own refusals and
	// redirects end sooner, and so keep the length that a flush would take from them.
	flushDelay = 100 * time.Millisecond
	// encodedDelay gathers the writes of Traefik's gzip, which have about 240 bytes each. Flushing each
	// nearly tripled the cost of a response.
	encodedDelay = 10 * time.Millisecond
)

// A response adds the node's headers to that of an allowed request, and reports it.
//
// Yaegi hides every further method from Traefik except Hijack, so Traefik cannot flush. A response
// therefore flushes whatever may be part of a stream. A timer makes the delayed flushes, and every
// method stops it first, so that only one goroutine uses the writer and its header.
type response struct {
	writer http.ResponseWriter
	node   *node

	// These fields come from the node's answer.
	lines      string
	token      string
	statuses   string
	needsBytes bool
	slots      *slots

	hasHead bool
	status  int
	// sent counts the bytes of the body.
	sent int64
	// While sent is below flushedBelow, a flush follows each write within delay.
	flushedBelow int64
	delay        time.Duration
	// timer is nil unless a flush is planned. If it fires, it sends to flushed when it is done.
	timer   *time.Timer
	flushed chan bool
	flushAt time.Time
}

func (r *response) Header() http.Header {
	// The caller may add trailers now. After a flush, even unannounced ones are sent.
	if r.timer != nil && stopTimer(r) {
		flush(r)
	}
	return r.writer.Header()
}

func (r *response) WriteHeader(status int) {
	if r.hasHead {
		return
	}
	// Another head follows every informational one, except that of a protocol switch.
	if status >= http.StatusOK || status == http.StatusSwitchingProtocols {
		finishHead(r, status)
	}
	r.writer.WriteHeader(status)
	if r.flushedBelow == endless && status < http.StatusMultipleChoices {
		flush(r)
	} else if r.flushedBelow > 0 {
		startTimer(r, flushDelay)
	}
}

func (r *response) Write(body []byte) (int, error) {
	if !r.hasHead {
		finishHead(r, http.StatusOK)
	}
	isPlanned := r.timer != nil && stopTimer(r)
	size, err := r.writer.Write(body)
	r.sent += int64(size)
	if r.sent < r.flushedBelow {
		planFlush(r, isPlanned)
	}
	return size, err
}

func (r *response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	if r.timer != nil {
		stopTimer(r)
	}
	socket, buffers, err := http.NewResponseController(r.writer).Hijack()
	if err == nil && !r.hasHead {
		finishHead(r, http.StatusSwitchingProtocols)
	}
	return socket, buffers, err
}

func finishHead(r *response, status int) {
	r.hasHead = true
	r.status = status
	header := r.writer.Header()
	addHeaders(header, r.lines)
	if r.token != "" {
		reportHead(r, header)
	}
	if length := header["Content-Length"]; len(length) > 0 {
		r.flushedBelow, _ = strconv.ParseInt(length[0], 10, 64)
	} else {
		expectStream(r, header)
	}
}

// expectStream takes a response without a length.
func expectStream(r *response, header http.Header) {
	// A flush would keep a head with the status of gRPC from ending its stream.
	if r.status == http.StatusNoContent || r.status == http.StatusNotModified || len(header["Grpc-Status"]) > 0 {
		return
	}
	r.flushedBelow = endless
	if r.status >= http.StatusMultipleChoices {
		r.delay = flushDelay
	} else if len(header["Content-Encoding"]) > 0 {
		r.delay = encodedDelay
	}
}

// finish runs when the response has ended or broken off.
func finish(r *response) {
	if r.timer != nil {
		stopTimer(r)
	}
	if r.needsBytes {
		reportBytes(r)
	}
	if r.slots != nil {
		release(r.slots)
	}
}

// planFlush follows a write. It keeps the time of a flush that an earlier write has planned.
func planFlush(r *response, isPlanned bool) {
	if r.delay == 0 {
		flush(r)
		return
	}
	now := time.Now()
	if !isPlanned || r.flushAt.IsZero() {
		r.flushAt = now.Add(r.delay)
	}
	startTimer(r, r.flushAt.Sub(now))
}

func startTimer(r *response, delay time.Duration) {
	r.flushed = make(chan bool, 1)
	r.timer = time.AfterFunc(delay, func() {
		flush(r)
		r.flushed <- true
	})
}

// stopTimer reports whether the planned flush is still to be made.
func stopTimer(r *response) bool {
	isStopped := r.timer.Stop()
	if !isStopped {
		<-r.flushed
	}
	r.timer = nil
	return isStopped
}

func flush(r *response) {
	// The next write fails too if this does.
	http.NewResponseController(r.writer).Flush()
}

// reportHead waits for the node, so that the caller's next request finds this one counted.
func reportHead(r *response, header http.Header) {
	grpcStatus := header.Get("Grpc-Status")
	if grpcStatus != "" || wantsStatus(r.statuses, r.status) {
		ask(r.node, encodeReport(r.token, r.status, 0, grpcStatus))
	}
}

func reportBytes(r *response) {
	if r.sent > 0 {
		ask(r.node, encodeReport(r.token, r.status, r.sent, ""))
	}
}
