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
	// KeyHeader is the name of a header that has the key. As at a gateway, the key of Authorization
	// lacks its scheme, such as "Bearer". A request whose lines have different keys gets 400, except
	// that those of Cookie are joined, and the first of Forwarded or X-Forwarded-For counts.
	KeyHeader string
	// Key returns the key. Without Key and KeyHeader, the key is the client's address, or its /64
	// network for IPv6. A request with an empty key has the key "-", and counts under its address.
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
	// does so. An [http.ServeMux] needs neither. chi needs the second, because it serves the root
	// of a subrouter with and without a final slash.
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
	return NewWith(client, options)
}

// NewWith is like [New], with any of the features [ByOutcome], [ErrorUnit], [OnDenied] and [NoHeaders].
func NewWith(client *rlnode.Client, options Options, features ...Feature) func(http.Handler) http.Handler {
	if options.Key != nil && options.KeyHeader != "" {
		panic("httplimit: give `Key` or `KeyHeader`, not both")
	}
	options.KeyHeader = http.CanonicalHeaderKey(options.KeyHeader)
	options.ProxyHeader = cmp.Or(options.ProxyHeader, "X-Forwarded-For")
	options.Logger = cmp.Or(options.Logger, slog.Default())
	m := &middleware{client: client, options: options}
	for _, apply := range features {
		apply(m)
	}
	if m.errorUnit != "" && (m.outcome == nil || m.outcome.Unit == "" || m.outcome.Unit == m.errorUnit) {
		panic("httplimit: `ErrorUnit` needs `ByOutcome` with failures, and must differ from their unit")
	}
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
	client  *rlnode.Client
	options Options
	// outcome is nil without [ByOutcome]. Its unit is empty if it only holds slots.
	outcome      *Outcome
	errorUnit    string
	onDenied     func(http.ResponseWriter, *http.Request, rlnode.Answer)
	omitsHeaders bool
	preflights   preflightMemory
	failures     failureTable

	silences, refusals, lostCommits, unknownUnits warningCounter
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
	check.request.Headers = !m.omitsHeaders
	a := &admission{client: m.client, check: check, outer: admissionOf(r.Context())}
	earlier := a.earlier()
	if earlier != nil {
		if m.outcome == nil {
			next.ServeHTTP(w, r)
			return
		}
		if shared := earlier.attemptFor(m.outcome); shared != nil {
			m.run(w, r, next, shared, func(int) {})
			return
		}
		// The usual costs are paid, but the failure and the slots are not reserved yet.
		check.request.Costs = []rlnode.Cost{{Unit: unitRequests, Amount: 0}}
		earlier.isSuperseded.Store(true)
	}

	// A caller that hangs up must still count, because its handler would still run.
	ctx := context.WithoutCancel(r.Context())
	spend := m.client.Check
	if m.outcome != nil {
		a.attempt = &attempt{middleware: m}
		defer a.attempt.settle(ctx)
		spend = a.attempt.reserve
		check.request.Costs = m.estimate(check.request.Costs)
	}
	a.answer, err = m.decide(ctx, &check, spend)
	if a.answer.Silence != "" && a.answer.Allowed {
		m.limitFailures(a, time.Now())
	}
	switch {
	case err != nil:
		m.refuseError(w, r, err)
	case !a.answer.Allowed || a.answer.Delay == rlnode.Never:
		m.refuse(w, r, denial(&a.answer))
	// After an earlier admission, the request has had its turn in the queue.
	case earlier == nil && !waitForTurn(r, a.answer.Delay):
		m.refuse(w, r, refusal{status: http.StatusServiceUnavailable, detail: "the request ended in the queue"})
	default:
		m.admit(w, r, next, a)
	}
}

// decide returns the node's answer, or else the policy's.
func (m *middleware) decide(ctx context.Context, c *check, spend spendFunc) (rlnode.Answer, error) {
	answer, err := c.ask(ctx, m.client, spend)
	if errors.Is(err, rlnode.ErrCredential) {
		m.reportCredential(ctx, err, time.Now())
		return c.fallBack(m.client)
	}
	if answer.Silence != "" {
		m.warn(ctx, answer.Silence, time.Now())
	}
	return answer, err
}

func (m *middleware) admit(w http.ResponseWriter, r *http.Request, next http.Handler, a *admission) {
	call, isPreflight := crossOriginCallOf(r)
	served := r.WithContext(context.WithValue(r.Context(), admissionKey{}, a))
	defer copyBack(r, served)
	m.run(w, served, next, a.attempt, func(status int) {
		if !m.omitsHeaders && !a.isSuperseded.Load() {
			addLimitHeaders(w.Header(), &a.answer)
		}
		if isPreflight {
			m.preflights.remember(call, status, w.Header(), time.Now())
		}
	})
}

// run calls the handler, and reports its outcome to a unless that is nil.
func (m *middleware) run(w http.ResponseWriter, r *http.Request, next http.Handler, a *attempt, onHeader func(int)) {
	wrapped := &responseWriter{ResponseWriter: w, onHeader: onHeader}
	hasReturned := false
	if a != nil {
		wrapped.observer = newObserver(r, m.outcome, a)
		defer func() { wrapped.observer.handleEnd(hasReturned) }()
	}
	next.ServeHTTP(wrapped.withPush(), r)
	// The server answers 200 for a handler that has written nothing.
	wrapped.finishHeader(http.StatusOK)
	hasReturned = true
}
