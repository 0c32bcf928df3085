package rlnode

import (
	"fmt"
	"log"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

const (
	modeLocal  = "local"
	modeOpen   = "open"
	modeClosed = "closed"
)

// Config has the settings of one middleware. docs/connect/recipes/traefik.md describes them.
type Config struct {
	// Socket is the path of the node's unix stream socket.
	Socket string
	// FailureMode decides while the node is silent: "local", "open" or "closed".
	FailureMode string
	// LocalLimit is the number of requests that the mode "local" passes per caller and LocalWindow.
	LocalLimit  int
	LocalWindow string
	// TrustedProxies are the networks whose ProxyHeader names the caller.
	TrustedProxies []string
	ProxyHeader    string
	// Values has constants for every request, each as NAME=VALUE.
	Values []string
	// Unknown collects all other settings, which Traefik would ignore.
	Unknown map[string]interface{} `mapstructure:",remain"`
}

// CreateConfig returns the defaults.
func CreateConfig() *Config {
	return &Config{
		Socket:      "/run/rlnode/rlnode.sock",
		FailureMode: modeLocal,
		LocalLimit:  1000,
		LocalWindow: "10s",
		ProxyHeader: "X-Forwarded-For",
	}
}

func newMiddleware(config *Config, next http.Handler, name string) (*middleware, error) {
	for setting := range config.Unknown {
		return nil, fmt.Errorf("unknown setting `%s`; expected socket, failureMode, localLimit, "+
			"localWindow, trustedProxies, proxyHeader or values", setting)
	}
	mode := config.FailureMode
	if mode != modeLocal && mode != modeOpen && mode != modeClosed {
		return nil, fmt.Errorf("`%s` is no failure mode; write local, open or closed", mode)
	}
	if !strings.HasPrefix(config.Socket, "/") {
		return nil, fmt.Errorf("`%s` is no absolute path; give `unix` of the node's [listen]", config.Socket)
	}
	window, err := time.ParseDuration(config.LocalWindow)
	if err != nil || window <= 0 || config.LocalLimit < 1 {
		return nil, fmt.Errorf("`%d` in `%s` is no local limit; write one such as 1000 in 10s",
			config.LocalLimit, config.LocalWindow)
	}
	values, err := parseValues(config.Values)
	if err != nil {
		return nil, err
	}
	m := &middleware{name: name, next: next, failureMode: mode, group: new(int), values: values}
	m.proxyHeader = http.CanonicalHeaderKey(config.ProxyHeader)
	for _, text := range entriesOf(config.TrustedProxies) {
		network, err := netip.ParsePrefix(text)
		if address, fault := netip.ParseAddr(text); fault == nil {
			address = address.Unmap()
			network, err = address.Prefix(address.BitLen())
		}
		if err != nil {
			return nil, fmt.Errorf("`%s` is no network; write one such as 10.0.0.0/24 or 10.0.0.1", text)
		}
		m.proxies = append(m.proxies, network)
	}
	m.node = sharedNode(config.Socket)
	m.local = sharedLocalLimit(config.LocalLimit, window)
	if follower := findFollower(m); follower != nil && canCheckFor(m, follower) {
		m.group = follower.group
		for field, value := range follower.values {
			values[field] = value
		}
	}
	m.check, err = encodeCheck(values)
	return m, err
}

// canCheckFor reports whether one check can stand for both instances. The follower's key, endpoint or
// address would hide the request from the limits that m's own select.
func canCheckFor(m, follower *middleware) bool {
	for _, name := range []string{"key", "endpoint"} {
		if follower.values[name] != m.values[name] {
			return false
		}
	}
	return len(follower.proxies) == 0 ||
		follower.proxyHeader == m.proxyHeader && fmt.Sprint(follower.proxies) == fmt.Sprint(m.proxies)
}

// entriesOf drops spaces and empty entries, which remain when Traefik splits a label at its commas.
func entriesOf(list []string) []string {
	var entries []string
	for _, text := range list {
		if text = strings.TrimSpace(text); text != "" {
			entries = append(entries, text)
		}
	}
	return entries
}

// parseValues returns the last value of each name. Every cost has a unit, and an encoded amount.
func parseValues(list []string) (map[string]string, error) {
	values := map[string]string{}
	for _, text := range entriesOf(list) {
		name, value, _ := strings.Cut(text, "=")
		name = strings.TrimSpace(name)
		value = strings.TrimSpace(value)
		if name == "" || value == "" || len(value) > valuesBytesMax {
			return nil, fmt.Errorf("`%s` is no value; write one such as cost=5, in at most 4 KiB", text)
		}
		kind, rest, _ := strings.Cut(name, ".")
		if name == "attr.ip" || name == "attr.host" {
			log.Printf("rlnode: the value `%s` is ignored, because the node takes it from the request; "+
				"use trustedProxies for the address, and another name for a constant", name)
		} else if name == "key" || name == "endpoint" || kind == "attr" && rest != "" && len(rest) <= nameBytesMax {
			values[name] = value
		} else if kind == "cost" && len(rest) <= nameBytesMax {
			amount, err := strconv.ParseUint(value, 10, 64)
			if err != nil {
				return nil, fmt.Errorf("`%s` is no cost; write a whole number", text)
			}
			if rest == "" {
				rest = "requests"
			}
			values["cost."+rest] = encodeNumber(int64(amount), 8)
		} else {
			log.Printf("rlnode: the value `%s` is ignored; name it key, endpoint, cost, cost.UNIT or attr.NAME", name)
		}
	}
	return values, nil
}
