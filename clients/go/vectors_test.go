package rlnode

import (
	"encoding/hex"
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"rlnode/internal/forward"
)

// This file tests the codec and the normal form against the vectors that all clients share.

const vectorFolder = "../../crates/wire/tests/frame/vectors/"

type meanings struct {
	Requests, Replies, Settlements, Errors []vector
}

type vector struct {
	File     string
	ID       uint64 `json:",string"`
	Checks   []vectorCheck
	Answers  []any
	Code     uint16
	Versions [2]byte
}

type vectorCheck struct {
	Op, Key, Endpoint string
	Attributes        [][2]string
	Costs             vectorCosts
	MinCosts          vectorCosts `json:"min_costs"`
	Details, Headers  bool
	MaxWaitMicros     *uint32       `json:"max_wait_us"`
	TTLMillis         int64         `json:"ttl_ms"`
	ID                ReservationID `json:"reservation_id"`
}

type vectorCosts [][2]any

func (pairs vectorCosts) costs() (costs []Cost) {
	for _, pair := range pairs {
		costs = append(costs, Cost{pair[0].(string), int64(pair[1].(float64))})
	}
	return costs
}

func readFile(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	wantError(t, err, nil)
	return string(text)
}

var notHex = regexp.MustCompile(`#.*|\s`)

func loadFrame(t testing.TB, name string) []byte {
	t.Helper()
	frame, err := hex.DecodeString(notHex.ReplaceAllString(readFile(t, vectorFolder+name), ""))
	wantError(t, err, nil)
	return frame
}

func loadMeanings(t testing.TB) (all meanings) {
	for _, name := range []string{"meanings.json", "reservations.json"} {
		var m meanings
		wantError(t, json.Unmarshal([]byte(readFile(t, vectorFolder+name)), &m), nil)
		all.Requests = append(all.Requests, m.Requests...)
		all.Replies = slices.Concat(all.Replies, m.Replies, m.Settlements)
		all.Errors = append(all.Errors, m.Errors...)
	}
	if len(all.Requests) == 0 || len(all.Replies) == 0 || len(all.Errors) == 0 {
		t.Fatal("vectors are missing")
	}
	return all
}

func (c *vectorCheck) append(b []byte) []byte {
	var key []byte
	for _, latin1 := range c.Key {
		key = append(key, byte(latin1))
	}
	r := Request{Key: string(key), Endpoint: c.Endpoint, Costs: c.Costs.costs(), Details: c.Details, Headers: c.Headers}
	for _, pair := range c.Attributes {
		r.Attributes = append(r.Attributes, Attribute{pair[0], pair[1]})
	}
	maxWait, ttl := uint32(waitDefault), time.Duration(c.TTLMillis)*time.Millisecond
	if c.MaxWaitMicros != nil {
		maxWait = *c.MaxWaitMicros
	}
	ops := []string{"check", "peek", "debit", "refund", "reserve", "commit", "release", "renew"}
	switch op := byte(1 + slices.Index(ops, c.Op)); {
	case op < wireReserve:
		return appendCheck(b, Op(op-1), &r, maxWait)
	case op == wireReserve:
		return appendReserve(b, &r, &ReserveOptions{c.MinCosts.costs(), ttl}, maxWait)
	default:
		return appendSettlement(b, &settlement{op, c.ID, r.Costs, ttl})
	}
}

func TestEncodesTheRequestVectors(t *testing.T) {
	for _, v := range loadMeanings(t).Requests {
		t.Run(v.File, func(t *testing.T) {
			frame := make([]byte, headerBytes)
			for _, c := range v.Checks {
				frame = c.append(frame)
			}
			putHeader(frame, v.ID, len(v.Checks))
			want(t, frame, loadFrame(t, v.File))
		})
	}
}

func TestEncodesTheWaitTrailerAndDecodesTheNotice(t *testing.T) {
	f := newFrame(patience)
	f.addCheck(OpCheck, &alice, waitDefault)
	want(t, f.seal(7, waitDefault, false), loadFrame(t, "request_wait.hex"))
	wait, isNotice := decodeNotice(loadFrame(t, "notice.hex"))
	want(t, []any{wait, isNotice}, []any{650 * time.Millisecond, true})
}

