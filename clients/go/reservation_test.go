package rlnode

import (
	"context"
	"errors"
	"testing"
	"time"

	"rlnode/internal/fakenode"
)

var (
	grantID  = ReservationID([]byte("0123456789abcdef"))
	estimate = Request{Key: "acme", Costs: []Cost{{"tokens", 1000}}}
	grant    = fakenode.Answer{Allowed: true, Grant: grantID[:], Granted: []uint64{700}}
)

func grantAndSettle(f *fakenode.Frame) {
	if f.Records[0].Op == fakenode.Reserve {
		f.Reply(grant)
	} else {
		f.Reply(fakenode.Settled())
	}
}

func reserve(t *testing.T, client *Client) *Reservation {
	t.Helper()
	reservation, err := client.Reserve(background, estimate, ReserveOptions{MinCosts: []Cost{{"tokens", 1}}})
	wantError(t, err, nil)
	return reservation
}

func TestAReservationHasWhatTheNodeGranted(t *testing.T) {
	r := reserve(t, open(t, Options{}, fakenode.Start(t, "udp", grantAndSettle).Address))
	want(t, []any{r.Allowed, r.ID, r.TTL, r.Amount("tokens")}, []any{true, grantID, time.Minute, int64(700)})
	want(t, estimate.Costs[0].Amount, 1000)
}

func TestCloseSettlesWhatIsLeftToSettle(t *testing.T) {
	type sent struct {
		op    byte
		costs map[string]uint64
	}
	var (
		released, renewed = sent{fakenode.Release, map[string]uint64{}}, sent{fakenode.Renew, map[string]uint64{}}
		paidEstimate      = sent{fakenode.Commit, map[string]uint64{}}
		paid              = sent{fakenode.Commit, map[string]uint64{"tokens": 80}}

		commit  = func(r *Reservation) { r.Commit(background, Cost{"tokens", 80}) }
		invalid = func(r *Reservation) { r.Commit(background, Cost{"tokens", -1}) }
		release = func(r *Reservation) { r.Release(background) }
		renew   = func(r *Reservation) { r.Renew(background, time.Second) }
	)
	type steps = []func(*Reservation)
	for name, test := range map[string]struct {
		steps steps
		sent  []sent
	}{
		"nothing":                 {nil, []sent{released}},
		"renewal":                 {steps{renew}, []sent{renewed, released}},
		"release":                 {steps{release}, []sent{released}},
		"commit":                  {steps{commit}, []sent{paid}},
		"invalid commit":          {steps{invalid}, []sent{paidEstimate}},
		"invalid commit, release": {steps{invalid, release}, []sent{paidEstimate}},
		"invalid commit, commit":  {steps{invalid, commit}, []sent{paid}},
		"commit, release":         {steps{commit, release}, []sent{paid, paid}},
	} {
		t.Run(name, func(t *testing.T) {
			node := fakenode.Start(t, "unix", grantAndSettle)
			r := reserve(t, open(t, Options{}, node.Address))
			for _, step := range test.steps {
				step(r)
			}
			wantError(t, errors.Join(r.Close(), r.Close()), nil)
			var got []sent
			for _, record := range node.Records()[1:] {
				want(t, record.Key, string(grantID[:]))
				got = append(got, sent{record.Op, record.Costs})
			}
			want(t, got, test.sent)
		})
	}
}

func TestAReservationWithoutAnIDSendsNothing(t *testing.T) {
	for name, test := range map[string]struct {
		answer  fakenode.Answer
		granted []Cost
	}{
		"denied":          {fakenode.Answer{}, nil},
		"starting":        {fakenode.Answer{Status: 8}, estimate.Costs},
		"missing grant":   {fakenode.Answer{Allowed: true}, estimate.Costs},
		"missing amounts": {fakenode.Answer{Allowed: true, Grant: grantID[:]}, estimate.Costs},
	} {
		t.Run(name, func(t *testing.T) {
			node := fakenode.Start(t, "unix", func(f *fakenode.Frame) { f.Reply(test.answer) })
			r := reserve(t, open(t, Options{}, node.Address))
			want(t, r.Granted, test.granted)
			_, err := r.Commit(background, Cost{"tokens", -1})
			wantError(t, err, ErrInvalid)
			settled, err := r.Commit(background)
			wantError(t, err, nil)
			want(t, settled, Settled{Outcome: OutcomeUnknown})
			want(t, len(node.Frames()), 1)
		})
	}
}

