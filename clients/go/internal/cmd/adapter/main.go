// Command adapter lets the contract tests of all clients drive this one.
//
// Usage: adapter SETTINGS
//
// SETTINGS is JSON with addresses, timeout_ms, on_silence and any credentials. An input line has checks,
// which are one batch, or single calls at once if concurrent is true. Each line of the output has
// their results. A line with a reservation instead is one reserve or settlement.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"sync"

	"rlnode"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: adapter SETTINGS")
	}
	if err := run(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, text string) error {
	var s settings
	if err := json.Unmarshal([]byte(text), &s); err != nil {
		return err
	}
	client, err := rlnode.NewWithCredentials(s.options(), rlnode.Credentials(s.credentials))
	if err != nil {
		return err
	}
	defer client.Close()

	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var l line
		if err := input.Decode(&l); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := output.Encode(serve(ctx, client, &l)); err != nil {
			return err
		}
	}
}

func serve(ctx context.Context, client *rlnode.Client, l *line) []result {
	if l.Reservation != nil {
		return []result{serveReservation(ctx, client, l.Reservation)}
	}
	calls := make([]rlnode.Call, len(l.Checks))
	for i, check := range l.Checks {
		calls[i] = rlnode.Call{Op: rlnode.Op(check.Op), Request: check.request(check.Key, check.Costs)}
	}
	if l.Concurrent {
		callEach(ctx, client, calls)
	} else {
		// An error of the batch is also in its calls.
		_ = client.Batch(ctx, calls)
	}
	results := make([]result, len(calls))
	for i, call := range calls {
		results[i] = answerResult(call.Answer, call.Err)
	}
	return results
}

func callEach(ctx context.Context, client *rlnode.Client, calls []rlnode.Call) {
	methods := map[rlnode.Op]func(context.Context, rlnode.Request) (rlnode.Answer, error){
		rlnode.OpCheck:  client.Check,
		rlnode.OpPeek:   client.Peek,
		rlnode.OpDebit:  client.Debit,
		rlnode.OpRefund: client.Refund,
	}
	var running sync.WaitGroup
	for i := range calls {
		running.Add(1)
		go func(call *rlnode.Call) {
			defer running.Done()
			call.Answer, call.Err = methods[call.Op](ctx, call.Request)
		}(&calls[i])
	}
	running.Wait()
}

func serveReservation(ctx context.Context, client *rlnode.Client, r *reservation) result {
	ttl := fromMillis(r.TTLMillis)
	if r.Op == "reserve" {
		// The Python client names the default cost too, so the grant has its amount.
		if r.Cost == nil {
			r.Cost = costs{{Amount: 1}}
		}
		options := rlnode.ReserveOptions{MinCosts: r.MinCost, TTL: ttl}
		return reservationResult(client.Reserve(ctx, r.request(r.Subject, r.Cost), options))
	}
	id, err := rlnode.ParseReservationID(r.Subject)
	if err != nil {
		return errorResult(err)
	}
	switch r.Op {
	case "commit":
		return settledResult(client.Commit(ctx, id, r.Cost...))
	case "release":
		return settledResult(client.Release(ctx, id))
	case "renew":
		return settledResult(client.Renew(ctx, id, ttl))
	}
	return errorResult(fmt.Errorf("`%s` is not an operation on reservations", r.Op))
}
