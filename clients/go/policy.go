package rlnode

import (
	"time"

	"rlnode/internal/addresskey"
)

// A Policy answers requests while no node does. Its zero value answers like [Allow], but leaves
// middleware free to limit failures itself.
type Policy struct {
	kind   policyKind
	count  int64
	period time.Duration
}

type policyKind uint8

const (
	policyDefault policyKind = iota
	policyAllow
	policyDeny
	policyLocal
)

// LocalLimitName is the [Verdict.LimitName] in the answers of [CountLocally].
const LocalLimitName = "local"

// Allow lets every request pass.
func Allow() Policy { return Policy{kind: policyAllow} }

// Deny denies every request, with a retry after one second.
func Deny() Policy { return Policy{kind: policyDeny} }

// CountLocally admits count requests per key and period, as a token bucket with a burst of count.
// Each client counts on its own, and only while no node answers. A request with the key "-" and the
// attribute "ip" counts under that address, apart from all keys.
//
// [New] accepts a count from 1 to 2^60, and a period from 1 ms to 366 days.
func CountLocally(count int64, period time.Duration) Policy {
	return Policy{kind: policyLocal, count: count, period: period}
}

// HasPolicy reports whether the client was given [Options.OnSilence].
func (c *Client) HasPolicy() bool { return c.policy != policyDefault }

// Fallback answers a check by the client's [Policy] without asking a node, with the cause
// [SilenceOverloaded]. Use it after [ErrCredential]. After [ErrBusy], it may let a flood pass.
func (c *Client) Fallback(request Request) (Answer, error) {
	if _, err := validateCheck(OpCheck, &request); err != nil {
		return Answer{}, err
	}
	return c.fallBack(OpCheck, &request, SilenceOverloaded), nil
}

// overloadDenial answers like [Deny], for a request without an answer from a living node.
func overloadDenial(silence Silence) Answer {
	return Answer{Verdict: Verdict{Limit: Unlimited, Remaining: Unlimited, RetryAfter: time.Second}, Silence: silence}
}

// fallBack answers a valid request by the policy.
func (c *Client) fallBack(op Op, r *Request, silence Silence) Answer {
	answer := Answer{Verdict: Verdict{Limit: Unlimited, Remaining: Unlimited}, Silence: silence}
	switch c.policy {
	case policyDefault, policyAllow:
		answer.Allowed = true
	case policyDeny:
		answer.RetryAfter = time.Second
	case policyLocal:
		cost, ok := amountOf(r.Costs, unitRequests)
		if !ok {
			cost = 1
		}
		answer.Verdict = c.local.decide(op, localName(r), cost, time.Now())
		if r.Details {
			answer.Details = []Detail{{Verdict: answer.Verdict}}
		}
	}
	return answer
}

// localName returns the name of a request's bucket in a local limit. Its first byte keeps a key from
// naming the bucket of an address.
func localName(r *Request) string {
	if r.Key == "-" {
		for _, attribute := range r.Attributes {
			if attribute.Name == "ip" {
				return "a" + addresskey.Of(attribute.Value)
			}
		}
	}
	return "k" + r.Key
}
