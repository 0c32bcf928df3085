package httplimit

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"rlnode"
)

const (
	headerLimit     = "X-Ratelimit-Limit"
	headerRemaining = "X-Ratelimit-Remaining"
	headerReset     = "X-Ratelimit-Reset"
)

// addLimitHeaders adds the rate limit headers. Only a node's answer from a limit with a capacity has any.
func addLimitHeaders(header http.Header, answer *rlnode.Answer) {
	if answer.Silence != "" || answer.Limit == rlnode.Unlimited || answer.HidesQuota {
		return
	}
	// The names are canonical, and all lines share one allocation.
	values := make([]string, 0, 5)
	add := func(name, value string) {
		if lines := header[name]; len(lines) > 0 {
			header[name] = append(lines, value)
			return
		}
		values = append(values, value)
		header[name] = slices.Clip(values[len(values)-1:])
	}
	// The three values describe one limit, so they must not mix with those of another.
	if !hasOwnLimit(header) {
		add(headerLimit, strconv.FormatUint(answer.Limit, 10))
		add(headerRemaining, strconv.FormatUint(answer.Remaining, 10))
		if !answer.ResetAt.IsZero() {
			add(headerReset, strconv.FormatInt((answer.ResetAt.UnixMilli()+999)/1000, 10))
		}
	}
	// These are lists, which may have the limits of several servers.
	if value := answer.Headers.RateLimit; value != "" {
		add("Ratelimit", value)
	}
	if value := answer.Headers.RateLimitPolicy; value != "" {
		add("Ratelimit-Policy", value)
	}
}

// setDefault leaves a value that the application has set.
func setDefault(header http.Header, name, value string) {
	if header.Get(name) == "" {
		header.Set(name, value)
	}
}

// hasOwnLimit also finds the keys that an application has put into the map in its own spelling.
func hasOwnLimit(header http.Header) bool {
	for name := range header {
		if strings.EqualFold(name, headerLimit) || strings.EqualFold(name, headerRemaining) ||
			strings.EqualFold(name, headerReset) {
			return true
		}
	}
	return false
}
