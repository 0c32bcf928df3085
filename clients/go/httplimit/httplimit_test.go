package httplimit

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"rlnode"
	"rlnode/internal/scripted"
)

func TestAnAllowedRequestGetsHeadersAndItsAnswer(t *testing.T) {
	s := start(t, Options{}, always(allowed))
	s.handler = func(_ http.ResponseWriter, r *http.Request) {
		answer, ok := FromContext(r.Context())
		want(t, []any{answer.Remaining, ok}, []any{uint64(99), true})
	}
	want(t, s.serve(request("HEAD", "/a?b")).Result().Header, http.Header{
		"X-Ratelimit-Limit":     {"100"},
		"X-Ratelimit-Remaining": {"99"},
		"X-Ratelimit-Reset":     {"1700000001"},
		"Ratelimit":             {`"per-key";r=99;t=1`},
		"Ratelimit-Policy":      {`"per-key";q=100;w=60`},
	})
	record := s.lastRecord()
	want(t, []any{record.Key, record.Endpoint, s.runs}, []any{"192.0.2.1", "GET /a", 1})
	want(t, record.Attributes, map[string]string{"ip": "192.0.2.1"})
}

func TestAnUnlimitedRequestGetsNoHeaders(t *testing.T) {
	s := start(t, Options{}, always(scripted.Answer{Allowed: true, Limit: rlnode.Unlimited}))
	want(t, s.serve(request("GET", "/")).Header().Get("X-RateLimit-Limit"), "")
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
			want(t, s.serve(request("GET", "/a%2Fb")).Code, status)
		}
		want(t, CredentialErrors()-before, 2)
		want(t, strings.Count(s.log.String(), "so the policy decides"), 1)
		want(t, strings.Contains(s.log.String(), `a client certificate" requests=1`), true)
	}
}

func TestWarnsAtOnceAndThenEveryTenSeconds(t *testing.T) {
	var counter warningCounter
	var counts []int
	for _, second := range []time.Duration{0, 1, 9, 10, 19, 60} {
		counts = append(counts, counter.add(epoch.Add(second*time.Second)))
	}
	want(t, counts, []int{1, 0, 0, 3, 0, 2})
}

func TestABusyClientLetsNothingPass(t *testing.T) {
	m := &middleware{options: Options{Logger: quiet}}
	refuse := func(context.Context, rlnode.Request) (rlnode.Answer, error) { return rlnode.Answer{}, rlnode.ErrBusy }
	before := Fallbacks()
	answer, err := m.decide(context.Background(), &check{endpoints: []string{"GET /"}}, refuse)
	want(t, []any{answer.Allowed, denial(&answer).status, err}, []any{false, 503, nil})
	want(t, Fallbacks()-before, 1)
}

func TestFunctionsShapeTheCheck(t *testing.T) {
	s := start(t, Options{
		Key:      func(*http.Request) string { return "user-7" },
		Endpoint: func(*http.Request) string { return "search" },
		Attributes: func(*http.Request) []rlnode.Attribute {
			return []rlnode.Attribute{{Name: "ip", Value: "own"}}
		},
		Cost:                       func(*http.Request) []rlnode.Cost { return []rlnode.Cost{{Amount: 5}} },
		Skip:                       func(r *http.Request) bool { return r.URL.Path == "/health" },
		RouterIgnoresCase:          true,
		RouterIgnoresTrailingSlash: true,
	}, always(allowed))
	want(t, s.serve(request("GET", "/health")).Header().Get("RateLimit"), "")
	want(t, s.serve(request("GET", "/a/../b%2Fc")).Code, 200)
	want(t, s.node.Records(), []scripted.Record{{
		Op: "check", Key: "user-7", Endpoint: "search",
		Attributes: map[string]string{"ip": "own", "path-ignores": "case,slash"}, Costs: map[string]uint64{"": 5},
	}})
}

func TestOnlyAListMayRepeatAsTheKeyHeader(t *testing.T) {
	s := start(t, Options{KeyHeader: "x-api-key"}, always(allowed))
	want(t, s.serve(request("GET", "/", "X-Api-Key", "first", "X-Api-Key", "second")).Code, 400)
	s = start(t, Options{KeyHeader: "x-forwarded-for"}, always(allowed))
	s.serve(request("GET", "/", "X-Forwarded-For", "first", "X-Forwarded-For", "second"))
	want(t, s.lastRecord().Key, "first")
}

func TestACallerWithoutAKeyIsSentWithItsAddress(t *testing.T) {
	s := start(t, Options{KeyHeader: "x-api-key"}, always(allowed))
	s.serve(request("GET", "/"))
	want(t, []string{s.lastRecord().Key, s.lastRecord().Attributes["ip"]}, []string{"-", "192.0.2.1"})
}

func TestAFailedCheckNeverRunsTheHandler(t *testing.T) {
	negative := Options{Cost: func(*http.Request) []rlnode.Cost { return []rlnode.Cost{{Amount: -1}} }}
	for name, test := range map[string]struct {
		site   *site
		target string
		status int
	}{
		"too large":                {start(t, Options{}, always(allowed)), "/" + strings.Repeat("a", 70_000), 400},
		"second reading too large": {start(t, Options{}, always(allowed)), "/" + strings.Repeat("%2F", 30_000), 400},
		"invalid cost":             {start(t, negative, always(allowed)), "/", 500},
		"rejected":                 {start(t, Options{}, always(scripted.Answer{Status: 6})), "/", 500},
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
	want(t, len(s.checked()), 1)

	s.handler = byHeader(other.limit(s.handler)).ServeHTTP
	w := s.serve(request("GET", "/"))
	want(t, []int{len(s.checked()), len(other.checked())}, []int{1 + 2, 1})
	want(t, []int{len(w.Header().Values("RateLimit")), len(w.Header().Values("X-RateLimit-Limit"))}, []int{3, 1})
}
