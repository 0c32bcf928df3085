package rlnode

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"rlnode/internal/fakenode"
)

// answerOnce makes each check need a connection of its own.
func answerOnce(f *fakenode.Frame) {
	f.GoAway()
	fakenode.Allow(f)
}

// startTier starts three nodes, and returns them with a client that knows them under one name. Only
// its first lookup succeeds.
func startTier(
	t *testing.T, options Options, greet func(*fakenode.Hello), handle func(*fakenode.Frame),
) (nodes []*fakenode.Node, client *Client) {
	ips, port := parseIPs("127.0.0.3 127.0.0.2 127.0.0.4"), "0"
	for _, ip := range ips {
		node := fakenode.TCP{Listen: fmt.Sprint(ip, ":", port), Greet: greet}.Start(t, handle)
		nodes, port = append(nodes, node), node.Address[strings.LastIndex(node.Address, ":")+1:]
	}
	client = open(t, options, "tcp://edge.test:"+port)
	client.routes[0].dialer.resolver.lookUp = func(context.Context, string, string) (found []netip.Addr, err error) {
		if found, ips = ips, nil; found == nil {
			err = errors.New("no such host")
		}
		return found, err
	}
	return nodes, client
}

func parseIPs(text string) (ips []netip.Addr) {
	for _, field := range strings.Fields(text) {
		ips = append(ips, netip.MustParseAddr(field))
	}
	return ips
}

func TestTheAddressesTakeTurnsAndTheOneJustLeftGoesLast(t *testing.T) {
	ips := parseIPs("::1 ::2 ::3")
	want(t, inTurn(ips, netip.Addr{}, 4), parseIPs("::2 ::3 ::1"))
	want(t, inTurn(ips, ips[1], 0), parseIPs("::1 ::3 ::2"))
	want(t, inTurn(ips, ips[1], 1), parseIPs("::3 ::1 ::2"))
	want(t, inTurn(ips[:1], ips[0], 1), ips[:1])
}

func TestUDPTriesEveryAddressAndIPv4First(t *testing.T) {
	ips := parseIPs("127.0.0.1 127.0.0.2 127.0.0.3 ::1")
	var ip netip.Addr
	var mute []netip.Addr
	for i := range 2 * len(ips) {
		ip, mute = chooseForUDP(ips, mute, ip, 0)
		mute = append(mute, ip)
		want(t, ip, ips[i%len(ips)])
	}
}

func TestTheLastResultServesWhileALookupHangs(t *testing.T) {
	d := &open(t, Options{}, "tcp://edge.test:1").routes[0].dialer
	results := make(chan []netip.Addr, 1)
	d.resolver.lookUp = func(context.Context, string, string) ([]netip.Addr, error) { return <-results, nil }
	resolve := func() string { return fmt.Sprint(d.resolver.resolve(background, "edge.test")) }
	results <- parseIPs("::2 ::1 ::2")
	want(t, resolve(), "[::1 ::2] <nil>")
	want(t, resolve(), "[::1 ::2] <nil>")
	results <- parseIPs("::3")
	close(results)
	eventually(t, "the slow lookup serves", func() bool { return resolve() == "[::3] <nil>" })
}

func TestAGoawayMovesTheClientAndLosesNoReply(t *testing.T) {
	nodes, client := startTier(t, Options{}, nil, answerOnce)
	nodes[0].Stop()
	for range 6 {
		want(t, check(t, client, alice).LimitName, "fake")
	}
	for _, node := range nodes[1:] {
		want(t, []int{len(node.Hellos()), len(node.Frames())}, []int{3, 3})
		for _, hello := range node.Hellos() {
			receive(t, hello.Closed)
		}
	}
}

func TestACallWaitsForARoundThatPassesAFrozenAndAStartingNode(t *testing.T) {
	var hellos atomic.Int32
	_, client := startTier(t, Options{Timeout: short}, func(h *fakenode.Hello) {
		switch hellos.Add(1) {
		case 2:
			h.Reject(7)
		case 3:
			h.Welcome()
		}
	}, fakenode.Ignore)
	want(t, check(t, client, alice).Silence, SilenceTimedOut)
	want(t, hellos.Load(), 3)
}

