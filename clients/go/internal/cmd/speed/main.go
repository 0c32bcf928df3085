// Command speed measures checks per second of the client and of Redis, and prints JSON.
//
// One caller sends a check or a batch, waits for the answer, and verifies it. The servers must be
// running, and the node's limit must never deny. `scripts/figures interfaces` arranges that.
//
// With the arguments LIMITER ADDRESS PORT after its flags, it serves HTTP instead.
package main

import (
	"context"
	"encoding/json"
	"errors"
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
	burst    = "1000000"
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

	check func(keys []string) error
	rates []float64
}

func main() {
	udp := flag.String("udp", "", "the node's UDP listener, as `HOST:PORT`")
	unix := flag.String("unix", "", "the `PATH` of the node's stream socket")
	store := flag.String("redis", "", "the `PATH` of the unix socket of Redis")
	file := flag.String("script", "", "the `FILE` of the token bucket for Redis")
	seconds := flag.Float64("seconds", 1, "the time per case and round")
	rounds := flag.Int("rounds", 3, "the number of rounds")
	flag.Parse()
	script, err := os.ReadFile(*file)
	if err != nil {
		log.Fatal(err)
	}
	if flag.NArg() == 3 {
		log.Fatal(serve(flag.Arg(0), flag.Arg(1), flag.Arg(2), string(script)))
	}
	if *udp == "" || *unix == "" || *store == "" || *seconds <= 0 || *rounds < 1 {
		flag.Usage()
		os.Exit(2)
	}
	duration := time.Duration(*seconds * float64(time.Second))
	if err := run(*udp, *unix, *store, string(script), duration, *rounds); err != nil {
		log.Fatal(err)
	}
}

func run(udp, unix, store, script string, duration time.Duration, rounds int) error {
	var rows []*row
	for _, node := range []struct{ transport, address string }{{"udp", udp}, {"unix", "unix://" + unix}} {
		client, err := rlnode.New(rlnode.Options{Addresses: []string{node.address}, Timeout: timeout})
		if err != nil {
			return err
		}
		defer client.Close()
		for _, size := range batchSizes {
			calls := make([]rlnode.Call, size)
			rows = append(rows, &row{
				Client: "rlnode", Style: "blocking", Transport: node.transport, Batch: size,
				check: func(keys []string) error { return send(client, calls, keys) },
			})
		}
	}
	connection, err := dialRedis("unix", store, script)
	if err != nil {
		return err
	}
	for _, size := range batchSizes {
		rows = append(rows, &row{
			Client: "the script, no library", Style: "blocking", Transport: "unix", Batch: size,
			check: func(keys []string) error { _, err := connection.spend(keys...); return err },
		})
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
	checks, started := 0, time.Now()
	for time.Since(started) < duration {
		start := checks % (len(keys) - r.Batch)
		if err := r.check(keys[start : start+r.Batch]); err != nil {
			return 0, err
		}
		checks += r.Batch
	}
	return float64(checks) / time.Since(started).Seconds(), nil
}

func send(client *rlnode.Client, calls []rlnode.Call, keys []string) error {
	ctx := context.Background()
	for i := range calls {
		calls[i].Request = rlnode.Request{Key: keys[i], Endpoint: endpoint}
	}
	if len(calls) == 1 {
		calls[0].Answer, calls[0].Err = client.Check(ctx, calls[0].Request)
	} else if err := client.Batch(ctx, calls); err != nil {
		return err
	}
	for i := range calls {
		call := &calls[i]
		if call.Err != nil {
			return call.Err
		}
		if !call.Answer.Allowed || call.Answer.Silence != "" {
			return errors.New("a check was denied or not answered by the node")
		}
	}
	return nil
}
