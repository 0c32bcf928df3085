package rlnode

import (
	"sync"
	"time"
)

// This file holds the slots of a request in concurrency limits, as "Slots" in
// crates/wire/client-protocol.md specifies.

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
	node *node
	id   string

	lock sync.Mutex
	// renewal is a timer, because a goroutine for each request would exceed Traefik's bound for a plugin.
	renewal    *time.Timer
	isReleased bool
}

// holdSlots takes the grant of an answer.
func holdSlots(n *node, grant string) *slots {
	s := &slots{node: n, id: grant[:idBytes]}
	planRenewal(s, decodeNumber(grant[idBytes:]))
	return s
}

func planRenewal(s *slots, ttlMillis int64) {
	s.lock.Lock()
	if !s.isReleased {
		s.renewal = time.AfterFunc(time.Duration(ttlMillis)*time.Millisecond/3, func() { renew(s, ttlMillis) })
	}
	s.lock.Unlock()
}

// renew plans the next renewal too, unless the reservation is lost.
func renew(s *slots, ttlMillis int64) {
	reply, err := ask(s.node, renewStart+s.id+"\x00"+encodeNumber(2*ttlMillis, ttlBytes))
	if err == nil {
		if reply[flagsAt]&flagAccepted == 0 {
			return
		}
		if renewed := decodeNumber(reply[renewedTTLAt : renewedTTLAt+ttlBytes]); renewed > 0 {
			ttlMillis = renewed
		}
	}
	planRenewal(s, ttlMillis)
}

// release leaves the slots to expire if the node is silent.
func release(s *slots) {
	s.lock.Lock()
	s.isReleased = true
	s.renewal.Stop()
	s.lock.Unlock()
	ask(s.node, releaseStart+s.id+"\x00"+encodeNumber(0, ttlBytes))
}
