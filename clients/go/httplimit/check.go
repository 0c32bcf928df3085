package httplimit

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"rlnode"
	"rlnode/internal/forward"
)

// A check is what the middleware asks about one HTTP request.
type check struct {
	// request has what the options add. Its key and its endpoint may be empty.
	request   rlnode.Request
	forwarded forward.Request
	// costs are those of the options, without the reserved units.
	costs []rlnode.Cost
}

func (m *middleware) checkOf(r *http.Request) check {
	o := &m.options
	c := check{
		request: rlnode.Request{Details: true, Headers: !m.omitsHeaders},
		forwarded: forward.Request{
			Method: r.Method, Path: escapedPath(r.URL), Query: r.URL.RawQuery,
			Address: o.addressOf(r), Host: r.Host, Header: r.Header,
		},
	}
	if o.Key != nil {
		c.request.Key = o.Key(r)
		c.forwarded.LocalKey = c.request.Key
	} else if line := cmp.Or(r.Header[o.KeyHeader]...); line != "" {
		c.forwarded.KeyHeader, c.forwarded.LocalKey = m.lowerKeyHeader, line
	}
	// A browser's preflight never has the caller's key, so it counts under its address.
	if c.forwarded.LocalKey == "" && (o.Key != nil || o.KeyHeader != "") && !isPreflight(r) {
		c.request.Key, c.forwarded.LocalKey = forward.NoKey, forward.NoKey
	}
	if o.Endpoint != nil {
		c.request.Endpoint = o.Endpoint(r)
	}
	if o.Cost != nil {
		c.costs = o.Cost(r)
	}
	if o.Attributes != nil {
		c.request.Attributes = o.Attributes(r)
	}
	c.request.Costs = c.costs
	if m.outcome != nil {
		c.request.Costs = m.estimate(c.costs)
		c.forwarded.Reserves, c.forwarded.TTL = true, m.outcome.TTL
	}
	return c
}

// escapedPath differs from [url.URL.EscapedPath] if the caller has left a byte such as a quote
// unescaped. That method then forgets every escape, but a router that reads RawPath does not.
func escapedPath(u *url.URL) string {
	path := u.RawPath
	if decoded, err := url.PathUnescape(path); err != nil || decoded != u.Path {
		path = u.EscapedPath()
	}
	// [http.StripPrefix] can remove the first slash too, and the node refuses a path without one.
	if !strings.HasPrefix(path, "/") {
		return "/" + path
	}
	return path
}

// hasTermsOf reports whether a later check differs at most in its path and its reservation.
func (c *check) hasTermsOf(other *check) bool {
	return c.forwarded.LocalKey == other.forwarded.LocalKey &&
		c.forwarded.HasCredential() == other.forwarded.HasCredential() &&
		c.forwarded.HasHeadersOf(&other.forwarded) &&
		c.forwarded.Query == other.forwarded.Query && c.forwarded.Host == other.forwarded.Host &&
		c.forwarded.Address == other.forwarded.Address &&
		c.request.Endpoint == other.request.Endpoint &&
		(c.request.Endpoint != "" || c.forwarded.Method == other.forwarded.Method) &&
		slices.Equal(c.request.Attributes, other.request.Attributes) &&
		slices.Equal(c.costs, other.costs)
}

// hasTargetOf reports whether two checks with equal terms meet the same limits.
func (c *check) hasTargetOf(other *check) bool {
	return c.request.Endpoint != "" || c.forwarded.Path == other.forwarded.Path
}
