package rlnode

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

// This file has the frames under "Gateways" in crates/core/wire/client-protocol.md. It does no I/O.

const (
	frameBytesMax = 65507
	replyBytesMax = 4096
	// headersMax is well above the nine headers that a node knows.
	headersMax = 16
	// valuesBytesMax leaves most of a frame to the request.
	valuesBytesMax = 4096
	// A code of gRPC has two digits. A longer value is cut, so that its report fits.
	grpcStatusBytesMax = 16

	// linesMax bounds the time to encode a request.
	linesMax = 256
	// usualParts holds the strings of a record with a dozen lines. countPart is the index of their count.
	usualParts = 64
	countPart  = 9
	// sizeMask keeps a size within its two bytes. The record of a longer string is refused as a whole.
	sizeMask = 0xffff

	// A record has these bytes after its length.
	defaultWait  = "\x00\xff\xff\xff\xff\x00\x00"
	forwardStart = "\x09" + defaultWait + "\x00\x00\x00\x00"
	reportStart  = "\x0a" + defaultWait + "\x00\x00\x00\x00"
	// probeRecord is a peek for the key "-", which spends nothing.
	probeRecord = "\x02" + defaultWait + "\x01\x00\x00\x00-"
	// forwardExtra asks for the statuses that need a report, and for slots.
	forwardExtra = "SE"

	// The header has these bytes around the frame's length. A connection carries one frame at a time,
	// so every id is 0.
	headerStart = "RL\x01\x01"
	headerEnd   = "\x00\x00" + "\x00\x00\x00\x00\x00\x00\x00\x00" + "\x00\x00\x01\x00"
	// trailer lets the node wait for its peers for 500 ms.
	trailer = "WAIT\x20\xa1\x07\x00"
	// recordBytesMax is what a frame leaves after its header, the record's length and the trailer.
	recordBytesMax = frameBytesMax - recordAt - 2 - 8

	// These are offsets in a frame with one record.
	kindAt     = 3
	lengthAt   = 4
	recordAt   = 20
	statusAt   = 22
	flagsAt    = 23
	nameSizeAt = 26
	delayAt    = 68
	delayEnd   = 76
	nameAt     = 84

	kindReply      = 2
	flagNeedsBytes = 0x20
	statusStarting = 8
	noDelay        = "\x00\x00\x00\x00\x00\x00\x00\x00"
)

// These tables convert between a size and its two bytes. In Yaegi, that is several times faster than
// a function.
var (
	encoded = make([]string, sizeMask+1)
	decoded = make(map[string]int, replyBytesMax+1)
)

func init() {
	// With one string behind all entries, each garbage collection has only one object to mark.
	pairs := make([]byte, 2*len(encoded))
	for size := range encoded {
		binary.LittleEndian.PutUint16(pairs[2*size:], uint16(size))
	}
	all := string(pairs)
	for size := range encoded {
		encoded[size] = all[2*size : 2*size+2]
		if size <= replyBytesMax {
			decoded[encoded[size]] = size
		}
	}
}

// encodeRequest returns a record, or "" if the request does not fit in a frame.
func encodeRequest(r *http.Request, address, values string) string {
	// Package http has taken the line Host out of the header.
	host := encoded[len(r.Host)&sizeMask] + r.Host
	parts := append(make([]string, 0, usualParts), forwardStart, encoded[len(r.Method)&sizeMask], r.Method,
		encoded[len(r.RequestURI)&sizeMask], r.RequestURI, encoded[len(address)], address, host, values,
		"", "\x04\x00Host", host)
	count := 1
	var name string
	var sent []string
	var index int
	for name, sent = range r.Header {
		if count += len(sent); count > linesMax {
			return ""
		}
		for index = 0; index < len(sent); index++ {
			parts = append(parts, encoded[len(name)&sizeMask], name, encoded[len(sent[index])&sizeMask], sent[index])
		}
	}
	parts[countPart] = encoded[count]
	record := strings.Join(append(parts, forwardExtra), "")
	if len(record) > recordBytesMax {
		return ""
	}
	return record
}

// encodeReport takes 0 bytes for the head of a response.
func encodeReport(token string, status int, bytes int64, grpcStatus string) string {
	record := reportStart + encoded[status] + encodeNumber(bytes, 8) + encoded[len(token)] + token
	if len(grpcStatus) > grpcStatusBytesMax {
		grpcStatus = grpcStatus[:grpcStatusBytesMax]
	}
	if grpcStatus != "" {
		record += encoded[len(grpcStatus)] + grpcStatus
	}
	return record
}

func encodeFrame(record string) []byte {
	size := 2 + len(record)
	return []byte(headerStart + encoded[recordAt+size+len(trailer)] + headerEnd + encoded[size] + record + trailer)
}

func encodeNumber(number int64, size int) string {
	return string(binary.LittleEndian.AppendUint64(nil, uint64(number))[:size])
}

func decodeNumber(field string) int64 {
	padded := make([]byte, 8)
	copy(padded, []byte(field))
	return int64(binary.LittleEndian.Uint64(padded))
}

// faultOf returns why a reply has no answer.
func faultOf(reply string) error {
	if reply[kindAt] != kindReply {
		return errors.New("the node refused the frame")
	}
	if reply[statusAt] == statusStarting {
		return errors.New("the node is starting")
	}
	return fmt.Errorf("the node returned status %d; it may be too old for this plugin", reply[statusAt])
}

// These are indexes in the fields of an answer. The name and the value of each header come last.
const (
	tokenField = 1
	bodyField  = 2
	linesField = 3
)

// decodeAnswer takes a reply that has no fault.
func decodeAnswer(reply string, into *response) {
	at := nameAt + int(reply[nameSizeAt]) + 2
	into.status = decoded[reply[at-2:at]]
	fields := make([]string, linesField+2*headersMax)
	count := linesField
	var index, start int
	for index = 0; index < count; index++ {
		start = at + 2
		at = start + decoded[reply[at:start]]
		fields[index] = reply[start:at]
		if index == bodyField {
			count += 2 * decoded[reply[at:at+2]]
			at += 2
		}
	}
	into.fields = fields[:count]
	into.tail = reply[at:]
}

// addHeaders adds the node's lines, except for a family that the response has already.
func addHeaders(header http.Header, fields []string) {
	hasLegacy := len(header["X-Ratelimit-Limit"])+len(header["X-Ratelimit-Remaining"])+
		len(header["X-Ratelimit-Reset"]) > 0
	hasStandard := len(header["Ratelimit"])+len(header["Ratelimit-Policy"])+len(header["Ratelimit-Limit"])+
		len(header["Ratelimit-Remaining"])+len(header["Ratelimit-Reset"]) > 0
	var at int
	for at = linesField; at < len(fields); at += 2 {
		if !(hasLegacy && fields[at][:2] == "X-" || hasStandard && fields[at][:4] == "Rate") {
			header.Set(fields[at], fields[at+1])
		}
	}
}

// wantsStatus takes the tail of an answer. Without any statuses, all need a report.
func wantsStatus(tail string, status int) bool {
	if tail == "" || decoded[tail[:2]] == 0 {
		return true
	}
	for at := 2 * decoded[tail[:2]]; at > 0; at -= 2 {
		if tail[at:at+2] == encoded[status] {
			return true
		}
	}
	return false
}
