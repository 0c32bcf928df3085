package rlnode

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"rlnode/internal/addresskey"
	"rlnode/internal/forward"
)

// This file sends the requests and reports of package httplimit.

func init() {
	forward.Ask = (*Client).forward
	forward.Report = (*Client).report
}

// forward asks about an HTTP request, to which r adds the middleware's check. It fills reply if a node
// answers, and returns a reservation if the node has granted one.
//
// The policy's answer accompanies an [ErrCredential] or a [forward.ErrOldNode].
func (c *Client) forward(ctx context.Context, r *Request, q *forward.Request, reply *forward.Reply) (Answer, *Reservation, error) {
	if err := cmp.Or(validateAttributes(r.Attributes), validateCosts(r.Costs)); err != nil {
		return Answer{}, nil, err
	}
	var got record
	list := c.headerList.Load()
	m, err := c.sendForwarded(ctx, r, q, list, &got)
	if got.status == statusOtherHeaders {
		c.headerList.CompareAndSwap(list, nil)
		got = record{}
		m, err = c.sendForwarded(ctx, r, q, nil, &got)
	}
	switch {
	case errors.Is(err, ErrBusy):
		// A flood must not reach the policy.
		return overloadDenial(SilenceOverloaded), nil, nil
	case errors.Is(err, ErrCredential):
		return c.fallBack(OpCheck, localRequest(r, q), SilenceUnreachable), nil, err
	case err != nil:
		return Answer{}, nil, err
	case got.status == statusUnsupported:
		return c.fallBack(OpCheck, localRequest(r, q), SilenceUnreachable), nil, forward.ErrOldNode
	case m.silence != "" || got.status != 0:
		answer, err := c.answer(OpCheck, localRequest(r, q), &got, m)
		return answer, nil, err
	}

	if got.list != nil {
		c.headerList.Store(got.list)
	}
	if list = cmp.Or(got.list, list); list != nil {
		q.KeepRead(list)
	}
	*reply = got.forwarded
	if !r.Headers {
		reply.Lines, got.answer.HidesQuota = "", false
	}
	if q.Reserves && got.answer.Allowed {
		return got.answer, c.newReservation(r, got.answer, &got, true), nil
	}
	return got.answer, nil, nil
}

// sendForwarded sends the headers of list, or all if that is nil. It fills got if a node answers.
func (c *Client) sendForwarded(ctx context.Context, r *Request, q *forward.Request, list *headerList, got *record) (miss, error) {
	f := newFrame(c.timeout)
	f.setForwarded(r, q, list, c.maxWaitMicros)
	if err := validateSize(len(f.request) - headerBytes); err != nil {
		// The pool must not keep a buffer whose size a caller has chosen.
		return miss{}, err
	}
	defer f.free()
	return c.askOne(ctx, f, !q.Reserves, got)
}

// localRequest returns what the policy decides in place of a forwarded request.
func localRequest(r *Request, q *forward.Request) *Request {
	local := &Request{
		Key:        cmp.Or(q.BareKey(), addresskey.Of(q.Address), forward.NoKey),
		Attributes: r.Attributes,
		Costs:      r.Costs,
		Details:    r.Details,
	}
	if q.Address != "" {
		// The application's own attribute comes first, and so takes precedence.
		local.Attributes = append(slices.Clip(r.Attributes), Attribute{Name: "ip", Value: q.Address})
	}
	if slices.ContainsFunc(q.Notes, func(note forward.Note) bool { return note.Name == forward.NotePaid }) {
		local.Costs = []Cost{{Amount: 0}}
	}
	return local
}

// report sends a report once, and waits for the reply or the time-out. It has no result, because the
// response goes out in any case.
func (c *Client) report(token string, response forward.Response) {
	if c.beginCall() != nil {
		return
	}
	defer c.endCall()
	// The place keeps a flood of reports from overflowing the node's socket. This context never ends.
	isSkipped, _ := c.takePlace(context.Background())
	defer c.leavePlace()
	if isSkipped {
		return
	}
	f := newFrame(c.timeout)
	defer f.free()
	f.setReport(token, response)
	_, _ = c.attempt(context.Background(), f, len(c.routes) == 1)
}

// A headerList names the headers that a node reads. A nil list stands for all headers.
type headerList struct {
	id    uint32
	names []string
	// lengths has a bit for the length of each name, modulo 64. It rules out most headers at once.
	lengths uint64
}

func newHeaderList(id uint32, names []string) *headerList {
	l := &headerList{id: id, names: names}
	for _, name := range names {
		l.lengths |= 1 << (len(name) & 63)
	}
	return l
}

func (l *headerList) Contains(name string) bool {
	if l == nil || l.lengths&(1<<(len(name)&63)) == 0 {
		return l == nil
	}
	for _, listed := range l.names {
		if len(listed) == len(name) && isSpellingOf(name, listed) {
			return true
		}
	}
	return false
}

// isSpellingOf compares two names of one length. Some frameworks take the marks below for a hyphen.
func isSpellingOf(name, listed string) bool {
	for i := range len(name) {
		c := name[i]
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		} else if c == '_' || c == '.' || c == '[' || c == ' ' {
			c = '-'
		}
		if c != listed[i] {
			return false
		}
	}
	return true
}
