package httplimit

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"rlnode"
	"rlnode/internal/scripted"
)

// A burst sends requests at once, and counts their statuses.
type burst func(target string, count int) map[int]int

// startLogin counts by outcome with the default time-out. Its policy lets every guess pass.
func startLogin(t *testing.T, handle func(*scripted.Frame)) burst {
	return startLoginAt(t, scripted.Start(t, "unix", handle))
}

func startLoginAt(t *testing.T, node *scripted.Node) burst {
	client, err := rlnode.New(rlnode.Options{Addresses: []string{node.Address}, OnSilence: rlnode.Allow(), Logger: quiet})
	want(t, err, nil)
	t.Cleanup(func() { client.Close() })
	login := NewWith(client, Options{Logger: quiet}, wrongPassword)(
		http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }))
	return func(target string, count int) map[int]int {
		statuses, counts := make(chan int), make(map[int]int)
		for range count {
			go func() {
				w := httptest.NewRecorder()
				login.ServeHTTP(w, request("POST", target))
				statuses <- w.Code
			}()
		}
		for range count {
			counts[<-statuses]++
		}
		return counts
	}
}

func TestNoGuessPassesASlowNodeOrAFullClient(t *testing.T) {
	// A race may spare some bursts, so several clients must each hold theirs.
	for range 5 {
		// The burst could starve a handler in this process, which would be a true outage.
		guess := startLoginAt(t, scripted.StartScript(t, "unix", "deny_late"))
		want(t, guess("/", 1), map[int]int{429: 1})
		want(t, guess("/", 3000)[401], 0)
	}
}

func TestUnansweredReservesAtALivingNodeGive503(t *testing.T) {
	guess := startLogin(t, func(f *scripted.Frame) {
		if f.Records[0].Op == "forward" {
			f.ReplyEach(always(starting))
		} else {
			f.ReplyEach(always(allowed))
		}
	})
	want(t, guess("/", 1), map[int]int{503: 1})
}

func TestAnUnansweredReportIsNotResentAndFailsNoRequest(t *testing.T) {
	answer := allowed
	answer.Token = "token"
	s := startWithNode(t, Options{}, rlnode.Deny(), scripted.Start(t, "unix", func(f *scripted.Frame) {
		if f.Records[0].Op == "report" {
			f.HangUp()
		} else {
			f.Reply(answer)
		}
	}))
	want(t, []any{s.serve(request("GET", "/")).Body.String(), len(s.recordsOf("report"))}, []any{"ran", 1})
}

func TestOnlyTheFirstAttemptsWaitForAHungNode(t *testing.T) {
	guess := startLogin(t, func(*scripted.Frame) {})
	want(t, guess("/", 1500), map[int]int{401: 1500})
	started := time.Now()
	for range 10 {
		want(t, guess("/", 1), map[int]int{401: 1})
	}
	want(t, time.Since(started) < 5*time.Second, true)
}

func TestACommitOutlastsThreeAttemptsAtALivingNode(t *testing.T) {
	var commits atomic.Int32
	guess := startLogin(t, func(f *scripted.Frame) {
		if f.Records[0].Op == "commit" && commits.Add(1) <= 7 {
			f.Reject(7)
		} else {
			f.ReplyEach(granting)
		}
	})
	want(t, guess("/", 1), map[int]int{401: 1})
	eventually(t, "a commit is accepted", func() bool { return commits.Load() > 7 })
}
