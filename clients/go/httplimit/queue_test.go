package httplimit

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"rlnode/internal/scripted"
)

func queueing(delay time.Duration) decider {
	return func(record scripted.Record) scripted.Answer {
		answer := granting(record)
		answer.Delay = uint64(delay)
		return answer
	}
}

// The server used to miss the hang-up of a caller whose body was unread.
func TestAQueuedCallerThatLeavesDoesNotRunAndHasNotFailed(t *testing.T) {
	for _, body := range []string{"", "{}", strings.Repeat("x", readAheadBytesMax)} {
		s := start(t, Options{}, queueing(time.Hour)).with(wrongPassword)
		server := httptest.NewServer(s.limit(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			t.Error("the handler runs")
		})))
		caller, err := net.Dial("tcp", server.Listener.Addr().String())
		want(t, err, nil)
		fmt.Fprintf(caller, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
		s.costsOf(t, "forward", 1)
		caller.Close()
		want(t, s.costsOf(t, "commit", 1), []costs{{"failures": 0}})
		server.Close()
	}
}

func TestAQueuedRequestKeepsItsBody(t *testing.T) {
	s := start(t, Options{}, queueing(time.Millisecond))
	s.handler = func(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) }
	for _, size := range []int{2, readAheadBytesMax, readAheadBytesMax + 1} {
		body := strings.Repeat("x", size)
		want(t, s.serve(httptest.NewRequest("POST", "/", strings.NewReader(body))).Body.String() == body, true)
	}
}
