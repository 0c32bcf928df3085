package rlnode

import (
	"fmt"
	"hash/maphash"
	"math/bits"
	"sync"
	"time"
)

const (
	// localKeysMax keeps the table near 10 MB. Further keys share one bucket.
	localKeysMax = 100_000
	// A decision adds one bucket at most, so a sweep of several keeps up.
	sweepBuckets = 4
	overflowKey  = 0

	// Within these bounds, three capacities and three periods fit in an int64.
	localCountMax  = 1 << 60
	localPeriodMin = time.Millisecond
	localPeriodMax = 366 * 24 * time.Hour
)

// A localLimit has the token buckets of [CountLocally]. The caller passes in the time.
//
// A nanosecond has count ticks and a unit has period ticks, so no step rounds.
type localLimit struct {
	count  int64
	period time.Duration
	seed   maphash.Seed

	mu sync.Mutex
	// The hash bounds the memory of long keys.
	buckets map[uint64]bucket
}

// A bucket lacks used units, less credit ticks. Its zero value is full.
type bucket struct {
	used   int64
	credit uint64
	at     time.Time
}

func newLocalLimit(count int64, period time.Duration) (*localLimit, error) {
	if count < 1 || count > localCountMax {
		return nil, fmt.Errorf("rlnode: the count `%d` is out of range; give 1 to 2^60", count)
	}
	if period < localPeriodMin || period > localPeriodMax {
		return nil, fmt.Errorf("rlnode: the period `%v` is out of range; give 1 ms to 366 days", period)
	}
	buckets := make(map[uint64]bucket)
	return &localLimit{count: count, period: period, seed: maphash.MakeSeed(), buckets: buckets}, nil
}

func (l *localLimit) decide(op Op, key string, cost int64, now time.Time) Verdict {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sweep(now)
	hash := maphash.String(l.seed, key)
	if _, ok := l.buckets[hash]; !ok && len(l.buckets) >= localKeysMax {
		hash = overflowKey
	}

	b := l.refilled(l.buckets[hash], now)
	verdict := Verdict{Allowed: true, LimitName: LocalLimitName, Reason: ReasonOK, Limit: uint64(l.count)}
	switch {
	case op == OpDebit:
		b.used += min(cost, 2*l.count-b.used)
	case op == OpRefund && cost >= b.used:
		b = bucket{at: now}
	case op == OpRefund:
		b.used -= cost
	case cost > l.count:
		verdict.Allowed, verdict.Reason, verdict.RetryAfter = false, ReasonLimit, Never
	case cost > 0 && b.used+cost > l.count:
		verdict.Allowed, verdict.Reason = false, ReasonLimit
		verdict.RetryAfter = l.refillTime(b.used+cost-l.count, b.credit)
	default:
		b.used += cost
	}
	if op != OpPeek {
		l.buckets[hash] = b
	}
	verdict.Remaining = uint64(max(l.count-b.used, 0))
	verdict.ResetAfter = l.refillTime(b.used, b.credit)
	return verdict
}

// sweep drops the idle buckets among a few. The iteration of a map starts at a random entry.
func (l *localLimit) sweep(now time.Time) {
	visited := 0
	for hash, b := range l.buckets {
		if l.refilled(b, now).used == 0 {
			delete(l.buckets, hash)
		}
		if visited++; visited == sweepBuckets {
			return
		}
	}
}

func (l *localLimit) refilled(b bucket, now time.Time) bucket {
	// Callers read the clock before they take the lock, so a bucket can be ahead of now.
	if now.Before(b.at) {
		return b
	}
	// Two periods refill the deepest debt.
	high, low := bits.Mul64(uint64(min(now.Sub(b.at), 2*l.period)), uint64(l.count))
	low, carry := bits.Add64(low, b.credit, 0)
	units, credit := bits.Div64(high+carry, low, uint64(l.period))
	if int64(units) >= b.used {
		return bucket{at: now}
	}
	return bucket{used: b.used - int64(units), credit: credit, at: now}
}

// refillTime rounds up, so that a stated wait is long enough.
func (l *localLimit) refillTime(units int64, credit uint64) time.Duration {
	high, low := bits.Mul64(uint64(units), uint64(l.period))
	low, borrow := bits.Sub64(low, credit, 0)
	nanos, rest := bits.Div64(high-borrow, low, uint64(l.count))
	return time.Duration(nanos + min(rest, 1))
}
