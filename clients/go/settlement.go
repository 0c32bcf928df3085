package rlnode

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// settlementsMax bounds the goroutines of settlements. At the bound, a caller waits for its turn.
// A late grant has no caller, and is left to expire.
const settlementsMax = 1024

// commitTimeMax is half of the default time to live.
const commitTimeMax = 30 * time.Second

// retryPauses are the least pauses before the repeats of a settlement. Each outlasts the backoff that
// the attempts before it can have caused.
var retryPauses = [...]time.Duration{20 * time.Millisecond, 40 * time.Millisecond}

// Settled is a node's answer to a commit, release or renewal.
type Settled struct {
	// Accepted says whether it has taken effect or will.
	Accepted bool
	// Outcome is empty if this client does not know the node's value.
	Outcome Outcome
	// TTL is the new time to live after a renewal, if the node knows it.
	TTL time.Duration
	// UnknownUnits are the units of a commit that no limit counts. The other costs are settled.
	UnknownUnits []string
}

// An Outcome says what became of a commit, release or renewal.
type Outcome string

// The outcomes that this client knows.
const (
	OutcomeOK       Outcome = "ok"       // The node has applied it.
	OutcomePending  Outcome = "pending"  // The node passes it to the keeper of the reservation.
	OutcomeLate     Outcome = "late"     // The reservation had expired, but the commit charges.
	OutcomeRepeated Outcome = "repeated" // The reservation was committed or released before.
	OutcomeExpired  Outcome = "expired"  // The reservation had expired, so nothing changes.
	OutcomeUnknown  Outcome = "unknown"  // The id was never issued, or is no longer remembered.
)

// A settlement is a valid commit, release or renewal.
type settlement struct {
	op    byte
	id    ReservationID
	costs []Cost
	ttl   time.Duration
}

// Commit charges the real costs of a reservation and frees its slots. A unit that it omits costs
// what was granted.
//
// The client makes up to three attempts, each with the full time-out and with fail-over, and then
// returns [ErrUnanswered]. If ctx ends first, Commit returns its error, but the attempts go on.
// [Client.Close] waits for them.
func (c *Client) Commit(ctx context.Context, id ReservationID, costs ...Cost) (Settled, error) {
	commit, err := newCommit(id, costs)
	if err != nil {
		return Settled{}, err
	}
	return c.settle(ctx, commit)
}

// Release returns all units of a reservation and frees its slots. It is sent like [Client.Commit].
func (c *Client) Release(ctx context.Context, id ReservationID) (Settled, error) {
	return c.settle(ctx, settlement{op: wireRelease, id: id})
}

// Renew keeps a reservation open for ttl from now, or for its last time to live if ttl is 0. It is
// sent like [Client.Commit].
func (c *Client) Renew(ctx context.Context, id ReservationID, ttl time.Duration) (Settled, error) {
	if err := validateTTL(ttl); err != nil {
		return Settled{}, err
	}
	return c.settle(ctx, settlement{op: wireRenew, id: id, ttl: ttl})
}

// newCommit copies the costs, because the commit may outlive its call.
func newCommit(id ReservationID, costs []Cost) (settlement, error) {
	return settlement{op: wireCommit, id: id, costs: slices.Clone(costs)}, validateCosts(costs)
}

// settle sends a settlement in a goroutine of its own. Servers cancel the context of a caller that
// hangs up, and that caller must still pay.
func (c *Client) settle(ctx context.Context, s settlement) (Settled, error) {
	if s.id.IsZero() {
		return Settled{Outcome: OutcomeUnknown}, nil
	}
	if !c.beginBackgroundWork() {
		return Settled{}, ErrClosed
	}
	c.settling <- struct{}{}

	var settled Settled
	result := make(chan error)
	go func() {
		defer c.endSettlement()
		var err error
		settled, err = c.sendWithRetries(&s)
		select {
		case result <- err:
		case <-ctx.Done():
			c.logUnsettled(err)
		}
	}()
	select {
	case err := <-result:
		return settled, err
	case <-ctx.Done():
		return Settled{}, fmt.Errorf("rlnode: the settlement goes on without its caller: %w", ctx.Err())
	}
}

// commitStrictly repeats a commit while a node is alive, because a lost one would count as a failure.
func (c *Client) commitStrictly(ctx context.Context, commit settlement) (Settled, error) {
	started := time.Now()
	for {
		settled, err := c.settle(ctx, commit)
		if !errors.Is(err, ErrUnanswered) || time.Since(started) >= commitTimeMax {
			return settled, err
		}
		if isDown, ctxErr := c.isDown(ctx, SilenceTimedOut, time.Time{}); isDown || ctxErr != nil {
			return settled, errors.Join(err, ctxErr)
		}
	}
}

// releaseLateGrant releases the grant in the reply to an abandoned reserve. It never blocks.
func (c *Client) releaseLateGrant(reply []byte) {
	records, err := decodeReply(nil, reply, &c.names)
	if err != nil || records[0].id.IsZero() || !c.beginBackgroundWork() {
		return
	}
	select {
	case c.settling <- struct{}{}:
		go func() {
			defer c.endSettlement()
			_, err := c.sendWithRetries(&settlement{op: wireRelease, id: records[0].id})
			c.logUnsettled(err)
		}()
	default:
		c.active.Done()
		c.logUnsettled(ErrBusy)
	}
}

// beginBackgroundWork makes Close wait, unless the client is closed already.
func (c *Client) beginBackgroundWork() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isClosed {
		c.active.Add(1)
	}
	return !c.isClosed
}

func (c *Client) endSettlement() {
	<-c.settling
	c.active.Done()
}

func (c *Client) logUnsettled(err error) {
	if err != nil {
		c.logger.Warn("rlnode: a settlement failed, so its reservation may expire", "error", err)
	}
}

// sendWithRetries needs no address of its own: a silence marks one down, so the next attempt fails over.
func (c *Client) sendWithRetries(s *settlement) (Settled, error) {
	for attempt := 0; ; attempt++ {
		settled, silence, err := c.sendSettlement(s)
		if silence == "" {
			return settled, err
		}
		if attempt == len(retryPauses) {
			return Settled{}, fmt.Errorf("%w (%s)", ErrUnanswered, silence)
		}
		pause := retryPauses[attempt]
		time.Sleep(pause + rand.N(pause/2))
	}
}

func (c *Client) sendSettlement(s *settlement) (Settled, Silence, error) {
	f := newFrame(c.timeout)
	defer f.free()
	f.setSettlement(s)
	if silence, err := c.attempt(context.Background(), f, false); silence != "" || err != nil {
		return Settled{}, silence, err
	}
	r := &f.records[0]
	if r.status != 0 {
		return Settled{}, "", statusError(r.status)
	}
	settled := Settled{Accepted: r.answer.Allowed, Outcome: r.outcome, TTL: r.ttl}
	for i, cost := range s.costs {
		if r.unknownUnits&(1<<i) != 0 {
			settled.UnknownUnits = append(settled.UnknownUnits, unitName(cost.Unit))
		}
	}
	return settled, "", nil
}
