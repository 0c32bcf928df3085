package rlnode

import (
	"bufio"
	"cmp"
	"errors"
	"math"
	"strings"
	"time"
	"unicode/utf8"

	"rlnode/internal/forward"
)

// This file decodes the frames of a node. No result refers to the bytes that it came from.

var errMalformed = errors.New("rlnode: the frame is malformed")

// A record is a decoded reply record.
type record struct {
	// status is 0 if the other fields are valid.
	status byte
	flags  byte
	answer Answer
	// The flags say which of the following fields the record has.
	id           ReservationID
	ttl          time.Duration
	granted      []int64
	outcome      Outcome
	unknownUnits byte
	forwarded    forward.Reply
	// list is nil unless the node has sent its list of headers.
	list *headerList
}

// decodeReply appends the records of a reply. Its error is errMalformed or a frameError.
func decodeReply(records []record, frame []byte, names *nameTable) ([]record, error) {
	if !isFrame(frame) {
		return records, errMalformed
	}
	if err := decodeRejection(frame); err != nil {
		return records, err
	}
	count := int(le.Uint16(frame[18:]))
	if !hasKind(frame, kindReply) || count == 0 || count > recordsMax {
		return records, errMalformed
	}
	rest := frame[headerBytes:]
	for range count {
		var b []byte
		if b, rest = cutSized(rest, answerBytes); b == nil {
			return records, errMalformed
		}
		records = append(records, record{})
		if !records[len(records)-1].decode(b, names) {
			return records, errMalformed
		}
	}
	return records, nil
}

// decodeRejection returns a frameError for an error frame, whose layout is the same in every version.
func decodeRejection(frame []byte) error {
	if frame[3] == kindError && len(frame) >= errorBytes {
		return frameError{le.Uint16(frame[20:]), frame[22], frame[23]}
	}
	return nil
}

// decodeWelcome takes the answer to a hello from nextFrame. Its error is errMalformed or a frameError.
func decodeWelcome(frame []byte) error {
	if hasKind(frame, kindWelcome) {
		return nil
	}
	return cmp.Or(decodeRejection(frame), errMalformed)
}

// decodeNotice returns the time that a notice adds to the time-out of its request.
func decodeNotice(frame []byte) (wait time.Duration, isNotice bool) {
	if len(frame) < noticeBytes || !isFrame(frame) || !hasKind(frame, kindNotice) {
		return 0, false
	}
	return min(time.Duration(le.Uint32(frame[headerBytes:]))*time.Microsecond, noticeWaitMax), true
}

// decodeID returns the id of a frame, even if the rest is malformed.
func decodeID(frame []byte) (id uint64, ok bool) {
	if len(frame) < 16 {
		return 0, false
	}
	return le.Uint64(frame[8:]), true
}

// nextFrame takes one frame from a stream, whose buffer must fit the largest one. The bytes are
// valid until the next call. After errMalformed, the boundaries of the frames are lost.
func nextFrame(stream *bufio.Reader) ([]byte, error) {
	header, err := stream.Peek(headerBytes)
	if err != nil {
		return nil, err
	}
	size := le.Uint32(header[4:])
	if string(header[:2]) != magic || size < headerBytes || size > frameBytesMax {
		return nil, errMalformed
	}
	frame, err := stream.Peek(int(size))
	if err != nil {
		return nil, err
	}
	_, err = stream.Discard(len(frame))
	return frame, err
}

func isFrame(b []byte) bool {
	return len(b) >= headerBytes && string(b[:2]) == magic && int(le.Uint32(b[4:])) == len(b)
}

func hasKind(frame []byte, kind byte) bool {
	return frame[2] == version && frame[3] == kind && le.Uint16(frame[16:]) == 0
}

// cutSized splits off an item that starts with its own size. The item is nil if that size is invalid.
func cutSized(b []byte, sizeMin int) (item, rest []byte) {
	if len(b) < sizeMin {
		return nil, nil
	}
	size := int(le.Uint16(b))
	if size < sizeMin || size > len(b) {
		return nil, nil
	}
	return b[:size], b[size:]
}

