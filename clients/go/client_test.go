package rlnode

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"rlnode/internal/fakenode"
)

// echoKey answers with the key as the name of the limit.
func echoKey(r fakenode.Record) fakenode.Answer {
	return fakenode.Answer{Allowed: true, Name: r.Key[:min(len(r.Key), 100)]}
}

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

func TestEachOperationReachesTheNode(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, network string) {
		node := fakenode.Start(t, network, fakenode.Allow)
		client := open(t, Options{}, node.Address)
		request := Request{Key: "k", Endpoint: "e", Attributes: []Attribute{{"a", "b"}}, Costs: []Cost{{"u", 7}}}
		calls := []func(context.Context, Request) (Answer, error){client.Check, client.Peek, client.Debit, client.Refund}
		for i, call := range calls {
			answer, err := call(background, request)
			wantError(t, err, nil)
			want(t, answer.Verdict, Verdict{Allowed: true, LimitName: "fake", Reason: ReasonOK, Limit: 100, Remaining: 99})
			want(t, node.Records()[i], fakenode.Record{
				Op: byte(fakenode.Check + i), MaxWait: waitDefault, Key: "k", Endpoint: "e",
				Attributes: map[string]string{"a": "b"}, Costs: map[string]uint64{"u": 7},
			})
		}
	})
}

func TestTheTimeoutBoundsTheWaitOfTheNode(t *testing.T) {
	for timeout, wanted := range map[time.Duration][2]uint32{
		0:                    {waitDefault, waitDefault},
		short:                {10_000, waitDefault},
		4 * time.Millisecond: {2_000, 2_000},
	} {
		node, frames := startManual(t, "unix")
		client, err := New(Options{Addresses: []string{node.Address}, Timeout: timeout, Logger: quiet})
		wantError(t, err, nil)
		eventually(t, "a frame is sent", func() bool { return check(t, client, alice).Silence == SilenceTimedOut })
		frame := receive(t, frames)
		want(t, [2]uint32{frame.Bound, frame.Records[0].MaxWait}, wanted)
		client.Close()
	}
}

func TestConcurrentCallsGetTheirOwnRepliesInAnyOrder(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, network string) {
		node, frames := startManual(t, network)
		client := open(t, Options{}, node.Address)
		var results []<-chan error
		for i := range 64 {
			results = append(results, inBackground(func() (Answer, error) {
				answer, err := client.Check(background, Request{Key: strconv.Itoa(i)})
				if answer.LimitName != strconv.Itoa(i) {
					err = errors.New("the answer of another call")
				}
				return answer, err
			}))
		}
		for range results {
			receive(t, frames)
		}
		for i := range results {
			node.Frames()[len(results)-1-i].ReplyEach(echoKey)
		}
		for _, result := range results {
			wantError(t, receive(t, result), nil)
		}
	})
}

func TestASilentNodeGetsACheckOnceAndThePolicyAnswers(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, network string) {
		for policy, allowed := range map[Policy][2]bool{
			Allow():                    {true, true},
			Deny():                     {false, false},
			CountLocally(1, time.Hour): {true, false},
		} {
			node := fakenode.Start(t, network, fakenode.Ignore)
			client := open(t, Options{Timeout: short, OnSilence: policy}, node.Address)
			for _, allowed := range allowed {
				answer := check(t, client, alice)
				want(t, []any{answer.Allowed, answer.Silence}, []any{allowed, SilenceTimedOut})
			}
			eventually(t, "both checks arrive", func() bool { return len(node.Frames()) == 2 })
			_, err := client.Check(background, Request{})
			wantError(t, err, ErrInvalid)
		}
	})
}

func TestAnAnswerNamesTheCauseOfTheSilence(t *testing.T) {
	for name, test := range map[string]struct {
		handle func(*fakenode.Frame)
		cause  Silence
	}{
		"starting":        {func(f *fakenode.Frame) { f.Reply(fakenode.Answer{Status: 8}) }, SilenceStarting},
		"overloaded":      {func(f *fakenode.Frame) { f.Reject(7) }, SilenceOverloaded},
		"hang-up":         {func(f *fakenode.Frame) { f.HangUp() }, SilenceLost},
		"surplus record":  {func(f *fakenode.Frame) { f.Reply(fakenode.Answer{}, fakenode.Answer{}) }, SilenceGarbled},
		"lost boundaries": {func(f *fakenode.Frame) { f.Send(make([]byte, 20)) }, SilenceGarbled},
	} {
		t.Run(name, func(t *testing.T) {
			node := fakenode.Start(t, "unix", test.handle)
			want(t, check(t, open(t, Options{}, node.Address), alice).Silence, test.cause)
			want(t, len(node.Frames()), 1)
		})
	}
}

func TestARejectionIsAnError(t *testing.T) {
	for _, handle := range []func(*fakenode.Frame){
		func(f *fakenode.Frame) { f.Reject(2) },
		func(f *fakenode.Frame) { f.Reject(6) },
		func(f *fakenode.Frame) { f.Reply(fakenode.Answer{Status: 9}) },
		func(f *fakenode.Frame) { f.Reply(fakenode.Answer{Status: 200}) },
	} {
		_, err := open(t, Options{}, fakenode.Start(t, "udp", handle).Address).Check(background, alice)
		wantError(t, err, ErrRejected)
	}
}

func TestPadsOnceANodeHasAskedForIt(t *testing.T) {
	node := fakenode.Start(t, "udp", func(f *fakenode.Frame) {
		if f.Size < 213 {
			f.Reject(6)
		} else {
			fakenode.Allow(f)
		}
	})
	client := open(t, Options{}, node.Address)
	want(t, check(t, client, alice).LimitName+check(t, client, alice).LimitName, "fakefake")
	want(t, len(node.Frames()), 3)
}

func TestIgnoresStrayDatagrams(t *testing.T) {
	node := fakenode.Start(t, "udp", func(f *fakenode.Frame) {
		f.Send(nil)
		f.Send([]byte("short"))
		f.Send(fakenode.EncodeReply(f.ID+1, fakenode.Answer{Name: "stray"}))
		f.Send(fakenode.EncodeNotice(f.ID, 1000))
		fakenode.Allow(f)
	})
	want(t, check(t, open(t, Options{}, node.Address), alice).LimitName, "fake")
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
	fakenode.Allow(frame)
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
	path := fakenode.SocketPath(t, "unix")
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
	defer fakenode.Allow(receive(t, frames))
	_, err := client.Check(background, alice)
	wantError(t, err, ErrBusy)
	answer, _ := client.Fallback(alice)
	want(t, []any{answer.Allowed, answer.RetryAfter, answer.Silence}, []any{false, time.Second, SilenceOverloaded})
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
	fakenode.Allow(frame)
	want(t, receive(t, answers).LimitName, "fake")
	wantError(t, receive(t, closed), nil)
}
