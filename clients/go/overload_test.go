package rlnode

import (
	"context"
	"net"
	"net/netip"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"rlnode/internal/fakenode"
)

// startDefault returns a client with the default time-out that has made its first call.
func startDefault(t *testing.T, handle func(*fakenode.Frame)) (*fakenode.Node, *Client) {
	node := fakenode.Start(t, "unix", handle)
	client, err := New(Options{Addresses: []string{node.Address}, Logger: quiet})
	wantError(t, err, nil)
	t.Cleanup(func() { client.Close() })
	_, err = client.Peek(background, Request{Key: "first"})
	wantError(t, err, nil)
	return node, client
}

func TestABurstWaitsForItsTurn(t *testing.T) {
	_, client := startDefault(t, func(f *fakenode.Frame) {
		time.AfterFunc(25*time.Millisecond, func() { fakenode.Allow(f) })
	})
	silences := make(chan Silence)
	for range 3000 {
		go func() {
			answer, _ := client.Check(background, alice)
			silences <- answer.Silence
		}()
	}
	for range 3000 {
		want(t, receive(t, silences), "")
	}
}

func TestUnderLoadAPeekDecidesALostCheckAndALostDebitIsDenied(t *testing.T) {
	var spends atomic.Int32
	_, client := startDefault(t, func(f *fakenode.Frame) {
		if f.Records[0].Op == fakenode.Peek {
			fakenode.Allow(f)
		} else {
			spends.Add(1)
		}
	})
	for range loadedCallsMin {
		client.places <- struct{}{}
	}
	want(t, check(t, client, alice).Silence, "")
	debited, err := client.Debit(background, alice)
	want(t, []any{debited.Allowed, debited.Silence, err}, []any{false, SilenceTimedOut, nil})
	want(t, spends.Load(), 2)
}

func TestANodeThatIsAlwaysSlowIsLeftToThePolicy(t *testing.T) {
	_, client := startDefault(t, func(f *fakenode.Frame) {
		time.AfterFunc(200*time.Millisecond, func() { fakenode.Allow(f) })
	})
	eventually(t, "the policy answers", func() bool {
		answer := check(t, client, alice)
		return answer.Allowed && answer.Silence != ""
	})
}

func TestCallsWithShortDeadlinesFindAnOutage(t *testing.T) {
	_, client := startDefault(t, func(*fakenode.Frame) {})
	eventually(t, "the policy answers", func() bool {
		ctx, cancel := context.WithTimeout(background, 100*time.Millisecond)
		defer cancel()
		answer, _ := client.Check(ctx, alice)
		return answer.Allowed
	})
}

func TestWithoutLoadThePolicyDecidesALostCall(t *testing.T) {
	_, client := startDefault(t, func(f *fakenode.Frame) {
		if f.Records[0].Op == fakenode.Peek {
			fakenode.Allow(f)
		}
	})
	want(t, check(t, client, alice).Silence, SilenceTimedOut)
	debited, err := client.Debit(background, alice)
	want(t, []any{debited.Allowed, debited.Silence, err}, []any{true, SilenceTimedOut, nil})
}

// softDeadline reports a deadline but never ends, so a stalled test cannot miss it.
type softDeadline struct{ context.Context }

func (softDeadline) Deadline() (time.Time, bool) { return time.Now().Add(40 * time.Millisecond), true }

func TestPatienceEndsBeforeTheDeadlineAndProbesGoOn(t *testing.T) {
	_, client := startDefault(t, func(*fakenode.Frame) {})
	isOutage := func() bool {
		_, isOutage := client.liveness.state()
		return isOutage
	}
	answer, err := client.Check(softDeadline{background}, alice)
	want(t, []any{answer.Allowed, err, isOutage()}, []any{true, nil, false})
	eventually(t, "the outage begins", isOutage)
}

func TestProbesEndAnOutage(t *testing.T) {
	var isThawed, wasProbed atomic.Bool
	// After the freeze it answers nothing until it is probed, like a node beyond the time-out.
	_, client := startDefault(t, func(f *fakenode.Frame) {
		if isThawed.Load() && f.Records[0].Op == fakenode.Peek {
			wasProbed.Store(true)
		}
		if wasProbed.Load() {
			fakenode.Allow(f)
		}
	})
	check(t, client, alice)
	isThawed.Store(true)
	eventually(t, "the node answers", func() bool { return check(t, client, alice).Silence == "" })
}

func TestALookupWithoutADescriptorIsAShortage(t *testing.T) {
	for _, address := range []string{"udp://node.test:7400", "tcp://node.test:7400"} {
		client, err := New(Options{Addresses: []string{address}, Logger: quiet})
		wantError(t, err, nil)
		t.Cleanup(func() { client.Close() })
		d := &client.routes[0].dialer
		d.tryDescriptor = func() error { return syscall.EMFILE }
		d.resolver.lookUp = func(context.Context, string, string) ([]netip.Addr, error) {
			return nil, &net.DNSError{IsNotFound: true}
		}
		eventually(t, "a check is denied", func() bool { return !check(t, client, alice).Allowed })
	}
}

func TestOnlyUnansweredProbesMakeAnOutage(t *testing.T) {
	var l liveness
	now, probes := time.Unix(0, 0), 0
	for isOutage := false; !isOutage; _, isOutage = l.state() {
		want(t, []bool{l.pollProbes(now), l.pollProbes(now.Add(time.Hour))}, []bool{true, false})
		l.handleProbe(now, now.Add(time.Hour), SilenceUnreachable)
		l.endProbes()
		now = now.Add(time.Hour)
		probes++
	}
	want(t, probes, probesMax)
	for silence, wanted := range map[Silence]bool{SilenceOverloaded: false, SilenceUnreachable: true, SilenceStarting: true} {
		l.handleSignOfLife("")
		l.handleProbe(now, now, silence)
		_, isOutage := l.state()
		want(t, isOutage, wanted)
	}
}
