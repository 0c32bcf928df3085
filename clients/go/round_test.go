package rlnode

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"rlnode/internal/scripted"
)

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

func TestTheLastResultServesWhileALookupHangsOrFails(t *testing.T) {
	d := &open(t, Options{}, "tcp://edge.test:1").routes[0].dialer
	results := make(chan []netip.Addr, 1)
	d.resolver.lookUp = func(context.Context, string, string) ([]netip.Addr, error) {
		if ips, ok := <-results; ok {
			return ips, nil
		}
		return nil, errors.New("no such host")
	}
	resolve := func() string { return fmt.Sprint(d.resolver.resolve(background, "edge.test")) }
	results <- parseIPs("::2 ::1 ::2")
	want(t, resolve(), "[::1 ::2] <nil>")
	want(t, resolve(), "[::1 ::2] <nil>")
	results <- parseIPs("::3")
	close(results)
	eventually(t, "the slow lookup serves", func() bool { return resolve() == "[::3] <nil>" })
	want(t, resolve(), "[::3] <nil>")
}

func TestCloseEndsARoundButAContextDoesNot(t *testing.T) {
	ctx, cancel := context.WithCancel(background)
	node := scripted.StartGreeting(t, func(*scripted.Frame) { cancel() })
	client := open(t, Options{}, node.Address)
	_, err := client.Check(ctx, alice)
	wantError(t, err, context.Canceled)
	wantError(t, client.routes[0].dialer.lastFailure(), nil)
	client.Close()
	wantError(t, client.routes[0].dialer.lastFailure(), context.Canceled)
	eventually(t, "the connection ends", func() bool { return node.Closes.Load() == 1 })
}

func TestATCPLinkIsLeftOnlyAfterATimeoutAndHalfASecondOfSilence(t *testing.T) {
	conn, _ := net.Pipe()
	l := newLink(conn, networkTCP, nil)
	abandonReserve(l, 1)
	l.handleTimeout(time.Now())
	want(t, l.takesFrames(), true)
	l.register(newFrame(patience), 2)
	l.handleFrame(grantFrame(t, 2))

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
	want(t, l.handleFrame(grantFrame(t, 1)), true)
	want(t, l.takesFrames(), false)
	want(t, l.isClosed(), false)
	want(t, l.handleFrame(grantFrame(t, 2)), true)
	want(t, l.isClosed(), true)
}

func TestACancelledCallDoesNotCountTowardsLeavingATCPLink(t *testing.T) {
	conn, _ := net.Pipe()
	l := newLink(conn, networkTCP, nil)
	abandonReserve(l, 1)
	l.askedAt = l.askedAt.Add(-tcpSilenceMax)
	l.handleFrame(grantFrame(t, 1))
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
