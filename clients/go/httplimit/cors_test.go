package httplimit

import (
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"rlnode/internal/scripted"
)

const origin = "https://shop.example"

func preflight(target, method string) *http.Request {
	return request("OPTIONS", target, "Origin", origin, requestMethod, method)
}

func TestRefusalsUseTheEarlierAnswerToAPreflight(t *testing.T) {
	var checks atomic.Int32
	s := start(t, Options{}, func(scripted.Record) scripted.Answer {
		if checks.Add(1) == 1 {
			return allowed
		}
		return denied
	})
	cors := http.Header{
		allowOrigin: {origin}, allowCredentials: {"true"},
		"Access-Control-Allow-Headers": {"x-api-key"}, "Vary": {"Origin", "Accept"},
	}
	s.handler = func(w http.ResponseWriter, _ *http.Request) {
		for name, values := range cors {
			w.Header()[strings.ToLower(name)] = values
		}
		w.Header().Set("Set-Cookie", "session=1")
	}
	s.serve(preflight("/api", "PUT"))

	replay := s.serve(preflight("/api", "PUT"))
	want(t, []any{replay.Code, replay.Header()}, []any{204, cors})

	refusal := s.serve(request("PUT", "/api", "Origin", origin))
	want(t, refusal.Code, 429)
	for name, value := range map[string]string{
		allowOrigin: origin, allowCredentials: "true", "Vary": "Origin",
		"Access-Control-Expose-Headers": exposedHeaders, "Access-Control-Allow-Headers": "",
	} {
		want(t, refusal.Header().Get(name), value)
	}

	for _, stranger := range []*http.Request{
		preflight("/other", "PUT"),
		preflight("/api", "DELETE"),
		preflight("http://other.example/api", "PUT"),
		request("PUT", "/api", "Origin", "https://other.example"),
		request("PUT", "/api"),
	} {
		w := s.serve(stranger)
		want(t, []any{w.Code, w.Header().Get(allowOrigin)}, []any{429, ""})
	}
	want(t, s.runs, 1)
}

func TestRemembersOnlyASmallAnswerThatAllowsAnOrigin(t *testing.T) {
	call, allowing := crossOriginCall{origin: origin}, http.Header{allowOrigin: {"*"}}
	for _, answer := range []struct {
		status int
		header http.Header
	}{
		{403, allowing},
		{204, http.Header{"Vary": {"Origin"}}},
		{204, http.Header{allowOrigin: {strings.Repeat("*", preflightBytesMax)}}},
	} {
		var memory preflightMemory
		memory.remember(call, 204, allowing, epoch)
		memory.remember(call, answer.status, answer.header, epoch)
		want(t, memory.recall(call, epoch), nil)
	}
}

func TestAnAnswerExpiresAndAFullMemoryStartsAgain(t *testing.T) {
	var memory preflightMemory
	allowing := http.Header{allowOrigin: {"*"}}
	for i := range preflightsMax {
		memory.remember(crossOriginCall{path: strconv.Itoa(i)}, 200, allowing, epoch)
	}
	want(t, memory.recall(crossOriginCall{path: "0"}, epoch.Add(preflightKept-1)), allowing)
	want(t, memory.recall(crossOriginCall{path: "0"}, epoch.Add(preflightKept)), nil)
	memory.remember(crossOriginCall{path: "new"}, 200, allowing, epoch)
	want(t, len(memory.answers), 1)
}
