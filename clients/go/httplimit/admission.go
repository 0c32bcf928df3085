package httplimit

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"rlnode"
	"rlnode/internal/forward"
)

// A record has at most eight notes, of which three may say what is owed.
const paidNotesMax = 5

// An admission records in the context of a request that a middleware has counted it.
type admission struct {
	client *rlnode.Client
	check  check
	answer rlnode.Answer
	reply  forward.Reply
	// attempt is nil unless the middleware counts by outcome.
	attempt *attempt
	outer   *admission
}

type admissionKey struct{}

func admissionOf(ctx context.Context) *admission {
	a, _ := ctx.Value(admissionKey{}).(*admission)
	return a
}

// earlier returns the nearest outer admission whose check differs at most in its path, or nil.
func (a *admission) earlier() *admission {
	for outer := a.outer; outer != nil; outer = outer.outer {
		if outer.client == a.client && outer.check.hasTermsOf(&a.check) {
			return outer
		}
	}
	return nil
}

// holds are the outer attempts that have reserved what an inner middleware needs. Each may be nil.
type holds struct{ slots, failure, errorUnit *attempt }

// holdsFor looks at a and the earlier admissions of its path. An attempt for another path has missed
// the limits of this one.
func (a *admission) holdsFor(m *middleware) (held holds) {
	for e := a; m.outcome != nil && e != nil && e.check.hasTargetOf(&a.check); e = e.earlier() {
		if e.attempt == nil {
			continue
		}
		held.slots = e.attempt
		if m.outcome.Unit != "" && m.outcome.Unit == e.attempt.middleware.outcome.Unit {
			held.failure = cmp.Or(held.failure, e.attempt)
		}
		if m.errorUnit == e.attempt.middleware.errorUnit {
			held.errorUnit = e.attempt
		}
	}
	return held
}

// owedBy returns a note for each thing that m reserves, and that no outer attempt holds.
func (h holds) owedBy(m *middleware) (notes []forward.Note) {
	if m.outcome == nil {
		return nil
	}
	if h.slots == nil {
		notes = append(notes, forward.Note{Name: forward.NoteOwedSlots})
	}
	if h.failure == nil && m.outcome.Unit != "" {
		notes = append(notes, forward.Note{Name: forward.NoteOwed, Value: m.outcome.Unit})
	}
	if h.errorUnit == nil && m.errorUnit != "" {
		notes = append(notes, forward.Note{Name: forward.NoteOwed, Value: m.errorUnit})
	}
	return notes
}

// paidNotes returns a note for each path with which a or an earlier admission has counted the request.
func (a *admission) paidNotes() (notes []forward.Note) {
	for ; a != nil && len(notes) < paidNotesMax; a = a.earlier() {
		if note := (forward.Note{Name: forward.NotePaid, Value: a.check.forwarded.Path}); !slices.Contains(notes, note) {
			notes = append(notes, note)
		}
	}
	return notes
}

// copyBack gives r what a handler has stored in its copy of r. The server removes the temporary files
// only of the request that it has made, and outer handlers log the route and the form.
//
// It writes only fields that the handler has written, because other goroutines may read the rest.
func copyBack(r, served *http.Request) {
	update(&r.MultipartForm, served.MultipartForm)
	update(&r.Method, served.Method)
	update(&r.URL, served.URL)
	update(&r.Host, served.Host)
	update(&r.RemoteAddr, served.RemoteAddr)
	if r.Form == nil && served.Form != nil {
		r.Form = served.Form
	}
	if r.PostForm == nil && served.PostForm != nil {
		r.PostForm = served.PostForm
	}
	copyRoute(r, served)
}

func update[T comparable](field *T, value T) {
	if *field != value {
		*field = value
	}
}
