package rlnode

import (
	"context"
	"net/http"
	"reflect"
	"sync"
)

// This file makes a request count once if it meets several instances of the plugin.

// visitKey finds the latest visit in a request's context.
const visitKey = "rlnode.visit"

// A visit is the passage of one request through one instance.
type visit struct {
	middleware *middleware
	// before is the context with the request's previous visits.
	before  context.Context
	address string
	target  string
	// notes has the encoded paths with which outer instances have counted the request.
	notes     string
	noteCount int

	list *headerList
	// record is empty unless the node has answered it.
	record string
}

var (
	// latest is the instance that Traefik has made last. It makes those of a router from last to first.
	latest     *middleware
	latestLock sync.Mutex
)

// findFollower returns the instance directly behind m if that has the same node, and otherwise nil.
//
// The node cannot add values to a check that it has decided, so the first instance must know them in
// advance. Traefik tells a plugin nothing about its neighbours, but its wrapper around each middleware
// has that one's name. If a later Traefik hides it, both instances check, and no limit is left out.
func findFollower(m *middleware) *middleware {
	latestLock.Lock()
	defer latestLock.Unlock()
	follower := latest
	latest = m
	wrapper := reflect.Indirect(reflect.ValueOf(m.next))
	if follower == nil || follower.node != m.node || wrapper.Kind() != reflect.Struct ||
		wrapper.FieldByName("name").String() != follower.name {
		return nil
	}
	return follower
}

// isCounted reports whether an outer instance has made the check of v. If one has made it with another
// path, v gets a note of that path.
func isCounted(v *visit, r *http.Request) bool {
	m := v.middleware
	path := pathOf(v.target)
	for outer := visitBefore(v); outer != nil; outer = visitBefore(outer) {
		if outer.record == "" {
			continue
		}
		if outer.middleware.group == m.group {
			return true
		}
		paid := pathOf(outer.target)
		moved := &visit{middleware: m, address: v.address, target: paid + v.target[len(path):],
			notes: outer.notes, noteCount: outer.noteCount, list: outer.list}
		if outer.middleware.node != m.node || encodeRequest(moved, r) != outer.record {
			continue
		}
		if paid == path {
			return true
		}
		if v.noteCount < notesMax {
			v.notes += paidNote + encoded[len(paid)] + paid
			v.noteCount++
		}
	}
	return false
}

// isCountedLocally reports whether an outer instance has counted the caller in the local limit of v.
func isCountedLocally(v *visit) bool {
	for outer := visitBefore(v); outer != nil; outer = visitBefore(outer) {
		m := outer.middleware
		if outer.record == "" && m.failureMode == modeLocal && m.local == v.middleware.local && outer.address == v.address {
			return true
		}
	}
	return false
}

// visitBefore returns nil for the first visit of a request.
func visitBefore(v *visit) *visit {
	outer, _ := v.before.Value(visitKey).(*visit)
	return outer
}
