package rlnode

import (
	"context"
	"strconv"
	"testing"

	"rlnode/internal/scripted"
)

func numberedCalls(count int) []Call {
	calls := make([]Call, count)
	for i := range calls {
		calls[i].Request.Key = strconv.Itoa(i)
	}
	return calls
}

func TestACancelledBatchKeepsTheAnswersThatItHas(t *testing.T) {
	ctx, cancel := context.WithCancel(background)
	node := scripted.Start(t, "unix", func(f *scripted.Frame) {
		if len(f.Records) == recordsMax {
			scripted.Allow(f)
		} else {
			cancel()
		}
	})
	calls := numberedCalls(257)
	wantError(t, open(t, Options{}, node.Address).Batch(ctx, calls), context.Canceled)
	wantError(t, calls[255].Err, nil)
	wantError(t, calls[256].Err, context.Canceled)
}

func TestABatchReplacesTheErrorOfAReusedCall(t *testing.T) {
	calls := []Call{{Request: alice, Err: ErrBusy}}
	wantError(t, open(t, Options{}, scripted.Start(t, "unix", nil).Address).Batch(background, calls), nil)
	wantError(t, calls[0].Err, nil)
}
