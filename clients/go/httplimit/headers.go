package httplimit

import (
	"net/http"
	"slices"
	"strings"

	"rlnode"
)

// A family is a set of headers that describe one limit, so its values must not mix with another's.
// RateLimit and RateLimit-Policy are in none, because they list the limits of several servers.
type family uint8

const (
	familyPrefixed family = 1 << iota // X-RateLimit-*
	familyDraft                       // RateLimit-Limit, RateLimit-Remaining and RateLimit-Reset
)

// addLimitHeaders adds the node's lines, except the families that the response has already.
func addLimitHeaders(header http.Header, lines string) {
	if lines == "" {
		return
	}
	var own family
	for name := range header {
		own |= familyOf(name)
	}
	// The usual five lines share one allocation.
	values := make([]string, 0, 5)
	for lines != "" {
		var name, value string
		if name, value, lines = cutLine(lines); own != 0 && own&familyOf(name) != 0 {
			continue
		}
		name = canonicalName(name)
		if earlier := header[name]; len(earlier) > 0 {
			header[name] = append(earlier, value)
			continue
		}
		values = append(values, value)
		header[name] = slices.Clip(values[len(values)-1:])
	}
}

// withHeaderValues completes an answer for the application. Few read it, so this happens on demand.
func withHeaderValues(answer rlnode.Answer, lines string) rlnode.Answer {
	for lines != "" {
		var name, value string
		switch name, value, lines = cutLine(lines); name {
		case "ratelimit":
			answer.Headers.RateLimit = value
		case "ratelimit-policy":
			answer.Headers.RateLimitPolicy = value
		}
	}
	return answer
}

func cutLine(lines string) (name, value, rest string) {
	name, rest, _ = strings.Cut(lines, "\n")
	value, rest, _ = strings.Cut(rest, "\n")
	return name, value, rest
}

// familyOf ignores case, because an application may put a name into the map in its own spelling.
func familyOf(name string) family {
	const prefix = "X-RateLimit-"
	switch {
	case len(name) > len(prefix) && strings.EqualFold(name[:len(prefix)], prefix):
		return familyPrefixed
	case strings.EqualFold(name, "RateLimit-Limit") || strings.EqualFold(name, "RateLimit-Remaining") ||
		strings.EqualFold(name, "RateLimit-Reset"):
		return familyDraft
	default:
		return 0
	}
}

// canonicalName spares the usual names the allocation of [http.CanonicalHeaderKey].
func canonicalName(name string) string {
	switch name {
	case "x-ratelimit-limit":
		return "X-Ratelimit-Limit"
	case "x-ratelimit-remaining":
		return "X-Ratelimit-Remaining"
	case "x-ratelimit-reset":
		return "X-Ratelimit-Reset"
	case "ratelimit":
		return "Ratelimit"
	case "ratelimit-policy":
		return "Ratelimit-Policy"
	default:
		return http.CanonicalHeaderKey(name)
	}
}

// setDefault leaves a value that the application has set.
func setDefault(header http.Header, name, value string) {
	if header.Get(name) == "" {
		header.Set(name, value)
	}
}
