package rlnode

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"rlnode/internal/forward"
)

// This file validates and encodes requests. It does no I/O. Each append function needs arguments
// that have passed the matching validation.

// detailsRoomBytes fits three details with the longest names, or about nine typical ones. One check
// with details and header values then still fits in an Ethernet packet.
const detailsRoomBytes = 3 * 177

const (
	// forwardedRoomBytes fits the whole answer to a usual forwarded request, and an Ethernet packet.
	forwardedRoomBytes = 1400
	// A real status of gRPC has one or two digits.
	grpcStatusBytesMax = 64
)

// validateCheck returns the size of the record of a check.
func validateCheck(op Op, r *Request) (int, error) {
	if op > OpRefund {
		return 0, invalid("`" + strconv.Itoa(int(op)) + "` is not an operation")
	}
	if r.Headers {
		return validateRecord(r, 1)
	}
	return validateRecord(r, 0)
}

func validateReserve(r *Request, options *ReserveOptions) error {
	if _, err := validateRecord(r, termsBytes+amountBytes*len(r.Costs)); err != nil {
		return err
	}
	if err := validateCosts(options.MinCosts); err != nil {
		return err
	}
	for _, minimum := range options.MinCosts {
		if _, ok := amountOf(r.Costs, minimum.Unit); !ok {
			return invalid("the unit `" + unitName(minimum.Unit) + "` has a minimum but no cost; give both")
		}
	}
	return validateTTL(options.TTL)
}

// validateRecord returns the size of a record that has tailBytes after its costs.
func validateRecord(r *Request, tailBytes int) (int, error) {
	if r.Key == "" {
		return 0, invalid("the key is empty; send at least one byte")
	}
	if err := validateAttributes(r.Attributes); err != nil {
		return 0, err
	}
	if err := validateCosts(r.Costs); err != nil {
		return 0, err
	}
	size := checkBytes + len(r.Key) + len(r.Endpoint) + tailBytes
	for _, attribute := range r.Attributes {
		size += attributeBytes + len(attribute.Name) + len(attribute.Value)
	}
	for _, cost := range r.Costs {
		size += costBytes + len(cost.Unit)
	}
	return size, validateSize(size)
}

func validateSize(recordBytes int) error {
	if recordBytes > recordBytesMax {
		return fmt.Errorf("%w: it needs %d bytes, but only %d fit", ErrTooLarge, recordBytes, recordBytesMax)
	}
	return nil
}

func validateAttributes(attributes []Attribute) error {
	if len(attributes) > attributesMax {
		return invalid("it has more than 16 attributes")
	}
	for i, attribute := range attributes {
		if attribute.Name == "" || len(attribute.Name) > nameBytesMax {
			return invalid("the attribute name `" + attribute.Name + "` must have 1 to 64 bytes")
		}
		for _, earlier := range attributes[:i] {
			if earlier.Name == attribute.Name {
				return invalid("the attribute `" + attribute.Name + "` is repeated; give it once")
			}
		}
	}
	return nil
}

func validateCosts(costs []Cost) error {
	if len(costs) > costsMax {
		return invalid("it has costs in more than 4 units")
	}
	for i, cost := range costs {
		if len(cost.Unit) > nameBytesMax {
			return invalid("the unit `" + cost.Unit + "` has more than 64 bytes")
		}
		if cost.Amount < 0 {
			return invalid("the cost `" + strconv.FormatInt(cost.Amount, 10) + "` is negative")
		}
		if _, ok := amountOf(costs[:i], cost.Unit); ok {
			return invalid("the unit `" + unitName(cost.Unit) + "` is repeated; give it once")
		}
	}
	return nil
}

func validateTTL(ttl time.Duration) error {
	if ttl < 0 {
		return invalid("the time to live `" + ttl.String() + "` is negative")
	}
	return nil
}

func appendCheck(b []byte, op Op, r *Request, maxWaitMicros uint32) []byte {
	start := len(b)
	b = beginRecord(b, wireCheck+byte(op), r, maxWaitMicros)
	if r.Headers {
		b = append(b, extraHeaders)
	}
	return endRecord(b, start)
}

func appendReserve(b []byte, r *Request, options *ReserveOptions, maxWaitMicros uint32) []byte {
	start := len(b)
	b = beginRecord(b, wireReserve, r, maxWaitMicros)
	b = appendTerms(b, r.Headers, options.TTL)
	for _, cost := range r.Costs {
		minimum, ok := amountOf(options.MinCosts, cost.Unit)
		if !ok {
			minimum = cost.Amount
		}
		b = le.AppendUint64(b, uint64(minimum))
	}
	return endRecord(b, start)
}

func appendSettlement(b []byte, s *settlement) []byte {
	start := len(b)
	b = beginRecord(b, s.op, &Request{Key: string(s.id[:]), Costs: s.costs}, waitDefault)
	return endRecord(appendTerms(b, false, s.ttl), start)
}

// appendForwarded is valid only if the size of its result then passes validateSize.
func appendForwarded(b []byte, r *Request, q *forward.Request, list *headerList, maxWaitMicros uint32) []byte {
	start := len(b)
	b = append(beginRecord(b, wireForward, r, maxWaitMicros), modeCheck)
	if q.Reserves {
		b[len(b)-1] = modeReserve
	}
	var listID uint32
	if list != nil {
		listID = list.id
	}
	b = le.AppendUint32(appendTTL(b, q.TTL), listID)
	var mark string
	if q.Query != "" {
		mark = "?"
	}
	targetBytes := len(q.Path) + len(mark) + len(q.Query)
	for _, n := range [...]int{len(q.Method), targetBytes, len(q.Address), len(q.Host), len(q.KeyHeader), len(q.Notes), 0} {
		b = le.AppendUint16(b, uint16(n))
	}
	countAt := len(b) - 2
	for _, text := range [...]string{q.Method, q.Path, mark, q.Query, q.Address, q.Host, q.KeyHeader} {
		b = append(b, text...)
	}
	for _, note := range q.Notes {
		b = appendString(appendString(b, note.Name), note.Value)
	}
	b, count := appendHeaders(b, q, list)
	le.PutUint16(b[countAt:], uint16(count))
	return endRecord(b, start)
}