func TestCodesTheVectorsOfMiddleware(t *testing.T) {
	records, err := decodeReply(nil, loadFrame(t, "middleware_reply.hex"), new(nameTable))
	wantError(t, err, nil)
	want(t, records[0].list, newHeaderList(9, []string{"cookie", "x-forwarded-for"}))
	want(t, records[0].forwarded, forward.Reply{
		Status: 200, Lines: "x-ratelimit-limit\n10", Token: "opaque", Statuses: "\x91\x01\x93\x01", CountsBytes: true,
	})
	frame := appendForwarded(make([]byte, headerBytes), &Request{Costs: []Cost{{"failures", 1}}, Details: true}, &forward.Request{
		Method: "POST", Path: "/login", Query: "a=1", Address: "192.0.2.1", Host: "shop", KeyHeader: "x-api-key",
		Header: map[string][]string{"X-Api-Key": {"ann"}, "Accept": {"*/*"}}, Reserves: true, TTL: 30 * time.Second,
		Notes: []forward.Note{{Name: forward.NotePaid, Value: "/api/login"}, {Name: forward.NoteOwed, Value: "failures"}},
	}, records[0].list, waitDefault)
	putHeader(frame, 7, 1)
	want(t, frame, loadFrame(t, "middleware_request.hex"))
}

type object = map[string]any

func nullIf[T comparable](value, null T) any {
	if value == null {
		return nil
	}
	return value
}

func verdictMeaning(v Verdict) object {
	return object{
		"allowed": v.Allowed, "limit_name": v.LimitName, "reason": nullIf(v.Reason, ""),
		"limit": nullIf(v.Limit, Unlimited), "remaining": nullIf(v.Remaining, Unlimited),
		"reset_after_ns": nullIf(v.ResetAfter, Never), "retry_after_ns": nullIf(v.RetryAfter, Never),
		"delay_ns": nullIf(v.Delay, Never),
	}
}

// recordMeaning describes a record as the JSON files do.
func recordMeaning(r record) object {
	a := r.answer
	if r.status != 0 {
		return object{"status": r.status}
	}
	if r.flags&flagSettled != 0 {
		return object{"outcome": nullIf(r.outcome, ""), "accepted": a.Allowed, "ttl_ms": r.ttl.Milliseconds()}
	}
	details := []object{}
	for i, detail := range a.Details {
		details = append(details, verdictMeaning(detail.Verdict))
		details[i]["shadow"] = detail.Shadow
	}
	m := verdictMeaning(a.Verdict)
	m["freshness"], m["stale_ms"] = nullIf(a.Freshness, ""), a.Stale.Milliseconds()
	m["reset_at_ms"], m["details"], m["details_cut"] = a.ResetAt.UnixMilli(), details, a.DetailsCut
	m["headers"] = []string{a.Headers.RateLimit, a.Headers.RateLimitPolicy}
	if r.flags&flagGrant != 0 {
		granted := append([]int64{}, r.granted...)
		m["reservation"] = object{"id": r.id, "ttl_ms": r.ttl.Milliseconds(), "granted": granted}
	}
	return m
}

func TestDecodesTheReplyVectors(t *testing.T) {
	toJSON := func(value any) string {
		text, err := json.Marshal(value)
		wantError(t, err, nil)
		// This client does not tell missing header values from empty ones.
		return strings.ReplaceAll(string(text), `"headers":null`, `"headers":["",""]`)
	}
	for _, v := range loadMeanings(t).Replies {
		t.Run(v.File, func(t *testing.T) {
			frame := loadFrame(t, v.File)
			records, err := decodeReply(nil, frame, new(nameTable))
			wantError(t, err, nil)
			var answers []object
			for _, r := range records {
				answers = append(answers, recordMeaning(r))
			}
			want(t, toJSON(answers), toJSON(v.Answers))
			id, _ := decodeID(frame)
			want(t, id, v.ID)
		})
	}
}

func TestDecodesAnErrorFrameOfAnyVersion(t *testing.T) {
	for _, v := range loadMeanings(t).Errors {
		for _, frameVersion := range []string{"\x01", "\x02"} {
			_, err := decodeReply(nil, patched(loadFrame(t, v.File), 2, frameVersion), new(nameTable))
			want[error](t, err, frameError{v.Code, v.Versions[0], v.Versions[1]})
		}
	}
}

func TestNormalisesTheSharedPaths(t *testing.T) {
	table := readFile(t, "../../tests/daemon/paths.tsv") + "/caf\xe9\t/caf%E9"
	for _, line := range strings.Split(table, "\n") {
		sent, normal, _ := strings.Cut(line, "\t")
		if got := Normalise(sent); got != normal {
			t.Errorf("%q becomes %q, want %q", sent, got, normal)
		}
	}
}
