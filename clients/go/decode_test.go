package rlnode

import (
	"bufio"
	"bytes"
	"errors"
	"slices"
	"strconv"
	"testing"
	"testing/iotest"

	"rlnode/internal/forward"
)

func patched(frame []byte, at int, data string) []byte {
	frame = slices.Clone(frame)
	copy(frame[at:], data)
	return frame
}

func wantMalformed(t *testing.T, frame []byte) {
	t.Helper()
	_, err := decodeReply(nil, frame, new(nameTable))
	wantError(t, err, errMalformed)
}

func TestEveryTruncationIsMalformed(t *testing.T) {
	m := loadMeanings(t)
	for _, v := range slices.Concat(m.Replies, m.Errors) {
		frame := loadFrame(t, v.File)
		for size := range len(frame) {
			wantMalformed(t, frame[:size])
			wantMalformed(t, patched(frame, 4, string(le.AppendUint32(nil, uint32(size))))[:size])
		}
	}
}

func TestAnInconsistentReplyIsMalformed(t *testing.T) {
	frame := loadFrame(t, "reply_denied_never.hex")
	for name, damaged := range map[string][]byte{
		"magic":                    patched(frame, 0, "X"),
		"version":                  patched(frame, 2, "\x02"),
		"kind":                     patched(frame, 3, "\x01"),
		"frame flags":              patched(frame, 16, "\x01"),
		"no records":               patched(frame, 18, "\x00"),
		"missing record":           patched(frame, 18, "\x03"),
		"short record":             patched(frame, 20, "\x3f\x00"),
		"name beyond the record":   patched(frame, 26, "\xff"),
		"missing detail":           patched(frame, 27, "\x04"),
		"name is not UTF-8":        patched(frame, 84, "\xff"),
		"short detail":             patched(frame, 93, "\x00\x00"),
		"detail beyond the record": patched(frame, 93, "\x00\x01"),
	} {
		t.Run(name, func(t *testing.T) { wantMalformed(t, damaged) })
	}
}

func TestAGrantOrOutcomeThatEndsEarlyIsMalformed(t *testing.T) {
	for _, name := range []string{"reservation_reply_allowed.hex", "reservation_reply_settled.hex"} {
		frame := loadFrame(t, name)
		for size := range len(frame) - headerBytes {
			wantMalformed(t, patched(frame, headerBytes, string(le.AppendUint16(nil, uint16(size)))))
		}
	}
}

func TestAForwardedRequestNeedsItsWholeAnswer(t *testing.T) {
	reply := loadFrame(t, "middleware_reply.hex")
	f := newFrame(patience)
	f.setForwarded(&alice, &forward.Request{}, nil, waitDefault)
	for size := range len(reply) - headerBytes {
		f.reply = patched(reply, headerBytes, string(le.AppendUint16(nil, uint16(size))))
		silence, _ := f.decode(new(nameTable))
		want(t, silence, SilenceGarbled)
	}
}

func TestDropsHeaderValuesWithALineBreak(t *testing.T) {
	frame := bytes.Replace(loadFrame(t, "reply_headers.hex"), []byte(";r=0"), []byte("\r\na:"), 1)
	records, err := decodeReply(nil, frame, new(nameTable))
	wantError(t, err, nil)
	want(t, records[0].answer.Headers, HeaderValues{})
}

func TestBoundsTheWaitOfANotice(t *testing.T) {
	wait, _ := decodeNotice(le.AppendUint32(loadFrame(t, "notice.hex")[:headerBytes], 5_000_000))
	want(t, wait, noticeWaitMax)
}

func TestSplitsAStreamThatArrivesByteByByte(t *testing.T) {
	frames := [][]byte{loadFrame(t, "reply_allowed.hex"), loadFrame(t, "notice.hex"), loadFrame(t, "reply_headers.hex")}
	stream := bufio.NewReaderSize(iotest.OneByteReader(bytes.NewReader(slices.Concat(frames...))), frameBytesMax)
	for _, wanted := range frames {
		frame, err := nextFrame(stream)
		wantError(t, err, nil)
		want(t, frame, wanted)
	}
}

func TestAStreamWithoutBoundariesIsMalformed(t *testing.T) {
	frame := loadFrame(t, "reply_allowed.hex")
	for _, damaged := range [][]byte{patched(frame, 0, "X"), patched(frame, 4, "\x13\x00"), patched(frame, 4, "\xe4\xff")} {
		_, err := nextFrame(bufio.NewReaderSize(bytes.NewReader(damaged), frameBytesMax))
		wantError(t, err, errMalformed)
	}
}

func TestAFullNameTableStartsAgain(t *testing.T) {
	var table nameTable
	for i := range namesMax + 1 {
		want(t, table.intern([]byte(strconv.Itoa(i))), strconv.Itoa(i))
	}
	want(t, len(table.names), 1)
}

func FuzzDecode(f *testing.F) {
	m := loadMeanings(f)
	for _, v := range slices.Concat(m.Replies, m.Errors, []vector{{File: "notice.hex"}, {File: "middleware_reply.hex"}}) {
		f.Add(loadFrame(f, v.File))
	}
	f.Fuzz(func(t *testing.T, frame []byte) {
		decodeID(frame)
		if wait, _ := decodeNotice(frame); wait > noticeWaitMax {
			t.Errorf("a notice adds %v", wait)
		}
		if first, err := nextFrame(bufio.NewReaderSize(bytes.NewReader(frame), frameBytesMax)); err == nil {
			want(t, isFrame(first), true)
		}
		records, err := decodeReply(nil, frame, new(nameTable))
		if err != nil {
			want(t, errors.Is(err, errMalformed) || errors.Is(err, ErrRejected), true)
			return
		}
		want(t, len(records), int(le.Uint16(frame[18:])))
		for _, r := range records {
			a := r.answer
			want(t, min(a.ResetAfter, a.RetryAfter, a.Delay) >= 0, true)
			want(t, isPrintable([]byte(a.Headers.RateLimit+a.Headers.RateLimitPolicy)), true)
		}
	})
}
