package rlnode

import (
	"strings"
	"testing"
)

func TestParsesEverySpellingOfAnAddress(t *testing.T) {
	for text, wanted := range map[string]address{
		"127.0.0.1:7400":         {network: "udp", target: "127.0.0.1:7400"},
		"[::1]:7400":             {network: "udp", target: "[::1]:7400"},
		"[::ffff:127.0.0.1]:1":   {network: "udp", target: "[::ffff:127.0.0.1]:1"},
		"192.0.2.7:7400":         {network: "udp", target: "192.0.2.7:7400", isRemote: true},
		"localhost:1":            {network: "udp", target: "localhost:1", name: "localhost", port: 1},
		"udp://edge-1:7400":      {network: "udp", target: "edge-1:7400", name: "edge-1", port: 7400, isRemote: true},
		"tls://edge-1:7400":      {network: "tls", target: "edge-1:7400", name: "edge-1", port: 7400},
		"tcp://[2001:db8::1]:1":  {network: "tcp", target: "[2001:db8::1]:1", name: "2001:db8::1", port: 1},
		"/run/rlnode.sock":       {network: "unix", target: "/run/rlnode.sock"},
		"./rlnode.seq":           {network: "unixpacket", target: "./rlnode.seq"},
		"unix:///run/rlnode.seq": {network: "unix", target: "/run/rlnode.seq"},
		"seqpacket://node":       {network: "unixpacket", target: "node"},
	} {
		got, err := parseAddress(text)
		wantError(t, err, nil)
		want(t, got, wanted)
	}
}

func TestRefusesAnInvalidAddress(t *testing.T) {
	for _, text := range []string{
		"", "edge", ":7400", "edge:0", "127.0.0.1:0", "edge:65536", "a..b:1", "::1:7400", "[edge]:1",
		"http://edge:1", "tls://edge", "tcp:///a",
		"unix://", "/run/", "/a\x00b", "/" + strings.Repeat("p", pathBytesMax),
	} {
		if _, err := parseAddresses([]string{text}); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
	if _, err := parseAddresses(strings.Fields(strings.Repeat("a:1 ", addressesMax+1))); err == nil {
		t.Error("17 addresses are accepted")
	}
}

func TestTheEnvironmentHasTheDefaultAddresses(t *testing.T) {
	t.Setenv("RLNODE_ADDR", "/a.sock, [::1]:1")
	addresses, _ := parseAddresses(nil)
	want(t, addresses, []address{{network: "unix", target: "/a.sock"}, {network: "udp", target: "[::1]:1"}})

	t.Setenv("RLNODE_ADDR", "")
	addresses, _ = parseAddresses(nil)
	want(t, addresses, []address{{network: "udp", target: "127.0.0.1:7400"}})
}
