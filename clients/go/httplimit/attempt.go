package httplimit

import (
	"cmp"
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"rlnode"
)

const (
	// commitWait bounds how long the end of a response waits for its commit. A node usually answers
	// much sooner, and the caller's next request then finds the slot free.
	commitWait = 5 * time.Millisecond
	// renewalPauseMin bounds the repeats of a renewal that gets no answer.
	renewalPauseMin = 5 * time.Millisecond
)

// An attempt is a request that counts by its outcome.
type attempt struct {
	middleware *middleware
	// reservation is nil unless a node has allowed the request.
	reservation *renewedReservation
	// outer is nil unless an outer attempt holds this one's failure in the buckets that both meet.
	outer *attempt
	// These say that the response was a failure, that the server had an error, and that the caller
	// left early. Inner middleware sets them too, and may run in another goroutine.
	hasFailed, hasError, hasHungUp atomic.Bool
	// guesser is set if a failure counts in the middleware's own table.
	guesser guesser
}

// handleHeader judges a response by the outcome of this or an inner middleware.
func (a *attempt) handleHeader(outcome *Outcome, status int, header http.Header) {
	if status/100 == 5 {
		a.hasError.Store(true)
	}
	if !outcome.isFailure(status, header) {
		return
	}
	for ; a != nil; a = a.outer {
		if !a.hasFailed.Swap(true) && a.guesser != (guesser{}) {
			a.middleware.failures.add(a.guesser, time.Now())
		}
	}
}

// chargedUnit returns the reserved unit that the request costs, or "" if it costs none.
func (a *attempt) chargedUnit(hasExpired bool) string {
	switch m := a.middleware; {
	// An error explains why a caller has left, but it does not excuse a wrong guess.
	case a.hasError.Load() && !a.hasFailed.Load():
		return m.errorUnit
	case a.hasFailed.Load() || a.hasHungUp.Load() || hasExpired:
		return m.outcome.Unit
	default:
		return ""
	}
}

// settle commits the reservation. The commit goes on after it returns, and the client's Close waits
// for it.
func (a *attempt) settle(ctx context.Context) {
	if a.reservation == nil {
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		a.commit(ctx, a.reservation)
	}()
	timer := time.NewTimer(commitWait)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	}
}

func (a *attempt) commit(ctx context.Context, reservation *renewedReservation) {
	m := a.middleware
	reservation.stopRenewals()
	charged := a.chargedUnit(reservation.timeLeft() <= 0)
	var costs []rlnode.Cost
	for _, unit := range m.reservedUnits() {
		cost := rlnode.Cost{Unit: unit}
		if unit == charged {
			cost.Amount = 1
		}
		costs = append(costs, cost)
	}
	settled, err := reservation.Commit(ctx, costs...)
	if err != nil {
		m.warnLostCommit(ctx, err, time.Now())
	} else if len(settled.UnknownUnits) > 0 {
		m.warnUnknownUnit(ctx, settled.UnknownUnits[0], time.Now())
	}
}

// A renewedReservation is renewed whenever half of its remaining time has passed.
type renewedReservation struct {
	*rlnode.Reservation
	stopRenewals context.CancelFunc
	expiry       atomic.Pointer[time.Time]
}

func keepOpen(reservation *rlnode.Reservation) *renewedReservation {
	ctx, cancel := context.WithCancel(context.Background())
	r := &renewedReservation{Reservation: reservation, stopRenewals: cancel}
	r.extend(r.TTL)
	go r.renewUntilDone(ctx)
	return r
}

func (r *renewedReservation) renewUntilDone(ctx context.Context) {
	for r.timeLeft() > 0 && sleep(ctx, max(r.timeLeft()/2, renewalPauseMin)) {
		if settled, err := r.Renew(ctx, 0); err == nil && settled.Accepted {
			r.extend(cmp.Or(settled.TTL, r.TTL))
		}
	}
}

func (r *renewedReservation) extend(ttl time.Duration) {
	expiry := time.Now().Add(ttl)
	r.expiry.Store(&expiry)
}

func (r *renewedReservation) timeLeft() time.Duration {
	return time.Until(*r.expiry.Load())
}
