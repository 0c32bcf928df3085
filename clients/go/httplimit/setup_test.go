package httplimit

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"testing"
	"time"

	"rlnode"
	"rlnode/internal/scripted"
)

var (
	epoch = time.Unix(1_700_000_000, 0)
	quiet = slog.New(slog.NewTextHandler(io.Discard, nil))

	allowed = scripted.Answer{
		Allowed: true, Name: "per-key", Limit: 100, Remaining: 99, ResetAtMillis: 1_700_000_000_001,
		Headers: []string{`"per-key";r=99;t=1`, `"per-key";q=100;w=60`},
	}
	denied = scripted.Answer{
		Reason: 1, Name: "per-key", Limit: 100, RetryAfter: 1_500_000_001, ResetAtMillis: 1_700_000_060_000,
		Details: []string{"per-key"}, Headers: []string{`"per-key";r=0;t=2`, `"per-key";q=100;w=60`},
	}
	starting = scripted.Answer{Status: 8}
)

// A site is middleware with its node. Its tests make one request at a time.
type site struct {
	node    *scripted.Node
	client  *rlnode.Client
	limit   func(http.Handler) http.Handler
	handler http.HandlerFunc
	runs    int
	log     bytes.Buffer
}

type decider = func(scripted.Record) scripted.Answer

func always(answer scripted.Answer) decider {
	return func(scripted.Record) scripted.Answer { return answer }
}

func start(t *testing.T, options Options, decide decider) *site {
	return startWithPolicy(t, options, rlnode.Allow(), decide)
}

func startWithPolicy(t *testing.T, options Options, policy rlnode.Policy, decide decider) *site {
	return startWithNode(t, options, policy, scripted.Start(t, "unix", func(f *scripted.Frame) { f.ReplyEach(decide) }))
}

func startWithNode(t *testing.T, options Options, policy rlnode.Policy, node *scripted.Node) *site {
	s := &site{node: node}
	options.Logger = slog.New(slog.NewTextHandler(&s.log, nil))
	var err error
	s.client, err = rlnode.New(rlnode.Options{
		Addresses: []string{s.node.Address}, Timeout: time.Minute, OnSilence: policy, Logger: options.Logger,
	})
	want(t, err, nil)
	t.Cleanup(func() { s.client.Close() })
	s.limit = New(s.client, options)
	s.handler = func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "ran") }
	return s
}

func (s *site) serve(r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	s.limit(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.runs++
		s.handler(w, r)
	})).ServeHTTP(w, r)
	return w
}

func (s *site) recordsOf(op string) []scripted.Record {
	return slices.DeleteFunc(s.node.Records(), func(record scripted.Record) bool { return record.Op != op })
}

func (s *site) lastRecord() scripted.Record {
	records := s.node.Records()
	return records[len(records)-1]
}

// request takes the names and values of headers in turn. The peer is 192.0.2.1.
func request(method, target string, headers ...string) *http.Request {
	r := httptest.NewRequest(method, target, nil)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	return r
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !holds(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain until %s", what)
		}
	}
}

func want[T any](t *testing.T, got, wanted T) {
	t.Helper()
	if !reflect.DeepEqual(got, wanted) {
		t.Fatalf("got  %+v\nwant %+v", got, wanted)
	}
}
