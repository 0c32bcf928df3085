package rlnode

import (
	"regexp"

	"rlnode/internal/urlpath"
)

// pathEndpoint captures an optional word with its space, and the path of the URL after it.
var pathEndpoint = regexp.MustCompile(`^([^ /]+ )?(?:[Hh][Tt][Tt][Pp][Ss]?://[^/?#]*|/)([^?#]*)`)

// Normalise converts an endpoint such as "POST //login?x=1" as a node converts a gateway's, here to
// "POST /login". An endpoint that is not a path stays unchanged.
func Normalise(endpoint string) string {
	match := pathEndpoint.FindStringSubmatch(endpoint)
	if match == nil {
		return endpoint
	}
	return match[1] + urlpath.FromEscaped(match[2])
}
