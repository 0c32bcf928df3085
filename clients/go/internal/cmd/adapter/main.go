// Command adapter lets the shared tests drive this client. clients/conformance/README.md lists the
// messages.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"sync"

	"rlnode"
)

func main() {
	var client *rlnode.Client
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var l line
		if err := input.Decode(&l); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		var results []result
		if l.Open != nil {
			client, results = replace(client, l.Open)
		} else {
			results = serve(context.Background(), client, &l)
		}
		if err := output.Encode(results); err != nil {
			log.Fatal(err)
		}
	}
}

func replace(old *rlnode.Client, s *settings) (*rlnode.Client, []result) {
	if old != nil {
		old.Close()
	}
	if s.IPs != nil {
		net.DefaultResolver = fixedResolver(s.IPs)
	}
	client, err := rlnode.NewWithCredentials(s.options(), rlnode.Credentials(s.credentials))
	if err != nil {
		return nil, []result{errorResult(err)}
	}
	return client, []result{}
}

func serve(ctx context.Context, client *rlnode.Client, l *line) []result {
	if r := l.Reservation; r != nil && r.Op == "reserve" {
		return reserve(ctx, client, r)
	} else if r != nil {
		return []result{settle(ctx, client, r)}
	}
	calls := make([]rlnode.Call, len(l.Checks))
	for i, check := range l.Checks {
		calls[i] = rlnode.Call{Op: rlnode.Op(check.Op), Request: check.request(check.Key, check.Costs)}
	}
	if l.Concurrent {
		callEach(ctx, client, calls)
	} else if err := client.Batch(ctx, calls); err != nil {
		return []result{errorResult(err)}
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

func reserve(ctx context.Context, client *rlnode.Client, r *reservation) []result {
	// The Python client names the default cost too, so the grant has its amount.
	if r.Cost == nil {
		r.Cost = costs{{Amount: 1}}
	}
	options := rlnode.ReserveOptions{MinCosts: r.MinCost, TTL: fromMillis(r.TTLMillis)}
	guard, err := client.Reserve(ctx, r.request(r.Subject, r.Cost), options)
	results := []result{reservationResult(guard, err)}
	if err != nil || r.Steps == nil {
		return results
	}
	defer guard.Close()
	for _, step := range r.Steps {
		switch step.Op {
		case "commit":
			results = append(results, settledResult(guard.Commit(ctx, step.Cost...)))
		case "release":
			results = append(results, settledResult(guard.Release(ctx)))
		case "renew":
			results = append(results, settledResult(guard.Renew(ctx, fromMillis(step.TTLMillis))))
		}
	}
	return results
}

func settle(ctx context.Context, client *rlnode.Client, r *reservation) result {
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
		return settledResult(client.Renew(ctx, id, fromMillis(r.TTLMillis)))
	}
	return errorResult(fmt.Errorf("`%s` is not an operation on reservations", r.Op))
}
