//! Per-listener counters, cheap enough to update on every check.
//!
//! The module `metrics` exports them.

use std::num::NonZero;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread::available_parallelism;

use crossbeam_utils::CachePadded;

use super::histogram::Histogram;
use super::labels::{CheckOutcome, ListenerFault, ListenerKind};

/// One frame in this many has its duration measured, which costs a second clock read.
pub const SAMPLE_EVERY: u64 = 16;

/// The counters of all listeners, sharded by thread so that threads do not share cache lines.
#[derive(Debug)]
pub struct ListenerCounters {
    shards: Box<[CachePadded<CounterShard>]>,
    listeners: [ListenerGauges; ListenerKind::ALL.len()],
}

#[derive(Debug, Default)]
struct CounterShard {
    frames: [AtomicU64; ListenerKind::ALL.len()],
    checks: [[AtomicU64; CheckOutcome::ALL.len()]; ListenerKind::ALL.len()],
    faults: [[AtomicU64; ListenerFault::ALL.len()]; ListenerKind::ALL.len()],
    short_waits: [AtomicU64; ListenerKind::ALL.len()],
    forwarded: AtomicU64,
    reports_wanted: AtomicU64,
    reported: AtomicU64,
}

/// How far the gateways forward requests and report responses, since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct GatewayCounts {
    /// The requests that gateways have forwarded.
    pub forwarded: u64,
    /// All other checks.
    pub unforwarded: u64,
    /// The answers that asked for a report of the response.
    pub reports_wanted: u64,
    /// The reports that came.
    pub reported: u64,
}

impl GatewayCounts {
    /// All checks that were admitted or denied.
    pub fn checks(self) -> u64 {
        self.forwarded + self.unforwarded
    }
}

#[derive(Debug, Default)]
struct ListenerGauges {
    connections_open: AtomicU64,
    connections_total: AtomicU64,
    backlogs: AtomicU64,
    durations: Histogram,
    prompt_durations: Histogram,
}

impl ListenerCounters {
    /// Creates zeroed counters.
    pub fn new() -> Self {
        let shards = available_parallelism().map_or(1, NonZero::get);
        Self {
            shards: (0..shards).map(|_| CachePadded::default()).collect(),
            listeners: Default::default(),
        }
    }

    /// Counts one frame or HTTP request. Returns true if the caller should measure its duration.
    pub fn count_frame(&self, listener: ListenerKind) -> bool {
        let before = self.shard().frames[listener as usize].fetch_add(1, Ordering::Relaxed);
        before.is_multiple_of(SAMPLE_EVERY)
    }

