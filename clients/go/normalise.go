package rlnode

import (
	"path"
	"regexp"
	"strconv"
	"strings"
)

const (
	// Braces count as unreserved, because applications use them in route names such as /users/{id}.
	unreservedMarks = "-._~{}"
	reserved        = "!$&'()*+,;=:@[]/"
	hexDigits       = "0123456789ABCDEF"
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
	return match[1] + normalPath(match[2])
}

// normalPath returns the normal form of a path as it was sent, without its query. An escaped
// reserved character stays escaped.
func normalPath(p string) string {
	b := make([]byte, 0, len(p))
	for i := 0; i < len(p); i++ {
		if c, ok := unescape(p[i:]); ok {
			b = appendByte(b, c, isUnreserved(c))
			i += 2
		} else {
			b = appendByte(b, p[i], isLiteral(p[i]))
		}
	}
	return resolveSegments(string(b))
}

// unescape decodes the escape at the start of s, if there is one.
func unescape(s string) (byte, bool) {
	if len(s) < 3 || s[0] != '%' {
		return 0, false
	}
	c, err := strconv.ParseUint(s[1:3], 16, 8)
	return byte(c), err == nil
}

func appendByte(b []byte, c byte, isPlain bool) []byte {
	if isPlain {
		return append(b, c)
	}
	return append(b, '%', hexDigits[c>>4], hexDigits[c&15])
}

func isUnreserved(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' ||
		strings.IndexByte(unreservedMarks, c) >= 0
}

func isLiteral(c byte) bool {
	return isUnreserved(c) || strings.IndexByte(reserved, c) >= 0
}

// resolveSegments merges slashes and resolves dot segments. The result starts with a slash.
func resolveSegments(p string) string {
	clean := path.Clean("/" + p)
	last := p[strings.LastIndexByte(p, '/')+1:]
	if clean != "/" && (last == "" || last == "." || last == "..") {
		return clean + "/"
	}
	return clean
}
