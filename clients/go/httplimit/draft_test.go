package httplimit

import (
	"io"
	"net/http"
	"testing"

	"rlnode"
)

func nameTheLimit(w http.ResponseWriter, _ *http.Request, answer rlnode.Answer) {
	w.Header().Set("Retry-After", "7")
	io.WriteString(w, answer.LimitName)
}

func TestAnOwnRefusalGetsTheStatusAndTheHeadersThatItLacks(t *testing.T) {
	w := start(t, Options{}, always(denied)).with(OnDenied(nameTheLimit)).serve(request("GET", "/"))
	want(t, w.Code, 429)
	want(t, w.Body.String(), "per-key")
	want(t, w.Header().Values("Retry-After"), []string{"7"})
	want(t, w.Header().Get("X-RateLimit-Remaining"), "0")
}

func TestAnOwnRefusalDoesNotReplaceThatOfThePolicy(t *testing.T) {
	s := startWithPolicy(t, Options{}, rlnode.Deny(), always(starting)).with(OnDenied(nameTheLimit))
	want(t, s.serve(request("GET", "/")).Code, 503)
}

func TestAnOwnRefusalThatPanicsLeavesTheUsualOne(t *testing.T) {
	s := start(t, Options{}, always(denied))
	usual := s.serve(request("GET", "/"))
	s.with(OnDenied(func(w http.ResponseWriter, r *http.Request, answer rlnode.Answer) {
		nameTheLimit(w, r, answer)
		panic("no template")
	}))
	want(t, s.serve(request("GET", "/")), usual)
}

func TestWithoutHeadersOnlyRetryAfterStays(t *testing.T) {
	for retryAfter, decide := range map[string]decider{"": always(allowed), "2": always(denied)} {
		header := start(t, Options{}, decide).with(NoHeaders()).serve(request("GET", "/")).Header()
		want(t, header.Get("RateLimit")+header.Get("RateLimit-Policy")+header.Get("X-RateLimit-Limit"), "")
		want(t, header.Get("Retry-After"), retryAfter)
	}
}
