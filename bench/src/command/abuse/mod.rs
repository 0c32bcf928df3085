//! `rlbench abuse`: measures how idle connections and garbage at a listener affect a well-behaved
//! client of that listener.
//!
//! A round has three phases: no abuse, abuse of a control node, and abuse of the client's node.
//! Every second round reverses the order, so a slow period of the machine affects all phases. The
//! abuse competes with the client for CPUs. The control phase measures that cost, and the remainder
//! is the listener's own.

mod clients;
mod garbage;
mod listener;
mod node;
mod options;
mod report;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{panic, thread};

use bench::clock;
use bench::error::BenchError;
use bench::keys::Keys;

use crate::procfs::{MachineTime, ProcessActivity};
use crate::traffic::{LoadTally, Shape, SteadyClient};
use clients::{GarbageCounters, IdleConnections};
use listener::AbusedListener;
use node::{AbusedNode, ScrapedCounters};
pub(crate) use options::AbuseOptions;
pub(crate) use report::AbuseReport;
use report::ListenerFigures;

/// Connections of the well-behaved client.
const CONNECTIONS: usize = 4;
/// Requests in flight per connection. The gRPC client makes only one call at a time.
const WINDOW: usize = 16;
/// Distinct keys that the client checks.
const KEYS: u64 = 10_000;
/// Unmeasured time at the start, and before each phase with abuse.
const WARM_UP: Duration = Duration::from_millis(500);
/// How long a node may take to notice opened or closed connections.
const RECOVERY_TIMEOUT_NS: u64 = 20 * clock::NS_PER_S;
const POLL_INTERVAL_NS: u64 = 20 * clock::NS_PER_MS;

/// Runs the benchmark.
///
/// # Errors
/// Fails if a node does not start, exits, or does not answer the well-behaved client.
pub(crate) fn run(options: &AbuseOptions) -> Result<AbuseReport, BenchError> {
    options.raise_open_files()?;
    if let Some(pins) = &options.pin {
        pins.client.pin_this_thread()?;
    }
    let mut abuse = AbuseReport::new(options);
    for (number, &listener) in (0..).zip(options.listeners()) {
        let cpus = options.pin.as_ref().map(|pins| &pins.server);
        // Fresh nodes keep the previous listener's abuse out of these figures.
        let mut node = AbusedNode::start(options.rlnode.as_deref(), cpus)?;
        let mut control = AbusedNode::start(options.rlnode.as_deref(), cpus)?;
        abuse.push(
            ListenerTest { node: &node, control: &control, options, listener }.measure(number)?,
        );
        control.0.stop()?;
        node.0.stop()?;
    }
    Ok(abuse)
}

/// The client's results and the CPU time of one phase.
#[derive(Clone, Debug)]
struct AbusePhase {
    tally: LoadTally,
    elapsed_ns: u64,
    node_ns: u64,
    bench_ns: u64,
    machine: MachineTime,
}

/// Three phases, one after the other.
#[derive(Clone, Debug)]
struct Round {
    without: AbusePhase,
    /// The control: the abuse goes to another node.
    control: AbusePhase,
    with: AbusePhase,
}

/// Measurements of the abuse in one phase.
#[derive(Clone, Copy, Debug, Default)]
struct AbuseObservation {
    sent: GarbageCounters,
    /// Connections that the node had open after the phase.
    open: u64,
    /// Errors that the node counted at the listener since the abuse began.
    errors: u64,
    /// Idle connections that the node closed.
    idle_closed: u64,
    /// Growth of the node's resident memory from the idle connections.
    idle_bytes: u64,
}

/// The measurement of one listener.
#[derive(Clone, Copy, Debug)]
struct ListenerTest<'s> {
    /// The node that serves the client.
    node: &'s AbusedNode,
    /// The control node, which has no client.
    control: &'s AbusedNode,
    options: &'s AbuseOptions,
    listener: AbusedListener,
}

