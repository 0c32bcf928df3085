package rlnode

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"strconv"
	"strings"
)

const (
	defaultAddress = "127.0.0.1:7400"
	// The tests of down addresses share one time-out, so a longer list would not be reached.
	addressesMax = 16
	// pathBytesMax is the size of Linux's sun_path, without the terminating zero.
	pathBytesMax = 107
)

// The transports, as package net names them, and TLS over TCP.
const (
	networkUDP       = "udp"
	networkTCP       = "tcp"
	networkTLS       = "tls"
	networkStream    = "unix"
	networkSeqpacket = "unixpacket"
)

var hostName = regexp.MustCompile(`^([\w-]{1,63}\.)*[\w-]{1,63}\.?$`)

// An address is where a node listens.
type address struct {
	network string
	// target is a path, or a host and a port.
	target string
	// name and port are set if a link needs a round: for a host name, and for any host over TCP.
	name string
	port uint16
	// isRemote says that the node is on UDP beyond loopback, where it requires padding.
	isRemote bool
}

func (a address) isTCP() bool { return isTCP(a.network) }

func isTCP(network string) bool { return network == networkTCP || network == networkTLS }

// parseAddresses parses a list, by default that of RLNODE_ADDR.
func parseAddresses(texts []string) ([]address, error) {
	if len(texts) == 0 {
		texts = strings.Split(cmp.Or(os.Getenv("RLNODE_ADDR"), defaultAddress), ",")
	}
	if len(texts) > addressesMax {
		return nil, fmt.Errorf("rlnode: the list has %d addresses; give 1 to %d", len(texts), addressesMax)
	}
	addresses := make([]address, len(texts))
	for i, text := range texts {
		var err error
		if addresses[i], err = parseAddress(strings.TrimSpace(text)); err != nil {
			return nil, fmt.Errorf("rlnode: `%s` is not a valid node address: %w", text, err)
		}
	}
	return addresses, nil
}

func parseAddress(text string) (address, error) {
	if scheme, rest, ok := strings.Cut(text, "://"); ok {
		switch scheme {
		case "udp":
			return parseUDP(rest)
		case networkTCP, networkTLS:
			return parseTCP(scheme, rest)
		case "unix":
			return parsePath(networkStream, rest)
		case "seqpacket":
			return parsePath(networkSeqpacket, rest)
		}
		return address{}, errors.New("the scheme is one of udp://, tls://, tcp://, unix://, seqpacket://")
	}
	switch {
	case !strings.HasPrefix(text, "/") && !strings.HasPrefix(text, "./") && !strings.HasPrefix(text, "../"):
		return parseUDP(text)
	case strings.HasSuffix(text, ".seq"):
		return parsePath(networkSeqpacket, text)
	default:
		return parsePath(networkStream, text)
	}
}

func parseUDP(text string) (address, error) {
	if ip, err := netip.ParseAddrPort(text); err == nil && ip.Port() != 0 {
		return address{network: networkUDP, target: text, isRemote: !ip.Addr().Unmap().IsLoopback()}, nil
	}
	name, digits, _ := strings.Cut(text, ":")
	port, err := strconv.ParseUint(digits, 10, 16)
	if err != nil || port == 0 || !hostName.MatchString(name) {
		return address{}, errors.New("write HOST:PORT as in `127.0.0.1:7400` or `[::1]:7400`, " +
			"or a path that starts with `/` or `./`")
	}
	return address{
		network:  networkUDP,
		target:   net.JoinHostPort(name, digits),
		name:     name,
		port:     uint16(port),
		isRemote: name != "localhost",
	}, nil
}

func parseTCP(network, text string) (address, error) {
	a, err := parseUDP(text)
	if err != nil {
		return address{}, fmt.Errorf("write %s://HOST:PORT, with an IPv6 address in brackets", network)
	}
	if ip, err := netip.ParseAddrPort(text); err == nil {
		a.name, a.port = ip.Addr().String(), ip.Port()
	}
	a.network, a.isRemote = network, false
	return a, nil
}

func parsePath(network, path string) (address, error) {
	if path == "" || strings.HasSuffix(path, "/") || strings.Contains(path, "\x00") {
		return address{}, errors.New("give the path of a socket file")
	}
	if len(path) > pathBytesMax {
		return address{}, fmt.Errorf("the path is longer than %d bytes; move the socket", pathBytesMax)
	}
	return address{network: network, target: path}, nil
}
