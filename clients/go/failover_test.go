package rlnode

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	"rlnode/internal/scripted"
)

func TestLogsOnceThatAnAddressIsDownAndThatItIsUp(t *testing.T) {
	frames := 0
	node := scripted.Start(t, "unix", func(f *scripted.Frame) {
		if frames++; frames <= 3 {
			f.HangUp()
		} else {
			scripted.Allow(f)
		}
	})
	var log bytes.Buffer
	client := open(t, Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}, node.Address)
	eventually(t, "the node answers", func() bool { return check(t, client, alice).Silence == "" })
	check(t, client, alice)
	want(t, []int{strings.Count(log.String(), "is down"), strings.Count(log.String(), "is up")}, []int{1, 1})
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