impl ListenerTest<'_> {
    fn measure(&self, seed: u64) -> Result<ListenerFigures, BenchError> {
        let shape = Shape {
            connections: CONNECTIONS,
            window: if self.listener == AbusedListener::Envoy { 1 } else { WINDOW },
            checks: 1,
            checks_per_s: Some(self.options.rate),
        };
        let keys = Keys::uniform(KEYS, seed);
        let mut client = SteadyClient::open(&self.node.target(self.listener), shape, keys)?;
        client.run_for(WARM_UP)?;
        let messages = garbage::messages(self.listener, seed);
        let (mut rounds, mut seen) = (Vec::new(), Vec::new());
        for number in 0..self.options.rounds {
            let abused =
                |client: &mut SteadyClient, node| self.abused_phase(client, node, &messages);
            let ((without, (control, _)), (with, observed)) = if number.is_multiple_of(2) {
                let without = self.phase(&mut client)?;
                let control = abused(&mut client, self.control)?;
                ((without, control), abused(&mut client, self.node)?)
            } else {
                let with = abused(&mut client, self.node)?;
                let control = abused(&mut client, self.control)?;
                ((self.phase(&mut client)?, control), with)
            };
            rounds.push(Round { without, control, with });
            seen.push(observed);
        }
        Ok(ListenerFigures::new(self.listener, &rounds, &seen))
    }

    /// Runs the client for one phase.
    fn phase(&self, client: &mut SteadyClient) -> Result<AbusePhase, BenchError> {
        let started_ns = clock::now_ns();
        let (before, bench_ns) = (ProcessActivity::of(self.node.0.pid())?, clock::process_cpu_ns());
        let machine = MachineTime::now()?;
        let tally = client.run_for(self.options.phase)?;
        Ok(AbusePhase {
            tally,
            elapsed_ns: clock::now_ns().saturating_sub(started_ns),
            node_ns: ProcessActivity::of(self.node.0.pid())?.since(&before).cpu_ns,
            bench_ns: clock::process_cpu_ns().saturating_sub(bench_ns),
            machine: MachineTime::now()?.since(machine),
        })
    }

    /// Opens the idle connections to `node`, runs a phase with garbage, and waits until the
    /// connections are gone.
    fn abused_phase(
        &self,
        client: &mut SteadyClient,
        node: &AbusedNode,
        messages: &[Vec<u8>],
    ) -> Result<(AbusePhase, AbuseObservation), BenchError> {
        let address = node.target(self.listener).address;
        let before = node.counts(self.listener)?;
        let rss_before = node.rss_bytes()?;
        let count = if self.listener.has_connections() { self.options.idle } else { 0 };
        let idle = IdleConnections::open(&address, count)?;
        // `before` is no floor: it may count an earlier metrics request that was still closing.
        self.wait_for(node, |counts| counts.open >= count)?;
        let idle_bytes = node.rss_bytes()?.saturating_sub(rss_before);
        let stop = AtomicBool::new(false);
        let (phase, sent, after) = thread::scope(|scope| {
            let sending =
                scope.spawn(|| clients::send_garbage(&address, self.options, messages, &stop));
            let phase = client.run_for(WARM_UP).and_then(|_| self.phase(client));
            let after = node.counts(self.listener);
            stop.store(true, Ordering::Relaxed);
            let sent = sending.join().unwrap_or_else(|panic| panic::resume_unwind(panic));
            Ok::<_, BenchError>((phase?, sent?, after?))
        })?;
        let idle_closed = idle.closed();
        drop(idle);
        self.wait_for(node, |counts| counts.open <= before.open)?;
        let errors = after.errors.saturating_sub(before.errors);
        Ok((phase, AbuseObservation { sent, open: after.open, errors, idle_closed, idle_bytes }))
    }

    /// Polls the counters of `node` until they satisfy the predicate.
    fn wait_for(
        &self,
        node: &AbusedNode,
        is_as_expected: impl Fn(&ScrapedCounters) -> bool,
    ) -> Result<(), BenchError> {
        let deadline_ns = clock::now_ns() + RECOVERY_TIMEOUT_NS;
        loop {
            let counts = node.counts(self.listener)?;
            // The metrics request is itself an HTTP connection.
            let own = u64::from(self.listener == AbusedListener::Http);
            let open = counts.open.saturating_sub(own);
            if is_as_expected(&ScrapedCounters { open, ..counts }) || is_as_expected(&counts) {
                return Ok(());
            }
            if clock::now_ns() > deadline_ns {
                return Err(BenchError::new(format!(
                    "the node reports an unexpected {} open connections at its {} listener",
                    counts.open, self.listener
                )));
            }
            clock::wait_until(clock::now_ns() + POLL_INTERVAL_NS);
        }
    }
}
