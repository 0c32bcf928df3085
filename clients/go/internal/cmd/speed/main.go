// Command speed measures checks per second of the client, and prints JSON.
//
// One caller sends a check or a batch, waits for the answer, and verifies it. The node must be
// running, and its limit must never deny. `scripts/figures clients` arranges that.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"rlnode"
)

const (
	keyCount = 10_000
	endpoint = "GET /"
	// A stall of the machine must not cause a fallback answer.
	timeout = 5 * time.Second
	warmUp  = 50 * time.Millisecond
)

var batchSizes = []int{1, 64}

// A row is one case, with its result.
type row struct {
	Client          string `json:"client"`
	Style           string `json:"style"`
	Transport       string `json:"transport"`
	Batch           int    `json:"batch"`
	ChecksPerSecond int64  `json:"checks_per_s"`

	client *rlnode.Client
	rates  []float64
}

func main() {
	udp := flag.String("udp", "", "the node's UDP listener, as `HOST:PORT`")
	unix := flag.String("unix", "", "the `PATH` of the node's stream socket")
	seconds := flag.Float64("seconds", 1, "the time per case and round")
	rounds := flag.Int("rounds", 3, "the number of rounds")
	flag.Parse()
	if *udp == "" || *unix == "" || *seconds <= 0 || *rounds < 1 {
		flag.Usage()
		os.Exit(2)
	}
	if err := run(*udp, *unix, time.Duration(*seconds*float64(time.Second)), *rounds); err != nil {
		log.Fatal(err)
	}
}

func run(udp, unix string, duration time.Duration, rounds int) error {
	var rows []*row
	for _, node := range []struct{ transport, address string }{{"udp", udp}, {"unix", "unix://" + unix}} {
		client, err := rlnode.New(rlnode.Options{Addresses: []string{node.address}, Timeout: timeout})
		if err != nil {
			return err
		}
		defer client.Close()
		for _, size := range batchSizes {
			rows = append(rows, &row{
				Client: "rlnode", Style: "blocking", Transport: node.transport, Batch: size, client: client,
			})
		}
	}
	if err := measure(rows, duration, rounds); err != nil {
		return err
	}
	language := "Go " + strings.TrimPrefix(runtime.Version(), "go")
	return json.NewEncoder(os.Stdout).Encode(map[string]any{"language": language, "rows": rows})
}

func measure(rows []*row, duration time.Duration, rounds int) error {
	keys := make([]string, keyCount)
	for i := range keys {
		keys[i] = fmt.Sprintf("key-%d", i)
	}
	for _, r := range rows {
		if _, err := r.rate(keys, warmUp); err != nil {
			return err
		}
	}
	// The cases take turns, so that a slow period of the machine affects them alike.
	for range rounds {
		for _, r := range rows {
			rate, err := r.rate(keys, duration)
			if err != nil {
				return err
			}
			r.rates = append(r.rates, rate)
		}
	}
	for _, r := range rows {
		slices.Sort(r.rates)
		r.ChecksPerSecond = int64(math.Round((r.rates[(rounds-1)/2] + r.rates[rounds/2]) / 2))
	}
	return nil
}

// rate returns the checks per second of one round.
func (r *row) rate(keys []string, duration time.Duration) (float64, error) {
	calls := make([]rlnode.Call, r.Batch)
	checks, started := 0, time.Now()
	for time.Since(started) < duration {
		for i := range calls {
			calls[i].Request = rlnode.Request{Key: keys[(checks+i)%len(keys)], Endpoint: endpoint}
		}
		if err := r.send(context.Background(), calls); err != nil {
			return 0, err
		}
		checks += len(calls)
	}
	return float64(checks) / time.Since(started).Seconds(), nil
}

func (r *row) send(ctx context.Context, calls []rlnode.Call) error {
	if len(calls) == 1 {
		calls[0].Answer, calls[0].Err = r.client.Check(ctx, calls[0].Request)
	} else if err := r.client.Batch(ctx, calls); err != nil {
		return err
	}
	for i := range calls {
		call := &calls[i]
		if call.Err != nil {
			return call.Err
		}
		if !call.Answer.Allowed || call.Answer.Silence != "" {
			return fmt.Errorf("a check over %s was denied or not answered by the node", r.Transport)
		}
	}
	return nil
}
