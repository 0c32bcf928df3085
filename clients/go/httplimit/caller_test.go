package httplimit

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"net/netip"
	"testing"
)

func TestTheAddressBecomesAKey(t *testing.T) {
	s := start(t, Options{}, always(allowed))
	for peer, wanted := range map[string][2]string{
		"192.0.2.7:80":           {"192.0.2.7", "192.0.2.7"},
		"192.0.2.7":              {"192.0.2.7", "192.0.2.7"},
		"[::ffff:192.0.2.7]:80":  {"192.0.2.7", "192.0.2.7"},
		"[2001:db8:1:2:3::4]:80": {"2001:db8:1:2::/64", "2001:db8:1:2:3::4"},
		"[fe80::1%eth0]:80":      {"fe80::/64", "fe80::1"},
		"[64:ff9b::c000:207]:80": {"192.0.2.7", "64:ff9b::c000:207"},
		"[64:ff9b:1::7]:80":      {"64:ff9b:1::7", "64:ff9b:1::7"},
		"":                       {"0.0.0.0", "0.0.0.0"},
	} {
		r := request("GET", "/")
		r.RemoteAddr = peer
		s.serve(r)
		want(t, [2]string{s.lastRecord().Key, s.lastRecord().Attributes["ip"]}, wanted)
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

func TestAPeerOnAUnixSocketIsTrustedLikeLoopback(t *testing.T) {
	r := fromUnixPeer("198.51.100.7")
	s := start(t, Options{}, always(allowed))
	s.serve(r)
	want(t, s.lastRecord().Key, "unix:198.51.100.7")

	s = start(t, Options{TrustedProxies: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}}, always(allowed))
	s.serve(r)
	want(t, s.lastRecord().Key, "198.51.100.7")
}

func fromUnixPeer(forwardedFor ...string) *http.Request {
	r := request("GET", "/")
	r.RemoteAddr, r.Header["X-Forwarded-For"] = "@", forwardedFor
	return r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, &net.UnixAddr{}))
}

// All callers behind a unix socket used to have one key, and to miss the limits by address.
func TestAPeerOnAUnixSocketNamesItsCaller(t *testing.T) {
	s := start(t, Options{}, always(allowed))
	for _, vector := range readVectors(t, "unix_peers.json") {
		s.serve(fromUnixPeer(vector.Lines...))
		got := s.lastRecord()
		want(t, []string{got.Key, got.Attributes["ip"]}, []string{cmp.Or(vector.IP, "-"), vector.IP})
	}
}
