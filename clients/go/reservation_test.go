package rlnode

import (
	"context"
	"errors"
	"testing"
	"time"

	"rlnode/internal/scripted"
)

var (
	grantID  = ReservationID([]byte(scripted.GrantID))
	estimate = Request{Key: "acme", Costs: []Cost{{"tokens", 1000}}}
	grant    = scripted.Answer{Allowed: true, Granted: []uint64{700}}
)

func grantAndSettle(f *scripted.Frame) {
	if f.Records[0].Op == "reserve" {
		f.Reply(grant)
	} else {
		f.Reply(scripted.Accepted())
	}
}

func reserve(t *testing.T, client *Client) *Reservation {
	t.Helper()
	reservation, err := client.Reserve(background, estimate, ReserveOptions{MinCosts: []Cost{{"tokens", 1}}})
	wantError(t, err, nil)
	return reservation
}

func TestAReservationHasWhatTheNodeGranted(t *testing.T) {
	r := reserve(t, open(t, Options{}, scripted.Start(t, "udp", grantAndSettle).Address))
	want(t, []any{r.Allowed, r.ID, r.TTL, r.Amount("tokens")}, []any{true, grantID, 30 * time.Second, int64(700)})
	want(t, estimate.Costs[0].Amount, 1000)
}

func TestAReleaseRepeatsACommitAndASecondCloseDoesNothing(t *testing.T) {
	node := scripted.Start(t, "unix", grantAndSettle)
	client := open(t, Options{}, node.Address)
	committed := reserve(t, client)
	committed.Commit(background, Cost{"tokens", 80})
	committed.Release(background)
	want(t, node.Records()[2], node.Records()[1])

	unused := reserve(t, client)
	wantError(t, errors.Join(committed.Close(), unused.Close(), unused.Close()), nil)
	want(t, len(node.Records()), 5)
}

func TestASettlementOutlivesItsContextAndCloseWaitsForIt(t *testing.T) {
	node, frames := startManual(t, "unix")
	client := open(t, Options{}, node.Address)
	ctx, cancel := context.WithCancel(background)
	cancel()
	costs := []Cost{{"tokens", 80}}
	_, err := client.Commit(ctx, grantID, costs...)
	wantError(t, err, context.Canceled)
	costs[0].Amount = 0

	closed := inBackground(func() (any, error) { return nil, client.Close() })
	receive(t, frames).HangUp()
	repeat := receive(t, frames)
	want(t, repeat.Records[0].Costs, map[string]uint64{"tokens": 80})
	want(t, len(closed), 0)
	repeat.Reply(scripted.Accepted())
	wantError(t, receive(t, closed), nil)

	_, err = client.Commit(background, grantID)
	wantError(t, err, ErrClosed)
}

func TestAGrantAfterACancellationIsReleased(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, network string) {
		node, frames := startManual(t, network)
		client := open(t, Options{}, node.Address)
		ctx, cancel := context.WithCancel(background)
		result := inBackground(func() (*Reservation, error) { return client.Reserve(ctx, estimate, ReserveOptions{}) })
		frame := receive(t, frames)
		cancel()
		wantError(t, receive(t, result), context.Canceled)

		frame.Reply(grant)
		release := receive(t, frames)
		want(t, []any{release.Records[0].Op, release.Records[0].Key}, []any{"release", string(grantID[:])})
		release.Reply(scripted.Accepted())
	})
}

func TestAtTheBoundACommitWaitsAndALateGrantIsLeftToExpire(t *testing.T) {
	node, frames := startManual(t, "unix")
	client := open(t, Options{}, node.Address)
	ctx, cancel := context.WithCancel(background)
	cancel()
	for range settlementsMax {
		client.Renew(ctx, grantID, 0)
		receive(t, frames)
	}
	client.releaseLateGrant(grantFrame(t, 1))
	result := inBackground(func() (Settled, error) { return client.Commit(ctx, grantID) })
	for _, frame := range node.Frames() {
		frame.Reply(scripted.Accepted())
	}
	commit := receive(t, frames)
	want(t, commit.Records[0].Op, "commit")
	wantError(t, receive(t, result), context.Canceled)
	commit.Reply(scripted.Accepted())
	client.Close()
	want(t, len(node.Frames()), settlementsMax+1)
}
