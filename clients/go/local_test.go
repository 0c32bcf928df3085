package rlnode

import (
	"math"
	"strconv"
	"testing"
	"time"
)

var epoch = time.Unix(1_700_000_000, 0)

func TestALocalLimitIsAnExactTokenBucket(t *testing.T) {
	l, _ := newLocalLimit(3, time.Second)
	const third = 333_333_334
	for i, step := range []struct {
		at         time.Duration
		op         Op
		cost       int64
		remaining  uint64
		retryAfter time.Duration
	}{
		{0, OpPeek, 3, 0, 0},
		{0, OpCheck, 3, 0, 0},
		{0, OpCheck, 0, 0, 0},
		{0, OpCheck, 1, 0, third},
		{third - 1, OpCheck, 1, 0, 1},
		{third, OpCheck, 1, 0, 0},
		{time.Second, OpCheck, 2, 0, 0},
		{time.Second, OpRefund, 1, 1, 0},
		{time.Second, OpRefund, math.MaxInt64, 3, 0},
		{time.Second, OpCheck, 4, 3, Never},
		{time.Second, OpDebit, math.MaxInt64, 0, 0},
		{time.Second, OpCheck, 3, 0, 2 * time.Second},
		{time.Hour, OpCheck, 1, 2, 0},
	} {
		v := l.decide(step.op, "k", step.cost, epoch.Add(step.at))
		if v.Allowed != (step.retryAfter == 0) || v.Remaining != step.remaining || v.RetryAfter != step.retryAfter {
			t.Fatalf("step %d: got %+v", i, v)
		}
	}
}

func TestTheLargestLocalLimitDoesNotOverflow(t *testing.T) {
	l, _ := newLocalLimit(localCountMax, localPeriodMax)
	want(t, l.decide(OpDebit, "k", math.MaxInt64, epoch).ResetAfter, 2*localPeriodMax)
	want(t, l.decide(OpCheck, "k", localCountMax, epoch.Add(localPeriodMax)).RetryAfter, localPeriodMax)
}

func TestKeysBeyondTheBoundShareABucketUntilTheSweepMakesRoom(t *testing.T) {
	l, _ := newLocalLimit(1, time.Second)
	for i := range uint64(localKeysMax) {
		l.buckets[1+i] = bucket{used: 1, at: epoch}
	}
	want(t, l.decide(OpCheck, "first", 1, epoch).Allowed, true)
	want(t, l.decide(OpCheck, "second", 1, epoch).Allowed, false)
	for i := range 10 {
		want(t, l.decide(OpCheck, strconv.Itoa(i), 1, epoch.Add(time.Second)).Allowed, true)
	}
	want(t, len(l.buckets) < localKeysMax, true)
}
