package rlnode

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"sort"
	"strings"
	"time"
)

// This file has the frames under "Middleware" and "Report" in crates/wire/client-protocol.md.
// It does no I/O.

const (
	frameBytesMax = 65507
	// replyBytesUsual holds every answer without a list of headers.
	replyBytesUsual = 4096
	// valuesBytesMax leaves most of a frame to the request.
	valuesBytesMax = 4096
	// A code of gRPC has two digits. A longer value is cut, so that its report fits.
	grpcStatusBytesMax = 16

	// linesMax bounds the time to encode a request.
	linesMax = 256
	// A record has at most these attributes, costs and notes, and names of that size.
	attributesMax = 16
	costsMax      = 4
	notesMax      = 8
	nameBytesMax  = 64
	// sizeMask keeps a size within its two bytes. The record of a longer string is refused as a whole.
	sizeMask = 0xffff

	// A record has these bytes after its length.
	defaultWait  = "\x00\xff\xff\xff\xff\x00\x00"
	forwardStart = "\x0b\x00\xff\xff\xff\xff"
	reportStart  = "\x0a" + defaultWait + "\x00\x00\x00\x00"
	// probeRecord is a peek for the key "-", which spends nothing.
	probeRecord = "\x02" + defaultWait + "\x01\x00\x00\x00-"
	// paidNote is the encoded name of a note.
	paidNote = "\x04\x00paid"
	// slotsMode follows the costs: mode 1, and the default time to live.
	slotsMode = "\x01\x00\x00\x00\x00"

	// The header has these bytes around the frame's length. A connection carries one frame at a time,
	// so every id is 0.
	headerStart = "RL\x01\x01"
	headerEnd   = "\x00\x00" + "\x00\x00\x00\x00\x00\x00\x00\x00" + "\x00\x00\x01\x00"
	// trailer lets the node wait for its peers for 500 ms.
	trailer = "WAIT\x20\xa1\x07\x00"
	// recordBytesMax is what a frame leaves after its header, the record's length and the trailer.
	recordBytesMax = frameBytesMax - recordAt - 2 - 8

	// These are offsets in a frame with one record.
	kindAt       = 3
	lengthAt     = 4
	recordAt     = 20
	statusAt     = 22
	flagsAt      = 23
	nameSizeAt   = 26
	retryAfterAt = 60
	delayAt      = 68
	delayEnd     = 76
	nameAt       = 84

	// These are offsets in the fields that follow the name and any reservation.
	listIDAt    = 2
	sizesAt     = 6
	linesSizeAt = 12
	textsAt     = 16
	// plainAnswer has the status 200, and no list, token, statuses or detail.
	plainAnswer = "\xc8\x00" + "\x00\x00\x00\x00" + "\x00\x00\x00\x00\x00\x00"

	kindReply      = 2
	flagReserved   = 0x04
	flagNeedsBytes = 0x20
	noDelay        = "\x00\x00\x00\x00\x00\x00\x00\x00"

	statusUnsupported  = 1
	statusStarting     = 8
	statusOtherHeaders = 12
)

var errOtherHeaders = errors.New("the node needs other headers")

// These tables convert between a size and its two bytes. In Yaegi, that is several times faster than
// a function.
var (
	encoded = make([]string, sizeMask+1)
	decoded = make(map[string]int, replyBytesUsual+1)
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
		if size <= replyBytesUsual {
			decoded[encoded[size]] = size
		}
	}
}

// encodeCheck returns the start of a record, up to its list id. It takes the result of parseValues.
func encodeCheck(values map[string]string) (string, error) {
	var attributes, costs []string
	for name, value := range values {
		if kind, rest, _ := strings.Cut(name, "."); kind == "attr" {
			attributes = append(attributes, encoded[len(rest)][:1]+encoded[len(value)]+rest+value)
		} else if kind == "cost" {
			costs = append(costs, encoded[len(rest)][:1]+value+rest)
		}
	}
	// Equal values must give equal records.
	sort.Strings(attributes)
	sort.Strings(costs)
	key := values["key"]
	endpoint := values["endpoint"]
	fields := key + endpoint + strings.Join(attributes, "") + strings.Join(costs, "")
	if len(attributes) > attributesMax || len(costs) > costsMax || len(fields) > valuesBytesMax {
		return "", errors.New("`values` has more than 16 attributes, 4 costs or 4 KiB; shorten it")
	}
	return forwardStart + encoded[len(attributes)][:1] + encoded[len(costs)][:1] +
		encoded[len(key)] + encoded[len(endpoint)] + fields + slotsMode, nil
}

