package rlnode

import (
	"net/http"
	"strings"
)

// A headerList names the headers that a node reads. It never changes.
type headerList struct {
	// id is encoded.
	id string
	// names has each name as package http spells it.
	names map[string]bool
	// sizes has the length of each name. It is nil if the list stands for all headers.
	sizes map[int]bool
	// ignored has the usual names that the list lacks, so that each costs only one lookup.
	ignored map[string]bool
}

// usualNames are those that browsers and Traefik send.
const usualNames = `Accept Accept-Encoding Accept-Language Authorization Cache-Control Connection
	Content-Length Content-Type Cookie If-Modified-Since If-None-Match Origin Priority Referer Sec-Ch-Ua
	Sec-Ch-Ua-Mobile Sec-Ch-Ua-Platform Sec-Fetch-Dest Sec-Fetch-Mode Sec-Fetch-Site Sec-Fetch-User Te
	Upgrade-Insecure-Requests User-Agent X-Forwarded-Host X-Forwarded-Port X-Forwarded-Proto
	X-Forwarded-Server X-Real-Ip`

var (
	allHeaders = &headerList{id: "\x00\x00\x00\x00", names: map[string]bool{}, ignored: map[string]bool{}}
	// An application may take each of these characters for a dash.
	dashes = strings.NewReplacer("_", "-", ".", "-", "[", "-", " ", "-")

	// These tables have the rate limit headers: the family of each, and how package http spells it.
	families  = map[string]string{}
	canonical = map[string]string{}
)

func init() {
	for _, name := range strings.Fields(`x-ratelimit-limit x-ratelimit-remaining x-ratelimit-reset
		ratelimit ratelimit-policy ratelimit-limit ratelimit-remaining ratelimit-reset`) {
		canonical[name] = http.CanonicalHeaderKey(name)
		families[canonical[name]] = name[:1]
	}
}

func newHeaderList(id, names string) *headerList {
	list := &headerList{id: id, names: map[string]bool{}, sizes: map[int]bool{}, ignored: map[string]bool{}}
	for _, name := range strings.Split(names, "\n") {
		list.names[http.CanonicalHeaderKey(name)] = true
		list.sizes[len(name)] = true
	}
	for _, name := range strings.Fields(usualNames) {
		if !list.names[name] {
			list.ignored[name] = true
		}
	}
	return list
}

func hasSpelling(list *headerList, name string) bool {
	return list.names[http.CanonicalHeaderKey(dashes.Replace(name))]
}

// addHeaders adds the node's lines, except for a family that the response has already.
func addHeaders(header http.Header, lines string) {
	var name, taken string
	for name = range header {
		taken += families[name]
	}
	parts := strings.Split(lines, "\n")
	for ; len(parts) > 1; parts = parts[2:] {
		if name = canonical[parts[0]]; name == "" || taken != "" {
			addOther(header, parts, taken)
		} else {
			header[name] = parts[1:2:2]
		}
	}
}

// addOther adds the first line of parts, unless its family is taken.
func addOther(header http.Header, parts []string, taken string) {
	if family := families[canonical[parts[0]]]; family == "" || !strings.Contains(taken, family) {
		header.Set(parts[0], parts[1])
	}
}
