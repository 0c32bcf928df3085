package rlnode

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	"rlnode/internal/fakenode"
)

func answeringAs(name string) func(*fakenode.Frame) {
	return func(f *fakenode.Frame) {
		f.ReplyEach(func(fakenode.Record) fakenode.Answer { return fakenode.Answer{Allowed: true, Name: name} })
	}
}

// afterProbe answers the peek that tests an address, and passes other frames on.
func afterProbe(handle func(*fakenode.Frame)) func(*fakenode.Frame) {
	return func(f *fakenode.Frame) {
		if f.Records[0].Op == fakenode.Peek {
			fakenode.Allow(f)
		} else {
			handle(f)
		}
	}
}

func operations(node *fakenode.Node) (ops []byte) {
	for _, record := range node.Records() {
		ops = append(ops, record.Op)
	}
	return ops
}

func TestAListFailsOverAndBack(t *testing.T) {
	path := fakenode.SocketPath(t, "unix")
	second := fakenode.Start(t, "udp", answeringAs("second"))
	var log bytes.Buffer
	client := open(t, Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}, path, second.Address)
	want(t, check(t, client, alice).LimitName+check(t, client, alice).LimitName, "secondsecond")
	want(t, operations(second), []byte{fakenode.Peek, fakenode.Check, fakenode.Check})

	fakenode.StartAt(t, "unix", path, answeringAs("first"))
	eventually(t, "the first node answers", func() bool { return check(t, client, alice).LimitName == "first" })
	want(t, []int{strings.Count(log.String(), "is down"), strings.Count(log.String(), "is up")}, []int{1, 1})
}

func TestOnlyAFrameThatWasNotSpentMovesOn(t *testing.T) {
	second := fakenode.Start(t, "unix", answeringAs("second"))
	overloaded := fakenode.Start(t, "unix", afterProbe(func(f *fakenode.Frame) { f.Reject(7) }))
	want(t, check(t, open(t, Options{}, overloaded.Address, second.Address), alice).LimitName, "second")

	unused := fakenode.Start(t, "unix", fakenode.Allow)
	dying := fakenode.Start(t, "unix", afterProbe(func(f *fakenode.Frame) { f.HangUp() }))
	want(t, check(t, open(t, Options{}, dying.Address, unused.Address), alice).Silence, SilenceLost)
	want(t, len(unused.Frames()), 0)
}

func TestASilentListGetsOnlyPeeks(t *testing.T) {
	node := fakenode.Start(t, "unix", fakenode.Ignore)
	client := open(t, Options{Timeout: short}, node.Address, node.Address)
	want(t, check(t, client, alice).Silence, SilenceUnreachable)
	eventually(t, "both peeks arrive", func() bool { return len(node.Frames()) == 2 })
	want(t, operations(node), []byte{fakenode.Peek, fakenode.Peek})
}

func TestReconnectsAfterARestart(t *testing.T) {
	for _, network := range []string{"unix", "unixpacket"} {
		node := fakenode.Start(t, network, fakenode.Allow)
		client := open(t, Options{}, node.Address)
		check(t, client, alice)
		node.Stop()
		fakenode.StartAt(t, network, node.Address, answeringAs("new"))
		want(t, check(t, client, alice).LimitName, "new")
	}
}

func TestTheBackoffGrowsToItsBoundAndEndsWithAnAnswer(t *testing.T) {
	var h health
	for failures := 1; failures < 100; failures++ {
		want(t, h.handleSilence(h.currentEpoch(), epoch, true), failures == 1)
		ceiling := min(backoffMin<<min(failures, 20), backoffMax)
		want(t, h.skips(epoch.Add(backoffMin-1), false), true)
		want(t, h.skips(epoch.Add(ceiling), false), false)
	}
	want(t, h.handleAnswer(), true)
	want(t, h.skips(epoch, false), false)
}

func TestFramesThatFailTogetherCountOnce(t *testing.T) {
	var h health
	h.handleAnswer()
	sentIn := h.currentEpoch()
	h.handleSilence(sentIn, epoch, true)
	h.handleSilence(sentIn, epoch, true)
	want(t, []bool{h.isUp(), h.skips(epoch, false)}, []bool{false, false})
}

func TestCallsSkipAnAddressUnderTestOnlyIfAnotherIsUp(t *testing.T) {
	var h health
	h.setTestedUntil(epoch.Add(time.Second))
	want(t, []bool{h.skips(epoch, true), h.skips(epoch, false)}, []bool{true, false})
}
