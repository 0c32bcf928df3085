package httplimit

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// One customer usually has a whole IPv6 network of this size, so its addresses share a key.
const customerPrefixBits = 64

var (
	loopback = netip.MustParseAddr("127.0.0.1")
	// These addresses end in the IPv4 address that they stand for (RFC 6052).
	nat64 = netip.MustParsePrefix("64:ff9b::/96")
	// Each network chooses where these addresses have the IPv4 address (RFC 8215).
	localNAT64 = netip.MustParsePrefix("64:ff9b:1::/48")
)

// clientAddress follows the proxy header from the peer towards the client, as long as a trusted
// proxy wrote the entry. The client can forge all entries beyond that. A peer on a unix socket has
// the zero address.
func (o *Options) clientAddress(r *http.Request) netip.Addr {
	sender := peerAddress(r)
	lines := r.Header.Values(o.ProxyHeader)
	for i := len(lines) - 1; i >= 0; i-- {
		for rest := lines[i]; rest != ""; {
			if !o.trusts(sender) {
				return sender
			}
			comma := strings.LastIndexByte(rest, ',')
			entry := strings.TrimSpace(rest[comma+1:])
			if rest = rest[:max(comma, 0)]; entry == "" {
				continue
			}
			earlier, ok := parseAddress(forwardedFor(entry))
			if !ok {
				return sender
			}
			sender = earlier
		}
	}
	return sender
}

func (o *Options) trusts(ip netip.Addr) bool {
	if !ip.IsValid() {
		ip = loopback
	}
	return slices.ContainsFunc(o.TrustedProxies, func(p netip.Prefix) bool { return p.Contains(ip) })
}

func peerAddress(r *http.Request) netip.Addr {
	if ip, ok := parseAddress(r.RemoteAddr); ok {
		return ip
	}
	if _, ok := r.Context().Value(http.LocalAddrContextKey).(*net.UnixAddr); ok {
		return netip.Addr{}
	}
	// Without any address, the caller would pass the limits that need one.
	return netip.IPv4Unspecified()
}

// forwardedFor returns the `for` value of an element of Forwarded (RFC 7239), and any other entry
// unchanged.
func forwardedFor(entry string) string {
	for _, pair := range strings.Split(entry, ";") {
		if name, value, _ := strings.Cut(strings.TrimSpace(pair), "="); strings.EqualFold(name, "for") {
			return value
		}
	}
	return entry
}

// parseAddress accepts the ports, brackets, quotes and zones that servers and proxies add.
func parseAddress(text string) (netip.Addr, bool) {
	// Java writes host/address, and the host may be empty.
	text = strings.TrimPrefix(strings.Trim(text, `"`), "/")
	// The end of an unbracketed IPv6 address can look like a port, so the whole text comes first.
	ip, err := netip.ParseAddr(strings.Trim(text, "[]"))
	if colon := strings.LastIndexByte(text, ':'); err != nil && colon >= 0 && isPort(text[colon+1:]) {
		ip, err = netip.ParseAddr(strings.Trim(text[:colon], "[]"))
	}
	return ip.WithZone("").Unmap(), err == nil
}

// isPort also accepts the obfuscated ports of RFC 7239.
func isPort(text string) bool {
	_, err := strconv.ParseUint(text, 10, 16)
	return err == nil || strings.HasPrefix(text, "_")
}

// addressKey returns the key of a caller that has no other.
func addressKey(ip netip.Addr) string {
	switch {
	case nat64.Contains(ip):
		return netip.AddrFrom4([4]byte(ip.AsSlice()[12:])).String()
	case ip.Is4() || localNAT64.Contains(ip):
		return ip.String()
	default:
		return netip.PrefixFrom(ip, customerPrefixBits).Masked().String()
	}
}
