package httplimit

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"rlnode"
	"rlnode/internal/scripted"
)

type costs = map[string]uint64

var wrongPassword = ByOutcome(Outcome{Statuses: []int{401}})

func granting(record scripted.Record) scripted.Answer {
	if record.Op == "commit" || record.Op == "renew" {
		return scripted.Accepted()
	}
	return allowed
}

func (s *site) with(features ...Feature) *site {
	s.limit = NewWith(s.client, Options{Logger: quiet}, features...)
	return s
}

// costsOf waits for a number of records of one operation, and returns the costs of all.
func (s *site) costsOf(t *testing.T, op string, count int) (all []costs) {
	t.Helper()
	eventually(t, "each "+op+" has arrived", func() bool {
		all = nil
		for _, record := range s.recordsOf(op) {
			all = append(all, record.Costs)
		}
		return len(all) >= count
	})
	return all
}

func TestTheEndOfAHandlerDecidesTheCommit(t *testing.T) {
	// Each key has a method and the steps of a handler.
	for script, failures := range map[string]uint64{
		"GET":                          0,
		"GET write":                    0,
		"GET 103 401":                  1,
		"GET copy-nothing 401":         1,
		"GET 404":                      0,
		"GET 500":                      0,
		"GET leave 503":                0,
		"GET 502":                      1,
		"GET 503":                      0,
		"GET mark write":               1,
		"GET write panic":              0,
		"GET mark panic":               0,
		"GET 401 panic":                1,
		"GET leave":                    1,
		"GET write leave":              1,
		"GET length write leave write": 1,
		"GET length write write leave": 0,
		"GET length copy copy leave":   0,
		"GET 204 leave":                0,
		"GET 303 leave":                0,
		"GET leave 303":                1,
		"HEAD 200 leave":               0,
		"GET 101 leave":                0,
		"GET leave 101":                0,
		"GET 101 panic":                0,
	} {
		t.Run(script, func(t *testing.T) {
			isMarked := func(_ int, header http.Header) bool { return header.Get("X-Failed") != "" }
			s := start(t, Options{}, granting).with(ByOutcome(Outcome{Statuses: []int{401, 502}, IsFailure: isMarked}))
			ctx, leave := context.WithCancel(context.Background())
			defer leave()
			steps := strings.Fields(script)
			s.handler = func(w http.ResponseWriter, _ *http.Request) {
				for _, step := range steps[1:] {
					act(w, step, leave)
				}
			}
			defer func() {
				want(t, recover() != nil, strings.HasSuffix(script, "panic"))
				want(t, s.costsOf(t, "forward", 1), []costs{{"failures": 1}})
				want(t, s.costsOf(t, "commit", 1), []costs{{"failures": failures}})
			}()
			s.serve(request(steps[0], "/").WithContext(ctx))
		})
	}
}

func TestAPanicIsAFailureIfTheOutcomeNamesStatus500(t *testing.T) {
	s := start(t, Options{}, granting).with(ByOutcome(Outcome{Statuses: []int{500}}))
	s.handler = func(w http.ResponseWriter, _ *http.Request) { act(w, "panic", nil) }
	defer func() {
		want(t, recover() != nil, true)
		want(t, s.costsOf(t, "commit", 1), []costs{{"failures": 1}})
	}()
	s.serve(request("GET", "/"))
}

func TestErrorsCanHaveTheirOwnUnit(t *testing.T) {
	for script, cost := range map[string]costs{
		"200":       {"failures": 0, "errors": 0},
		"401":       {"failures": 1, "errors": 0},
		"500":       {"failures": 0, "errors": 1},
		"503":       {"failures": 0, "errors": 1},
		"panic":     {"failures": 0, "errors": 1},
		"401 panic": {"failures": 1, "errors": 0},
		"leave":     {"failures": 1, "errors": 0},
		"leave 504": {"failures": 0, "errors": 1},
	} {
		t.Run(script, func(t *testing.T) {
			s := start(t, Options{}, granting).with(ErrorUnit("errors"), wrongPassword)
			ctx, leave := context.WithCancel(context.Background())
			defer leave()
			s.handler = func(w http.ResponseWriter, _ *http.Request) {
				for _, step := range strings.Fields(script) {
					act(w, step, leave)
				}
			}
			defer func() {
				want(t, recover() != nil, strings.HasSuffix(script, "panic"))
				want(t, s.costsOf(t, "forward", 1), []costs{{"failures": 1, "errors": 1}})
				want(t, s.costsOf(t, "commit", 1), []costs{cost})
			}()
			s.serve(request("GET", "/").WithContext(ctx))
		})
	}
}

func TestAnErrorUnitNeedsFailuresInAnotherUnit(t *testing.T) {
	for unit, other := range map[string]Feature{
		"requests": wrongPassword,
		"failures": wrongPassword,
		"slots":    ByOutcome(Outcome{}),
		"alone":    NoHeaders(),
	} {
		t.Run(unit, func(t *testing.T) {
			defer func() { want(t, recover() != nil, true) }()
			NewWith(nil, Options{}, other, ErrorUnit(unit))
		})
	}
}

