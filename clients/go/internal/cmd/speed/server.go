package main

import (
	"io"
	"net/http"
	"strconv"
	"time"

	"rlnode"
	"rlnode/httplimit"
)

const (
	keyHeader        = "X-Api-Key"
	redisConnections = 64
)

// serve answers every request under the limiter "none", "rlnode" or "redis", whose server is at address.
func serve(limiter, address, port, script string) error {
	var handler http.Handler = http.HandlerFunc(hello)
	switch limiter {
	case "rlnode":
		client, err := rlnode.New(rlnode.Options{Addresses: []string{address}})
		if err != nil {
			return err
		}
		handler = httplimit.New(client, httplimit.Options{KeyHeader: keyHeader})(handler)
	case "redis":
		pool := make(redisPool, redisConnections)
		for range redisConnections {
			connection, err := dialRedis("tcp", address, script)
			if err != nil {
				return err
			}
			pool <- connection
		}
		handler = pool
	}
	return http.ListenAndServe("127.0.0.1:"+port, handler)
}

func hello(w http.ResponseWriter, _ *http.Request) {
	io.WriteString(w, "hello\n")
}

type redisPool chan *redis

func (pool redisPool) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	connection := <-pool
	left, err := connection.spend(r.Header.Get(keyHeader))
	pool <- connection
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("X-Ratelimit-Limit", burst)
	w.Header().Set("X-Ratelimit-Remaining", left)
	w.Header().Set("X-Ratelimit-Reset", strconv.FormatInt(time.Now().Unix(), 10))
	hello(w, r)
}
