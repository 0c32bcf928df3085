//! Judges the callers' answers. Each bound is a promise of `docs/guide/choosing.md`,
//! `docs/reference/accuracy.md` or `rlnode explain`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use lab::worst_window::{DecisionInterval, RateBound, WindowSearch};
use limiter::{Op, Rate};
use testkit::fleet::SYNC_DEADLINE;
use testkit::process::report;
use testkit::time::PATIENCE;
use testkit::{Answer, Listener, Node, NodeClient, Stopwatch, check, pause};

use super::{Caller, Crash, Frame, Limit};
use crate::load::ns;

/// Storage leaves out the limits that refill within this time.
const UNSTORED_MAX: Duration = Duration::from_mins(1);
/// Answers have whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(1);

/// All that the callers have sent and got.
pub(crate) struct Record {
    clock: Stopwatch,
    members: usize,
    buckets: Vec<Bucket>,
    crashes: Vec<Crash>,
    /// No node was in a partition after this time.
    healed: Duration,
    has_relied_on_storage: bool,
}

/// The frames of one key under one limit.
struct Bucket {
    limit: &'static Limit,
    key: String,
    frames: Vec<Frame>,
}

impl Record {
    pub(super) fn new(
        clock: Stopwatch,
        members: usize,
        frames: impl Iterator<Item = Frame>,
        crashes: Vec<Crash>,
    ) -> Self {
        let frames: Vec<_> = frames.collect();
        let healed = (0..members).map(|node| healed(&frames, node)).max().unwrap_or_default();
        let mut buckets = BTreeMap::new();
        for frame in frames {
            let new = || Bucket { limit: frame.limit, key: frame.key.clone(), frames: Vec::new() };
            let bucket = buckets.entry((frame.limit.name, frame.key.clone())).or_insert_with(new);
            bucket.frames.push(frame);
        }
        let buckets = buckets.into_values().collect();
        Self { clock, members, buckets, crashes, healed, has_relied_on_storage: false }
    }

    /// Notes that nodes have stopped while no peer could take their usage.
    pub(crate) fn note_reliance_on_storage(&mut self) {
        self.has_relied_on_storage = true;
    }

    /// Asserts all promises. `nodes` must reach each other again.
    pub(crate) fn assert_promises(&self, nodes: &[Node]) {
        self.assert_honest_checks_passed();
        self.assert_overshoot_is_within_the_price();
        self.assert_usage_counts_once(nodes);
    }

    /// An overdraft holds in every fault. A job needs `when_late`, which is off in a partition.
    pub(crate) fn assert_honest_checks_passed(&self) {
        for caller in [Caller::Page, Caller::Regular, Caller::Job] {
            let mut whole_frames = 0;
            let frames = self.buckets.iter().flat_map(|it| &it.frames);
            for frame in frames.filter(|it| it.caller == caller) {
                let denial = frame.answers.iter().flatten().find(|it| !it.allowed);
                let is_excused = caller == Caller::Job
                    && frame.shows_partition_quota()
                    && frame.passed() >= frame.limit.leeway.overdraft;
                assert!(denial.is_none() || is_excused, "`{}`: {frame}: {denial:?}", frame.key);
                whole_frames += u32::from(frame.passed() == frame.checks);
            }
            assert!(whole_frames > 0, "no {caller:?} has passed whole");
        }
    }

    /// The bound is the sum of two figures of `rlnode explain`: the worst overshoot that was found
    /// with failures, and the price of the limit's settings.
    fn assert_overshoot_is_within_the_price(&self) {
        for buckets in self.buckets.chunk_by(|a, b| a.limit.name == b.limit.name) {
            let worst = buckets.iter().max_by_key(|it| it.overshoot()).expect("a bucket");
            let overshoot = worst.overshoot();
            let burst = worst.limit.burst.into();
            let [_, found] = config::worst_overshoot(self.members, burst);
            let most = found + worst.limit.leeway.price(self.members, burst);
            report(&format!("`{}`: overshoot {overshoot}, of {most} at most", worst.limit.name));
            assert!(overshoot <= most.into(), "an overshoot of {overshoot} for {worst}");
        }
    }

    /// Every node makes each key wait for the refill of all that it got, and of no more.
    ///
    /// The price of `when_late` is as much as unconnected nodes admit at once, so only this debt
    /// tells a cluster from them.
    pub(crate) fn assert_usage_counts_once(&self, nodes: &[Node]) {
        let mut clients: Vec<_> = nodes.iter().map(|it| it.client(Listener::Stream)).collect();
        for bucket in &self.buckets {
            for client in &mut clients {
                self.await_usage(bucket, client);
            }
            // All peeks come first, because a denial on one node affects the others.
            for client in &mut clients {
                self.assert_debt_denies(bucket, client);
            }
        }
    }