// encodeRequest returns a record, or "" if the request does not fit in a frame.
func encodeRequest(v *visit, r *http.Request) string {
	header := r.Header
	list := v.list
	if len(header) > linesMax {
		return ""
	}
	ignored := list.ignored
	var names []string
	var name string
	for name = range header {
		if !ignored[name] {
			names = append(names, name)
		}
	}
	// Most requests have just one line that the node reads.
	var lines string
	count := 1
	if len(names) == 1 && list.names[names[0]] && len(header[names[0]]) == 1 {
		name = names[0]
		lines = header[name][0]
		lines = encoded[len(name)] + name + encoded[len(lines)&sizeMask] + lines
	} else {
		lines, count = encodeHeaders(list, header, names)
	}
	method := r.Method
	target := v.target
	address := v.address
	host := r.Host
	record := strings.Join([]string{v.middleware.check, list.id, encoded[len(method)&sizeMask],
		encoded[len(target)&sizeMask], encoded[len(address)], encoded[len(host)&sizeMask], "\x00\x00",
		encoded[v.noteCount], encoded[count], method, target, address, host, v.notes, lines}, "")
	if len(record) > recordBytesMax || count > linesMax {
		return ""
	}
	return record
}

// encodeHeaders returns the lines of those names that the list has, and their count. It stops after
// one line too many.
func encodeHeaders(list *headerList, header http.Header, names []string) (string, int) {
	// Equal requests must give equal records.
	if len(names) > 1 {
		sort.Strings(names)
	}
	var pairs []string
	var count int
	for _, name := range names {
		if list.sizes == nil || list.names[name] || list.sizes[len(name)] && hasSpelling(list, name) {
			for _, value := range header[name] {
				pairs = append(pairs, encoded[len(name)&sizeMask]+name+encoded[len(value)&sizeMask]+value)
				if count++; count > linesMax {
					return "", count
				}
			}
		}
	}
	return strings.Join(pairs, ""), count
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
	switch int(reply[statusAt]) {
	case statusOtherHeaders:
		return errOtherHeaders
	case statusStarting:
		return errors.New("the node is starting")
	case statusUnsupported:
		return errors.New("the node is too old for this plugin; upgrade the node first")
	}
	return fmt.Errorf("the node returned status %d", reply[statusAt])
}

// An answer has the fields of a reply that its response does not need.
type answer struct {
	status int
	detail string
	// retryAfter is 0 if no wait helps.
	retryAfter time.Duration
	// grant has the id and the time to live of the request's slots, or is empty.
	grant string
	// list is nil unless the node has sent its list.
	list *headerList
}

// decodeAnswer takes a reply that has no fault. It reads one that allows the request and has only
// lines, and returns false for any other.
func decodeAnswer(reply string, into *response) bool {
	fields := reply[nameAt+int(reply[nameSizeAt]):]
	if reply[flagsAt]&flagReserved != 0 || fields[:linesSizeAt] != plainAnswer {
		return false
	}
	into.lines = fields[textsAt : textsAt+decoded[fields[linesSizeAt:linesSizeAt+2]]]
	return true
}

// decodeFields takes any reply that has no fault.
func decodeFields(reply string, into *response) *answer {
	a := &answer{}
	fields := reply[nameAt+int(reply[nameSizeAt]):]
	if reply[flagsAt]&flagReserved != 0 {
		a.grant = fields[:idBytes+ttlBytes]
		fields = fields[idBytes+ttlBytes+1+8*int(fields[idBytes+ttlBytes]):]
	}
	a.status = decoded[fields[:listIDAt]]
	texts := make([]string, 0, 5)
	start := textsAt
	var at, end int
	for at = sizesAt; at < textsAt; at += 2 {
		end = start + int(fields[at]) + int(fields[at+1])<<8
		texts = append(texts, fields[start:end])
		start = end
	}
	into.token = texts[0]
	into.statuses = texts[1]
	a.detail = texts[2]
	into.lines = texts[3]
	into.needsBytes = reply[flagsAt]&flagNeedsBytes != 0
	if texts[4] != "" {
		a.list = newHeaderList(fields[listIDAt:sizesAt], texts[4])
	}
	if a.status != http.StatusOK && a.status != http.StatusBadRequest {
		// All ones mean never, and give 0 here. A wait of 0 still needs its header.
		a.retryAfter = time.Duration(decodeNumber(reply[retryAfterAt:delayAt]))
		if a.retryAfter <= 0 {
			a.retryAfter++
		}
	}
	return a
}

// wantsStatus takes the statuses of an answer. Without any, all need a report.
func wantsStatus(statuses string, status int) bool {
	for at := 0; at < len(statuses); at += 2 {
		if statuses[at:at+2] == encoded[status] {
			return true
		}
	}
	return statuses == ""
}
