package httplimit

import (
	"cmp"
	"encoding/json"
	"os"
	"testing"
)

type vector struct {
	Header, Key, IP string
	Lines           []string
	IsRefused       bool `json:"is_refused"`
}

func readVectors(t *testing.T, name string) []vector {
	text, err := os.ReadFile("../../conformance/" + name)
	want(t, err, nil)
	var file struct{ Cases []vector }
	want(t, json.Unmarshal(text, &file), nil)
	want(t, len(file.Cases) > 0, true)
	return file.Cases
}

func latin1(text string) string {
	var b []byte
	for _, r := range text {
		b = append(b, byte(r))
	}
	return string(b)
}

// The scheme used to stay in the key, so that plans missed and each spelling had a quota.
func TestAHeaderGivesTheKeyOfAGateway(t *testing.T) {
	for _, vector := range readVectors(t, "header_keys.json") {
		r := request("GET", "/")
		for _, line := range vector.Lines {
			r.Header.Add(vector.Header, latin1(line))
		}
		c, err := (&Options{KeyHeader: vector.Header}).checkOf(r)
		if vector.IsRefused {
			want(t, err, errAmbiguousKey)
		} else if c.request.Key != cmp.Or(latin1(vector.Key), anonymousKey) {
			t.Errorf("%+v has the key %q, and the error %v", vector, c.request.Key, err)
		}
	}
}
