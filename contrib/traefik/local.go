package rlnode

import (
	"fmt"
	"sync"
	"time"
)

// callersMax keeps a local limit below 10 MB. A full table starts again, so like the other
// gateways it errs towards admitting requests.
const callersMax = 65536

var (
	// Routers with equal settings count together, and a change of the routes keeps the counts.
	localLimits     = map[string]*localLimit{}
	localLimitsLock sync.Mutex
)

// A localLimit counts each caller in a fixed window, which begins with the first request after the last.
type localLimit struct {
	limit  int
	window time.Duration

	lock   sync.Mutex
	counts map[string]int
	endsAt time.Time
}

func sharedLocalLimit(limit int, window time.Duration) *localLimit {
	localLimitsLock.Lock()
	defer localLimitsLock.Unlock()
	name := fmt.Sprint(limit, window)
	if localLimits[name] == nil {
		localLimits[name] = &localLimit{limit: limit, window: window}
	}
	return localLimits[name]
}

// count returns 0 if the request passes, and otherwise the rest of the window.
func (l *localLimit) count(caller string, now time.Time) time.Duration {
	l.lock.Lock()
	defer l.lock.Unlock()
	if !now.Before(l.endsAt) || len(l.counts) == callersMax {
		l.counts = map[string]int{}
		l.endsAt = now.Add(l.window)
	}
	passed := l.counts[caller]
	if passed >= l.limit {
		return l.endsAt.Sub(now)
	}
	l.counts[caller] = passed + 1
	return 0
}
