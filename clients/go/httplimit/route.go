//go:build go1.23

package httplimit

import (
	"net/http"
	"strings"
)

// copyRoute gives r the pattern that a router has matched, and the values of its wildcards.
func copyRoute(r, served *http.Request) {
	if r.Pattern == served.Pattern {
		return
	}
	r.Pattern = served.Pattern
	for rest := served.Pattern; rest != ""; {
		_, rest, _ = strings.Cut(rest, "{")
		wildcard, _, _ := strings.Cut(rest, "}")
		name := strings.TrimSuffix(wildcard, "...")
		if value := served.PathValue(name); value != r.PathValue(name) {
			r.SetPathValue(name, value)
		}
	}
}