// appendHeaders appends the lines of the listed headers and of the key's, and returns their number.
func appendHeaders(b []byte, q *forward.Request, list *headerList) ([]byte, int) {
	count := 0
	for name, lines := range q.Header {
		if list.Contains(name) || len(name) == len(q.KeyHeader) && strings.EqualFold(name, q.KeyHeader) {
			for _, line := range lines {
				b = appendString(appendString(b, name), line)
			}
			count += len(lines)
		}
	}
	// The server takes Host out of the headers, but a node's file may name it.
	if q.Host != "" && list.Contains("host") && q.Header["Host"] == nil {
		b = appendString(appendString(b, "Host"), q.Host)
		count++
	}
	return b, count
}

func appendReport(b []byte, token string, response forward.Response) []byte {
	start := len(b)
	b = le.AppendUint16(beginRecord(b, wireReport, &Request{}, waitDefault), uint16(response.Status))
	b = appendString(le.AppendUint64(b, response.Bytes), token)
	if status := response.GRPCStatus; status != "" {
		b = appendString(b, status[:min(len(status), grpcStatusBytesMax)])
	}
	return endRecord(b, start)
}

func appendString(b []byte, text string) []byte {
	return append(le.AppendUint16(b, uint16(len(text))), text...)
}

// modeOffset returns the position of the first byte after the costs of a record.
func modeOffset(record []byte) int {
	at := checkBytes + int(le.Uint16(record[10:])) + int(le.Uint16(record[12:]))
	for range record[8] {
		at += attributeBytes + int(record[at]) + int(le.Uint16(record[at+1:]))
	}
	for range record[9] {
		at += costBytes + int(record[at])
	}
	return at
}

// beginRecord appends a record up to its costs, and leaves its length to endRecord.
func beginRecord(b []byte, op byte, r *Request, maxWaitMicros uint32) []byte {
	var flags byte
	if r.Details {
		flags = 1
	}
	b = append(b, 0, 0, op, flags)
	b = le.AppendUint32(b, maxWaitMicros)
	b = append(b, byte(len(r.Attributes)), byte(len(r.Costs)))
	b = le.AppendUint16(b, uint16(len(r.Key)))
	b = le.AppendUint16(b, uint16(len(r.Endpoint)))
	b = append(b, r.Key...)
	b = append(b, r.Endpoint...)
	for _, attribute := range r.Attributes {
		b = append(b, byte(len(attribute.Name)))
		b = le.AppendUint16(b, uint16(len(attribute.Value)))
		b = append(b, attribute.Name...)
		b = append(b, attribute.Value...)
	}
	for _, cost := range r.Costs {
		b = append(b, byte(len(cost.Unit)))
		b = le.AppendUint64(b, uint64(cost.Amount))
		b = append(b, cost.Unit...)
	}
	return b
}

func endRecord(b []byte, start int) []byte {
	le.PutUint16(b[start:], uint16(len(b)-start))
	return b
}

// appendTerms appends the fields that all operations on reservations share.
func appendTerms(b []byte, headers bool, ttl time.Duration) []byte {
	var extra byte
	if headers {
		extra = extraHeaders
	}
	return appendTTL(append(b, extra), ttl)
}

func appendTTL(b []byte, ttl time.Duration) []byte {
	// The node cuts a long time anyway.
	ttl = min(ttl, math.MaxUint32*time.Millisecond)
	return le.AppendUint32(b, uint32((ttl+time.Millisecond-1)/time.Millisecond))
}

// appendTrailer asks for the wait that the cluster needs, if the frame has room for that.
func appendTrailer(frame []byte, boundMicros uint32) []byte {
	if len(frame)+trailerBytes > frameBytesMax {
		return frame
	}
	return le.AppendUint32(append(frame, trailerMagic...), boundMicros)
}

// appendPadding makes the frame as long as its reply may be.
func appendPadding(frame []byte, replyBytes int) []byte {
	return append(frame, make([]byte, max(min(replyBytes, frameBytesMax)-len(frame), 0))...)
}

// putHeader fills the first bytes of a complete frame.
func putHeader(frame []byte, id uint64, count int) {
	copy(frame, magic)
	frame[2], frame[3] = version, kindRequest
	le.PutUint32(frame[4:], uint32(len(frame)))
	le.PutUint64(frame[8:], id)
	le.PutUint16(frame[16:], 0)
	le.PutUint16(frame[18:], uint16(count))
}

// encodeHello returns the first frame of a TCP connection. The token may be empty.
func encodeHello(token string) []byte {
	frame := append(make([]byte, headerBytes), token...)
	putHeader(frame, 0, 0)
	frame[3] = kindHello
	return frame
}

// answerRoom is the padding that the answer to a request needs beyond loopback.
func answerRoom(r *Request) int {
	room := answerBytesMax
	if r.Details {
		room += detailsRoomBytes
	}
	if r.Headers {
		room += headersBytesMax
	}
	return room
}
