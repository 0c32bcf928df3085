// Package addresskey names the caller at an IP address, as the node does.
package addresskey

import "net/netip"

// One customer usually has a whole IPv6 network of this size, so its addresses share a key.
const customerPrefixBits = 64

var (
	// These addresses end in the IPv4 address that they stand for (RFC 6052).
	nat64 = netip.MustParsePrefix("64:ff9b::/96")
	// Each network chooses where these addresses have the IPv4 address (RFC 8215).
	localNAT64 = netip.MustParsePrefix("64:ff9b:1::/48")
)

// Of returns the key of a caller that has no other. Text that is no IPv6 address is its own key.
func Of(address string) string {
	ip, err := netip.ParseAddr(address)
	if err != nil || ip.Is4() {
		return address
	}
	switch ip = ip.WithZone("").Unmap(); {
	case nat64.Contains(ip):
		return netip.AddrFrom4([4]byte(ip.AsSlice()[12:])).String()
	case ip.Is4() || localNAT64.Contains(ip):
		return ip.String()
	default:
		return netip.PrefixFrom(ip, customerPrefixBits).Masked().String()
	}
}
