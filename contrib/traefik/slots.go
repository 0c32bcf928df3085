package rlnode

import (
	"context"
	"time"
)

// This file holds the slots of a request in concurrency limits, as "Slots" in
// crates/core/wire/client-protocol.md specifies.

const (
	// A settlement has the reservation's id as its key, then a 0 and the time to live.
	releaseStart = "\x07" + defaultWait + "\x10\x00\x00\x00"
	renewStart   = "\x08" + defaultWait + "\x10\x00\x00\x00"

	idBytes  = 16
	ttlBytes = 4
	// renewedTTLAt is the offset in the frame that answers a renewal.
	renewedTTLAt = 85
	flagAccepted = 0x01
)

type slots struct {
	node         *node
	id           string
	stopRenewals context.CancelFunc
}

// holdSlots takes the tail of an answer. It returns nil if the request has no slots.
func holdSlots(n *node, tail string) *slots {
	grant := tail[2+2*decoded[tail[:2]]:]
	if len(grant) < idBytes+ttlBytes {
		return nil
	}
	held, stop := context.WithCancel(context.Background())
	s := &slots{node: n, id: grant[:idBytes], stopRenewals: stop}
	go renew(held, s, decodeNumber(grant[idBytes:idBytes+ttlBytes]))
	return s
}

// renew runs until held ends or the reservation is lost.
func renew(held context.Context, s *slots, ttlMillis int64) {
	for {
		pause, cancel := context.WithTimeout(held, time.Duration(ttlMillis)*time.Millisecond/3)
		<-pause.Done()
		cancel()
		if held.Err() != nil {
			return
		}
		reply, err := ask(s.node, renewStart+s.id+"\x00"+encodeNumber(2*ttlMillis, ttlBytes))
		if err != nil {
			continue
		}
		if reply[flagsAt]&flagAccepted == 0 {
			return
		}
		if renewed := decodeNumber(reply[renewedTTLAt : renewedTTLAt+ttlBytes]); renewed > 0 {
			ttlMillis = renewed
		}
	}
}

// release leaves the slots to expire if the node is silent. s may be nil.
func release(s *slots) {
	if s != nil {
		s.stopRenewals()
		ask(s.node, releaseStart+s.id+"\x00"+encodeNumber(0, ttlBytes))
	}
}
