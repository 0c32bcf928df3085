package rlnode

import (
	"math"
	"strings"
	"testing"
	"time"
)

func TestRefusesAnInvalidRequest(t *testing.T) {
	long := strings.Repeat("x", nameBytesMax+1)
	var many []Attribute
	for i := range attributesMax + 1 {
		many = append(many, Attribute{Name: long[:i+1]})
	}
	for name, r := range map[string]Request{
		"empty key":          {},
		"negative cost":      {Key: "k", Costs: []Cost{{Amount: -1}}},
		"five units":         {Key: "k", Costs: []Cost{{"a", 1}, {"b", 1}, {"c", 1}, {"d", 1}, {"e", 1}}},
		"long unit":          {Key: "k", Costs: []Cost{{long, 1}}},
		"repeated unit":      {Key: "k", Costs: []Cost{{"", 1}, {"requests", 1}}},
		"empty name":         {Key: "k", Attributes: []Attribute{{"", "v"}}},
		"long name":          {Key: "k", Attributes: []Attribute{{long, "v"}}},
		"repeated attribute": {Key: "k", Attributes: []Attribute{{"a", "1"}, {"a", "2"}}},
		"17 attributes":      {Key: "k", Attributes: many},
		"huge value":         {Key: "k", Attributes: []Attribute{{"a", strings.Repeat("v", 70_000)}}},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := validateCheck(OpCheck, &r)
			wantError(t, err, ErrInvalid)
			wantError(t, validateReserve(&r, &ReserveOptions{}), ErrInvalid)
		})
	}
	_, err := validateCheck(OpRefund+1, &alice)
	wantError(t, err, ErrInvalid)
}

func TestRefusesInvalidTermsOfAReserve(t *testing.T) {
	r := Request{Key: "k", Costs: []Cost{{"tokens", 5}}}
	for _, options := range []ReserveOptions{
		{TTL: -1},
		{MinCosts: []Cost{{"cents", 1}}},
		{MinCosts: []Cost{{"tokens", -1}}},
	} {
		wantError(t, validateReserve(&r, &options), ErrInvalid)
	}
}

func TestValidationKnowsTheSizeOfARecord(t *testing.T) {
	r := Request{Key: "k", Endpoint: "e", Attributes: []Attribute{{"a", "b"}}, Costs: []Cost{{"u", 1}}, Headers: true}
	size, _ := validateCheck(OpCheck, &r)
	want(t, size, len(appendCheck(nil, OpCheck, &r, 0)))
}

func TestTheLargestCheckFillsAFrame(t *testing.T) {
	r := Request{Key: strings.Repeat("k", 65_473)}
	_, err := validateCheck(OpCheck, &r)
	wantError(t, err, nil)
	f := newFrame(patience)
	f.addCheck(OpCheck, &r, waitDefault)
	want(t, len(f.seal(1, waitDefault, true)), frameBytesMax)

	r.Key += "k"
	_, err = validateCheck(OpCheck, &r)
	wantError(t, err, ErrTooLarge)
}

func TestPaddingMakesRoomForTheReply(t *testing.T) {
	padded := func(boundMicros uint32, fill func(*frame)) int {
		f := newFrame(patience)
		fill(f)
		return len(f.seal(1, boundMicros, true))
	}
	full := Request{Key: "k", Details: true, Headers: true}
	want(t, padded(5, func(f *frame) { f.addCheck(OpCheck, &alice, 0) }), 213)
	want(t, padded(waitDefault, func(f *frame) { f.addCheck(OpCheck, &alice, 0) }), 213+24)
	want(t, padded(5, func(f *frame) { f.setReserve(&alice, &ReserveOptions{}, 0) }), 266)
	want(t, padded(5, func(f *frame) { f.setSettlement(&settlement{op: wireRelease}) }), 213)
	want(t, padded(5, func(f *frame) { f.addCheck(OpCheck, &full, 0) }), 213+644+3*177)
	want(t, padded(5, func(f *frame) {
		for range recordsMax {
			f.addCheck(OpCheck, &full, 0)
		}
	}), frameBytesMax)
}

func TestRoundsTheTimeToLiveUp(t *testing.T) {
	for ttl, millis := range map[time.Duration]uint32{0: 0, 1: 1, 1100 * time.Millisecond: 1100, Never: math.MaxUint32} {
		want(t, le.Uint32(appendTerms(nil, false, ttl)[1:]), millis)
	}
}