    /// Counts one check.
    pub fn count_check(&self, listener: ListenerKind, outcome: CheckOutcome) {
        self.shard().checks[listener as usize][outcome as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the checks of a batch. `checks` has their number for each outcome.
    pub fn count_checks(&self, listener: ListenerKind, checks: [u64; CheckOutcome::ALL.len()]) {
        let counters = self.shard().checks[listener as usize].iter();
        for (counter, count) in counters.zip(checks).filter(|(_, count)| *count > 0) {
            counter.fetch_add(count, Ordering::Relaxed);
        }
    }

    /// Counts one fault.
    pub fn count_fault(&self, listener: ListenerKind, fault: ListenerFault) {
        self.shard().faults[listener as usize][fault as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts datagrams that the kernel has dropped.
    pub fn count_dropped(&self, datagrams: u64) {
        let faults = &self.shard().faults[ListenerKind::Udp as usize];
        faults[ListenerFault::Dropped as usize].fetch_add(datagrams, Ordering::Relaxed);
    }

    /// Counts a denial for `share` of a check whose wait was too short for the cluster.
    pub fn count_short_wait(&self, listener: ListenerKind) {
        self.shard().short_waits[listener as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a forwarded request. Call it before [`Self::count_check`].
    pub(super) fn count_forwarded(&self) {
        self.shard().forwarded.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts an answer that asks for a report.
    pub(super) fn count_wanted_report(&self) {
        self.shard().reports_wanted.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a valid report, which is also a debit.
    pub(super) fn count_report(&self, listener: ListenerKind) {
        self.shard().reported.fetch_add(1, Ordering::Relaxed);
        self.count_check(listener, CheckOutcome::Debit);
    }

    /// Adds the duration of a sampled frame that has waited for the peers or the leader.
    pub fn record_duration(&self, listener: ListenerKind, ns: u64) {
        self.listeners[listener as usize].durations.record(ns);
    }

    /// Adds the duration of a sampled frame without a deferred check.
    pub fn record_prompt_duration(&self, listener: ListenerKind, ns: u64) {
        self.record_duration(listener, ns);
        self.listeners[listener as usize].prompt_durations.record(ns);
    }

    /// Counts a connection for as long as the guard lives.
    pub fn open_connection(&self, listener: ListenerKind) -> ConnectionGuard<'_> {
        let gauges = &self.listeners[listener as usize];
        gauges.connections_open.fetch_add(1, Ordering::Relaxed);
        gauges.connections_total.fetch_add(1, Ordering::Relaxed);
        ConnectionGuard(gauges)
    }

    /// Counts a socket whose backlog stands, until [`Self::end_backlog`].
    pub(crate) fn begin_backlog(&self, listener: ListenerKind) {
        self.listeners[listener as usize].backlogs.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn end_backlog(&self, listener: ListenerKind) {
        self.listeners[listener as usize].backlogs.fetch_sub(1, Ordering::Relaxed);
    }

    /// Whether a socket of `listener` has had unread input for a long time without a break.
    pub fn has_backlog(&self, listener: ListenerKind) -> bool {
        self.listeners[listener as usize].backlogs.load(Ordering::Relaxed) > 0
    }

    /// Frames or HTTP requests at `listener` since the start.
    pub fn frames(&self, listener: ListenerKind) -> u64 {
        self.sum(|shard| &shard.frames[listener as usize])
    }

    /// Checks at `listener` that ended as `outcome` since the start.
    pub fn checks(&self, listener: ListenerKind, outcome: CheckOutcome) -> u64 {
        self.sum(|shard| &shard.checks[listener as usize][outcome as usize])
    }

    /// Faults of one kind at `listener` since the start.
    pub fn faults(&self, listener: ListenerKind, fault: ListenerFault) -> u64 {
        self.sum(|shard| &shard.faults[listener as usize][fault as usize])
    }

    /// The denials of [`Self::count_short_wait`] at `listener` since the start.
    pub fn short_waits(&self, listener: ListenerKind) -> u64 {
        self.sum(|shard| &shard.short_waits[listener as usize])
    }

    /// Sums up what the gateways have sent to all listeners.
    pub fn gateways(&self) -> GatewayCounts {
        let decided =
            |it| self.checks(it, CheckOutcome::Allowed) + self.checks(it, CheckOutcome::Denied);
        let checks: u64 = ListenerKind::ALL.into_iter().map(decided).sum();
        // In this order, a request that arrives meanwhile is not taken for another kind of check.
        let forwarded = self.sum(|shard| &shard.forwarded);
        GatewayCounts {
            forwarded,
            unforwarded: checks.saturating_sub(forwarded),
            reports_wanted: self.sum(|shard| &shard.reports_wanted),
            reported: self.sum(|shard| &shard.reported),
        }
    }

    /// Connections that are open at `listener`.
    pub fn connections_open(&self, listener: ListenerKind) -> u64 {
        self.listeners[listener as usize].connections_open.load(Ordering::Relaxed)
    }

    /// Connections that `listener` has served or is serving.
    pub fn connections_total(&self, listener: ListenerKind) -> u64 {
        self.listeners[listener as usize].connections_total.load(Ordering::Relaxed)
    }

    /// Durations of the sampled frames at `listener`.
    pub fn durations(&self, listener: ListenerKind) -> &Histogram {
        &self.listeners[listener as usize].durations
    }

    /// The same for the frames without a deferred check.
    pub fn prompt_durations(&self, listener: ListenerKind) -> &Histogram {
        &self.listeners[listener as usize].prompt_durations
    }

    fn sum(&self, counter: impl Fn(&CounterShard) -> &AtomicU64) -> u64 {
        self.shards.iter().map(|shard| counter(shard).load(Ordering::Relaxed)).sum()
    }

    fn shard(&self) -> &CounterShard {
        own_shard::<CachePadded<_>>(&self.shards)
    }
}

/// The one of `shards` that this thread writes to.
pub(super) fn own_shard<T>(shards: &[T]) -> &T {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static THREAD: usize = NEXT.fetch_add(1, Ordering::Relaxed);
    }
    &shards[THREAD.with(|thread| *thread) % shards.len()]
}

impl Default for ListenerCounters {
    fn default() -> Self {
        Self::new()
    }
}

/// An open connection, counted until it is dropped.
#[derive(Debug)]
pub struct ConnectionGuard<'c>(&'c ListenerGauges);

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        self.0.connections_open.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_of_all_threads_are_summed() {
        let counters = ListenerCounters::new();
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| counters.count_check(ListenerKind::Udp, CheckOutcome::Denied));
            }
        });
        assert_eq!(counters.checks(ListenerKind::Udp, CheckOutcome::Denied), 8);
        assert_eq!(counters.checks(ListenerKind::Udp, CheckOutcome::Allowed), 0);
        assert_eq!(counters.checks(ListenerKind::Stream, CheckOutcome::Denied), 0);
    }

    #[test]
    fn one_frame_in_sixteen_is_sampled() {
        let counters = ListenerCounters::new();
        let sampled = (0..64).filter(|_| counters.count_frame(ListenerKind::Stream)).count();
        assert_eq!(sampled, 4);
        assert_eq!(counters.frames(ListenerKind::Stream), 64);
    }

    #[test]
    fn a_connection_is_open_while_its_guard_lives() {
        let counters = ListenerCounters::new();
        let guard = counters.open_connection(ListenerKind::Http);
        assert_eq!(counters.connections_open(ListenerKind::Http), 1);
        drop(guard);
        assert_eq!(counters.connections_open(ListenerKind::Http), 0);
        assert_eq!(counters.connections_total(ListenerKind::Http), 1);
    }
}
