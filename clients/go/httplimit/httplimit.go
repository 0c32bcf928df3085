// Package httplimit limits the requests of a net/http server at an rlnode node.
//
//	limit := httplimit.New(client, httplimit.Options{KeyHeader: "X-Api-Key"})
//	http.ListenAndServe(":3000", limit(mux))
//
// The middleware sends one check for each request, answers denials itself, and adds rate limit
// headers. docs/connect/middleware.md has the rules that it shares with the middleware of other
// languages.
package httplimit

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/netip"
	"time"

	"rlnode"
)

// Options say how a request becomes a check. The zero value selects every default.
type Options struct {
	// KeyHeader is the name of a header that has the key. Of several values, the first counts.
	KeyHeader string
	// Key returns the key. Without Key and KeyHeader, the key is the client's address, or its /64
	// network for IPv6. Requests with an empty key share the key "-".
	Key func(*http.Request) string
	// Endpoint replaces the default endpoint, which is the method and the normalised path. The
	// spellings of a path are then left to this function.
	Endpoint func(*http.Request) string
	// Attributes returns attributes in addition to "ip", the client's address.
	Attributes func(*http.Request) []rlnode.Attribute
	// Cost returns the costs. The default is one request.
	Cost func(*http.Request) []rlnode.Cost
	// Skip reports whether a request passes without a check.
	Skip func(*http.Request) bool

	// RouterIgnoresCase and RouterIgnoresTrailingSlash make the node match paths like a router that
	// does so. An [http.ServeMux] needs neither.
	RouterIgnoresCase          bool
	RouterIgnoresTrailingSlash bool

	// TrustedProxies are the networks whose ProxyHeader counts. The client is the last address in
	// that header that is in none of them. A peer on a unix socket is trusted if 127.0.0.1 is.
	TrustedProxies []netip.Prefix
	// ProxyHeader is "X-Forwarded-For" by default. It may also be "Forwarded", or a header with a
	// single address such as "X-Real-Ip".
	ProxyHeader string

	// Logger gets the warnings about a silent node or a refused credential, and the checks that
	// fail. The default is [slog.Default].
	Logger *slog.Logger
}

// New returns middleware that asks client. The handlers that it wraps share its memory of CORS
// preflights. New panics if options has both Key and KeyHeader.
func New(client *rlnode.Client, options Options) func(http.Handler) http.Handler {
	if options.Key != nil && options.KeyHeader != "" {
		panic("httplimit: give `Key` or `KeyHeader`, not both")
	}
	if options.KeyHeader != "" {
		name := http.CanonicalHeaderKey(options.KeyHeader)
		options.Key = func(r *http.Request) string { return r.Header.Get(name) }
	}
	options.ProxyHeader = cmp.Or(options.ProxyHeader, "X-Forwarded-For")
	options.Logger = cmp.Or(options.Logger, slog.Default())
	m := &middleware{client: client, options: options}
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { m.serve(w, r, next) })
	}
}

// FromContext returns the answer that has admitted the request of ctx. There is none if the request
// was skipped.
func FromContext(ctx context.Context) (rlnode.Answer, bool) {
	if a := admissionOf(ctx); a != nil {
		return a.answer, true
	}
	return rlnode.Answer{}, false
}

type middleware struct {
	client     *rlnode.Client
	options    Options
	preflights preflightMemory
	silences   silenceCounter
	refusals   silenceCounter
}

func (m *middleware) serve(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if m.options.Skip != nil && m.options.Skip(r) {
		next.ServeHTTP(w, r)
		return
	}
	check, err := m.options.checkOf(r)
	if err != nil {
		m.refuseError(w, r, err)
		return
	}
	outer := admissionOf(r.Context())
	if outer.covers(m.client, &check) {
		next.ServeHTTP(w, r)
		return
	}

	// A caller that hangs up must still count, because its handler would still run.
	answer, err := check.ask(context.WithoutCancel(r.Context()), m.client)
	if errors.Is(err, rlnode.ErrCredential) {
		m.reportCredential(r.Context(), err, time.Now())
		answer, err = check.fallBack(m.client)
	} else if answer.Silence != "" {
		m.warn(r.Context(), answer.Silence, time.Now())
	}
	if err != nil {
		m.refuseError(w, r, err)
		return
	}
	if !answer.Allowed || answer.Delay == rlnode.Never {
		m.refuse(w, r, denial(&answer))
		return
	}
	if !awaitTurn(r.Context(), answer.Delay) {
		m.refuse(w, r, refusal{status: http.StatusServiceUnavailable, detail: "the request ended in the queue"})
		return
	}
	m.admit(w, r, next, &admission{client: m.client, check: check, answer: answer, outer: outer})
}

func (m *middleware) admit(w http.ResponseWriter, r *http.Request, next http.Handler, a *admission) {
	call, isPreflight := crossOriginCallOf(r)
	wrapped := &responseWriter{ResponseWriter: w, onHeader: func(status int) {
		addLimitHeaders(w.Header(), &a.answer)
		if isPreflight {
			m.preflights.remember(call, status, w.Header(), time.Now())
		}
	}}
	next.ServeHTTP(wrapped, r.WithContext(context.WithValue(r.Context(), admissionKey{}, a)))
	// The server answers 200 for a handler that has written nothing.
	wrapped.finishHeader(http.StatusOK)
}

// awaitTurn reports whether a queued request has reached its turn before ctx ended.
func awaitTurn(ctx context.Context, delay time.Duration) bool {
	if delay == 0 {
		return true
	}
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// An admission records in the context of a request that a middleware has counted it.
type admission struct {
	client *rlnode.Client
	check  check
	answer rlnode.Answer
	outer  *admission
}

type admissionKey struct{}

func admissionOf(ctx context.Context) *admission {
	a, _ := ctx.Value(admissionKey{}).(*admission)
	return a
}

// covers reports whether a or an outer admission has made an equal check. a may be nil.
func (a *admission) covers(client *rlnode.Client, c *check) bool {
	return a != nil && (a.client == client && a.check.equal(c) || a.outer.covers(client, c))
}
