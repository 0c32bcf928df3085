package rlnode

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A node answers or announces a wait at once. This covers scheduling delays on a busy host.
	defaultTimeout = 20 * time.Millisecond
	timeoutMax     = time.Minute
	// oldNodeWait is the wait of a node that ignores the trailer.
	oldNodeWait = 5 * time.Millisecond
	// callsMax bounds the memory of waiting calls. Few servers hold more connections.
	callsMax = 65_536
)

// Options configure a [Client]. The zero value selects every default.
type Options struct {
	// Addresses are up to 16 nodes of one cluster, in order of preference. Examples are
	// "127.0.0.1:7400", "udp://edge-1:7400", "tls://limiter:7400", "/run/rlnode/rlnode.sock" and
	// "/run/rlnode/rlnode.seq". The default is the list in the environment variable RLNODE_ADDR,
	// with commas between its addresses, or else "127.0.0.1:7400".
	Addresses []string
	// Timeout is how long a frame waits for its reply before the policy answers, up to a minute.
	// The node may use half of it to wait for its peers. The default is 20 ms, which grows while a
	// node is alive or waits for its peers. A given time-out is fixed, so a flood that delays this
	// process can reach the policy. A call may first wait up to a second for a TCP connection.
	//
	// Only this time-out causes fail-over, so keep it below the deadlines of your contexts. The
	// default stops growing before such a deadline.
	Timeout time.Duration
	// OnSilence answers while no node does. By default every request passes, except that middleware
	// which counts failures then limits those itself.
	OnSilence Policy
	// Logger gets the start and end of each outage of an address, and the failures of settlements
	// that no caller waits for. The default is [slog.Default].
	Logger *slog.Logger
}

// A Client sends requests to a node. It is safe for concurrent use. Its calls share one connection
// per address, so create one client and keep it.
//
// A call whose context ends returns the context's error, and the node may have spent its cost.
type Client struct {
	routes  []*route
	timeout time.Duration
	// maxWaitMicros goes into each record, and boundMicros into the trailer.
	maxWaitMicros, boundMicros uint32

	policy    policyKind
	local     *localLimit
	logger    *slog.Logger
	names     nameTable
	lastID    atomic.Uint64
	liveness  liveness
	sharing   sharing
	wasCalled atomic.Bool
	// loadedCalls counts the frames that have begun under load.
	loadedCalls atomic.Uint64
	// headerList is nil until a node has said which headers it reads.
	headerList atomic.Pointer[headerList]
	// places has an element for each call whose turn it is.
	places chan struct{}
	// settling has an element for each settlement in progress.
	settling chan struct{}

	mu       sync.Mutex
	calls    int
	isClosed bool
	// active counts the calls, probes and settlements, which Close waits for.
	active sync.WaitGroup
}

// New returns a client. It connects at its first call, so the node need not be running yet.
//
// For tls:// and tcp:// addresses, it takes the [Credentials] from the environment.
func New(options Options) (*Client, error) {
	return NewWithCredentials(options, Credentials{})
}

// NewWithCredentials is like [New]. If an address is tls:// or tcp://, it reads the files of the
// credentials, and fails if one is unusable.
func NewWithCredentials(options Options, credentials Credentials) (*Client, error) {
	addresses, err := parseAddresses(options.Addresses)
	if err != nil {
		return nil, err
	}
	if options.Timeout < 0 || options.Timeout > timeoutMax {
		return nil, fmt.Errorf("rlnode: the time-out `%v` is out of range; give up to %v",
			options.Timeout, timeoutMax)
	}
	c := &Client{
		timeout:       cmp.Or(options.Timeout, defaultTimeout),
		maxWaitMicros: waitDefault,
		boundMicros:   waitDefault,
		policy:        options.OnSilence.kind,
		logger:        cmp.Or(options.Logger, slog.Default()),
		places:        make(chan struct{}, defaultPlaces),
		settling:      make(chan struct{}, settlementsMax),
	}
	if options.Timeout != 0 {
		c.places = make(chan struct{}, fixedPlaces)
		c.boundMicros = uint32((c.timeout / 2).Microseconds())
		if c.timeout/2 < oldNodeWait {
			c.maxWaitMicros = c.boundMicros
		}
	}
	if c.policy == policyLocal {
		if c.local, err = newLocalLimit(options.OnSilence.count, options.OnSilence.period); err != nil {
			return nil, err
		}
	}
	// A random start keeps a reused UDP port from matching the replies to another client.
	c.lastID.Store(rand.Uint64() >> 1)
	var keys *keyring
	if slices.ContainsFunc(addresses, address.isTCP) {
		if keys, err = newKeyring(credentials.withEnvironment(), c.logger); err != nil {
			return nil, err
		}
	}
	for _, address := range addresses {
		c.routes = append(c.routes, newRoute(address, keys, c.releaseLateGrant))
	}
	return c, nil
}

