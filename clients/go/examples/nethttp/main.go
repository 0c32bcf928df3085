// Command nethttp limits each API key at the node on its host.
package main

import (
	"cmp"
	"fmt"
	"log"
	"net/http"
	"os"

	"rlnode"
	"rlnode/httplimit"
)

func main() {
	client, err := rlnode.New(rlnode.Options{})
	if err != nil {
		log.Fatal(err)
	}
	limit := httplimit.New(client, httplimit.Options{KeyHeader: "X-Api-Key"})
	http.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "hello") })
	log.Fatal(http.ListenAndServe("127.0.0.1:"+cmp.Or(os.Getenv("PORT"), "3000"), limit(http.DefaultServeMux)))
}
