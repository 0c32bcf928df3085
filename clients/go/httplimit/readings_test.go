package httplimit

import (
	"strings"
	"testing"

	"rlnode"
	"rlnode/internal/scripted"
)

func TestAPathHasItsReadings(t *testing.T) {
	for target, paths := range map[string]string{
		"/login?x=1":         "/login",
		"//%6cogin":          "/login",
		"http://host/Login/": "/Login/",
		"/caf%c3%a9/{id}":    "/caf%C3%A9/{id}",
		"/a%3Fb%25#c":        "/a%3Fb%25%23c",
		"/%252F":             "/%252F",
		"/a!(b)":             "/a!(b)",
		"/a%0A":              "/a%0A",
		"/a/.../.b":          "/a/.../.b",
		"/a%2fb":             "/a/b /a%2Fb",
		"/a%2f%2Fb":          "/a/b /a%2F%2Fb",
		`/a%2Fb"`:            "/a/b%22 /a%2Fb%22",
		"/users%3alogin":     "/users:login /users%3Alogin",
		"/a%21":              "/a! /a%21",
		"/a%3Ab/c%2Fd":       "/a:b/c/d /a%3Ab/c%2Fd /a:b/c%2Fd",
	} {
		endpoints, err := routedEndpoints(request("post", target))
		want(t, err, nil)
		want(t, strings.Join(endpoints, " "), "POST "+strings.ReplaceAll(paths, " ", " POST "))
		for _, endpoint := range endpoints {
			want(t, rlnode.Normalise(endpoint), endpoint)
		}
	}
}

func TestADotSegmentIsABadRequest(t *testing.T) {
	s := start(t, Options{}, always(allowed))
	for _, target := range []string{"/.", "/a/../b", "/a/%2e%2E", "/a%2F..%2Fb", "/a/.%2fb"} {
		want(t, s.serve(request("GET", target)).Code, 400)
	}
	want(t, []int{s.runs, len(s.node.Frames())}, []int{0, 0})
}

func TestChecksTheFirstReadingThatMeetsAllLimits(t *testing.T) {
	const decoded, escaped = "GET /a/b", "GET /a%2Fb"
	meets := func(limits ...string) scripted.Answer { return scripted.Answer{Allowed: true, Details: limits} }
	cut := scripted.Answer{Allowed: true, DetailsCut: true}
	for name, test := range map[string]struct {
		decoded, escaped scripted.Answer
		checked          []string
		status           int
	}{
		"equal limits":      {meets("all"), meets("all"), []string{decoded}, 200},
		"more when decoded": {meets("all", "files"), meets("all"), []string{decoded}, 200},
		"more when escaped": {meets("all"), meets("all", "users"), []string{escaped}, 200},
		"different limits":  {meets("files"), meets("users"), []string{decoded, escaped}, 200},
		"first denies":      {denied, meets("users"), []string{decoded}, 429},
		"second denies":     {meets("files"), denied, []string{decoded, escaped}, 429},
		"details are cut":   {meets("all"), cut, []string{decoded, escaped}, 200},
		"silence":           {starting, starting, []string{decoded}, 200},
		"error":             {meets(), scripted.Answer{Status: 5}, []string{decoded, escaped}, 500},
	} {
		t.Run(name, func(t *testing.T) {
			answers := map[string]scripted.Answer{decoded: test.decoded, escaped: test.escaped}
			s := start(t, Options{}, func(r scripted.Record) scripted.Answer { return answers[r.Endpoint] })
			want(t, s.serve(request("GET", "/a%2Fb")).Code, test.status)
			want(t, s.checked(), test.checked)
			want(t, len(s.node.Frames()), 1+len(test.checked))
		})
	}
}
