package rlnode

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"reflect"
	"testing"
	"time"

	"rlnode/internal/scripted"
)

// No test depends on the speed of the machine. A test that expects a reply waits for patience, and
// one that waits for short gets no reply at all.
const (
	patience = time.Minute
	short    = 20 * time.Millisecond
)

var (
	background = context.Background()
	alice      = Request{Key: "alice", Endpoint: "GET /"}
	quiet      = slog.New(slog.NewTextHandler(io.Discard, nil))
)

// open returns a client that is patient and quiet, unless the options say otherwise.
func open(t testing.TB, options Options, addresses ...string) *Client {
	t.Helper()
	options.Addresses = addresses
	options.Timeout = cmp.Or(options.Timeout, patience)
	options.Logger = cmp.Or(options.Logger, quiet)
	client, err := New(options)
	wantError(t, err, nil)
	t.Cleanup(func() { client.Close() })
	return client
}

func onEachNetwork(t *testing.T, test func(t *testing.T, network string)) {
	for _, network := range []string{"udp", "unix", "seqpacket", "tcp"} {
		t.Run(network, func(t *testing.T) { test(t, network) })
	}
}

// startManual starts a node that leaves its frames to the test.
func startManual(t *testing.T, network string) (*scripted.Node, <-chan *scripted.Frame) {
	frames := make(chan *scripted.Frame, 2*fixedPlaces)
	return scripted.Start(t, network, func(f *scripted.Frame) { frames <- f }), frames
}

// inBackground runs a call, and returns a channel for its error.
func inBackground[T any](call func() (T, error)) <-chan error {
	result := make(chan error, 1)
	go func() {
		_, err := call()
		result <- err
	}()
	return result
}

func check(t testing.TB, client *Client, request Request) Answer {
	t.Helper()
	answer, err := client.Check(background, request)
	wantError(t, err, nil)
	return answer
}

func receive[T any](t *testing.T, from <-chan T) T {
	t.Helper()
	select {
	case value := <-from:
		return value
	case <-time.After(patience):
		t.Fatal("nothing has arrived")
		panic("unreachable")
	}
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !holds(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain until %s", what)
		}
	}
}

func want[T any](t testing.TB, got, wanted T) {
	t.Helper()
	if !reflect.DeepEqual(got, wanted) {
		t.Fatalf("got  %+v\nwant %+v", got, wanted)
	}
}

func wantError(t testing.TB, err, wanted error) {
	t.Helper()
	if !errors.Is(err, wanted) {
		t.Fatalf("got the error %v, want %v", err, wanted)
	}
}
