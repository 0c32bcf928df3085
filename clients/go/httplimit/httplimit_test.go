package httplimit

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"rlnode"
	"rlnode/internal/scripted"
)

func TestAnAllowedRequestGetsHeadersAndItsAnswer(t *testing.T) {
	s := start(t, Options{}, always(allowed))
	s.handler = func(_ http.ResponseWriter, r *http.Request) {
		answer, ok := FromContext(r.Context())
		want(t, []any{answer.Remaining, answer.Headers.RateLimit, ok}, []any{uint64(99), allowed.Headers[0], true})
	}
	want(t, s.serve(request("HEAD", "/a?b")).Result().Header, http.Header{
		"X-Ratelimit-Limit":     {"100"},
		"X-Ratelimit-Remaining": {"99"},
		"X-Ratelimit-Reset":     {"1700000001"},
		"Ratelimit":             {`"per-key";r=99;t=1`},
		"Ratelimit-Policy":      {`"per-key";q=100;w=60`},
	})
	got := s.lastRecord()
	want(t, []string{got.Key, got.KeyHeader, got.Endpoint}, []string{"", "", ""})
	want(t, []string{got.Method, got.Target, got.Address, got.Host}, []string{"HEAD", "/a?b", "192.0.2.1", "example.com"})
	want(t, []int{int(got.Mode), len(got.Attributes), len(s.node.Records()), s.runs}, []int{0, 0, 1, 1})
}

func TestTheTargetIsSentAsTheRouterGetsIt(t *testing.T) {
	s := start(t, Options{}, always(allowed))
	for _, target := range []string{"//%6cogin/", "/a/../b", "/a%2fb", `/a%2Fb"`, "/a%3Ab?c=%zz", "/%252F"} {
		s.serve(request("GET", target))
		want(t, s.lastRecord().Target, target)
	}
	for target, sent := range map[string]string{"http://host/api/a%2Fb?c": "/a%2Fb?c", "/api/": "/"} {
		http.StripPrefix("/api/", s.limit(s.handler)).ServeHTTP(httptest.NewRecorder(), request("GET", target))
		want(t, s.lastRecord().Target, sent)
	}
}

func TestOnlyListedHeadersAreSentUntilTheListChanges(t *testing.T) {
	var current atomic.Uint32
	s := start(t, Options{KeyHeader: "X-Api-Key"}, func(record scripted.Record) scripted.Answer {
		answer := allowed
		if record.ListID == 0 {
			answer.ListID, answer.Names = current.Load(), []string{"x-plan", "cookie"}
		} else if record.ListID != current.Load() {
			answer.Status = 12
		}
		return answer
	})
	before := Fallbacks()
	for _, id := range []uint32{1, 1, 2, 2} {
		current.Store(id)
		r := request("GET", "/", "X-Api-Key", "k", "X_plan", "a", "X-Plan", "b", "X-Plan", "c", "X-Plus", "d")
		want(t, s.serve(r).Header().Get("X-RateLimit-Limit"), "100")
	}
	var sent []string
	for _, record := range s.node.Records() {
		slices.SortStableFunc(record.Headers, func(a, b [2]string) int { return strings.Compare(a[0], b[0]) })
		sent = append(sent, fmt.Sprint(record.ListID, record.Headers))
	}
	const all = "[[Host example.com] [X-Api-Key k] [X-Plan b] [X-Plan c] [X-Plus d] [X_plan a]]"
	const listed = "[[X-Api-Key k] [X-Plan b] [X-Plan c] [X_plan a]]"
	want(t, sent, []string{"0 " + all, "1 " + listed, "1 " + listed, "0 " + all, "2 " + listed})
	want(t, Fallbacks(), before)
}

func TestARefusalHasTheStatusOfTheNode(t *testing.T) {
	for _, status := range []int{403, 503} {
		answer := denied
		answer.HTTPStatus = status
		s := start(t, Options{}, always(answer))
		w := s.serve(request("GET", "/"))
		want(t, w.Code, status)
		want(t, strings.Contains(w.Body.String(), fmt.Sprintf(`"status":%d,"detail":"denied by`, status)), true)
		w = s.with(OnDenied(nameTheLimit)).serve(request("GET", "/"))
		want(t, []any{w.Code, w.Body.String()}, []any{status, "per-key"})
	}
	s := start(t, Options{}, always(scripted.Answer{HTTPStatus: 400, Detail: "two keys"})).with(OnDenied(nameTheLimit))
	w := s.serve(request("GET", "/"))
	want(t, []any{w.Code, w.Header().Get("Retry-After"), s.runs}, []any{400, "", 0})
	want(t, w.Body.String(), `{"type":"about:blank","title":"Bad Request","status":400,"detail":"two keys"}`)
}

