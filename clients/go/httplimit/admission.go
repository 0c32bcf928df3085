package httplimit

import (
	"context"
	"net/http"
	"sync/atomic"

	"rlnode"
)

// An admission records in the context of a request that a middleware has counted it.
type admission struct {
	client *rlnode.Client
	check  check
	answer rlnode.Answer
	// attempt is nil unless the middleware counts by outcome.
	attempt *attempt
	// isSuperseded says that an inner middleware has a later answer from the same limits, so the
	// headers are left to that one.
	isSuperseded atomic.Bool
	outer        *admission
}

type admissionKey struct{}

func admissionOf(ctx context.Context) *admission {
	a, _ := ctx.Value(admissionKey{}).(*admission)
	return a
}

// earlier returns the nearest outer admission that has made an equal check, or nil.
func (a *admission) earlier() *admission {
	for outer := a.outer; outer != nil; outer = outer.outer {
		if outer.client == a.client && outer.check.equal(&a.check) {
			return outer
		}
	}
	return nil
}

// attemptFor returns the attempt of a or an earlier admission that has reserved all that outcome
// needs, or nil.
func (a *admission) attemptFor(outcome *Outcome) *attempt {
	for ; a != nil; a = a.earlier() {
		if a.attempt != nil && (outcome.Unit == "" || outcome.Unit == a.attempt.middleware.outcome.Unit) {
			return a.attempt
		}
	}
	return nil
}

// copyBack gives r what a handler has stored in its copy of r. The server removes the temporary files
// only of the request that it has made, and outer handlers log the route and the form.
//
// It writes only fields that the handler has written, because other goroutines may read the rest.
func copyBack(r, served *http.Request) {
	update(&r.MultipartForm, served.MultipartForm)
	update(&r.Method, served.Method)
	update(&r.URL, served.URL)
	update(&r.Host, served.Host)
	update(&r.RemoteAddr, served.RemoteAddr)
	if r.Form == nil && served.Form != nil {
		r.Form = served.Form
	}
	if r.PostForm == nil && served.PostForm != nil {
		r.PostForm = served.PostForm
	}
	copyRoute(r, served)
}

func update[T comparable](field *T, value T) {
	if *field != value {
		*field = value
	}
}
