// Package httplimit limits the requests of a net/http server at an rlnode node.
//
//	limit := httplimit.New(client, httplimit.Options{KeyHeader: "X-Api-Key"})
//	http.ListenAndServe(":3000", limit(mux))
//
// The middleware forwards each request to the node, as a gateway does. It answers denials itself, and
// adds rate limit headers. docs/connect/middleware.md has the rules that it shares with the
// middleware of other languages.
package httplimit

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"rlnode"
	"rlnode/internal/forward"
)

// Options say what the middleware adds to a forwarded request. The zero value selects every default.
type Options struct {
	// KeyHeader is the name of a header that has the key. The node reads it as it does for a gateway:
	// it drops the scheme of Authorization, such as "Bearer", and refuses two keys with 400.
	KeyHeader string
	// Key returns the key. A request with an empty key has the key "-", and counts under its address.
	// Without Key and KeyHeader, the table [request] of the node's file names the key. Its default
	// is the client's address, or its /64 network for IPv6.
	Key func(*http.Request) string
	// Endpoint replaces the endpoint that the node reads from the method and the path, unless it
	// returns "". The spellings of a path are then left to this function.
	Endpoint func(*http.Request) string
	// Attributes returns attributes in addition to those that the node reads from the request.
	Attributes func(*http.Request) []rlnode.Attribute
	// Cost returns the costs. The default is one request.
	Cost func(*http.Request) []rlnode.Cost
	// Skip reports whether a request passes without a check.
	Skip func(*http.Request) bool

	// TrustedProxies are the networks whose ProxyHeader counts. The client is the last address in
	// that header that is in none of them. A peer on a unix socket is trusted if 127.0.0.1 is.
	//
	// Without any, a peer on loopback or a unix socket is a local proxy. The last entry of its
	// X-Forwarded-For selects the caller's bucket, but never an exemption.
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
	m := &middleware{client: client, options: options, lowerKeyHeader: strings.ToLower(options.KeyHeader)}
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
		return withHeaderValues(a.answer, a.reply.Lines), true
	}
	return rlnode.Answer{}, false
}

type middleware struct {
	client         *rlnode.Client
	options        Options
	lowerKeyHeader string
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
	a := &admission{client: m.client, check: m.checkOf(r), outer: admissionOf(r.Context())}
	earlier := a.earlier()
	var held holds
	if earlier != nil {
		held = earlier.holdsFor(m)
		owed := held.owedBy(m)
		if len(owed) == 0 && earlier.check.hasTargetOf(&a.check) {
			if m.outcome == nil {
				next.ServeHTTP(w, r)
			} else {
				m.run(w, r, next, &responseWriter{}, cmp.Or(held.failure, held.slots))
			}
			return
		}
		a.check.forwarded.Notes = append(earlier.paidNotes(), owed...)
	}

	// A caller that hangs up must still count, because its handler would still run.
	ctx := context.WithoutCancel(r.Context())
	if m.outcome != nil {
		a.attempt = &attempt{middleware: m, outer: held.failure}
		defer a.attempt.settle(ctx)
	}
	err := m.decide(ctx, a)
	if a.answer.Silence != "" && a.answer.Allowed {
		m.limitFailures(a, r, time.Now())
	}
	switch {
	case err != nil:
		m.refuseError(w, r, err)
	case a.reply.Status == http.StatusBadRequest:
		m.refuse(w, r, refusal{status: http.StatusBadRequest, detail: a.reply.Detail})
	case !a.answer.Allowed || a.answer.Delay == rlnode.Never:
		m.refuse(w, r, denial(&a.answer, &a.reply))
	case !waitForTurn(r, a.answer.Delay):
		m.refuse(w, r, refusal{status: http.StatusServiceUnavailable, detail: "the request ended in the queue"})
	default:
		if earlier != nil && a.answer.LimitName == "" {
			a.answer = withHeaderValues(earlier.answer, earlier.reply.Lines)
		}
		m.admit(w, r, next, a)
	}
}

var ask = forward.Ask.(func(
	*rlnode.Client, context.Context, *rlnode.Request, *forward.Request, *forward.Reply,
) (rlnode.Answer, *rlnode.Reservation, error))

// decide gives a the node's answer, or else the policy's.
func (m *middleware) decide(ctx context.Context, a *admission) error {
	answer, reservation, err := ask(m.client, ctx, &a.check.request, &a.check.forwarded, &a.reply)
	a.answer = answer
	switch {
	case errors.Is(err, rlnode.ErrCredential):
		credentialErrors.Add(1)
		m.warnRefused(ctx, "rlnode: a credential was refused, so the policy decides", err, time.Now())
	case errors.Is(err, forward.ErrOldNode):
		m.warnRefused(ctx, "rlnode: the node is too old, so the policy decides", err, time.Now())
	case err != nil:
		return err
	case answer.Silence != "":
		m.warn(ctx, answer.Silence, time.Now())
	case reservation != nil:
		a.attempt.reservation = keepOpen(reservation)
	}
	return nil
}

func (m *middleware) admit(w http.ResponseWriter, r *http.Request, next http.Handler, a *admission) {
	served := r.WithContext(context.WithValue(r.Context(), admissionKey{}, a))
	defer copyBack(r, served)
	wrapped := &responseWriter{lines: a.reply.Lines}
	if isPreflight(r) {
		call, _ := crossOriginCallOf(r)
		wrapped.onHeader = func(status int) { m.preflights.remember(call, status, w.Header(), time.Now()) }
	}
	if a.reply.Token != "" {
		wrapped.reporter = &reporter{client: m.client, reply: &a.reply, hasBody: r.Method != http.MethodHead}
		defer wrapped.reporter.handleEnd()
	}
	m.run(w, served, next, wrapped, a.attempt)
}

// run calls the handler with w inside wrapped, and tells a the outcome unless a is nil.
func (m *middleware) run(w http.ResponseWriter, r *http.Request, next http.Handler, wrapped *responseWriter, a *attempt) {
	wrapped.ResponseWriter = w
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
