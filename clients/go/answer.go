package rlnode

import (
	"math"
	"time"
)

const (
	// Unlimited is the limit and the remainder of a request that no capacity bounds.
	Unlimited uint64 = math.MaxUint64
	// Never is a wait that does not end.
	Never time.Duration = math.MaxInt64
)

// An Answer is the decision on a [Request].
type Answer struct {
	// Verdict has the values of the deciding limit. For a denial, that is the denying limit with
	// the longest wait. Otherwise it is the limit with the smallest part left.
	Verdict
	// Silence says why the client's [Policy] answered. It is empty if a node did.
	Silence Silence
	// ResetAt is when the bucket becomes idle. It is zero if it never does, or if no node answered.
	ResetAt time.Time
	// Freshness says how current the node's view of the cluster was.
	Freshness Freshness
	// Stale is the longest time since the node heard from a reachable peer, if the node is stale
	// or split.
	Stale time.Duration
	// Details has every limit that applied, in configuration order, if the request asked for it.
	Details []Detail
	// DetailsCut says that the node omitted details to make its reply fit.
	DetailsCut bool
	// Headers has the values of two HTTP headers, if the request asked for them.
	Headers HeaderValues
	// HidesQuota says that the node's file turns the requested headers off for this answer. Send
	// no X-RateLimit-* headers either.
	HidesQuota bool
}

// A Verdict is the decision of one limit.
type Verdict struct {
	// Allowed says whether the request may proceed.
	Allowed bool
	// LimitName is "name" or "name/override". It is empty if no limit decided.
	LimitName string
	// Reason is empty if no limit was consulted, or if this client does not know the node's value.
	Reason Reason
	// Limit is the capacity in units, or [Unlimited].
	Limit uint64
	// Remaining is the number of whole units left after this call, or [Unlimited].
	Remaining uint64
	// ResetAfter is the time until the bucket is idle, or [Never].
	ResetAfter time.Duration
	// RetryAfter is the shortest wait after which the same call passes, or [Never]. It is 0 if
	// the call is allowed.
	RetryAfter time.Duration
	// Delay is how long an allowed caller must wait for its turn in a queue.
	Delay time.Duration
}

// A Detail is the verdict of one of the limits that applied to a request.
type Detail struct {
	Verdict
	// Shadow says that the limit only counts, and does not affect the decision.
	Shadow bool
}

// HeaderValues are the values of the HTTP headers RateLimit and RateLimit-Policy. An empty value
// means that there is no such header.
type HeaderValues struct {
	RateLimit       string
	RateLimitPolicy string
}

// A Reason explains a [Verdict].
type Reason string

// The reasons that this client knows.
const (
	ReasonOK        Reason = "ok"        // The request is allowed.
	ReasonLimit     Reason = "limit"     // Too few units are left.
	ReasonShare     Reason = "share"     // This node may not spend the cluster's units yet.
	ReasonIsolated  Reason = "isolated"  // The node is isolated, and the limit then denies.
	ReasonDeny      Reason = "deny"      // The limit denies everything, or an attribute is missing.
	ReasonBanned    Reason = "banned"    // The key is banned.
	ReasonUnmatched Reason = "unmatched" // No limit matches, and the node then denies.
	ReasonFull      Reason = "full"      // The node has no room for the key or the reservation.
)

// Freshness describes a node's view of its cluster. It is empty if no node answered, or if this
// client does not know the node's value.
type Freshness string

// The values of freshness that this client knows.
const (
	FreshnessSynced   Freshness = "synced"   // The node has recently heard from every reachable peer.
	FreshnessStale    Freshness = "stale"    // A reachable peer has been silent for a while.
	FreshnessSplit    Freshness = "split"    // Members are missing.
	FreshnessStarting Freshness = "starting" // The node has not loaded the cluster's usage yet.
	FreshnessAlone    Freshness = "alone"    // The node is not in a cluster.
)

// Silence is the cause for which no node answered.
type Silence string

// The causes of silence.
const (
	SilenceUnreachable Silence = "unreachable" // The client could not connect, or is backing off.
	SilenceStarting    Silence = "starting"    // The node has not loaded the cluster's usage yet.
	SilenceOverloaded  Silence = "overloaded"  // The node or this process is overloaded.
	SilenceNotAsked    Silence = "not_asked"   // An earlier frame got no answer.
	SilenceTimedOut    Silence = "timed_out"   // The time-out expired.
	SilenceLost        Silence = "lost"        // The connection broke, or the UDP port is closed.
	SilenceGarbled     Silence = "garbled"     // The reply was malformed.
)

// MayHaveSpent reports whether a node may have applied the request despite its silence.
func (s Silence) MayHaveSpent() bool {
	return s == SilenceTimedOut || s == SilenceLost || s == SilenceGarbled
}
