package rlnode

import (
	"context"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"rlnode/internal/forward"
	"rlnode/internal/scripted"
)

func nameAfterKey(f *scripted.Frame) {
	f.ReplyEach(func(record scripted.Record) scripted.Answer {
		return scripted.Answer{Allowed: true, Name: record.Key}
	})
}

// openBusy returns a client that has made a call, and has enough others in progress to share. On one
// processor, the goroutines that a test starts are all ready together.
func openBusy(t *testing.T, options Options, node *scripted.Node) *Client {
	processors := runtime.GOMAXPROCS(1)
	t.Cleanup(func() { runtime.GOMAXPROCS(processors) })
	options.Addresses, options.Logger = []string{node.Address}, quiet
	client, err := New(options)
	wantError(t, err, nil)
	t.Cleanup(func() { client.Close() })
	// Unlike a fixed time-out, this one leaves sharing on.
	client.timeout = patience
	client.wasCalled.Store(true)
	for range sharingCallsMin {
		client.places <- struct{}{}
	}
	return client
}

// largestFrame makes calls at once, and returns the most records that one of their frames had.
func largestFrame(t *testing.T, node *scripted.Node, call func(Request) (Answer, error)) (records int) {
	earlier := len(node.Frames())
	var calls sync.WaitGroup
	for i := range 200 {
		calls.Add(1)
		go func() {
			defer calls.Done()
			key := strconv.Itoa(i)
			if answer, err := call(Request{Key: key}); err != nil || answer.LimitName != key {
				t.Errorf("the call for %s got %+v, %v", key, answer, err)
			}
		}()
	}
	calls.Wait()
	for _, frame := range node.Frames()[earlier:] {
		records = max(records, len(frame.Records))
	}
	return records
}

func checksOf(ctx context.Context, client *Client) func(Request) (Answer, error) {
	return func(request Request) (Answer, error) { return client.Check(ctx, request) }
}

func TestChecksThatAreReadyTogetherShareAFrame(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, network string) {
		node := scripted.Start(t, network, nameAfterKey)
		client := openBusy(t, Options{}, node)
		want(t, largestFrame(t, node, checksOf(background, client)), sharedRecordsMax)
		want(t, len(node.Records()), 200)
	})
}

func TestForwardedRequestsShareAFrameUnlessTheyReserveOrArePadded(t *testing.T) {
	node := scripted.Start(t, "unix", nameAfterKey)
	client := openBusy(t, Options{}, node)
	var q forward.Request
	call := func(r Request) (Answer, error) {
		answer, _, err := client.forward(background, &r, &q, new(forward.Reply))
		return answer, err
	}
	want(t, largestFrame(t, node, call), sharedRecordsMax)
	q.Reserves = true
	want(t, largestFrame(t, node, call), 1)
	q.Reserves = false
	client.routes[0].isPadded.Store(true)
	want(t, largestFrame(t, node, call), 1)
	want(t, node.Frames()[len(node.Frames())-1].Size > forwardedRoomBytes, true)
}

func TestASharedFrameFitsItsTransport(t *testing.T) {
	node := scripted.Start(t, "unix", nameAfterKey)
	client := openBusy(t, Options{}, node)
	want(t, largestFrame(t, node, func(request Request) (Answer, error) {
		request.Endpoint = strings.Repeat("a", 30_000)
		return client.Check(background, request)
	}), 2)
	client.routes[0].isPadded.Store(true)
	want(t, largestFrame(t, node, checksOf(background, client)), (paddedBytesMax-headerBytes)/answerBytesMax)
}

func TestSomeCallsTravelAlone(t *testing.T) {
	node := scripted.Start(t, "unix", nameAfterKey)
	want(t, largestFrame(t, node, checksOf(background, openBusy(t, Options{Timeout: patience}, node))), 1)
	client := openBusy(t, Options{}, node)
	want(t, largestFrame(t, node, checksOf(softDeadline{background}, client)), 1)
	want(t, largestFrame(t, node, func(r Request) (Answer, error) { return client.Debit(background, r) }), 1)
}

func TestCallsTravelAloneForAWhileAfterANotice(t *testing.T) {
	node := scripted.Start(t, "unix", func(f *scripted.Frame) {
		if f.Records[0].Key == alice.Key {
			f.Notice(1000)
		}
		nameAfterKey(f)
	})
	client := openBusy(t, Options{}, node)
	check(t, client, alice)
	want(t, client.sharing.resumesAt.Load() != nil, true)
	client.sharing.handleNotice(time.Now().Add(patience))
	want(t, largestFrame(t, node, checksOf(background, client)), 1)
	client.sharing.handleNotice(time.Now().Add(-deferralMemory))
	want(t, largestFrame(t, node, checksOf(background, client)), sharedRecordsMax)
}

func TestTheEndOfTheFirstCallLeavesTheFrameToTheOthers(t *testing.T) {
	node, frames := startManual(t, "unix")
	client := openBusy(t, Options{}, node)
	ctx, cancel := context.WithCancel(background)
	first := inBackground(func() (Answer, error) { return client.Check(ctx, alice) })
	frame := receive(t, frames)
	cancel()
	wantError(t, receive(t, first), context.Canceled)

	closed := inBackground(func() (any, error) { return nil, client.Close() })
	select {
	case <-closed:
		t.Fatal("the frame has ended with its first call")
	case <-time.After(short):
	}
	nameAfterKey(frame)
	wantError(t, receive(t, closed), nil)
}