func TestADenialIsAProblem(t *testing.T) {
	s := start(t, Options{}, always(denied))
	w := s.serve(request("GET", "/"))
	want(t, []int{w.Code, s.runs}, []int{429, 0})
	for name, value := range map[string]string{
		"Content-Type": "application/problem+json", "Cache-Control": "no-store",
		"Retry-After": "2", "X-RateLimit-Remaining": "0", "RateLimit": `"per-key";r=0;t=2`,
	} {
		want(t, w.Header().Values(name), []string{value})
	}
	want(t, w.Body.String(), `{"type":"`+quotaExceededType+`","title":"`+quotaExceededTitle+`","status":429,`+
		"\"detail\":\"denied by `per-key` (limit); it would pass in 1501 ms\","+
		`"violated-policies":["per-key"],"limit_name":"per-key","limit":100,"remaining":0,`+
		`"reset_after_ms":60000,"retry_after_ms":1501,"reason":"limit"}`)
}

func TestADenialThatNoWaitEndsHasNoRetryAfter(t *testing.T) {
	never := rlnode.Unlimited
	w := start(t, Options{}, always(scripted.Answer{Reason: 5, Limit: never, Remaining: never, RetryAfter: never})).
		serve(request("GET", "/"))
	want(t, w.Header().Get("Retry-After"), "")
	want(t, w.Body.String(), `{"type":"about:blank","title":"Request is denied","status":429,`+
		`"detail":"denied (banned); no wait helps","violated-policies":[],"limit_name":"","limit":null,`+
		`"remaining":null,"reset_after_ms":60000,"retry_after_ms":null,"reason":"banned"}`)
}

func TestThePolicyDecidesForASilentNodeAndWarns(t *testing.T) {
	for policy, statuses := range map[rlnode.Policy][]int{
		rlnode.Allow():                    {200, 200},
		rlnode.Deny():                     {503, 503},
		rlnode.CountLocally(1, time.Hour): {200, 429},
	} {
		s := startWithPolicy(t, Options{}, policy, always(starting))
		for _, status := range statuses {
			w := s.serve(request("GET", "/"))
			want(t, w.Code, status)
			want(t, w.Header().Get("Retry-After") != "", status != 200)
			want(t, w.Header().Get("X-RateLimit-Limit"), "")
		}
		const warning = `the node does not answer" cause=starting requests=1`
		want(t, strings.Contains(s.log.String(), warning), true)
	}
}

func TestARefusedCredentialIsLoggedCountedAndLeftToThePolicy(t *testing.T) {
	node := scripted.StartGreeting(t, func(hello *scripted.Frame) { hello.Reject(8) })
	for policy, statuses := range map[rlnode.Policy][]int{
		rlnode.Allow():                    {200, 200},
		rlnode.Deny():                     {503, 503},
		rlnode.CountLocally(1, time.Hour): {200, 429},
	} {
		s, before := startWithNode(t, Options{}, policy, node), CredentialErrors()
		for _, status := range statuses {
			want(t, s.serve(request("GET", "/")).Code, status)
		}
		want(t, CredentialErrors()-before, 2)
		want(t, strings.Count(s.log.String(), "so the policy decides"), 1)
		want(t, strings.Contains(s.log.String(), `a client certificate" requests=1`), true)
	}
}

func TestAnOldNodeLeavesTheRequestToThePolicy(t *testing.T) {
	s := startWithPolicy(t, Options{}, rlnode.CountLocally(1, time.Hour), always(scripted.Answer{Status: 1}))
	before := Fallbacks()
	want(t, s.runsOf("192.0.2.1:80", "/"), 1)
	want(t, Fallbacks()-before, 7)
	want(t, strings.Count(s.log.String(), "upgrade the node first"), 1)
}

func TestWarnsAtOnceAndThenEveryTenSeconds(t *testing.T) {
	var counter warningCounter
	var counts []int
	for _, second := range []time.Duration{0, 1, 9, 10, 19, 60} {
		counts = append(counts, counter.add(epoch.Add(second*time.Second)))
	}
	want(t, counts, []int{1, 0, 0, 3, 0, 2})
}

