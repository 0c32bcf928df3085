//go:build go1.23

package httplimit

import (
	"net/http"
	"testing"
)

// The router got a copy of the request, so an outer handler's metrics had no route.
func TestAnOuterHandlerSeesTheRoute(t *testing.T) {
	const pattern = "GET /users/{id}/{file...}"
	s := start(t, Options{}, always(allowed))
	mux := http.NewServeMux()
	mux.Handle(pattern, s.handler)
	s.handler = mux.ServeHTTP
	r := request("GET", "/users/7/a/b")
	s.serve(r)
	want(t, []string{r.Pattern, r.PathValue("id"), r.PathValue("file")}, []string{pattern, "7", "a/b"})
}