    /// Reads the time until the bucket is full, because `remaining` hides debt.
    fn await_usage(&self, bucket: &Bucket, client: &mut NodeClient) {
        let Bucket { limit, key, frames } = bucket;
        let began = self.clock.elapsed();
        let earliest = self.earliest_full(bucket);
        // A node refills usage only from its arrival, which a fault may have delayed until now.
        let most = frames.iter().map(Self::most_units).sum();
        loop {
            // The refill during a long wait must not hide units that count twice.
            let refilled = self.clock.elapsed().saturating_sub(began + SYNC_DEADLINE);
            let longest = limit.refill_time(most).saturating_sub(refilled) + ROUNDING;
            let answer = client.decide(&check(&limit.endpoint, key).with_op(Op::Peek));
            let wait = Duration::from_millis(answer.reset_after_ms.expect("a time"));
            let now = self.clock.elapsed();
            let shortest = earliest.saturating_sub(now);
            if (shortest..=longest).contains(&wait) {
                return;
            }
            assert!(
                now - began < PATIENCE,
                "full after {wait:?}, but right is {shortest:?} to {longest:?} for {bucket}"
            );
            pause(Duration::from_millis(50));
        }
    }

    fn assert_debt_denies(&self, bucket: &Bucket, client: &mut NodeClient) {
        let repaid = self.earliest_full(bucket).saturating_sub(bucket.limit.period);
        if self.clock.elapsed() < repaid {
            let answer = client.decide(&check(&bucket.limit.endpoint, &bucket.key));
            assert!(!answer.allowed || self.clock.elapsed() >= repaid, "{answer:?} for {bucket}");
        }
    }

    /// When the refill since the key's first check covers the units that must count.
    fn earliest_full(&self, bucket: &Bucket) -> Duration {
        let first = bucket.frames.iter().map(|it| it.sent).min().expect("a frame");
        let least = bucket.frames.iter().map(|it| self.least_units(it)).sum();
        // Both sides of a partition can count the same refill. The daily limit has none to count.
        let apart = self.healed.min(self.clock.elapsed()).saturating_sub(first);
        // A merge ignores a difference of half a unit.
        let rounding = bucket.limit.refill_time(1) / 2;
        (first + bucket.limit.refill_time(least)).saturating_sub(apart + rounding)
    }

    fn least_units(&self, frame: &Frame) -> u32 {
        let is_unstored = self.has_relied_on_storage && frame.limit.period <= UNSTORED_MAX;
        let was_in_flight = self.crashes.iter().any(|it| it.hides(frame));
        if is_unstored || was_in_flight { 0 } else { frame.passed() }
    }

    fn most_units(frame: &Frame) -> u32 {
        // A node charges a check before it replies.
        if frame.answers.is_none() {
            return frame.checks;
        }
        frame.passed()
    }
}

/// When `node` first answered after its last partition, or `Duration::MAX` if it never did.
fn healed(frames: &[Frame], node: usize) -> Duration {
    let own = || frames.iter().filter(|it| it.node == node);
    let is_split = |frame: &&Frame| frame.count(|it| it.freshness == "split") > 0;
    let Some(last_split) = own().filter(is_split).map(|it| it.ended).max() else {
        return Duration::ZERO;
    };
    own().map(|it| it.ended).filter(|it| *it > last_split).min().unwrap_or(Duration::MAX)
}

impl Crash {
    /// Whether the peers may have missed `frame`.
    fn hides(&self, frame: &Frame) -> bool {
        self.node == frame.node && frame.sent < self.lost.end && self.lost.start < frame.ended
    }
}

impl Bucket {
    /// The units above burst + rate * t, in the worst window of any length t.
    fn overshoot(&self) -> i128 {
        let interval = |it: &Frame| DecisionInterval {
            from_ns: ns(it.sent),
            to_ns: ns(it.ended),
            units: it.passed().into(),
        };
        let units: Vec<_> = self.frames.iter().map(interval).collect();
        let rate = Rate { count: self.limit.burst.into(), period_ns: ns(self.limit.period) };
        let bound = RateBound::new(rate, self.limit.burst.into());
        let window = WindowSearch::of_intervals(&bound, &units).unwrap_or_default();
        bound.units(bound.overshoot(&window), false)
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` under `{}`:", self.key, self.limit.name)?;
        self.frames.iter().try_for_each(|frame| write!(f, "\n  {frame}"))
    }
}

impl Frame {
    fn passed(&self) -> u32 {
        self.count(|it| it.allowed)
    }

    /// Whether the node gave this frame's new key only a part of the limit. `freshness` does not say
    /// so while the sync thread is behind, but `remaining` does.
    fn shows_partition_quota(&self) -> bool {
        let left = u64::from(self.limit.burst - self.passed());
        self.count(|it| it.freshness == "split" || it.remaining < Some(left)) > 0
    }

    fn count(&self, matches: impl Fn(&Answer) -> bool) -> u32 {
        self.answers.iter().flatten().map(|it| u32::from(matches(it))).sum()
    }
}

impl fmt::Display for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, checks, sent, ended, .. } = self;
        let passed = self.passed();
        let short = self.count(|it| it.reason == "share");
        let last = self.answers.iter().flatten().last();
        let state = last.map_or("no decision", |it| &it.freshness);
        write!(f, "node {node} ({state}) from {sent:.3?} to {ended:.3?}: ")?;
        write!(f, "{passed} of {checks} passed, {short} denied for `share`")
    }
}