func TestACommitNamesItsUnknownUnits(t *testing.T) {
	answer := fakenode.Settled()
	answer.Tail = append(answer.Tail, 0b1110)
	node := fakenode.Start(t, "unix", func(f *fakenode.Frame) { f.Reply(answer) })
	client := open(t, Options{}, node.Address)
	settled, err := client.Commit(background, grantID, Cost{"tokens", 1}, Cost{"tokns", 1}, Cost{"", 1})
	wantError(t, err, nil)
	want(t, settled, Settled{Accepted: true, Outcome: OutcomeOK, UnknownUnits: []string{"tokns", "requests"}})
}

func TestASettlementHasThreeAttempts(t *testing.T) {
	node := fakenode.Start(t, "unix", func(f *fakenode.Frame) { f.HangUp() })
	_, err := open(t, Options{}, node.Address).Commit(background, grantID)
	wantError(t, err, ErrUnanswered)
	want(t, len(node.Frames()), 3)
}

func TestASettlementFailsOver(t *testing.T) {
	var isDead bool
	first := fakenode.Start(t, "udp", func(f *fakenode.Frame) {
		if isDead = isDead || f.Records[0].Op != fakenode.Peek; isDead {
			f.Reply()
		} else {
			fakenode.Allow(f)
		}
	})
	second := fakenode.Start(t, "unix", afterProbe(grantAndSettle))
	settled, err := open(t, Options{}, first.Address, second.Address).Release(background, grantID)
	wantError(t, err, nil)
	want(t, settled.Outcome, OutcomeOK)
	want(t, operations(first)[:2], []byte{fakenode.Peek, fakenode.Release})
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
	repeat.Reply(fakenode.Settled())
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
		want(t, []any{release.Records[0].Op, release.Records[0].Key}, []any{byte(fakenode.Release), string(grantID[:])})
		release.Reply(fakenode.Settled())
	})
}

func TestAGrantAfterTheTimeoutIsReleased(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, network string) {
		node, frames := startManual(t, network)
		want(t, reserve(t, open(t, Options{Timeout: short}, node.Address)).Silence, SilenceTimedOut)
		receive(t, frames).Reply(grant)
		want(t, receive(t, frames).Records[0].Op, fakenode.Release)
	})
}

func TestADuplicateOfAGrantReleasesNothing(t *testing.T) {
	node := fakenode.Start(t, "udp", afterProbe(func(f *fakenode.Frame) {
		f.Reply(grant)
		f.Reply(grant)
	}))
	client := open(t, Options{}, node.Address)
	reserve(t, client)
	// The answer to this peek follows the duplicate.
	client.Peek(background, alice)
	client.Close()
	want(t, operations(node), []byte{fakenode.Reserve, fakenode.Peek})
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
	client.releaseLateGrant(fakenode.EncodeReply(1, grant))
	result := inBackground(func() (Settled, error) { return client.Commit(ctx, grantID) })
	for _, frame := range node.Frames() {
		frame.Reply(fakenode.Settled())
	}
	commit := receive(t, frames)
	want(t, commit.Records[0].Op, fakenode.Commit)
	wantError(t, receive(t, result), context.Canceled)
	commit.Reply(fakenode.Settled())
	client.Close()
	want(t, len(node.Frames()), settlementsMax+1)
}

func TestAnIDSurvivesItsTextForm(t *testing.T) {
	id, err := ParseReservationID(grantID.String())
	wantError(t, err, nil)
	want(t, id, grantID)
	for _, text := range []string{"", "00", grantID.String() + "00", "x" + grantID.String()[1:]} {
		_, err := ParseReservationID(text)
		wantError(t, err, ErrInvalid)
	}
}