// decode reports whether b, which has at least the fixed part, is a valid record.
func (r *record) decode(b []byte, names *nameTable) bool {
	if r.status, r.flags = b[2], b[3]; r.status != 0 {
		return true
	}
	name, rest, ok := cutName(b[answerBytes:], b[6], names)
	if !ok {
		return false
	}
	r.answer = Answer{
		Verdict: Verdict{
			Allowed:    r.flags&flagAllowed != 0,
			LimitName:  name,
			Reason:     fromCode(reasons, b[4]),
			Limit:      le.Uint64(b[8:]),
			Remaining:  le.Uint64(b[16:]),
			ResetAfter: decodeWait(b[24:]),
			RetryAfter: decodeWait(b[40:]),
			Delay:      decodeWait(b[48:]),
		},
		Freshness:  fromCode(freshnesses, b[5]),
		Stale:      decodeMillis(b[56:]),
		DetailsCut: r.flags&flagDetailsCut != 0,
	}
	if resetAtMillis := le.Uint64(b[32:]); resetAtMillis <= math.MaxInt64 {
		r.answer.ResetAt = time.UnixMilli(int64(resetAtMillis))
	}
	if rest, ok = r.decodeDetails(rest, b[7], names); !ok {
		return false
	}
	if r.flags&flagSettled != 0 {
		return r.decodeSettled(rest)
	}
	if r.flags&flagGrant != 0 {
		if rest, ok = r.decodeGrant(rest); !ok {
			return false
		}
	}
	r.answer.HidesQuota = r.flags&flagHidesQuota != 0
	if r.flags&flagForwarded != 0 && r.decodeForwarded(rest) {
		return true
	}
	// The answer to a check needs none of those fields. A frame knows which of its records do.
	r.flags &^= flagForwarded
	r.answer.Headers = decodeHeaders(rest)
	return true
}

func (r *record) decodeDetails(rest []byte, count byte, names *nameTable) ([]byte, bool) {
	for range count {
		var b []byte
		if b, rest = cutSized(rest, detailBytes); b == nil {
			return nil, false
		}
		name, _, ok := cutName(b[detailBytes:], b[4], names)
		if !ok {
			return nil, false
		}
		r.answer.Details = append(r.answer.Details, Detail{
			Verdict: Verdict{
				Allowed:    b[2]&flagAllowed != 0,
				LimitName:  name,
				Reason:     fromCode(reasons, b[3]),
				Limit:      le.Uint64(b[8:]),
				Remaining:  le.Uint64(b[16:]),
				ResetAfter: decodeWait(b[24:]),
				RetryAfter: decodeWait(b[32:]),
				Delay:      decodeWait(b[40:]),
			},
			Shadow: b[2]&flagShadow != 0,
		})
	}
	return rest, true
}

func (r *record) decodeGrant(b []byte) ([]byte, bool) {
	if len(b) < grantBytes {
		return nil, false
	}
	r.id, r.ttl = ReservationID(b), decodeMillis(b[16:])
	count, rest := int(b[20]), b[grantBytes:]
	if len(rest) < count*amountBytes {
		return nil, false
	}
	for range count {
		r.granted = append(r.granted, int64(min(le.Uint64(rest), math.MaxInt64)))
		rest = rest[amountBytes:]
	}
	return rest, true
}

func (r *record) decodeSettled(b []byte) bool {
	if len(b) < settledBytes {
		return false
	}
	r.outcome, r.ttl = fromCode(outcomes, b[0]), decodeMillis(b[1:])
	if len(b) > settledBytes {
		r.unknownUnits = b[settledBytes]
	}
	return true
}

func (r *record) decodeForwarded(b []byte) bool {
	if len(b) < forwardedBytes {
		return false
	}
	// All fields share one allocation.
	rest := string(b[forwardedBytes:])
	reply := &r.forwarded
	var names string
	for i, field := range [...]*string{&reply.Token, &reply.Statuses, &reply.Detail, &reply.Lines, &names} {
		size := int(le.Uint16(b[6+2*i:]))
		if size > len(rest) {
			return false
		}
		*field, rest = rest[:size], rest[size:]
	}
	reply.Status, reply.CountsBytes = int(le.Uint16(b)), r.flags&flagCountsBytes != 0
	if id := le.Uint32(b[2:]); id != 0 {
		r.list = newHeaderList(id, strings.Split(names, "\n"))
	}
	// A refusal must not look like a success, and a server panics at a status that is out of range.
	return r.answer.Allowed || 400 <= reply.Status && reply.Status <= 599
}

// decodeHeaders returns no values unless b starts with both, because b may be a newer field.
func decodeHeaders(b []byte) HeaderValues {
	var values [2]string
	for i := range values {
		if len(b) < 2 {
			return HeaderValues{}
		}
		end := 2 + int(le.Uint16(b))
		if end > len(b) || !isPrintable(b[2:end]) {
			return HeaderValues{}
		}
		values[i], b = string(b[2:end]), b[end:]
	}
	return HeaderValues{RateLimit: values[0], RateLimitPolicy: values[1]}
}

func isPrintable(b []byte) bool {
	for _, c := range b {
		if c < ' ' || c > '~' {
			return false
		}
	}
	return true
}

func cutName(b []byte, size byte, names *nameTable) (name string, rest []byte, ok bool) {
	if int(size) > len(b) || !utf8.Valid(b[:size]) {
		return "", nil, false
	}
	return names.intern(b[:size]), b[size:], true
}

// decodeWait treats more than 292 years like all ones.
func decodeWait(b []byte) time.Duration {
	return time.Duration(min(le.Uint64(b), uint64(Never)))
}

func decodeMillis(b []byte) time.Duration {
	return time.Duration(le.Uint32(b)) * time.Millisecond
}
