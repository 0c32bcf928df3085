package rlnode

import (
	"context"
	"strconv"
	"strings"
	"testing"

	"rlnode/internal/fakenode"
)

func numberedCalls(count int) []Call {
	calls := make([]Call, count)
	for i := range calls {
		calls[i].Request.Key = strconv.Itoa(i)
	}
	return calls
}

func recordCounts(node *fakenode.Node) (counts []int) {
	for _, frame := range node.Frames() {
		counts = append(counts, len(frame.Records))
	}
	return counts
}

func TestABatchKeepsItsOrderAroundInvalidCalls(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, network string) {
		node := fakenode.Start(t, network, func(f *fakenode.Frame) { f.ReplyEach(echoKey) })
		calls := numberedCalls(600)
		calls[300].Request.Key = ""
		calls[301].Err = ErrBusy
		wantError(t, open(t, Options{}, node.Address).Batch(background, calls), nil)
		for i, call := range calls {
			want(t, call.Answer.LimitName, call.Request.Key)
			want(t, call.Err != nil, i == 300)
		}
		want(t, recordCounts(node), []int{256, 256, 87})
	})
}

func TestABatchSplitsAtTheSizeOfAFrame(t *testing.T) {
	node := fakenode.Start(t, "unix", fakenode.Allow)
	calls := numberedCalls(4)
	for i, size := range []int{30_000, 30_000, 30_000, 65_473} {
		calls[i].Request.Key = strings.Repeat("k", size)
	}
	wantError(t, open(t, Options{}, node.Address).Batch(background, calls), nil)
	want(t, recordCounts(node), []int{2, 1, 1})
}

func TestABatchStopsAskingAfterASilence(t *testing.T) {
	node := fakenode.Start(t, "unix", func(f *fakenode.Frame) { f.HangUp() })
	calls := numberedCalls(600)
	wantError(t, open(t, Options{}, node.Address).Batch(background, calls), nil)
	want(t, calls[255].Answer.Silence, SilenceLost)
	want(t, calls[256].Answer.Silence, SilenceNotAsked)
	want(t, calls[599].Answer.Silence, SilenceNotAsked)
	want(t, recordCounts(node), []int{256})
}

func TestARejectionAffectsOnlyItsCallsOfABatch(t *testing.T) {
	node := fakenode.Start(t, "unix", func(f *fakenode.Frame) {
		if len(f.Records) == recordsMax {
			f.Reject(1)
		} else {
			f.Reply(fakenode.Answer{Status: 8}, fakenode.Answer{Status: 9}, fakenode.Answer{Name: "fake"})
		}
	})
	calls := numberedCalls(259)
	wantError(t, open(t, Options{}, node.Address).Batch(background, calls), nil)
	wantError(t, calls[255].Err, ErrRejected)
	want(t, calls[256].Answer.Silence, SilenceStarting)
	wantError(t, calls[257].Err, ErrRejected)
	want(t, calls[258].Answer.LimitName, "fake")
}

func TestACancelledBatchKeepsTheAnswersThatItHas(t *testing.T) {
	ctx, cancel := context.WithCancel(background)
	node := fakenode.Start(t, "unix", func(f *fakenode.Frame) {
		if len(f.Records) == recordsMax {
			fakenode.Allow(f)
		} else {
			cancel()
		}
	})
	calls := numberedCalls(257)
	wantError(t, open(t, Options{}, node.Address).Batch(ctx, calls), context.Canceled)
	wantError(t, calls[255].Err, nil)
	wantError(t, calls[256].Err, context.Canceled)
}
