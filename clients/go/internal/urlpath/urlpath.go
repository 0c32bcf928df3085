// Package urlpath converts paths to the normal form that docs/reference/http.md specifies under
// "Paths".
package urlpath

import (
	"path"
	"strconv"
	"strings"
)

const (
	// Braces count as unreserved, because applications use them in route names such as /users/{id}.
	unreservedMarks = "-._~{}"
	reserved        = "!$&'()*+,;=:@[]/"
	hexDigits       = "0123456789ABCDEF"
)

// FromEscaped returns the normal form of a path as it was sent, without its query. An escaped
// reserved character stays escaped.
func FromEscaped(p string) string {
	b := make([]byte, 0, len(p))
	for i := 0; i < len(p); i++ {
		if c, ok := unescape(p[i:]); ok {
			b = appendByte(b, c, isUnreserved(c))
			i += 2
		} else {
			b = appendByte(b, p[i], isLiteral(p[i]))
		}
	}
	return resolve(string(b))
}

// FromDecoded returns the normal form of a path whose escapes are decoded already.
func FromDecoded(p string) string {
	return resolve(Escape(p))
}

// Escape escapes the bytes that the normal form cannot contain, and every percent sign.
func Escape(s string) string {
	b := make([]byte, 0, len(s))
	for i := range len(s) {
		b = appendByte(b, s[i], isLiteral(s[i]))
	}
	return string(b)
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

// resolve merges slashes and resolves dot segments. The result starts with a slash.
func resolve(p string) string {
	clean := path.Clean("/" + p)
	last := p[strings.LastIndexByte(p, '/')+1:]
	if clean != "/" && (last == "" || last == "." || last == "..") {
		return clean + "/"
	}
	return clean
}
