package httplimit

import (
	"math"
	"net/http"
	"strconv"
)

// An observer finds the outcome of a response. A nil observer does nothing.
//
// The server ends the context of a request whenever its caller leaves. That is no hang-up if the
// caller has the whole response, so the observer counts the bytes of the body.
type observer struct {
	request *http.Request
	outcome *Outcome
	// hasGoodHeader says that the header was no failure, and that the caller was still there for it.
	hasGoodHeader bool
	// bytesLeft is what the caller still lacks of the body.
	bytesLeft int64
}

func newObserver(r *http.Request, outcome *Outcome) *observer {
	return &observer{request: r, outcome: outcome, bytesLeft: math.MaxInt64}
}

// isAwaited reports whether the caller is still there. Ask before a write, because the caller may
// leave with the last byte before that write returns.
func (o *observer) isAwaited() bool {
	return o != nil && o.request.Context().Err() == nil
}

func (o *observer) handleHeader(status int, header http.Header) {
	if !o.isAwaited() {
		return
	}
	o.hasGoodHeader = !o.outcome.isFailure(status, header)
	// Callers need not read the body of a redirect.
	if o.request.Method == http.MethodHead || status < 200 || status == http.StatusNoContent || status/100 == 3 {
		o.bytesLeft = 0
	} else if length, err := strconv.ParseInt(header.Get("Content-Length"), 10, 64); err == nil && length >= 0 {
		o.bytesLeft = length
	}
}

// track counts the bytes that write sends of the body.
func track[N int | int64](o *observer, write func() (N, error)) (N, error) {
	isAwaited := o.isAwaited()
	n, err := write()
	if isAwaited {
		o.bytesLeft -= int64(n)
	}
	return n, err
}

// hasSucceeded is valid once the handler has returned.
func (o *observer) hasSucceeded() bool {
	return o.hasGoodHeader && (o.bytesLeft <= 0 || o.isAwaited())
}
