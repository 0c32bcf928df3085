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
	attempt *attempt
	// bytesLeft is what the caller still lacks of the body.
	bytesLeft int64
	// isUpgraded says that the handler has accepted another protocol, whose end is no failure.
	isUpgraded bool
}

func newObserver(r *http.Request, outcome *Outcome, a *attempt) *observer {
	return &observer{request: r, outcome: outcome, attempt: a, bytesLeft: math.MaxInt64}
}

// isAwaited reports whether the caller is still there. Ask before a write, because the caller may
// leave with the last byte before that write returns.
func (o *observer) isAwaited() bool {
	return o != nil && o.request.Context().Err() == nil
}

func (o *observer) handleHeader(status int, header http.Header) {
	if o == nil {
		return
	}
	o.attempt.handleHeader(o.outcome, status, header)
	o.isUpgraded = status == http.StatusSwitchingProtocols
	if !o.isAwaited() {
		return
	}
	// Callers need not read the body of a redirect.
	if o.request.Method == http.MethodHead || status == http.StatusNoContent || status/100 == 3 {
		o.bytesLeft = 0
	} else if length, err := strconv.ParseInt(header.Get("Content-Length"), 10, 64); err == nil && length >= 0 {
		o.bytesLeft = length
	}
}

// handleEnd follows the handler, which has either returned or panicked.
func (o *observer) handleEnd(hasReturned bool) {
	switch {
	case o.isUpgraded:
	case !hasReturned:
		o.attempt.handleHeader(o.outcome, http.StatusInternalServerError, http.Header{})
	case o.bytesLeft > 0 && !o.isAwaited():
		o.attempt.hasHungUp.Store(true)
	}
}
