// Command shop is the application for the table of requests that runs against every middleware.
//
// It listens on 127.0.0.1:$PORT, asks the node at $RLNODE_ADDR, and serves the folder $FILES. Each
// handler counts its runs, and GET /runs reports their sum.
package main

import (
	"fmt"
	"log"
	"net/http"
	"net/netip"
	"os"
	"sync/atomic"
	"time"

	"rlnode"
	"rlnode/httplimit"
)

const (
	allowOrigin = "Access-Control-Allow-Origin"
	shopOrigin  = "https://shop.example"
	// A caller can hang up within this time, before the limiter sees its request.
	forgotDelay = 30 * time.Millisecond
)

func main() {
	client, err := rlnode.New(rlnode.Options{Timeout: 10 * time.Second, OnSilence: rlnode.Allow()})
	if err != nil {
		log.Fatal(err)
	}
	limit := httplimit.New(client, httplimit.Options{
		KeyHeader:      "X-Api-Key",
		TrustedProxies: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")},
		Skip:           func(r *http.Request) bool { return r.Method == http.MethodGet && r.URL.Path == "/runs" },
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), delayForgot(limit(routes(limit)))))
}

func routes(limit func(http.Handler) http.Handler) http.Handler {
	var runs atomic.Int64
	ran := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		runs.Add(1)
		fmt.Fprint(w, "ran")
	})
	ranWith := func(name, value string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			w.Header().Add(name, value)
			ran(w, r)
		}
	}

	mux := http.NewServeMux()
	mux.Handle("POST /login", ran)
	mux.Handle("POST /resetPassword", ran)
	mux.Handle("POST /orders/{$}", ran)
	mux.Handle("GET /users/{id}", ran)
	mux.Handle("POST /forgot", ran)
	mux.Handle("/any", ranWith(allowOrigin, "*"))
	mux.Handle("GET /relay", ranWith("X-RateLimit-Remaining", "4999"))
	mux.Handle("GET /twice", limit(ran))
	mux.Handle("GET /api", ranWith(allowOrigin, shopOrigin))
	mux.HandleFunc("OPTIONS /api", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(allowOrigin, shopOrigin)
		w.Header().Set("Access-Control-Allow-Headers", "x-api-key")
		w.WriteHeader(http.StatusNoContent)
	})
	mux.HandleFunc("GET /runs", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, runs.Load()) })

	// The pattern "GET /" would conflict with "/any", so the files have a mux of their own.
	files := http.NewServeMux()
	files.Handle("GET /", http.FileServer(http.Dir(os.Getenv("FILES"))))
	mux.Handle("/", files)
	return mux
}

func delayForgot(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/forgot" {
			time.Sleep(forgotDelay)
		}
		next.ServeHTTP(w, r)
	})
}
