//go:build !go1.23

package httplimit

import "net/http"

// copyRoute has nothing to copy, because a request has no pattern before Go 1.23.
func copyRoute(_, _ *http.Request) {}
