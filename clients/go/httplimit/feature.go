package httplimit

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"time"

	"rlnode"
)

const (
	defaultFailureUnit = "failures"
	unitRequests       = "requests"
)

// A Feature changes how the middleware of [NewWith] counts or responds.
type Feature func(*middleware)

// An Outcome says which responses are failures. Without Statuses and IsFailure, the middleware sends
// no unit, and only holds the slots of concurrency limits.
type Outcome struct {
	// Statuses are those of failures, such as 401 and 403.
	Statuses []int
	// IsFailure reports whether a response with another status is a failure too. It runs just before
	// the header leaves. A hijacked connection has the status 101.
	IsFailure func(status int, header http.Header) bool
	// Unit is that of the limits that count failures. The default is "failures".
	Unit string
	// TTL is the time to live of a request's reservation, which the middleware renews while the
	// handler runs. The default is the node's.
	TTL time.Duration
}

// ByOutcome reserves one failure before the handler runs, and returns it unless the response is a
// failure. A hang-up and an expired reservation are failures too, unless the server had an error. An
// error is a 5xx status or a panic, which counts as status 500. It is a failure only if outcome
// selects its status. Limits in other units count every request, and a concurrency limit holds its
// slot until the handler returns.
//
// ByOutcome panics if a status or the time to live is out of range, if the unit is "requests", or if
// outcome has a unit but does not say which responses are failures.
func ByOutcome(outcome Outcome) Feature {
	for _, status := range outcome.Statuses {
		if status < 100 || status > 999 {
			panic(fmt.Sprintf("httplimit: `%d` is not an HTTP status; give three digits", status))
		}
	}
	if outcome.TTL < 0 {
		panic(fmt.Sprintf("httplimit: the time to live `%v` is negative", outcome.TTL))
	}
	if outcome.Unit == unitRequests {
		panic("httplimit: every request costs the unit `requests`; name another one")
	}
	if len(outcome.Statuses) > 0 || outcome.IsFailure != nil {
		outcome.Unit = cmp.Or(outcome.Unit, defaultFailureUnit)
	} else if outcome.Unit != "" {
		panic("httplimit: nothing would count in `" + outcome.Unit + "`; give `Statuses` or `IsFailure`")
	}
	outcome.Statuses = slices.Clone(outcome.Statuses)
	return func(m *middleware) { m.outcome = &outcome }
}

// ErrorUnit makes a panic or a 5xx status cost one of unit, unless the [Outcome] selects the response
// as a failure. Give the unit a limit without a lockout, so that an outage blocks nobody.
//
// ErrorUnit panics if unit is empty or "requests". [NewWith] panics unless [ByOutcome] counts failures
// in another unit.
func ErrorUnit(unit string) Feature {
	if unit == "" || unit == unitRequests {
		panic("httplimit: every request costs the unit `" + unit + "`; name another one")
	}
	return func(m *middleware) { m.errorUnit = unit }
}

// OnDenied lets respond write the response to a request that a limit denies. The status stays the
// limit's, usually 429, unless respond sets another. The middleware adds the headers that respond has
// not set. If respond panics, the request gets the usual denial.
func OnDenied(respond func(http.ResponseWriter, *http.Request, rlnode.Answer)) Feature {
	return func(m *middleware) { m.onDenied = respond }
}

// NoHeaders leaves out RateLimit* and X-RateLimit-*. A refusal keeps Retry-After.
func NoHeaders() Feature {
	return func(m *middleware) { m.omitsHeaders = true }
}

func (o *Outcome) isFailure(status int, header http.Header) bool {
	return slices.Contains(o.Statuses, status) || o.IsFailure != nil && o.IsFailure(status, header)
}

// reservedUnits returns the units of which a request reserves one each.
func (m *middleware) reservedUnits() []string {
	return slices.DeleteFunc([]string{m.outcome.Unit, m.errorUnit}, func(unit string) bool { return unit == "" })
}

// estimate returns the costs to reserve.
func (m *middleware) estimate(usual []rlnode.Cost) []rlnode.Cost {
	costs := slices.Clone(usual)
	for _, unit := range m.reservedUnits() {
		costs = slices.DeleteFunc(costs, func(c rlnode.Cost) bool { return c.Unit == unit })
		costs = append(costs, rlnode.Cost{Unit: unit, Amount: 1})
	}
	return costs
}
