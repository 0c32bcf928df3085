package httplimit

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"rlnode"
	"rlnode/internal/addresskey"
)

const anonymousKey = "-"

// A check is what the middleware asks about one HTTP request.
type check struct {
	// request lacks the endpoint.
	request rlnode.Request
	// endpoints has one element for each reading of the path.
	endpoints []string
	// address is that of the caller, whatever attributes the application gives. It may be empty.
	address string
}

func (o *Options) checkOf(r *http.Request) (check, error) {
	c := check{request: rlnode.Request{Details: true}, address: o.addressOf(r)}
	var err error
	if o.Key != nil {
		c.request.Key = o.Key(r)
	} else if c.request.Key, err = headerKey(o.KeyHeader, r.Header[o.KeyHeader]); err != nil {
		return check{}, err
	}
	if o.Endpoint != nil {
		c.endpoints = []string{o.Endpoint(r)}
	} else if c.endpoints, err = routedEndpoints(r); err != nil {
		return check{}, err
	}

	// A preflight never has the caller's key.
	if c.request.Key == "" && (o.Key == nil && o.KeyHeader == "" || isPreflight(r)) {
		c.request.Key = addresskey.Of(c.address)
	}
	if c.request.Key == "" {
		c.request.Key = anonymousKey
	}
	if o.Cost != nil {
		c.request.Costs = o.Cost(r)
	}
	if o.Attributes != nil {
		// The function may return a shared slice, which an append must not write to.
		c.request.Attributes = slices.Clip(o.Attributes(r))
	}
	if c.address != "" {
		c.addAttribute("ip", c.address)
	}
	if ignored := o.pathIgnores(); ignored != "" {
		c.addAttribute("path-ignores", ignored)
	}
	return c, nil
}

func (o *Options) pathIgnores() string {
	var ignored []string
	if o.RouterIgnoresCase {
		ignored = append(ignored, "case")
	}
	if o.RouterIgnoresTrailingSlash {
		ignored = append(ignored, "slash")
	}
	return strings.Join(ignored, ",")
}

// addAttribute leaves a value that the application has given.
func (c *check) addAttribute(name, value string) {
	if !slices.ContainsFunc(c.request.Attributes, func(a rlnode.Attribute) bool { return a.Name == name }) {
		c.request.Attributes = append(c.request.Attributes, rlnode.Attribute{Name: name, Value: value})
	}
}

func (c *check) equal(other *check) bool {
	return c.request.Key == other.request.Key &&
		slices.Equal(c.endpoints, other.endpoints) &&
		slices.Equal(c.request.Attributes, other.request.Attributes) &&
		slices.Equal(c.request.Costs, other.request.Costs)
}

// A spendFunc checks or reserves.
type spendFunc func(context.Context, rlnode.Request) (rlnode.Answer, error)

// ask checks the readings that choose selects. The first denial decides. Otherwise the first answer
// does, with the longest delay of all.
func (c *check) ask(ctx context.Context, client *rlnode.Client, spend spendFunc) (rlnode.Answer, error) {
	var first rlnode.Answer
	for i, endpoint := range c.choose(ctx, client) {
		request := c.request
		request.Endpoint = endpoint
		answer, err := spend(ctx, request)
		if errors.Is(err, rlnode.ErrBusy) {
			// A flood must not reach the policy.
			return rlnode.Answer{Verdict: rlnode.Verdict{RetryAfter: time.Second}, Silence: rlnode.SilenceOverloaded}, nil
		}
		// After a silence, each further reading would cost a time-out, and count in a local limit.
		if err != nil || !answer.Allowed || answer.Silence != "" {
			return answer, err
		}
		if i == 0 {
			first = answer
		}
		first.Delay = max(first.Delay, answer.Delay)
	}
	return first, nil
}

// fallBack answers by the client's policy, as if the node were unreachable.
func (c *check) fallBack(client *rlnode.Client) (rlnode.Answer, error) {
	answer, err := client.Fallback(c.request)
	answer.Silence = rlnode.SilenceUnreachable
	return answer, err
}

// choose returns the first reading that meets the limits of all, so that each limit counts the
// request once. If there is none, it returns all. An unanswered peek sheds no reading.
func (c *check) choose(ctx context.Context, client *rlnode.Client) []string {
	if len(c.endpoints) == 1 {
		return c.endpoints
	}
	peeks := make([]rlnode.Call, len(c.endpoints))
	for i, endpoint := range c.endpoints {
		peeks[i] = rlnode.Call{Op: rlnode.OpPeek, Request: c.request}
		peeks[i].Request.Endpoint, peeks[i].Request.Headers = endpoint, false
	}
	// An error of the batch is also in its calls.
	_ = client.Batch(ctx, peeks)

	limits, isCut := make(map[string]bool), false
	for i, peek := range peeks {
		switch {
		case errors.Is(peek.Err, rlnode.ErrTooLarge):
			// A caller must not shed a reading by making it too long. Its check fails alike.
			return c.endpoints[i : i+1]
		case peek.Err != nil || peek.Answer.Silence != "":
			isCut = true
		}
		isCut = isCut || peek.Answer.DetailsCut
		for _, detail := range peek.Answer.Details {
			limits[detail.LimitName] = true
		}
	}
	for i, peek := range peeks {
		if !isCut && len(peek.Answer.Details) == len(limits) {
			return c.endpoints[i : i+1]
		}
	}
	return c.endpoints
}
