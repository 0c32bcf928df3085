package httplimit

import (
	"cmp"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"

	"rlnode"
	"rlnode/internal/addresskey"
)

// This file keeps guesses from being free while the node is silent.

const (
	localFailuresMax   = 5
	localFailureWindow = time.Minute
	// These bound the memory to about 5 MB. A full table forgets its oldest entry.
	failureEntriesMax       = 10_000
	failureEndpointBytesMax = 256
)

// A guesser is an address at one endpoint. The zero value stands for a request that is not counted.
type guesser struct {
	address, endpoint string
}

// A failureTable counts the failures of the requests that no node has decided. The caller passes in
// the time.
type failureTable struct {
	mu      sync.Mutex
	entries map[guesser]failureEntry
	// order has the keys of entries, the oldest first.
	order []guesser
}

type failureEntry struct {
	count  int
	endsAt time.Time
}

// limitFailures takes an admission whose answer has let its request pass without a node. It denies
// the request after too many failures, and otherwise has its attempt counted.
func (m *middleware) limitFailures(a *admission, r *http.Request, now time.Time) {
	if m.outcome == nil || m.outcome.Unit == "" || m.client.HasPolicy() || a.check.forwarded.Address == "" {
		return
	}
	// A router may ignore case and surplus slashes, and answer HEAD like GET, so none gives new guesses.
	method := r.Method
	if strings.EqualFold(method, http.MethodHead) {
		method = http.MethodGet
	}
	endpoint := strings.ToLower(cmp.Or(a.check.request.Endpoint, method+" "+path.Clean("/"+r.URL.Path)))
	endpoint = strings.TrimRight(endpoint, "/")
	who := guesser{
		address:  addresskey.Of(a.check.forwarded.Address),
		endpoint: strings.Clone(endpoint[:min(len(endpoint), failureEndpointBytesMax)]),
	}
	wait := m.failures.blockedFor(who, now)
	if wait <= 0 {
		a.attempt.guesser = who
		return
	}
	a.answer.Verdict = rlnode.Verdict{
		LimitName:  rlnode.LocalLimitName,
		Reason:     rlnode.ReasonLimit,
		Limit:      localFailuresMax,
		ResetAfter: wait,
		RetryAfter: wait,
	}
	a.answer.Details = []rlnode.Detail{{Verdict: a.answer.Verdict}}
}

// blockedFor returns a positive time if who must wait.
func (t *failureTable) blockedFor(who guesser, now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if entry := t.entries[who]; entry.count >= localFailuresMax {
		return entry.endsAt.Sub(now)
	}
	return 0
}

func (t *failureTable) add(who guesser, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.order) > 0 && !now.Before(t.entries[t.order[0]].endsAt) {
		t.dropOldest()
	}
	entry, ok := t.entries[who]
	if !ok {
		if len(t.order) == failureEntriesMax {
			t.dropOldest()
		}
		t.order = append(t.order, who)
		entry.endsAt = now.Add(localFailureWindow)
	}
	if t.entries == nil {
		t.entries = make(map[guesser]failureEntry)
	}
	entry.count++
	t.entries[who] = entry
}

func (t *failureTable) dropOldest() {
	delete(t.entries, t.order[0])
	t.order = t.order[1:]
}
