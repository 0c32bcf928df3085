package main

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"rlnode"
)

type settings struct {
	Addresses     []string     `json:"addresses"`
	TimeoutMillis int64        `json:"timeout_ms"`
	OnSilence     policy       `json:"on_silence"`
	IPs           []netip.Addr `json:"ips"`
	credentials
}

// credentials convert to [rlnode.Credentials].
type credentials struct {
	Token      string `json:"token"`
	TokenFile  string `json:"token_file"`
	CAFile     string `json:"ca_file"`
	CertFile   string `json:"cert_file"`
	KeyFile    string `json:"key_file"`
	ServerName string `json:"server_name"`
}

func (s *settings) options() rlnode.Options {
	return rlnode.Options{
		Addresses: s.Addresses,
		Timeout:   fromMillis(s.TimeoutMillis),
		OnSilence: s.OnSilence.Policy,
	}
}

// A policy is "allow", "deny", or an object with count and period_ms.
type policy struct{ rlnode.Policy }

func (p *policy) UnmarshalJSON(text []byte) error {
	switch string(text) {
	case `"allow"`:
		p.Policy = rlnode.Allow()
	case `"deny"`:
		p.Policy = rlnode.Deny()
	default:
		var local struct {
			Count        int64 `json:"count"`
			PeriodMillis int64 `json:"period_ms"`
		}
		if err := json.Unmarshal(text, &local); err != nil {
			return err
		}
		p.Policy = rlnode.CountLocally(local.Count, fromMillis(local.PeriodMillis))
	}
	return nil
}

type line struct {
	Open        *settings    `json:"open"`
	Checks      []check      `json:"checks"`
	Concurrent  bool         `json:"concurrent"`
	Reservation *reservation `json:"reservation"`
}

type check struct {
	target
	Op    op     `json:"op"`
	Key   string `json:"key"`
	Costs costs  `json:"costs"`
}

type reservation struct {
	target
	Op string `json:"op"`
	// Subject is the key or the id.
	Subject   string `json:"subject"`
	Cost      costs  `json:"cost"`
	MinCost   costs  `json:"min_cost"`
	TTLMillis int64  `json:"ttl_ms"`
	// Steps are calls on the guard. Unless they are nil, Close follows them.
	Steps []reservation `json:"steps"`
}

// A target has the fields that checks and reserves share.
type target struct {
	Endpoint   string            `json:"endpoint"`
	Attributes map[string]string `json:"attributes"`
	Details    bool              `json:"details"`
}

func (t *target) request(key string, amounts costs) rlnode.Request {
	request := rlnode.Request{Key: key, Endpoint: t.Endpoint, Costs: amounts, Details: t.Details}
	for name, value := range t.Attributes {
		request.Attributes = append(request.Attributes, rlnode.Attribute{Name: name, Value: value})
	}
	return request
}

type op rlnode.Op

func (o *op) UnmarshalText(text []byte) error {
	index := slices.Index([]string{"check", "peek", "debit", "refund"}, string(text))
	if index < 0 {
		return fmt.Errorf("`%s` is not an operation", text)
	}
	*o = op(index)
	return nil
}

// costs are a number of requests, or an object with the amount of each unit.
type costs []rlnode.Cost

func (c *costs) UnmarshalJSON(text []byte) error {
	var byUnit map[string]int64
	if json.Unmarshal(text, &byUnit) != nil {
		*c = costs{{}}
		return json.Unmarshal(text, &(*c)[0].Amount)
	}
	for unit, amount := range byUnit {
		*c = append(*c, rlnode.Cost{Unit: unit, Amount: amount})
	}
	slices.SortFunc(*c, func(a, b rlnode.Cost) int { return strings.Compare(a.Unit, b.Unit) })
	return nil
}

func fromMillis(millis int64) time.Duration {
	return time.Duration(millis) * time.Millisecond
}