func TestFunctionsShapeTheCheck(t *testing.T) {
	s := start(t, Options{
		Key:      func(*http.Request) string { return "user-7" },
		Endpoint: func(*http.Request) string { return "search" },
		Attributes: func(*http.Request) []rlnode.Attribute {
			return []rlnode.Attribute{{Name: "ip", Value: "own"}}
		},
		Cost: func(*http.Request) []rlnode.Cost { return []rlnode.Cost{{Amount: 5}} },
		Skip: func(r *http.Request) bool { return r.URL.Path == "/health" },
	}, always(allowed))
	want(t, s.serve(request("GET", "/health")).Header().Get("RateLimit"), "")
	want(t, []int{s.serve(request("GET", "/")).Code, len(s.node.Records())}, []int{200, 1})
	got := s.lastRecord()
	want(t, []any{got.Key, got.Endpoint, got.Attributes, got.Costs},
		[]any{"user-7", "search", map[string]string{"ip": "own"}, costs{"": 5}})
}

func TestOnlyAPreflightMayLeaveAMissingKeyToTheNode(t *testing.T) {
	byHeader := start(t, Options{KeyHeader: "X-API-key"}, always(allowed))
	byFunction := start(t, Options{Key: func(r *http.Request) string { return r.Header.Get("X-Api-Key") }}, always(allowed))
	// Each request has the key and the key header under the first site, and the key under the second.
	for r, sent := range map[*http.Request][]string{
		request("GET", "/", "X-Api-Key", "k"):                                             {"", "x-api-key", "k"},
		request("GET", "/", "X-Api-Key", ""):                                              {"-", "", "-"},
		request("OPTIONS", "/", "Origin", origin):                                         {"-", "", "-"},
		request("POST", "/", "Origin", origin, requestMethod, "GET"):                      {"-", "", "-"},
		preflight("/", "GET"):                                                             {"", "", ""},
		request("OPTIONS", "/", "Origin", origin, requestMethod, "GET", "X-Api-Key", "k"): {"", "x-api-key", "k"},
	} {
		byHeader.serve(r)
		byFunction.serve(r)
		want(t, []string{byHeader.lastRecord().Key, byHeader.lastRecord().KeyHeader, byFunction.lastRecord().Key}, sent)
	}
}

func TestAFailedCheckNeverRunsTheHandler(t *testing.T) {
	negative := Options{Cost: func(*http.Request) []rlnode.Cost { return []rlnode.Cost{{Amount: -1}} }}
	for name, test := range map[string]struct {
		site   *site
		target string
		status int
	}{
		"too large":               {start(t, Options{}, always(allowed)), "/" + strings.Repeat("a", 70_000), 431},
		"never the right headers": {start(t, Options{}, always(scripted.Answer{Status: 12})), "/", 500},
		"invalid cost":            {start(t, negative, always(allowed)), "/", 500},
		"rejected":                {start(t, Options{}, always(scripted.Answer{Status: 6})), "/", 500},
	} {
		t.Run(name, func(t *testing.T) {
			want(t, []int{test.site.serve(request("GET", test.target)).Code, test.site.runs}, []int{test.status, 0})
			want(t, test.site.log.Len() > 0, test.status == 500)
		})
	}
}

func TestACallerThatHasHungUpCounts(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	s := start(t, Options{}, always(denied))
	want(t, []int{s.serve(request("POST", "/forgot").WithContext(ctx)).Code, s.runs}, []int{429, 0})
}

func TestAQueuedRequestWaitsForItsTurn(t *testing.T) {
	queued := allowed
	queued.Delay = uint64(30 * time.Millisecond)
	s, started := start(t, Options{}, always(queued)), time.Now()
	want(t, s.serve(request("GET", "/")).Code, 200)
	want(t, time.Since(started) >= 30*time.Millisecond, true)

	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	queued.Delay = uint64(time.Hour)
	s = start(t, Options{}, always(queued))
	want(t, []int{s.serve(request("GET", "/").WithContext(ctx)).Code, s.runs}, []int{503, 0})
}

func TestOnlyAnEqualCheckOfTheSameClientCountsOnce(t *testing.T) {
	s, other := start(t, Options{}, always(allowed)), start(t, Options{}, always(allowed))
	byHeader := New(s.client, Options{KeyHeader: "X-Api-Key"})
	s.handler = s.limit(s.handler).ServeHTTP
	want(t, len(s.serve(request("GET", "/")).Header().Values("RateLimit")), 1)
	want(t, len(s.node.Records()), 1)

	s.handler = byHeader(other.limit(s.handler)).ServeHTTP
	w := s.serve(request("GET", "/"))
	want(t, []int{len(s.node.Records()), len(other.node.Records())}, []int{1 + 2, 1})
	want(t, []int{len(w.Header().Values("RateLimit")), len(w.Header().Values("X-RateLimit-Limit"))}, []int{3, 1})
}
