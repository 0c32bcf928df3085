package rlnode

import (
	"context"
	"encoding/hex"
	"errors"
	"sync"
	"time"
)

// ReserveOptions are the terms of a reservation. The zero value selects the defaults.
type ReserveOptions struct {
	// MinCosts turn costs of the request into ranges. The node grants as much of such a cost as
	// every limit has left, and denies only if that is less than the minimum.
	MinCosts []Cost
	// TTL is the time after which the reservation expires. The default is the lease of its slots,
	// or one minute if it takes none.
	TTL time.Duration
}

// A Reservation holds an estimate and any slots until it is settled. Defer [Reservation.Close], and
// call [Reservation.Commit] with the real costs. Its methods are safe for concurrent use.
//
// Without an ID, its methods send nothing and have the outcome [OutcomeUnknown].
type Reservation struct {
	// Answer is the decision, as for a check.
	Answer
	// ID settles the reservation on any node. It is zero unless a node allowed the request.
	ID ReservationID
	// Granted has the amount for each cost of the request, in their order. It is empty after a
	// denial. A policy grants the whole estimate.
	Granted []Cost
	// TTL is the time to live that the node granted. A renewal does not update it.
	TTL time.Duration

	client *Client
	// isStrict says that it comes from ReserveStrictly or the middleware.
	isStrict bool

	mu sync.Mutex
	// ending is what Release sends. From the first Commit on, it is a commit.
	ending settlement
	// isEnded says that a commit or a release was attempted.
	isEnded bool
}

// Reserve decides like [Client.Check], and holds the costs and any slots until they are settled.
// Unless it returns an error, it returns a reservation, even for a denial.
//
// If a grant arrives after ctx has ended or the time-out has expired, the client releases it.
func (c *Client) Reserve(ctx context.Context, request Request, options ReserveOptions) (*Reservation, error) {
	return c.reserve(ctx, &request, &options, false)
}

// ReserveStrictly is like [Client.Reserve], but the [Policy] answers only in an outage, even with a
// fixed time-out. Otherwise an unanswered reserve is repeated once, and then denied as by [Deny].
//
// Except in an outage, it adds a second to the default time-out. It never returns [ErrBusy].
// While a node is alive, [Reservation.Commit] repeats an unanswered commit for 30 seconds.
func (c *Client) ReserveStrictly(ctx context.Context, request Request, options ReserveOptions) (*Reservation, error) {
	r, err := c.reserve(ctx, &request, &options, true)
	if errors.Is(err, ErrBusy) {
		return c.newReservation(&request, overloadDenial(SilenceOverloaded), nil, true), nil
	}
	return r, err
}

func (c *Client) reserve(ctx context.Context, request *Request, options *ReserveOptions, isStrict bool) (*Reservation, error) {
	if err := validateReserve(request, options); err != nil {
		return nil, err
	}
	f := newFrame(c.timeout)
	defer f.free()
	f.setReserve(request, options, c.maxWaitMicros)
	f.isStrict = isStrict
	var got record
	m, err := c.askOne(ctx, f, false, &got)
	if err != nil {
		return nil, err
	}
	answer, err := c.answer(OpCheck, request, &got, m)
	if err != nil {
		return nil, err
	}
	return c.newReservation(request, answer, &got, isStrict), nil
}

// newReservation reads grant only if a node has allowed the request.
func (c *Client) newReservation(request *Request, answer Answer, grant *record, isStrict bool) *Reservation {
	r := &Reservation{Answer: answer, client: c, isStrict: isStrict, ending: settlement{op: wireRelease}}
	if answer.Allowed {
		r.Granted = append(r.Granted, request.Costs...)
	}
	if answer.Allowed && answer.Silence == "" {
		r.ID, r.ending.id, r.TTL = grant.id, grant.id, grant.ttl
		for i, amount := range grant.granted {
			r.Granted[i].Amount = amount
		}
	}
	return r
}

// Amount returns the amount of a unit in Granted, or 0.
func (r *Reservation) Amount(unit string) int64 {
	amount, _ := amountOf(r.Granted, unit)
	return amount
}

// Commit charges the real costs and frees the slots, like [Client.Commit].
//
// If the costs are invalid, it sends nothing. Close and Release then charge the estimate, so that
// the call is never free.
func (r *Reservation) Commit(ctx context.Context, costs ...Cost) (Settled, error) {
	commit, err := newCommit(r.ID, costs)
	r.mu.Lock()
	if err == nil {
		r.ending, r.isEnded = commit, true
	} else {
		r.ending.op = wireCommit
	}
	r.mu.Unlock()
	if err != nil {
		return Settled{}, err
	}
	if r.isStrict {
		return r.client.commitStrictly(ctx, commit)
	}
	return r.client.settle(ctx, commit)
}

// Release returns all units and frees the slots. After a call of Commit it commits instead, because
// a release would make the call free if that commit was lost or invalid.
func (r *Reservation) Release(ctx context.Context) (Settled, error) {
	ending, _ := r.end()
	return r.client.settle(ctx, ending)
}

// Renew keeps the reservation open, like [Client.Renew].
func (r *Reservation) Renew(ctx context.Context, ttl time.Duration) (Settled, error) {
	return r.client.Renew(ctx, r.ID, ttl)
}

// Close calls Release, unless a commit or a release was attempted before. To leave the reservation
// open for another process, pass its ID on and do not call Close.
func (r *Reservation) Close() error {
	ending, wasEnded := r.end()
	if wasEnded {
		return nil
	}
	_, err := r.client.settle(context.Background(), ending)
	return err
}

func (r *Reservation) end() (ending settlement, wasEnded bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	wasEnded, r.isEnded = r.isEnded, true
	return r.ending, wasEnded
}

// A ReservationID settles a reservation. Treat it like a token for that one call. Its text form has
// 32 hexadecimal digits.
type ReservationID [16]byte

// ParseReservationID parses the text form of an id. Its error is an [ErrInvalid].
func ParseReservationID(text string) (ReservationID, error) {
	b, err := hex.DecodeString(text)
	if err != nil || len(b) != len(ReservationID{}) {
		return ReservationID{}, invalid("`" + text + "` is not a reservation's id; give its 32 hexadecimal digits")
	}
	return ReservationID(b), nil
}

// IsZero reports whether id is the zero value, which stands for no reservation.
func (id ReservationID) IsZero() bool { return id == ReservationID{} }

// String returns the text form.
func (id ReservationID) String() string { return hex.EncodeToString(id[:]) }

// MarshalText implements [encoding.TextMarshaler].
func (id ReservationID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements [encoding.TextUnmarshaler].
func (id *ReservationID) UnmarshalText(text []byte) (err error) {
	*id, err = ParseReservationID(string(text))
	return err
}
