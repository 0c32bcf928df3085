package rlnode

import (
	"net/http"
	"net/netip"
	"strings"
)

// sendersMax bounds the entries of a proxy's header that a request can make the plugin read.
const sendersMax = 32

// callerBehind follows the proxies' header from the peer towards the caller, as long as a trusted proxy
// has written the entry. The caller can forge all entries beyond that.
func callerBehind(m *middleware, r *http.Request, peer string) string {
	sender := parseAddress(peer)
	entries := strings.Join(r.Header[m.proxyHeader], ",")
	for count := 0; count < sendersMax && isAmong(m.proxies, sender); count++ {
		comma := strings.LastIndex(entries, ",")
		earlier := parseAddress(strings.TrimSpace(entries[comma+1:]))
		if !earlier.IsValid() {
			break
		}
		sender = earlier
		if comma < 0 {
			break
		}
		entries = entries[:comma]
	}
	return sender.String()
}

func isAmong(networks []netip.Prefix, sender netip.Addr) bool {
	for _, network := range networks {
		if network.Contains(sender) {
			return true
		}
	}
	return false
}

// parseAddress accepts a port, and returns the zero address for text that is none.
func parseAddress(text string) netip.Addr {
	address, err := netip.ParseAddr(strings.Trim(text, "[]"))
	if err != nil {
		withPort, _ := netip.ParseAddrPort(text)
		address = withPort.Addr()
	}
	return address.WithZone("").Unmap()
}

// networkOf names the caller at an address. As in the node, that is the /64 of an IPv6 address,
// unless the address stands for an IPv4 caller behind NAT64.
func networkOf(text string) string {
	address := parseAddress(text)
	text = address.String()
	if !address.Is6() || strings.HasPrefix(text, "64:ff9b:") {
		return text
	}
	return netip.PrefixFrom(address, 64).Masked().String()
}
