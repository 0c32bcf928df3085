package rlnode

import (
	"context"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"rlnode/internal/forward"
	"rlnode/internal/scripted"
)

// openAtFrozenNode returns a client with the default time-out that has made its first call.
func openAtFrozenNode(t *testing.T) *Client {
	node := scripted.Start(t, "unix", scripted.Ignore)
	client, err := New(Options{Addresses: []string{node.Address}, Logger: quiet})
	wantError(t, err, nil)
	t.Cleanup(func() { client.Close() })
	_, err = client.Peek(background, Request{Key: "first"})
	wantError(t, err, nil)
	return client
}

func TestCallsWithShortDeadlinesFindAnOutage(t *testing.T) {
	client := openAtFrozenNode(t)
	eventually(t, "the policy answers", func() bool {
		ctx, cancel := context.WithTimeout(background, 100*time.Millisecond)
		defer cancel()
		answer, _ := client.Check(ctx, alice)
		return answer.Allowed
	})
}

// softDeadline reports a deadline but never ends, so a stalled test cannot miss it.
type softDeadline struct{ context.Context }

func (softDeadline) Deadline() (time.Time, bool) { return time.Now().Add(40 * time.Millisecond), true }

func TestPatienceEndsBeforeTheDeadlineAndProbesGoOn(t *testing.T) {
	client := openAtFrozenNode(t)
	isOutage := func() bool {
		_, isOutage := client.liveness.state()
		return isOutage
	}
	answer, err := client.Check(softDeadline{background}, alice)
	want(t, []any{answer.Allowed, err, isOutage()}, []any{true, nil, false})
	eventually(t, "the outage begins", isOutage)
}

func TestALoadedClientRepeatsAForwardedRequestAsAPeek(t *testing.T) {
	node := scripted.Start(t, "unix", func(f *scripted.Frame) {
		if first := f.Records[0]; first.Op == "forward" && first.Mode == modeCheck {
			f.HangUp()
		} else {
			scripted.Allow(f)
		}
	})
	client := openBusy(t, Options{}, node)
	for range loadedCallsMin {
		client.places <- struct{}{}
	}
	r := Request{Key: "k", Endpoint: "e", Attributes: []Attribute{{"a", "b"}}, Costs: []Cost{{"bytes", 7}}}
	answer, _, err := client.forward(background, &r, &forward.Request{}, new(forward.Reply))
	last := node.Records()[len(node.Records())-1]
	want(t, []any{answer.Silence, err, int(last.Mode)}, []any{Silence(""), nil, modePeek})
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
		// The rules for overload spare a client's first call.
		check(t, client, alice)
		for range 5 {
			want(t, check(t, client, alice).Allowed, false)
		}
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