func TestARoundOutlastsItsCallersAndOnlyTheFirstHasAGrace(t *testing.T) {
	hellos := make(chan *fakenode.Hello, 2)
	node := fakenode.TCP{Greet: func(h *fakenode.Hello) { hellos <- h }}.Start(t, fakenode.Allow)
	client := open(t, Options{Timeout: short}, node.Address)
	ctx, cancel := context.WithTimeout(background, short)
	defer cancel()
	started := time.Now()
	_, err := client.Check(ctx, alice)
	wantError(t, err, context.DeadlineExceeded)
	want(t, check(t, client, alice).Silence, SilenceUnreachable)
	want(t, time.Since(started) >= roundGrace, true)

	receive(t, hellos).HangUp()
	receive(t, hellos).HangUp() // The round's second attempt.
	eventually(t, "another round runs", func() bool { return check(t, client, alice).Silence != "" && len(hellos) > 0 })
	_, second := client.routes[0].dialer.open()
	want(t, second.graceEnd.IsZero(), true)
	receive(t, hellos).Welcome()
	receive(t, second.done)
	want(t, check(t, client, alice).Silence != SilenceUnreachable, true)
}

func TestCloseEndsARound(t *testing.T) {
	node := fakenode.TCP{Greet: func(*fakenode.Hello) {}}.Start(t, fakenode.Allow)
	client := open(t, Options{}, node.Address)
	client.routes[0].dialer.open()
	eventually(t, "the hello arrives", func() bool { return len(node.Hellos()) == 1 })
	client.Close()
	wantError(t, client.routes[0].dialer.lastFailure(), context.Canceled)
	receive(t, node.Hellos()[0].Closed)
}

func TestATCPLinkIsLeftOnlyAfterATimeoutAndHalfASecondOfSilence(t *testing.T) {
	conn, _ := net.Pipe()
	l := newLink(conn, networkTCP, nil)
	abandonReserve(l, 1)
	l.handleTimeout(time.Now())
	want(t, l.takesFrames(), true)
	l.register(newFrame(patience), 2)
	l.handleFrame(fakenode.EncodeReply(2, fakenode.Answer{}))

	abandonReserve(l, 3)
	l.askedAt = l.askedAt.Add(-tcpSilenceMax)
	want(t, l.takesFrames(), true)
	l.handleTimeout(time.Now())
	want(t, l.takesFrames(), false)
}

func TestALateReplyKeepsNoTCPLinkButItsGrantIsReleased(t *testing.T) {
	conn, _ := net.Pipe()
	l := newLink(conn, networkTCP, nil)
	abandonReserve(l, 1)
	abandonReserve(l, 2)
	l.handleTimeout(time.Now())
	l.askedAt = l.askedAt.Add(-tcpSilenceMax)
	want(t, l.handleFrame(fakenode.EncodeReply(1, grant)), true)
	want(t, l.takesFrames(), false)
	want(t, l.isClosed(), false)
	want(t, l.handleFrame(fakenode.EncodeReply(2, grant)), true)
	want(t, l.isClosed(), true)
}

func TestACancelledCallDoesNotCountTowardsLeavingATCPLink(t *testing.T) {
	conn, _ := net.Pipe()
	l := newLink(conn, networkTCP, nil)
	abandonReserve(l, 1)
	l.askedAt = l.askedAt.Add(-tcpSilenceMax)
	l.handleFrame(fakenode.EncodeReply(1, grant))
	abandonReserve(l, 2)
	l.handleTimeout(time.Now())
	want(t, l.takesFrames(), true)
}

func TestASessionBoundsItsQueue(t *testing.T) {
	var s session
	_, err := s.Write(make([]byte, queuedBytesMax))
	wantError(t, err, nil)
	_, err = s.Write([]byte{0})
	wantError(t, err, errQueueFull)
}
