// Command shop is the application for the table of requests that runs against every middleware.
//
// It listens on 127.0.0.1:$PORT, asks the node at $RLNODE_ADDR, and serves the folder $FILES. Each
// handler counts its runs, and GET /runs reports their sum. $SHOP_MODE selects the variants of
// tests/daemon/integrations/outcomes.rs, and $SHOP_KEY_HEADER names another header for the key.
package main

import (
	"cmp"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"strings"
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
	timeout := 10 * time.Second
	application := routes
	var features []httplimit.Feature
	switch os.Getenv("SHOP_MODE") {
	case "login":
		timeout = 0
		application = loginRoutes
		features = append(features, httplimit.ByOutcome(httplimit.Outcome{Statuses: []int{401, 403}}))
	case "own":
		features = append(features, httplimit.NoHeaders(), httplimit.OnDenied(slowDown))
	}
	client, err := rlnode.New(rlnode.Options{Timeout: timeout})
	if err != nil {
		log.Fatal(err)
	}
	if os.Getenv("SHOP_MODE") == "policy" {
		plain := httplimit.NewWith(client, httplimit.Options{})
		log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), plain(http.HandlerFunc(asAsked))))
	}
	limit := httplimit.NewWith(client, httplimit.Options{
		KeyHeader:      cmp.Or(os.Getenv("SHOP_KEY_HEADER"), "X-Api-Key"),
		TrustedProxies: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")},
		Skip:           func(r *http.Request) bool { return r.Method == http.MethodGet && r.URL.Path == "/runs" },
	}, features...)
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), delayForgot(limit(application(limit)))))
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
	mux.HandleFunc("GET /keys", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, strings.Join(r.Header.Values("X-Api-Key"), "\n"))
	})
	mux.HandleFunc("GET /runs", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, runs.Load()) })

	// The pattern "GET /" would conflict with "/any", so the files have a mux of their own.
	files := http.NewServeMux()
	files.Handle("GET /", http.FileServer(http.Dir(os.Getenv("FILES"))))
	mux.Handle("/", files)
	return mux
}

func loginRoutes(limit func(http.Handler) http.Handler) http.Handler {
	work := func(r *http.Request) {
		millis, _ := strconv.Atoi(r.FormValue("ms"))
		time.Sleep(time.Duration(millis) * time.Millisecond)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /login", func(w http.ResponseWriter, r *http.Request) {
		work(r)
		switch r.FormValue("password") {
		case "right":
			fmt.Fprint(w, "welcome")
		case "crash":
			panic("the login has crashed")
		default:
			http.Error(w, "wrong password", http.StatusUnauthorized)
		}
	})
	mux.HandleFunc("GET /stream", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "first")
		w.(http.Flusher).Flush()
		work(r)
		fmt.Fprint(w, "last")
	})
	mux.Handle("/", routes(limit))
	return mux
}

// asAsked is the application of tests/daemon/integrations/policy.
func asAsked(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	for _, line := range r.Header.Values("Answer-Header") {
		name, value, _ := strings.Cut(line, ":")
		w.Header().Add(name, strings.TrimSpace(value))
	}
	status, _ := strconv.Atoi(r.Header.Get("Answer-Status"))
	w.WriteHeader(cmp.Or(status, http.StatusOK))
	body := "application"
	if size, err := strconv.Atoi(r.Header.Get("Answer-Bytes")); err == nil {
		body = strings.Repeat("x", size)
	}
	fmt.Fprint(w, body)
}

func slowDown(w http.ResponseWriter, _ *http.Request, _ rlnode.Answer) {
	w.WriteHeader(http.StatusTeapot)
	fmt.Fprint(w, "slow down")
}

func delayForgot(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/forgot" {
			time.Sleep(forgotDelay)
		}
		next.ServeHTTP(w, r)
	})
}
