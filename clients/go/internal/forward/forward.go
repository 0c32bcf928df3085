// Package forward lets the middleware forward HTTP requests through a client, without adding to the
// client's public API. crates/wire/client-protocol.md specifies the records under "Middleware".
package forward

import (
	"errors"
	"maps"
	"regexp"
	"strings"
	"time"
)

// Ask and Report are the client's unexported methods forward and report. Package rlnode imports this
// package and sets them, so their types cannot be named here.
var Ask, Report any

// ErrOldNode means that the node does not know forwarded requests.
var ErrOldNode = errors.New("the node is older than 0.10.0 and cannot read a forwarded request; upgrade the node first")

// NoKey is the key of a caller that has none.
const NoKey = "-"

// The names of notes.
const (
	NotePaid      = "paid"
	NoteOwed      = "owed"
	NoteOwedSlots = "owed-slots"
)

// A Request is the part of a record that follows the middleware's check.
type Request struct {
	// Path is escaped, and Query lacks its question mark. Address may be empty.
	Method, Path, Query, Address, Host string
	// KeyHeader is the name of the header that has the key, in lower case, or empty.
	KeyHeader string
	// Header has all headers. The client selects those that the node reads.
	Header map[string][]string
	Notes  []Note
	// Reserves asks for a strict reservation, whose time to live is TTL or else the node's default.
	Reserves bool
	TTL      time.Duration
	// LocalKey is not sent. A local limit counts by it, or by the address if it is empty.
	LocalKey string

	// list is nil until a node has answered. read has the headers that it has read.
	list HeaderList
	read map[string]string
}

// A HeaderList has the headers that a node reads.
type HeaderList interface{ Contains(name string) bool }

// KeepRead copies the headers of list, because later middleware may change them in place.
func (r *Request) KeepRead(list HeaderList) {
	r.list, r.read = list, listed(r.Header, list)
}

// HasHeadersOf reports whether the node would read the same in the headers of a later request.
func (r *Request) HasHeadersOf(later *Request) bool {
	return r.list == nil || maps.Equal(r.read, listed(later.Header, r.list))
}

func listed(header map[string][]string, list HeaderList) map[string]string {
	var found map[string]string
	for name, lines := range header {
		if !list.Contains(name) {
			continue
		}
		if found == nil {
			found = map[string]string{}
		}
		found[name] = strings.Join(lines, "\n")
	}
	return found
}

var credential = regexp.MustCompile(`^(?i:bearer|token|basic)\s+(?:token=)?"?([^\s,;"]+)`)

// HasCredential reports whether the node drops a scheme from the key.
func (r *Request) HasCredential() bool { return strings.HasSuffix(r.KeyHeader, "authorization") }

// BareKey returns LocalKey without a scheme, so that its spellings share a bucket in a local limit.
func (r *Request) BareKey() string {
	if match := credential.FindStringSubmatch(r.LocalKey); match != nil && r.HasCredential() {
		return match[1]
	}
	return r.LocalKey
}

// A Note tells the node what an outer middleware has counted.
type Note struct{ Name, Value string }

// A Reply is the part of a node's answer that follows the decision.
type Reply struct {
	// Status is that of HTTP, or 0 if no node has answered. Detail explains the status 400.
	Status int
	Detail string
	// Lines has the lower-case names and the values of the rate limit headers, on a line each.
	Lines string
	// Token is empty unless the node wants reports.
	Token string
	// Statuses has two bytes for each status that needs a report.
	Statuses    string
	CountsBytes bool
}

// A Response is the subject of a report: the head if Bytes is 0, and otherwise the body.
type Response struct {
	Status     int
	Bytes      uint64
	GRPCStatus string
}

// WantsStatus reports whether the head of a response with this status needs a report.
func (r *Reply) WantsStatus(status int) bool {
	for rest := r.Statuses; len(rest) >= 2; rest = rest[2:] {
		if int(rest[0])|int(rest[1])<<8 == status {
			return true
		}
	}
	return r.Statuses == ""
}
