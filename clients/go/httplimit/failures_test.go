package httplimit

import (
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"rlnode"
)

// startSilentLogin has a handler that answers with the status in the query.
func startSilentLogin(t *testing.T, policy rlnode.Policy, features ...Feature) *site {
	s := startWithPolicy(t, Options{}, policy, always(starting)).with(features...)
	s.handler = func(w http.ResponseWriter, r *http.Request) { act(w, r.URL.RawQuery, nil) }
	return s
}

// runsOf sends a request seven times, and returns how often the handler has run.
func (s *site) runsOf(peer, target string) int {
	s.runs = 0
	for range 7 {
		r := request("POST", target)
		r.RemoteAddr = peer
		s.serve(r)
	}
	return s.runs
}

// Guesses used to be free while the node was down.
func TestNamedFailuresCountWhileTheNodeIsSilent(t *testing.T) {
	const peer = "[2001:db8::1]:80"
	s := startSilentLogin(t, rlnode.Policy{}, wrongPassword)
	want(t, []int{s.runsOf(peer, "/login?200"), s.runsOf(peer, "/login?500"), s.runsOf(peer, "/login?401")}, []int{7, 7, 5})
	want(t, []int{s.runsOf("[2001:db8::2]:80", "/login?200"), s.runsOf(peer, "//%4COGIN/?200")}, []int{0, 0})
	want(t, []int{s.runsOf("[2001:db8:1::1]:80", "/login?200"), s.runsOf(peer, "/other?200")}, []int{7, 7})
	long := "/" + strings.Repeat("a", failureEndpointBytesMax)
	want(t, []int{s.runsOf(peer, long+"1?401"), s.runsOf(peer, long+"2?401")}, []int{5, 0})

	r := request("POST", "/login?200")
	r.RemoteAddr = peer
	before := Fallbacks()
	w := s.serve(r)
	want(t, []any{w.Code, w.Header().Get("X-RateLimit-Limit"), Fallbacks() - before}, []any{429, "", uint64(1)})
	wait, _ := strconv.Atoi(w.Header().Get("Retry-After"))
	want(t, 1 <= wait && wait <= 60, true)
}

func TestOnlyNamedFailuresUnderTheDefaultPolicyCountLocally(t *testing.T) {
	for _, s := range []*site{
		startSilentLogin(t, rlnode.Allow(), wrongPassword),
		startSilentLogin(t, rlnode.Policy{}, ByOutcome(Outcome{})),
		startSilentLogin(t, rlnode.Policy{}),
	} {
		want(t, s.runsOf("192.0.2.1:80", "/login?401"), 7)
	}
	s := startWithPolicy(t, Options{}, rlnode.Policy{}, granting).with(wrongPassword)
	s.handler = func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(401) }
	want(t, s.runsOf("192.0.2.1:80", "/login"), 7)
}

func TestNestedMiddlewareCountsALocalFailureOnce(t *testing.T) {
	for _, outer := range []Feature{wrongPassword, ByOutcome(Outcome{Statuses: []int{403}})} {
		s := startSilentLogin(t, rlnode.Policy{}, outer)
		s.handler = NewWith(s.client, Options{Logger: quiet}, wrongPassword)(s.handler).ServeHTTP
		want(t, s.runsOf("192.0.2.1:80", "/login?401"), 5)
	}
}

func TestFailuresAreForgottenAfterAMinuteOrWhenTheTableIsFull(t *testing.T) {
	var table failureTable
	who := guesser{"192.0.2.1", "post /login"}
	block := func(now time.Time) {
		for range localFailuresMax {
			want(t, table.blockedFor(who, now) > 0, false)
			table.add(who, now)
		}
		want(t, table.blockedFor(who, now.Add(time.Second)), 59*time.Second)
	}
	block(epoch)
	later := epoch.Add(time.Minute)
	block(later)
	for i := range failureEntriesMax {
		want(t, table.blockedFor(who, later), time.Minute)
		table.add(guesser{strconv.Itoa(i), "get"}, later)
	}
	want(t, []any{table.blockedFor(who, later), len(table.entries)}, []any{time.Duration(0), failureEntriesMax})
}

func TestALocalLimitCountsCallersWithoutAKeyApart(t *testing.T) {
	s := startWithPolicy(t, Options{KeyHeader: "X-Api-Key"}, rlnode.CountLocally(1, time.Hour), always(starting))
	for _, key := range []string{"192.0.2.1", "a192.0.2.1"} {
		want(t, s.serve(request("GET", "/", "X-Api-Key", key)).Code, 200)
	}
	for _, peer := range []string{"192.0.2.1:80", "192.0.2.2:80", "[2001:db8::1]:80", "[64:ff9b::c000:203]:80", "[64:ff9b:1::7]:80"} {
		want(t, s.runsOf(peer, "/"), 1)
	}
	for peer, runs := range map[string]int{"[2001:db8::2]:80": 0, "192.0.2.3:80": 0, "[64:ff9b:1::8]:80": 1} {
		want(t, s.runsOf(peer, "/"), runs)
	}
}

func TestALocalLimitCountsARequestBelowAMountOnce(t *testing.T) {
	s := startWithPolicy(t, Options{}, rlnode.CountLocally(4, time.Hour), always(starting))
	s.handler = http.StripPrefix("/a", s.limit(s.handler)).ServeHTTP
	want(t, s.runsOf("192.0.2.1:80", "/a/b"), 4)
}
