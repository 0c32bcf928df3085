//go:build !race

package rlnode

import (
	"context"
	"testing"

	"rlnode/internal/scripted"
)

const batchSize = 64

func TestACheckAllocatesNothing(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, network string) {
		// AllocsPerRun counts every goroutine, so the node must answer by itself.
		client := open(t, Options{OnSilence: Deny()}, scripted.Start(t, network, nil).Address)
		ctx, cancel := context.WithCancel(background)
		defer cancel()
		wantAllowed := func(answer Answer, err error) {
			if err != nil || !answer.Allowed {
				t.Fatal(answer, err)
			}
		}
		calls := numberedCalls(batchSize)
		for name, run := range map[string]func(){
			"a plain check": func() { wantAllowed(client.Check(ctx, alice)) },
			"a check with an attribute and a cost": func() {
				wantAllowed(client.Check(ctx, Request{
					Key:        "alice",
					Attributes: []Attribute{{Name: "plan", Value: network}},
					Costs:      []Cost{{Unit: "bytes", Amount: int64(len(network))}},
				}))
			},
			"a batch": func() {
				err := client.Batch(ctx, calls)
				wantAllowed(calls[batchSize-1].Answer, err)
			},
		} {
			for _, isPadded := range []bool{false, true} {
				client.routes[0].isPadded.Store(isPadded)
				if allocations := testing.AllocsPerRun(200, run); allocations != 0 {
					t.Errorf("%s (padded: %v) allocates %v times", name, isPadded, allocations)
				}
			}
		}
	})
}
