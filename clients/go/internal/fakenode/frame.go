package fakenode

import (
	"bytes"
	"cmp"
	"encoding/binary"
)

var le = binary.LittleEndian

// The operations of a [Record].
const (
	Check = 1 + iota
	Peek
	Debit
	Refund
	Reserve
	Commit
	Release
	Renew
)

// A Frame is a request that has arrived.
type Frame struct {
	ID      uint64
	Size    int
	Records []Record
	// Bound is that of the wait trailer, or 0 without one.
	Bound uint32
	// Send sends any bytes to the client.
	Send func([]byte)
	// HangUp closes the connection. It is nil on UDP.
	HangUp func()
}

// A Record is one check or settlement.
type Record struct {
	Op            byte
	MaxWait       uint32
	Key, Endpoint string
	Attributes    map[string]string
	Costs         map[string]uint64
}

// An Answer is a reply record.
type Answer struct {
	Status, Reason                  byte
	Allowed, DetailsCut, IsSettled  bool
	Name                            string
	Limit, Remaining, ResetAtMillis uint64
	RetryAfter, Delay               uint64
	// Details names the limits that applied. Each has the verdict of the answer.
	Details []string
	// Grant is the id of a reservation, or nil. Granted has its amounts.
	Grant   []byte
	Granted []uint64
	// TTLMillis is the time to live of the grant. The default is a minute.
	TTLMillis uint32
	Headers   []string
	// Tail ends the record.
	Tail []byte
}

// Allow is a handler that allows every record.
func Allow(f *Frame) {
	f.ReplyEach(func(Record) Answer { return Answer{Allowed: true, Name: "fake", Limit: 100, Remaining: 99} })
}

// Ignore is the handler of a silent node.
func Ignore(*Frame) {}

// Settled returns the answer to a settlement that has the outcome ok.
func Settled() Answer {
	return Answer{Allowed: true, IsSettled: true, Tail: make([]byte, 5)}
}

// Reply sends the given answers.
func (f *Frame) Reply(answers ...Answer) {
	f.Send(EncodeReply(f.ID, answers...))
}

// ReplyEach sends an answer for each record.
func (f *Frame) ReplyEach(decide func(Record) Answer) {
	answers := make([]Answer, len(f.Records))
	for i, record := range f.Records {
		answers[i] = decide(record)
	}
	f.Reply(answers...)
}

// Reject sends an error frame.
func (f *Frame) Reject(code byte) {
	f.Send(encodeFrame(3, f.ID, 0, []byte{code, 0, 1, 1}))
}

// EncodeNotice returns a notice.
func EncodeNotice(id uint64, waitMicros uint32) []byte {
	return encodeFrame(4, id, 0, le.AppendUint32(nil, waitMicros))
}

// EncodeReply returns a reply frame.
func EncodeReply(id uint64, answers ...Answer) []byte {
	var body []byte
	for _, answer := range answers {
		body = append(body, answer.encode()...)
	}
	return encodeFrame(2, id, len(answers), body)
}

func encodeFrame(kind byte, id uint64, count int, body []byte) []byte {
	b := le.AppendUint32([]byte{'R', 'L', 1, kind}, uint32(20+len(body)))
	b = le.AppendUint16(append(le.AppendUint64(b, id), 0, 0), uint16(count))
	return append(b, body...)
}

func (a *Answer) encode() []byte {
	var flags byte
	for bit, isSet := range []bool{a.Allowed, a.DetailsCut, a.Grant != nil, a.IsSettled} {
		if isSet {
			flags |= 1 << bit
		}
	}
	b := []byte{0, 0, a.Status, flags, a.Reason, 4, byte(len(a.Name)), byte(len(a.Details))}
	b = appendNumbers(b, a.Limit, a.Remaining, 0, a.ResetAtMillis, a.RetryAfter, a.Delay, 0)
	b = append(b, a.Name...)
	for _, name := range a.Details {
		b = append(b, byte(48+len(name)), 0, flags&1, a.Reason, byte(len(name)), 0, 0, 0)
		b = append(appendNumbers(b, a.Limit, a.Remaining, 0, a.RetryAfter, a.Delay), name...)
	}
	if a.Grant != nil {
		b = le.AppendUint32(append(b, a.Grant...), cmp.Or(a.TTLMillis, 60_000))
		b = appendNumbers(append(b, byte(len(a.Granted))), a.Granted...)
	}
	for _, value := range a.Headers {
		b = append(le.AppendUint16(b, uint16(len(value))), value...)
	}
	b = append(b, a.Tail...)
	le.PutUint16(b, uint16(len(b)))
	return b
}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, number := range numbers {
		b = le.AppendUint64(b, number)
	}
	return b
}

// parseFrame panics on a malformed request, which fails the test.
func parseFrame(b []byte) *Frame {
	if string(b[:4]) != "RL\x01\x01" || int(le.Uint32(b[4:])) != len(b) {
		panic("fakenode: the header of a request is malformed")
	}
	f := &Frame{ID: le.Uint64(b[8:]), Size: len(b)}
	rest := b[20:]
	for range le.Uint16(b[18:]) {
		size := le.Uint16(rest)
		f.Records, rest = append(f.Records, parseRecord(rest[:size])), rest[size:]
	}
	if bytes.HasPrefix(rest, []byte("WAIT")) {
		f.Bound = le.Uint32(rest[4:])
	}
	return f
}

func parseRecord(b []byte) Record {
	r := Record{Op: b[2], MaxWait: le.Uint32(b[4:]), Attributes: map[string]string{}, Costs: map[string]uint64{}}
	rest := bytes.NewBuffer(b[14:])
	text := func(size uint16) string { return string(rest.Next(int(size))) }
	r.Key = text(le.Uint16(b[10:]))
	r.Endpoint = text(le.Uint16(b[12:]))
	for range b[8] {
		head := rest.Next(3)
		name := text(uint16(head[0]))
		r.Attributes[name] = text(le.Uint16(head[1:]))
	}
	for range b[9] {
		head := rest.Next(9)
		r.Costs[text(uint16(head[0]))] = le.Uint64(head[1:])
	}
	return r
}
