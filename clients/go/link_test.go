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

	"rlnode/internal/scripted"
)

// idleLink returns a link without a reader, so the test hands in its frames.
func idleLink(t *testing.T) *link {
	conn, peer := net.Pipe()
	t.Cleanup(func() { peer.Close() })
	return newLink(conn, networkStream, nil)
}

// withID returns a frame of the test vectors, with another id.
func withID(t *testing.T, file string, id uint64) []byte {
	return patched(loadFrame(t, file), 8, string(le.AppendUint64(nil, id)))
}

func grantFrame(t *testing.T, id uint64) []byte {
	return withID(t, "reservation_reply_allowed.hex", id)
}

func abandonReserve(l *link, id uint64) {
	f := newFrame(patience)
	f.setReserve(&alice, &ReserveOptions{}, 0)
	l.register(f, id)
	l.abandon(id)
}

func TestAStalledProcessGivesTheLinkTimeToRead(t *testing.T) {
	l, f := idleLink(t), newFrame(patience)
	l.register(f, 1)
	started := time.Now()
	silence, _ := l.await(background, f, 1, started.Add(-time.Second))
	want(t, silence, SilenceTimedOut)
	want(t, time.Since(started) >= stallGrace, true)
}

func TestASecondOfSilenceRetiresALinkUntilItsLateGrantArrives(t *testing.T) {
	l := idleLink(t)
	abandonReserve(l, 1)
	l.handleTimeout(epoch)
	l.handleTimeout(epoch.Add(silenceMax - 1))
	want(t, l.takesFrames(), true)
	l.handleTimeout(epoch.Add(silenceMax))
	want(t, []bool{l.takesFrames(), l.isClosed()}, []bool{false, false})
	want(t, l.handleFrame(withID(t, "notice.hex", 1)), false)
	want(t, l.handleFrame(grantFrame(t, 1)), true)
	want(t, l.isClosed(), true)
}

func TestALinkForgetsItsOldestAbandonedReserve(t *testing.T) {
	l := idleLink(t)
	for id := range uint64(abandonedMax + 1) {
		abandonReserve(l, id)
	}
	want(t, l.handleFrame(grantFrame(t, 0)), false)
	want(t, l.handleFrame(grantFrame(t, 1)), true)
}

func TestADialerClosesItsOldestLink(t *testing.T) {
	d := &open(t, Options{}, scripted.Start(t, "udp", scripted.Ignore).Address).routes[0].dialer
	var links []*link
	for range linksMax + 1 {
		l, _ := d.open()
		abandonReserve(l, 1)
		l.retire()
		links = append(links, l)
	}
	want(t, []bool{links[0].isClosed(), links[1].isClosed()}, []bool{true, false})
}

func udpAddress(node *scripted.Node) netip.AddrPort {
	return netip.MustParseAddrPort(strings.TrimPrefix(node.Address, "udp://"))
}

// openNamed returns a client that finds a node under a host name.
func openNamed(
	t *testing.T, options Options, node *scripted.Node, lookUp func(context.Context) ([]netip.Addr, error),
) *Client {
	client := open(t, options, fmt.Sprint("edge.test:", udpAddress(node).Port()))
	client.routes[0].dialer.resolver.lookUp = func(ctx context.Context, _, _ string) ([]netip.Addr, error) {
		return lookUp(ctx)
	}
	return client
}

func TestRepeatsAFailedLookupAndPadsForANamedHost(t *testing.T) {
	node := scripted.Start(t, "udp", scripted.Allow)
	var lookups atomic.Int32
	client := openNamed(t, Options{}, node, func(context.Context) ([]netip.Addr, error) {
		if lookups.Add(1) == 1 {
			return nil, errors.New("no such host")
		}
		return []netip.Addr{netip.IPv6Loopback(), netip.AddrFrom16(udpAddress(node).Addr().As16())}, nil
	})
	want(t, check(t, client, alice).Silence, SilenceUnreachable)
	eventually(t, "the node answers", func() bool { return check(t, client, alice).Silence == "" })
	want(t, node.Frames()[0].Size, 213)
	want(t, lookups.Load(), 2)
}

func TestALookupThatHangsBlocksNeitherACallNorClose(t *testing.T) {
	node := scripted.Start(t, "udp", scripted.Allow)
	ended := make(chan error, 1)
	client := openNamed(t, Options{Timeout: short}, node, func(ctx context.Context) ([]netip.Addr, error) {
		<-ctx.Done()
		ended <- ctx.Err()
		return nil, ctx.Err()
	})
	want(t, check(t, client, alice).Silence, SilenceUnreachable)
	client.Close()
	want(t, len(ended), 1)
}
