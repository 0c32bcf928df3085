package httplimit

import (
	"cmp"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/netip"
	"os"
	"testing"
)

func TestTheAddressLacksItsPortAndZone(t *testing.T) {
	for peer, address := range map[string]string{
		"192.0.2.7:80":           "192.0.2.7",
		"192.0.2.7":              "192.0.2.7",
		"[::ffff:192.0.2.7]:80":  "192.0.2.7",
		"[2001:db8:1:2:3::4]:80": "2001:db8:1:2:3::4",
		"[fe80::1%eth0]:80":      "fe80::1",
		"":                       "0.0.0.0",
	} {
		want(t, new(Options).addressOf(from(peer)), address)
	}
}

func TestFollowsTheHeaderOnlyThroughTrustedProxies(t *testing.T) {
	options := Options{ProxyHeader: "Via-Proxy", TrustedProxies: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}}
	for _, test := range []struct {
		lines  []string
		client string
	}{
		{nil, "192.0.2.1"},
		{[]string{"203.0.113.9, 198.51.100.7"}, "198.51.100.7"},
		{[]string{"203.0.113.9", "198.51.100.7:4711,, 192.0.2.2", "192.0.2.3"}, "198.51.100.7"},
		{[]string{"192.0.2.9"}, "192.0.2.9"},
		{[]string{"198.51.100.7, unknown, 192.0.2.2"}, "192.0.2.2"},
		{[]string{`for=203.0.113.9, proto=http; For="[2001:db8::7]:_port"`}, "2001:db8::7"},
		{[]string{"2001:db8::7:80"}, "2001:db8::7:80"},
	} {
		r := request("GET", "/")
		r.Header["Via-Proxy"] = test.lines
		want(t, options.clientAddress(r).String(), test.client)
		r.RemoteAddr = "198.51.100.1:80"
		want(t, options.clientAddress(r).String(), "198.51.100.1")
	}
}

func TestNamedProxiesReplaceTheRuleForLocalOnes(t *testing.T) {
	local := Options{ProxyHeader: "X-Forwarded-For", TrustedProxies: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}}
	want(t, local.addressOf(from("@", "198.51.100.7")), "198.51.100.7")
	want(t, local.addressOf(from("127.0.0.1:80", "198.51.100.7")), "198.51.100.7")
	want(t, local.addressOf(from("[::1]:80", "198.51.100.7")), "::1")
}

// from takes "@" for a peer on a unix socket.
func from(peer string, forwardedFor ...string) *http.Request {
	r := request("GET", "/")
	r.RemoteAddr, r.Header["X-Forwarded-For"] = peer, forwardedFor
	if peer != "@" {
		return r
	}
	return r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, &net.UnixAddr{}))
}

// All callers behind a local proxy used to share its address, so one guesser blocked the others.
func TestALocalProxyNamesItsCaller(t *testing.T) {
	text, err := os.ReadFile("../../conformance/unix_peers.json")
	want(t, err, nil)
	var file struct {
		Cases []struct {
			Lines []string
			IP    string
		}
	}
	want(t, json.Unmarshal(text, &file), nil)
	want(t, len(file.Cases) > 0, true)
	var options Options
	for _, c := range file.Cases {
		want(t, options.addressOf(from("@", c.Lines...)), c.IP)
		want(t, options.addressOf(from("[::1]:80", c.Lines...)), cmp.Or(c.IP, "::1"))
		want(t, options.addressOf(from("192.0.2.1:80", c.Lines...)), "192.0.2.1")
	}
	want(t, options.addressOf(from("127.0.0.1:80", "127.0.0.1")), "127.0.0.1")
}