func act(w http.ResponseWriter, step string, leave func()) {
	half := make([]byte, 1000)
	switch step {
	case "length":
		w.Header().Set("Content-Length", "2000")
	case "mark":
		w.Header().Set("X-Failed", "yes")
	case "grpc":
		w.Header()["grpc-status"] = []string{"16"}
	case "write":
		w.Write(half)
	case "copy":
		w.(io.ReaderFrom).ReadFrom(bytes.NewReader(half))
	case "copy-nothing":
		w.(io.ReaderFrom).ReadFrom(http.NoBody)
	case "leave":
		leave()
	case "panic":
		panic("the handler fails")
	default:
		status, _ := strconv.Atoi(step)
		w.WriteHeader(status)
	}
}

func startWithTTL(t *testing.T, millis uint32, canRenew bool) *site {
	return start(t, Options{}, func(record scripted.Record) scripted.Answer {
		answer := granting(record)
		answer.TTLMillis = millis
		if record.Op == "renew" {
			answer.Settled.Accepted = canRenew
		}
		return answer
	})
}

func TestASlotIsRenewedUntilTheHandlerReturns(t *testing.T) {
	s := startWithTTL(t, 500, true).with(ByOutcome(Outcome{}))
	ctx, leave := context.WithCancel(context.Background())
	s.handler = func(http.ResponseWriter, *http.Request) {
		leave()
		s.costsOf(t, "renew", 2)
		want(t, s.costsOf(t, "commit", 0), nil)
	}
	s.serve(request("GET", "/").WithContext(ctx))
	want(t, s.costsOf(t, "commit", 1), []costs{{}})
}

func TestAnExpiryIsAFailure(t *testing.T) {
	s := startWithTTL(t, 1, false).with(wrongPassword)
	s.handler = func(http.ResponseWriter, *http.Request) { time.Sleep(2 * time.Millisecond) }
	s.serve(request("GET", "/"))
	want(t, s.costsOf(t, "commit", 1), []costs{{"failures": 1}})
}

func TestNestedMiddlewareCountsOnceAndMissesNoFailure(t *testing.T) {
	plain := []Feature{}
	slots := []Feature{ByOutcome(Outcome{})}
	forbidden := []Feature{ByOutcome(Outcome{Statuses: []int{403}})}
	login := []Feature{wrongPassword}
	for _, c := range []struct {
		outer, inner []Feature
		// The inner middleware is mounted below prefix. It asks nothing if notes is empty.
		prefix, notes string
		commits       []costs
	}{
		{plain, login, "", "[[paid /a/b] [owed-slots ] [owed failures]]", []costs{{"failures": 1}}},
		{slots, login, "", "[[paid /a/b] [owed failures]]", []costs{{"failures": 1}, {}}},
		{login, plain, "", "", []costs{{"failures": 1}}},
		{forbidden, login, "", "", []costs{{"failures": 1}}},
		{plain, plain, "/a", "[[paid /a/b]]", nil},
		{forbidden, login, "/a", "[[paid /a/b]]", []costs{{"failures": 1}, {"failures": 1}}},
		{forbidden, append(login, ErrorUnit("errors")), "", "[[paid /a/b] [owed errors]]",
			[]costs{{"failures": 1, "errors": 0}, {"failures": 1}}},
	} {
		s := start(t, Options{}, func(record scripted.Record) scripted.Answer {
			if len(record.Notes) > 0 {
				return scripted.Answer{Allowed: true}
			}
			return granting(record)
		}).with(c.outer...)
		guess := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			answer, _ := FromContext(r.Context())
			want(t, answer.LimitName, "per-key")
			w.WriteHeader(401)
		})
		s.handler = http.StripPrefix(c.prefix, NewWith(s.client, Options{}, c.inner...)(guess)).ServeHTTP
		want(t, len(s.serve(request("GET", "/a/b")).Header().Values("RateLimit")), 1)
		notes := ""
		for _, record := range s.recordsOf("forward")[1:] {
			notes += fmt.Sprint(record.Notes)
		}
		want(t, notes, c.notes)
		commits := s.costsOf(t, "commit", len(c.commits))
		slices.SortFunc(commits, func(a, b costs) int { return len(b) - len(a) })
		want(t, commits, c.commits)
	}
}

func TestThePolicyDecidesAnAttemptWhileTheNodeIsSilent(t *testing.T) {
	for policy, status := range map[rlnode.Policy]int{rlnode.Allow(): 200, rlnode.Deny(): 503} {
		s := startWithPolicy(t, Options{}, policy, always(starting)).with(wrongPassword)
		want(t, s.serve(request("GET", "/")).Code, status)
	}
}

func TestASlowCommitOutlivesTheResponseAndReportsAnUnknownUnit(t *testing.T) {
	responded := make(chan struct{})
	s := start(t, Options{}, func(record scripted.Record) scripted.Answer {
		answer := granting(record)
		if record.Op == "commit" {
			<-responded
			answer.Settled.Unknown = 1
		}
		return answer
	})
	lines, log := io.Pipe()
	s.limit = NewWith(s.client, Options{Logger: slog.New(slog.NewTextHandler(log, nil))}, wrongPassword)
	want(t, s.serve(request("GET", "/")).Code, 200)
	close(responded)
	line, _ := bufio.NewReader(lines).ReadString('\n')
	want(t, strings.Contains(line, "no limit counts the unit"), true)
}

func TestAnInvalidOutcomePanics(t *testing.T) {
	for _, outcome := range []Outcome{
		{Statuses: []int{41}}, {TTL: -1}, {Unit: "guesses"}, {Statuses: []int{401}, Unit: "requests"},
	} {
		func() {
			defer func() { want(t, recover() != nil, true) }()
			ByOutcome(outcome)
		}()
	}
}
