package rlnode

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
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

func newMiddleware(config *Config, next http.Handler) (*middleware, error) {
	for name := range config.Unknown {
		return nil, fmt.Errorf("unknown setting `%s`; expected socket, failureMode, localLimit, "+
			"localWindow, trustedProxies, proxyHeader or values", name)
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
	m := &middleware{next: next, failureMode: mode, values: values}
	m.proxyHeader = http.CanonicalHeaderKey(config.ProxyHeader)
	for _, text := range config.TrustedProxies {
		network, err := netip.ParsePrefix(text)
		if err != nil {
			return nil, fmt.Errorf("`%s` is no network; write one such as 10.0.0.0/24 or 10.0.0.1/32", text)
		}
		m.proxies = append(m.proxies, network)
	}
	m.node = sharedNode(config.Socket)
	m.local = sharedLocalLimit(config.LocalLimit, window)
	return m, nil
}

// parseValues returns the list of added values, as a frame has it. The node judges their names.
func parseValues(values []string) (string, error) {
	if len(strings.Join(values, "")) > valuesBytesMax {
		return "", errors.New("`values` has more than 4 KiB; shorten it")
	}
	list := ""
	for _, text := range values {
		name, value, _ := strings.Cut(text, "=")
		if name == "" || value == "" {
			return "", fmt.Errorf("`%s` is no value; write one such as cost=5", text)
		}
		list += encoded[len(name)] + name + encoded[len(value)] + value
	}
	return encoded[len(values)] + list, nil
}
