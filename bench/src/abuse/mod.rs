//! `rlbench abuse`: measures how idle connections and garbage at a listener affect a well-behaved
//! client of that listener.
//!
//! A round has three phases: no abuse, abuse of a control node, and abuse of the client's node.
//! Every second round reverses the order, so a slow period of the machine affects all phases. The
//! abuse competes with the client for CPUs. The control phase measures that cost, and the remainder
//! is the listener's own.

mod crowd;
mod door;
mod garbage;
mod options;
mod report;
mod site;

use std::panic;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::clock;
use crate::driver::{Driver, Shape, Tally};
use crate::failure::Failure;
use crate::keys::Keys;
use crate::procfs::MachineTime;
use crowd::{Idle, Sent};
use door::AbusedDoor;
pub(crate) use options::AbuseOptions;
pub(crate) use report::Abuse;
use report::DoorFigures;
use site::{Counts, Site};

/// Connections of the well-behaved client.
const CONNECTIONS: usize = 4;
/// Requests in flight per connection. The gRPC client makes only one call at a time.
const WINDOW: usize = 16;
/// Distinct keys that the client checks.
const KEYS: u64 = 10_000;
/// Unmeasured time at the start, and before each phase with abuse.
const WARM_UP: Duration = Duration::from_millis(500);
/// How long a node may take to notice opened or closed connections.
const GONE_WITHIN_NS: u64 = 20 * clock::NS_PER_S;
const LOOK_EVERY_NS: u64 = 20 * clock::NS_PER_MS;

/// Runs the benchmark.
///
/// # Errors
/// Fails if a node does not start, exits, or does not answer the well-behaved client.
pub(crate) fn run(options: &AbuseOptions) -> Result<Abuse, Failure> {
    options.raise_open_files()?;
    if let Some(pins) = &options.pin {
        pins.client.pin_this_thread()?;
    }
    let mut abuse = Abuse::new(options);
    for (number, &door) in (0..).zip(options.doors()) {
        let cpus = options.pin.as_ref().map(|pins| &pins.server);
        // Fresh nodes keep the previous listener's abuse out of these figures.
        let site = Site::start(options.rlnode.as_deref(), cpus)?;
        let other = Site::start(options.rlnode.as_deref(), cpus)?;
        abuse.push(Abused { site: &site, other: &other, options, door }.measure(number)?);
        other.stop()?;
        site.stop()?;
    }
    Ok(abuse)
}

/// The client's results and the CPU time of one phase.
#[derive(Clone, Debug)]
struct Phase {
    tally: Tally,
    elapsed_ns: u64,
    node_ns: u64,
    bench_ns: u64,
    machine: MachineTime,
}

/// Three phases, one after the other.
#[derive(Clone, Debug)]
struct Round {
    without: Phase,
    /// The control: the abuse goes to another node.
    aside: Phase,
    with: Phase,
}

/// Measurements of the abuse in one phase.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    sent: Sent,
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
struct Abused<'s> {
    /// The node that serves the client.
    site: &'s Site,
    /// The control node, which has no client.
    other: &'s Site,
    options: &'s AbuseOptions,
    door: AbusedDoor,
}

impl Abused<'_> {
    fn measure(&self, seed: u64) -> Result<DoorFigures, Failure> {
        let shape = Shape {
            connections: CONNECTIONS,
            window: if self.door == AbusedDoor::Envoy { 1 } else { WINDOW },
            checks: 1,
            checks_per_s: Some(self.options.rate),
        };
        let keys = Keys::uniform(KEYS, seed);
        let mut client = Driver::open(&self.site.endpoint(self.door), shape, keys)?;
        client.run_for(WARM_UP)?;
        let messages = garbage::messages(self.door, seed);
        let (mut rounds, mut seen) = (Vec::new(), Vec::new());
        for number in 0..self.options.rounds {
            let abused = |client: &mut Driver, node| self.abused_phase(client, node, &messages);
            let ((without, (aside, _)), (with, of_this)) = if number.is_multiple_of(2) {
                let without = self.phase(&mut client)?;
                let aside = abused(&mut client, self.other)?;
                ((without, aside), abused(&mut client, self.site)?)
            } else {
                let with = abused(&mut client, self.site)?;
                let aside = abused(&mut client, self.other)?;
                ((self.phase(&mut client)?, aside), with)
            };
            rounds.push(Round { without, aside, with });
            seen.push(of_this);
        }
        Ok(DoorFigures::new(self.door, &rounds, &seen))
    }

    /// Runs the client for one phase.
    fn phase(&self, client: &mut Driver) -> Result<Phase, Failure> {
        let started_ns = clock::now_ns();
        let (node_ns, bench_ns) = (self.site.cpu_ns()?, clock::process_cpu_ns());
        let machine = MachineTime::now()?;
        let tally = client.run_for(self.options.phase)?;
        Ok(Phase {
            tally,
            elapsed_ns: clock::now_ns().saturating_sub(started_ns),
            node_ns: self.site.cpu_ns()?.saturating_sub(node_ns),
            bench_ns: clock::process_cpu_ns().saturating_sub(bench_ns),
            machine: MachineTime::now()?.since(machine),
        })
    }

    /// Opens the idle connections to `node`, runs a phase with garbage, and waits until the
    /// connections are gone.
    fn abused_phase(
        &self,
        client: &mut Driver,
        node: &Site,
        messages: &[Vec<u8>],
    ) -> Result<(Phase, Seen), Failure> {
        let address = node.endpoint(self.door).address;
        let before = node.counts(self.door)?;
        let held_before = node.rss_bytes()?;
        let count = if self.door.has_connections() { self.options.idle } else { 0 };
        let idle = Idle::open(&address, count)?;
        self.wait_for(node, |counts| counts.open >= before.open + count)?;
        let idle_bytes = node.rss_bytes()?.saturating_sub(held_before);
        let stop = AtomicBool::new(false);
        let (phase, sent, after) = thread::scope(|scope| {
            let sending =
                scope.spawn(|| crowd::send_garbage(&address, self.options, messages, &stop));
            let phase = client.run_for(WARM_UP).and_then(|_| self.phase(client));
            let after = node.counts(self.door);
            stop.store(true, Ordering::Relaxed);
            let sent = sending.join().unwrap_or_else(|panic| panic::resume_unwind(panic));
            Ok::<_, Failure>((phase?, sent?, after?))
        })?;
        let idle_closed = idle.closed();
        drop(idle);
        self.wait_for(node, |counts| counts.open <= before.open)?;
        let errors = after.errors.saturating_sub(before.errors);
        Ok((phase, Seen { sent, open: after.open, errors, idle_closed, idle_bytes }))
    }

    /// Polls the counters of `node` until they satisfy the predicate.
    fn wait_for(
        &self,
        node: &Site,
        is_as_expected: impl Fn(&Counts) -> bool,
    ) -> Result<(), Failure> {
        let deadline_ns = clock::now_ns() + GONE_WITHIN_NS;
        loop {
            let counts = node.counts(self.door)?;
            // The metrics request is itself an HTTP connection.
            let own = u64::from(self.door == AbusedDoor::Http);
            let open = counts.open.saturating_sub(own);
            if is_as_expected(&Counts { open, ..counts }) || is_as_expected(&counts) {
                return Ok(());
            }
            if clock::now_ns() > deadline_ns {
                return Err(Failure::new(format!(
                    "the node reports an unexpected {} open connections at its {} listener",
                    counts.open, self.door
                )));
            }
            clock::wait_until(clock::now_ns() + LOOK_EVERY_NS);
        }
    }
}
