package rlnode

import (
	"sync"
	"time"

	"rlnode/internal/forward"
)

// A frame is one request with its reply. A pool keeps the buffers, the channel and the timer, so
// that a check allocates nothing.
type frame struct {
	// request has room for the header, and then the records.
	request []byte
	count   int
	// replyBytes is the size of the longest reply that padding makes room for.
	replyBytes int
	// op is the operation of a frame with one reserve or settlement, and otherwise 0. A forwarded
	// request that reserves counts as a reserve.
	op byte
	// costCount is the number of amounts that the grant of a reserve must have.
	costCount int
	// left is the rest of the time-out, which all addresses share.
	left time.Duration
	// isStrict says that neither a fixed time-out nor a slow node leaves this reserve to the policy,
	// and that it may be repeated.
	isStrict bool
	// patienceEnd is when the caller needs an answer, or zero. It never shortens the time-out.
	patienceEnd time.Time
	// skipsGrace says that the frame waits for a round only within its time-out.
	skipsGrace bool

	// While the frame is pending on a link, the link's lock guards these fields. The link sets
	// reply or silence, and then signals done.
	extension time.Duration
	reply     []byte
	silence   Silence

	done    chan struct{}
	timer   *time.Timer
	records []record
}

var frames = sync.Pool{New: func() any {
	return &frame{
		request: make([]byte, headerBytes, 256),
		done:    make(chan struct{}, 1),
		timer:   time.NewTimer(Never),
	}
}}

func newFrame(timeout time.Duration) *frame {
	f := frames.Get().(*frame)
	f.request, f.count, f.replyBytes = f.request[:headerBytes], 0, headerBytes
	f.op, f.left, f.isStrict, f.skipsGrace = 0, timeout, false, false
	f.patienceEnd = time.Time{}
	f.extension = 0
	return f
}

// free recycles a frame that is pending on no link.
func (f *frame) free() {
	f.timer.Stop()
	frames.Put(f)
}

// fits reports whether the frame has room for another record. The first may displace the trailer.
func (f *frame) fits(recordBytes int) bool {
	return f.count == 0 || f.count < recordsMax && len(f.request)+recordBytes+trailerBytes <= frameBytesMax
}

func (f *frame) addCheck(op Op, r *Request, maxWaitMicros uint32) {
	f.request = appendCheck(f.request, op, r, maxWaitMicros)
	f.count++
	f.replyBytes += answerRoom(r)
}

func (f *frame) setReserve(r *Request, options *ReserveOptions, maxWaitMicros uint32) {
	f.request = appendReserve(f.request, r, options, maxWaitMicros)
	f.count, f.op, f.costCount = 1, wireReserve, len(r.Costs)
	f.replyBytes += answerRoom(r) + grantBytesMax
}

func (f *frame) setSettlement(s *settlement) {
	f.request = appendSettlement(f.request, s)
	f.count, f.op = 1, s.op
	f.replyBytes += answerBytesMax
}

func (f *frame) setForwarded(r *Request, q *forward.Request, list *headerList, maxWaitMicros uint32) {
	f.request = appendForwarded(f.request, r, q, list, maxWaitMicros)
	f.count = 1
	f.replyBytes += forwardedRoomBytes
	if q.Reserves {
		f.op, f.costCount, f.isStrict = wireReserve, len(r.Costs), true
	}
}

func (f *frame) setReport(token string, response forward.Response) {
	f.request = appendReport(f.request, token, response)
	f.count = 1
	f.replyBytes += answerBytesMax
}

// turnIntoPeeks reports whether the frame had only checks and peeks. Otherwise it is unusable afterwards.
func (f *frame) turnIntoPeeks() bool {
	for records := f.request[headerBytes:]; len(records) > 0; records = records[le.Uint16(records):] {
		switch op := records[2]; {
		case op == wireCheck || op == wireCheck+byte(OpPeek):
			records[2] = wireCheck + byte(OpPeek)
		case op == wireForward && f.op != wireReserve:
			records[modeOffset(records)] = modePeek
		default:
			return false
		}
	}
	return true
}

// seal returns the bytes to send. It can be called again, for another node.
func (f *frame) seal(id uint64, boundMicros uint32, isPadded bool) []byte {
	b := appendTrailer(f.request, boundMicros)
	if isPadded {
		size := f.replyBytes
		if boundMicros == waitDefault {
			size += noticeBytes
		}
		b = appendPadding(b, size)
	}
	putHeader(b, id, f.count)
	// This keeps a buffer that has grown.
	f.request = b[:len(f.request)]
	return b
}

// decode fills records from the reply. It recognises the replies that count as silence, and returns
// a frameError for any other rejection.
func (f *frame) decode(names *nameTable) (Silence, error) {
	var err error
	f.records, err = decodeReply(f.records[:0], f.reply, names)
	if rejection, ok := err.(frameError); ok {
		if rejection.code == errorOverloaded {
			return SilenceOverloaded, nil
		}
		return "", err
	}
	if err != nil || len(f.records) != f.count || !f.matches(&f.records[0]) || !f.answersForwarded() {
		return SilenceGarbled, nil
	}
	for i := range f.records {
		if f.records[i].status != statusStarting {
			return "", nil
		}
	}
	return SilenceStarting, nil
}

// matches reports whether a record has the fields that the operation of the frame needs.
func (f *frame) matches(r *record) bool {
	switch {
	case f.op == 0 || r.status != 0:
		return true
	case f.op == wireReserve:
		return !r.answer.Allowed || r.flags&flagGrant != 0 && len(r.granted) == f.costCount
	default:
		return r.flags&flagSettled != 0
	}
}

// answersForwarded reports whether each decided request of a middleware has the fields that it needs.
func (f *frame) answersForwarded() bool {
	sent := f.request[headerBytes:]
	for i := range f.records {
		if r := &f.records[i]; sent[2] == wireForward && r.status == 0 && r.flags&flagForwarded == 0 {
			return false
		}
		sent = sent[le.Uint16(sent):]
	}
	return true
}
