package httplimit

import (
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"rlnode/internal/urlpath"
)

// Routers match a dot segment literally, and file servers resolve it. Under either reading, some
// path would escape its limit.
var errDotSegment = errors.New("the path has a `.` or `..` segment; resolve it")

// routedEndpoints returns the distinct endpoints under which a handler may serve a request. They
// differ only if the path has an escaped reserved character.
func routedEndpoints(r *http.Request) ([]string, error) {
	if padded := "/" + r.URL.Path + "/"; strings.Contains(padded, "/./") || strings.Contains(padded, "/../") {
		return nil, errDotSegment
	}
	// Some routers accept any case of a method, and most answer HEAD with the handler of GET.
	method := strings.ToUpper(r.Method)
	if method == http.MethodHead {
		method = http.MethodGet
	}

	// A file server decodes the whole path, and some routers decode none of it.
	endpoints := []string{method + " " + urlpath.FromDecoded(r.URL.Path)}
	escaped := escapedPath(r.URL)
	if !strings.Contains(escaped, "%") {
		return endpoints, nil
	}
	for _, path := range []string{urlpath.FromEscaped(escaped), decodeSegments(escaped)} {
		if endpoint := method + " " + path; !slices.Contains(endpoints, endpoint) {
			endpoints = append(endpoints, endpoint)
		}
	}
	return endpoints, nil
}

// escapedPath differs from [url.URL.EscapedPath] if the caller has left a byte such as a quote
// unescaped. That method then forgets every escape, but a router that reads RawPath does not.
func escapedPath(u *url.URL) string {
	if path, err := url.PathUnescape(u.RawPath); err == nil && path == u.Path {
		return u.RawPath
	}
	return u.EscapedPath()
}

// decodeSegments reads a path like [http.ServeMux], which splits it before it decodes it. It serves
// /a%3Ab/c%2Fd by the pattern /a:b/{id}, which neither of the other readings matches.
func decodeSegments(escaped string) string {
	parts := strings.Split(urlpath.FromEscaped(escaped), "%2F")
	for i, part := range parts {
		// Every escape in the normal form is valid.
		parts[i], _ = url.PathUnescape(part)
		parts[i] = urlpath.Escape(parts[i])
	}
	return strings.Join(parts, "%2F")
}
