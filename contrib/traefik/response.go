package rlnode

import (
	"bufio"
	"net"
	"net/http"
	"strconv"
)

// endless is the length of a stream.
const endless = 1<<63 - 1

// A response adds the node's headers to that of an allowed request, and reports it.
//
// Yaegi hides every further method from Traefik except Hijack, so Traefik cannot flush. A response
// therefore flushes whatever may be part of a stream.
type response struct {
	http.ResponseWriter
	node *node

	// status is that of the node's answer, and then that of the head.
	status int
	// fields has the strings of the node's answer, and tail what follows its headers.
	fields []string
	tail   string

	hasHead bool
	// sent counts the bytes of the body.
	sent int64
	// Each write is flushed while sent is below flushedBelow.
	flushedBelow int64
}

func (r *response) WriteHeader(status int) {
	// Another head follows every informational one, except that of a protocol switch.
	isFinal := !r.hasHead && (status >= http.StatusOK || status == http.StatusSwitchingProtocols)
	if isFinal {
		finishHead(r, status)
	}
	r.ResponseWriter.WriteHeader(status)
	if isFinal && r.flushedBelow == endless {
		flush(r)
	}
}

func (r *response) Write(body []byte) (int, error) {
	if !r.hasHead {
		finishHead(r, http.StatusOK)
	}
	size, err := r.ResponseWriter.Write(body)
	r.sent += int64(size)
	if r.sent < r.flushedBelow {
		flush(r)
	}
	return size, err
}

func (r *response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	socket, buffers, err := http.NewResponseController(r.ResponseWriter).Hijack()
	if err == nil && !r.hasHead {
		finishHead(r, http.StatusSwitchingProtocols)
	}
	return socket, buffers, err
}

func finishHead(r *response, status int) {
	r.hasHead = true
	r.status = status
	header := r.ResponseWriter.Header()
	addHeaders(header, r.fields)
	if r.fields[tokenField] != "" {
		reportHead(r, header)
	}
	// A flush would take the length from Traefik's own refusals and redirects, and keep a head with
	// the status of gRPC from ending its stream. The status 204 has no body to wait for.
	if length := header["Content-Length"]; len(length) > 0 {
		r.flushedBelow, _ = strconv.ParseInt(length[0], 10, 64)
	} else if status < http.StatusMultipleChoices && status != http.StatusNoContent && len(header["Grpc-Status"]) == 0 {
		r.flushedBelow = endless
	}
}

func flush(r *response) {
	// The next write fails too if this does.
	http.NewResponseController(r.ResponseWriter).Flush()
}

// reportHead waits for the node, so that the caller's next request finds this one counted.
func reportHead(r *response, header http.Header) {
	grpcStatus := header.Get("Grpc-Status")
	if grpcStatus != "" || wantsStatus(r.tail, r.status) {
		ask(r.node, encodeReport(r.fields[tokenField], r.status, 0, grpcStatus))
	}
}

func reportBytes(r *response) {
	if r.sent > 0 {
		ask(r.node, encodeReport(r.fields[tokenField], r.status, r.sent, ""))
	}
}
