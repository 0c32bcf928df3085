package httplimit

import (
	"cmp"
	"errors"
	"strings"
)

// This file reads the key from a header, as the node does for a gateway. clients/conformance has
// the cases in header_keys.json.

const (
	whitespace   = " \t\n\f\r"
	base64Digits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
)

// The handler might serve another key than the one that is counted.
var errAmbiguousKey = errors.New("the key header is repeated; send it once")

// headerKey returns the key in the lines of the header with a canonical name, or "" if there is none.
func headerKey(name string, lines []string) (key string, err error) {
	switch {
	case len(lines) == 0:
		return "", nil
	// Proxies and HTTP/2 spread these lists over several lines, so honest callers repeat them.
	case name == "Cookie":
		return strings.Join(lines, "; "), nil
	case name == "Forwarded" || name == "X-Forwarded-For":
		lines = lines[:1]
	}
	for _, line := range lines {
		readings := [2]string{strings.Trim(line, whitespace)}
		if name == "Authorization" || name == "Proxy-Authorization" {
			readings = credentials(readings[0])
		}
		for _, reading := range readings {
			if key = cmp.Or(key, reading); reading != "" && reading != key {
				return "", errAmbiguousKey
			}
		}
	}
	return key, nil
}

// credentials returns the readings of a value without its scheme, which has many spellings.
func credentials(value string) [2]string {
	scheme, rest := cutAny(value, whitespace)
	rest = strings.Trim(rest, whitespace)
	switch lowerASCII(scheme) {
	case "basic":
		// Only some decoders stop at the padding.
		unpadded, _, _ := strings.Cut(rest, "=")
		return [2]string{canonicalBase64(unpadded), canonicalBase64(rest)}
	case "bearer", "token":
		return [2]string{firstToken(rest)}
	default:
		return [2]string{cmp.Or(rest, value)}
	}
}

// firstToken follows the applications that ignore what comes after a token. Rails also accepts
// token="...".
func firstToken(text string) string {
	const separators = whitespace + ",;"
	word, _ := cutAny(strings.TrimLeft(text, separators), separators)
	word = strings.TrimPrefix(word, "token=")
	if len(word) >= 2 && word[0] == '"' && word[len(word)-1] == '"' {
		return word[1 : len(word)-1]
	}
	return word
}

// canonicalBase64 rewrites what lenient decoders ignore: foreign bytes, the padding and the last
// digit's spare bits.
func canonicalBase64(text string) string {
	digits := make([]byte, 0, len(text)+2)
	for i := range len(text) {
		if strings.IndexByte(base64Digits, text[i]) >= 0 {
			digits = append(digits, text[i])
		}
	}
	last := len(digits) - 1
	if spareBits := len(digits) * 6 % 8; spareBits == 6 {
		digits = digits[:last]
	} else if spareBits > 0 {
		digits[last] = base64Digits[strings.IndexByte(base64Digits, digits[last])>>spareBits<<spareBits]
	}
	return string(digits) + "==="[:-len(digits)&3]
}

func cutAny(text, separators string) (before, rest string) {
	if at := strings.IndexAny(text, separators); at >= 0 {
		return text[:at], text[at:]
	}
	return text, ""
}

// lowerASCII leaves all other bytes, which [strings.ToLower] would read as UTF-8.
func lowerASCII(text string) string {
	b := []byte(text)
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			b[i] += 'a' - 'A'
		}
	}
	return string(b)
}