// Check spends the cost of a request if every limit admits it.
func (c *Client) Check(ctx context.Context, request Request) (Answer, error) {
	return c.call(ctx, OpCheck, &request)
}

// Peek answers like [Client.Check], but spends nothing.
func (c *Client) Peek(ctx context.Context, request Request) (Answer, error) {
	return c.call(ctx, OpPeek, &request)
}

// Debit always spends. Use it for costs that are known only afterwards.
func (c *Client) Debit(ctx context.Context, request Request) (Answer, error) {
	return c.call(ctx, OpDebit, &request)
}

// Refund returns units that a check or a debit spent.
func (c *Client) Refund(ctx context.Context, request Request) (Answer, error) {
	return c.call(ctx, OpRefund, &request)
}

// Close waits for the calls and settlements in progress, and closes the connections. Later calls
// return [ErrClosed]. Close always returns nil.
func (c *Client) Close() error {
	c.mu.Lock()
	c.isClosed = true
	c.mu.Unlock()
	c.active.Wait()
	for _, r := range c.routes {
		r.dialer.close()
	}
	return nil
}

func (c *Client) call(ctx context.Context, op Op, r *Request) (Answer, error) {
	if _, err := validateCheck(op, r); err != nil {
		return Answer{}, err
	}
	f := newFrame(c.timeout)
	defer f.free()
	f.addCheck(op, r, c.maxWaitMicros)
	var got record
	m, err := c.askOne(ctx, f, op <= OpPeek, &got)
	if err != nil {
		return Answer{}, err
	}
	return c.answer(op, r, &got, m)
}

// askOne makes a call with the only record of f, and fills got if a node answers. Only a record that
// can be repeated as a peek may travel with those of other calls.
func (c *Client) askOne(ctx context.Context, f *frame, canPeek bool, got *record) (miss, error) {
	if err := c.beginCall(); err != nil {
		return miss{}, err
	}
	defer c.endCall()
	isSkipped, err := c.takePlace(ctx)
	if err != nil {
		return miss{}, err
	}
	defer c.leavePlace()
	if canPeek && !isSkipped && c.mayShare(ctx) {
		return c.askShared(ctx, f, got)
	}
	m, err := c.askInPlace(ctx, f, isSkipped)
	if err == nil && m.silence == "" {
		*got = f.records[0]
	}
	return m, err
}

// answer returns the result of a call. It reads got only if a node has answered.
func (c *Client) answer(op Op, r *Request, got *record, m miss) (Answer, error) {
	if m.isOverload {
		return overloadDenial(m.silence), nil
	}
	if m.silence != "" {
		return c.fallBack(op, r, m.silence), nil
	}
	switch got.status {
	case 0:
		return got.answer, nil
	case statusStarting:
		return c.fallBack(op, r, SilenceStarting), nil
	default:
		return Answer{}, statusError(got.status)
	}
}

func (c *Client) beginCall() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.isClosed:
		return ErrClosed
	case c.calls == callsMax:
		return ErrBusy
	}
	c.calls++
	c.active.Add(1)
	return nil
}

func (c *Client) endCall() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls--
	c.active.Done()
}
