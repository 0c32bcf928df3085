package httplimit

import (
	"cmp"
	"net/http"

	"rlnode"
	"rlnode/internal/forward"
)

var report = forward.Report.(func(*rlnode.Client, string, forward.Response))

// A reporter tells the node about a response that a limit counts. A nil reporter does nothing.
type reporter struct {
	client *rlnode.Client
	reply  *forward.Reply
	// hasBody is false for HEAD, whose body the server accepts and drops.
	hasBody bool
	// status is 0 until the head is known.
	status int
	bytes  uint64
}

// handleHeader waits for the node, so that the caller's next request finds the response counted.
func (r *reporter) handleHeader(status int, header http.Header) {
	if r == nil {
		return
	}
	r.status = status
	// A handler may put the name into the map as gRPC spells it.
	grpcStatus := cmp.Or(header.Get("Grpc-Status"), cmp.Or(header["grpc-status"]...))
	if grpcStatus != "" || r.reply.WantsStatus(status) {
		report(r.client, r.reply.Token, forward.Response{Status: status, GRPCStatus: grpcStatus})
	}
}

func (r *reporter) handleBody(bytes int64) {
	if r != nil && r.hasBody && bytes > 0 {
		r.bytes += uint64(bytes)
	}
}

// handleEnd follows the handler. Only one that has panicked can have left the head unknown.
func (r *reporter) handleEnd() {
	if r.status == 0 {
		r.handleHeader(http.StatusInternalServerError, nil)
	}
	if r.reply.CountsBytes && r.bytes > 0 {
		report(r.client, r.reply.Token, forward.Response{Status: r.status, Bytes: r.bytes})
	}
}
