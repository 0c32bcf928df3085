package httplimit

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"rlnode/internal/addresskey"
)

// unixPrefix makes text that is no address to a node, so it selects a bucket but never an exemption.
const unixPrefix = "unix:"

const whitespace = " \t\n\f\r"

var loopback = netip.MustParseAddr("127.0.0.1")

// addressOf returns the address of the caller, or "".
func (o *Options) addressOf(r *http.Request) string {
	client := o.clientAddress(r)
	// Such a peer is a local proxy, which has probably written the last entry.
	if !client.IsValid() || client.IsLoopback() && len(o.TrustedProxies) == 0 {
		if ip, ok := lastForwardedFor(r.Header); ok && ip != client {
			return unixPrefix + addresskey.Of(ip.String())
		}
	}
	if !client.IsValid() {
		return ""
	}
	return client.String()
}

func lastForwardedFor(header http.Header) (netip.Addr, bool) {
	entries := strings.TrimRight(strings.Join(header["X-Forwarded-For"], ","), whitespace+",")
	if entries == "" {
		// This spares a local caller the cost of an error.
		return netip.Addr{}, false
	}
	return parseAddress(strings.Trim(entries[strings.LastIndexByte(entries, ',')+1:], whitespace))
}

// clientAddress follows the proxy header from the peer towards the client, as long as a trusted
// proxy wrote the entry. The client can forge all entries beyond that. A peer on a unix socket has
// the zero address.
func (o *Options) clientAddress(r *http.Request) netip.Addr {
	sender := peerAddress(r)
	if !o.trusts(sender) {
		return sender
	}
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
	// The server writes this form, on which parseAddress would first spend an error.
	if peer, err := netip.ParseAddrPort(r.RemoteAddr); err == nil {
		return peer.Addr().WithZone("").Unmap()
	}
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
