package rlnode

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"rlnode/internal/fakenode"
)

// idleLink returns a link without a reader, so the test hands in its frames.
func idleLink(t *testing.T) *link {
	conn, peer := net.Pipe()
	t.Cleanup(func() { peer.Close() })
	return newLink(conn, networkStream, nil)
}

func abandonReserve(l *link, id uint64) {
	f := newFrame(patience)
	f.setReserve(&alice, &ReserveOptions{}, 0)
	l.register(f, id)
	l.abandon(id)
}

func TestANoticeExtendsTheTimeout(t *testing.T) {
	l, f := idleLink(t), newFrame(patience)
	l.register(f, 1)
	l.handleFrame(fakenode.EncodeNotice(1, 50_000))
	started := time.Now()
	silence, _ := l.await(background, f, 1, started)
	want(t, silence, SilenceTimedOut)
	want(t, time.Since(started) >= 50*time.Millisecond, true)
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
	want(t, l.handleFrame(fakenode.EncodeNotice(1, 1)), false)
	want(t, l.handleFrame(fakenode.EncodeReply(1, fakenode.Answer{})), true)
	want(t, l.isClosed(), true)
}

func TestALinkForgetsItsOldestAbandonedReserve(t *testing.T) {
	l := idleLink(t)
	for id := range uint64(abandonedMax + 1) {
		abandonReserve(l, id)
	}
	want(t, l.handleFrame(fakenode.EncodeReply(0, fakenode.Answer{})), false)
	want(t, l.handleFrame(fakenode.EncodeReply(1, fakenode.Answer{})), true)
}

func TestADialerClosesItsOldestLink(t *testing.T) {
	d := &open(t, Options{}, fakenode.Start(t, "udp", fakenode.Ignore).Address).routes[0].dialer
	var links []*link
	for range linksMax + 1 {
		l, _ := d.open()
		abandonReserve(l, 1)
		l.retire()
		links = append(links, l)
	}
	want(t, []bool{links[0].isClosed(), links[1].isClosed()}, []bool{true, false})
}

// openNamed returns a client that finds a node under a host name.
func openNamed(
	t *testing.T, options Options, node *fakenode.Node, lookUp func(context.Context) ([]netip.Addr, error),
) *Client {
	_, port, _ := net.SplitHostPort(node.Address)
	client := open(t, options, "edge.test:"+port)
	client.routes[0].dialer.resolver.lookUp = func(ctx context.Context, _, _ string) ([]netip.Addr, error) {
		return lookUp(ctx)
	}
	return client
}

func TestRepeatsAFailedLookupAndPadsForANamedHost(t *testing.T) {
	node := fakenode.Start(t, "udp", fakenode.Allow)
	var lookups atomic.Int32
	client := openNamed(t, Options{}, node, func(context.Context) ([]netip.Addr, error) {
		if lookups.Add(1) == 1 {
			return nil, errors.New("no such host")
		}
		return []netip.Addr{netip.IPv6Loopback(), netip.MustParseAddr("::ffff:127.0.0.1")}, nil
	})
	want(t, check(t, client, alice).Silence, SilenceUnreachable)
	eventually(t, "the node answers", func() bool { return check(t, client, alice).Silence == "" })
	want(t, node.Frames()[0].Size, 213)
	want(t, lookups.Load(), 2)
}

func TestALookupThatHangsBlocksNeitherACallNorClose(t *testing.T) {
	node := fakenode.Start(t, "udp", fakenode.Allow)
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
