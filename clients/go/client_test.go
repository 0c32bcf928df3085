package rlnode

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"rlnode/internal/forward"
	"rlnode/internal/scripted"
)

func TestRefusesOptionsOutOfRange(t *testing.T) {
	for _, options := range []Options{
		{Timeout: -1},
		{Timeout: timeoutMax + 1},
		{OnSilence: CountLocally(0, time.Second)},
		{OnSilence: CountLocally(1, 0)},
	} {
		if _, err := New(options); err == nil {
			t.Errorf("%+v is accepted", options)
		}
	}
}

func TestAContextEndsOnlyItsOwnCall(t *testing.T) {
	node, frames := startManual(t, "unix")
	client := open(t, Options{}, node.Address)
	ctx, cancel := context.WithCancel(background)
	cancelled := inBackground(func() (Answer, error) { return client.Check(ctx, alice) })
	late := receive(t, frames)
	other := inBackground(func() (Answer, error) { return client.Check(background, alice) })
	frame := receive(t, frames)

	cancel()
	wantError(t, receive(t, cancelled), context.Canceled)
	late.Reject(2)
	scripted.Allow(frame)
	wantError(t, receive(t, other), nil)

	_, err := client.Check(ctx, alice)
	wantError(t, err, context.Canceled)
	want(t, len(node.Frames()), 2)

	ctx, cancel = context.WithTimeout(background, short)
	defer cancel()
	_, err = client.Check(ctx, alice)
	wantError(t, err, context.DeadlineExceeded)
}

func TestANodeThatDoesNotReadBlocksNoCallBeyondItsTimeoutOrContext(t *testing.T) {
	// The path of t.TempDir would be too long for a socket.
	folder, err := os.MkdirTemp("", "rlnode")
	wantError(t, err, nil)
	defer os.RemoveAll(folder)
	path := folder + "/node.sock"
	listener, err := net.Listen("unix", path)
	wantError(t, err, nil)
	defer listener.Close()
	large := Request{Key: strings.Repeat("k", 60_000)}
	hasty, patient := open(t, Options{Timeout: short}, path), open(t, Options{}, path)

	var timedOut, cancelled []<-chan error
	ctx, cancel := context.WithTimeout(background, 5*short)
	defer cancel()
	for range 32 {
		timedOut = append(timedOut, inBackground(func() (Answer, error) { return hasty.Check(background, large) }))
		cancelled = append(cancelled, inBackground(func() (Answer, error) { return patient.Check(ctx, large) }))
	}
	for i := range timedOut {
		wantError(t, receive(t, timedOut[i]), nil)
		wantError(t, receive(t, cancelled[i]), context.DeadlineExceeded)
	}
}

func TestACallBeyondTheBoundIsBusy(t *testing.T) {
	node, frames := startManual(t, "unix")
	client := open(t, Options{OnSilence: Deny()}, node.Address)
	client.calls = callsMax - 1
	go client.Check(background, alice)
	defer scripted.Allow(receive(t, frames))
	_, err := client.Check(background, alice)
	wantError(t, err, ErrBusy)
	answer, _ := client.Fallback(alice)
	want(t, []any{answer.Allowed, answer.RetryAfter, answer.Silence}, []any{false, time.Second, SilenceOverloaded})
	// No flood may reach the policy of a middleware.
	client.policy = policyAllow
	answer, _, err = client.forward(background, &alice, &forward.Request{}, nil)
	want(t, []any{answer.Allowed, answer.Silence, err}, []any{false, SilenceOverloaded, nil})
}

func TestCloseWaitsForACallAndRefusesLaterOnes(t *testing.T) {
	node, frames := startManual(t, "unix")
	client := open(t, Options{}, node.Address)
	answers := make(chan Answer, 1)
	go func() {
		answer, _ := client.Check(background, alice)
		answers <- answer
	}()
	frame := receive(t, frames)
	closed := inBackground(func() (any, error) { return nil, client.Close() })
	eventually(t, "the client refuses calls", func() bool { return errors.Is(client.Batch(background, nil), ErrClosed) })
	scripted.Allow(frame)
	want(t, receive(t, answers).LimitName, "per-key")
	wantError(t, receive(t, closed), nil)
}
