//! Counts decisions by rule and outcome. Each thread counts in its own cache lines, and a reader
//! adds them up. The counters also pick the samples for the [heavy hitters](crate::top).

mod coverage;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use crossbeam_utils::CachePadded;

pub(crate) use self::coverage::Coverage;
pub use self::coverage::Omission;

/// Threads take these sets of counters in turn. More threads than this share sets.
const STRIPES: usize = 8;

/// A check passes near its limit if the key has then used more than this part of its capacity.
pub const NEAR_LIMIT_PERCENT: u64 = 80;

/// One rule's counters since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RuleCounts {
    /// Checks that this rule and every other limit admitted.
    pub allowed: u64,
    /// Checks that this rule denied.
    pub denied: u64,
    /// Checks that this rule would have denied outside shadow mode.
    pub shadow_denied: u64,
    /// Peeks.
    pub peeks: u64,
    /// Debits.
    pub debits: u64,
    /// Refunds.
    pub refunds: u64,
    /// Units spent by checks and debits.
    pub units: u64,
    /// Checks denied because this node's share was exhausted, although units were left.
    pub share_denied: u64,
}

/// The limiter's counters since startup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The counters of each rule, in the order of [`crate::Plan::rules`].
    pub rules: Vec<RuleCounts>,
    /// Requests that no limit matched.
    pub unmatched: u64,
    /// Times that a limit was skipped or denied because an attribute of its key was missing.
    pub missing: u64,
    /// New buckets that `when_full` handled because the store was full.
    pub full: u64,
    /// Idle entries evicted for a new key.
    pub evicted: u64,
    /// Idle entries that the sweep dropped.
    pub expired: u64,
    /// Debits clamped to a bucket's maximum debt.
    pub debits_clipped: u64,
    /// Checks and peeks by banned callers.
    pub banned: u64,
    /// Requests by callers on the allow list.
    pub listed: u64,
    /// Values of the attribute `ip` that are not an address. Limits use such a value verbatim in
    /// their key, and no listed or banned network contains it. It counts once per limit that reads
    /// it, and once for the lists and bans.
    pub opaque_addresses: u64,
}

/// What a request did at one rule.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RuleEvent {
    /// An admitted check of one unit. It counts as `Allowed` and `Units` with one atomic addition.
    AllowedOne,
    /// The same, and `NearLimit` too.
    AllowedOneNearLimit,
    NearLimit,
    Allowed,
    Denied,
    ShadowDenied,
    Peek,
    Debit,
    Refund,
    Units,
    Evicted,
    Skipped,
    ShareDenied,
}

/// One rule's counters. A reload hands them to the rule's successor.
#[derive(Debug, Default)]
pub(crate) struct RuleCounters {
    events: Striped<{ RuleEvent::ShareDenied as usize + 1 }>,
    allowed: Sampler,
    denied: Sampler,
    debited: Sampler,
    /// The time of the last denial for `share`, or 0 without one.
    share_denied_ns: AtomicU64,
    /// The most attributes, from the start of the rule's key, that a skipped check has had.
    leading_attributes: AtomicUsize,
    pub(crate) coverage: Coverage,
}

impl RuleCounters {
    #[inline(always)]
    pub(crate) fn add(&self, event: RuleEvent, n: u64) {
        self.events.add(event as usize, n);
    }

    /// Counts an admitted check that spent `units`, and left `remaining` of `limit`. It may pick the
    /// check as a sample.
    #[inline(always)]
    pub(crate) fn add_allowed(
        &self,
        units: u64,
        (remaining, limit): (u64, u64),
    ) -> Option<Sample<'_>> {
        let is_near = remaining.saturating_mul(100 / (100 - NEAR_LIMIT_PERCENT)) < limit;
        let event = if units == 1 {
            if is_near { RuleEvent::AllowedOneNearLimit } else { RuleEvent::AllowedOne }
        } else {
            self.add(RuleEvent::NearLimit, is_near.into());
            self.add(RuleEvent::Units, units);
            RuleEvent::Allowed
        };
        self.allowed.pick(self.events.increment(event as usize))
    }

    /// Counts a denied check as `event`, and may pick it as a sample.
    #[inline(always)]
    pub(crate) fn add_denied(&self, event: RuleEvent) -> Option<Sample<'_>> {
        self.denied.pick(self.events.increment(event as usize))
    }

    /// Counts a debit of `units`, and may pick it as a sample.
    pub(crate) fn add_debit(&self, units: u64) -> Option<Sample<'_>> {
        self.add(RuleEvent::Units, units);
        self.debited.pick(self.events.increment(RuleEvent::Debit as usize)).filter(|_| units > 0)
    }

    /// Whether `sample` comes from [`Self::add_debit`].
    pub(crate) fn is_debit(&self, sample: Sample<'_>) -> bool {
        std::ptr::eq(sample.sampler, &raw const self.debited)
    }

    /// Picks every check, until a [`Sample`] lowers the rate.
    pub(crate) fn sample_all(&self) {
        self.allowed.bound.store(u64::MAX, Ordering::Relaxed);
        self.denied.bound.store(u64::MAX, Ordering::Relaxed);
        self.debited.bound.store(u64::MAX, Ordering::Relaxed);
    }

    /// Counts a check that was denied at `now_ns` although its bucket had the units.
    pub(crate) fn add_share_denial(&self, now_ns: u64) {
        self.add(RuleEvent::ShareDenied, 1);
        self.share_denied_ns.store(now_ns.max(1), Ordering::Relaxed);
    }

    pub(crate) fn share_denied_ns(&self) -> Option<u64> {
        Some(self.share_denied_ns.load(Ordering::Relaxed)).filter(|ns| *ns > 0)
    }

    /// Counts a skipped check, which has the first `leading_attributes` of the rule's key.
    pub(crate) fn add_skip(&self, leading_attributes: usize) {
        // All threads read this cache line, so write it only for a change.
        if leading_attributes > self.leading_attributes() {
            self.leading_attributes.fetch_max(leading_attributes, Ordering::Relaxed);
        }
        self.add(RuleEvent::Skipped, 1);
    }

    pub(crate) fn skipped(&self) -> u64 {
        self.events.sum(RuleEvent::Skipped as usize)
    }

    pub(crate) fn forget_leading_attributes(&self) {
        self.leading_attributes.store(0, Ordering::Relaxed);
    }

    pub(crate) fn leading_attributes(&self) -> usize {
        self.leading_attributes.load(Ordering::Relaxed)
    }

    pub(crate) fn evicted(&self) -> u64 {
        self.events.sum(RuleEvent::Evicted as usize)
    }

    pub(crate) fn near_limit(&self) -> u64 {
        let sum = |event: RuleEvent| self.events.sum(event as usize);
        sum(RuleEvent::NearLimit).wrapping_add(sum(RuleEvent::AllowedOneNearLimit))
    }

    pub(crate) fn read(&self) -> RuleCounts {
        let sum = |event: RuleEvent| self.events.sum(event as usize);
        let ones = sum(RuleEvent::AllowedOne).wrapping_add(sum(RuleEvent::AllowedOneNearLimit));
        RuleCounts {
            allowed: sum(RuleEvent::Allowed).wrapping_add(ones),
            denied: sum(RuleEvent::Denied),
            shadow_denied: sum(RuleEvent::ShadowDenied),
            peeks: sum(RuleEvent::Peek),
            debits: sum(RuleEvent::Debit),
            refunds: sum(RuleEvent::Refund),
            units: sum(RuleEvent::Units).wrapping_add(ones),
            share_denied: sum(RuleEvent::ShareDenied),
        }
    }
}

/// Picks events by their number, without a clock or a further write to memory.
#[derive(Debug)]
struct Sampler {
    /// The fraction of the events to pick, of 2^64.
    bound: AtomicU64,
}

impl Default for Sampler {
    fn default() -> Self {
        Self { bound: AtomicU64::new(u64::MAX) }
    }
}

impl Sampler {
    /// The multiples of the golden ratio have no period. Picking every n-th event instead would
    /// always hit the same one of n callers that take turns.
    #[inline(always)]
    fn pick(&self, number: u64) -> Option<Sample<'_>> {
        const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
        let bound = self.bound.load(Ordering::Relaxed);
        (number.wrapping_mul(GOLDEN_RATIO) < bound).then_some(Sample { sampler: self, bound })
    }
}

/// An event that stands for itself and those that were not picked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample<'c> {
    sampler: &'c Sampler,
    bound: u64,
}

impl Sample<'_> {
    /// The number of events that it stands for.
    pub(crate) fn weight(self) -> u64 {
        1 << self.bound.leading_zeros()
    }

    /// Sets the rate of the next samples. `events` is a power of two.
    pub(crate) fn take_one_in(self, events: u64) {
        // All threads read this cache line, so write it only for a change.
        if events != self.weight() {
            self.sampler.bound.store(u64::MAX / events, Ordering::Relaxed);
        }
    }

    pub(crate) fn take_no_more(self) {
        self.sampler.bound.store(0, Ordering::Relaxed);
    }
}

/// An event that belongs to no rule. [`Counts`] describes each.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LimiterEvent {
    Unmatched,
    Missing,
    Full,
    Evicted,
    Expired,
    DebitClipped,
    Banned,
    AllowListed,
    OpaqueAddress,
}

#[derive(Debug, Default)]
pub(crate) struct EventCounters(Striped<{ LimiterEvent::OpaqueAddress as usize + 1 }>);

impl EventCounters {
    #[inline(always)]
    pub(crate) fn add(&self, event: LimiterEvent, n: u64) {
        self.0.add(event as usize, n);
    }

    pub(crate) fn read(&self, rules: Vec<RuleCounts>) -> Counts {
        let sum = |event: LimiterEvent| self.0.sum(event as usize);
        Counts {
            rules,
            unmatched: sum(LimiterEvent::Unmatched),
            missing: sum(LimiterEvent::Missing),
            full: sum(LimiterEvent::Full),
            evicted: sum(LimiterEvent::Evicted),
            expired: sum(LimiterEvent::Expired),
            debits_clipped: sum(LimiterEvent::DebitClipped),
            banned: sum(LimiterEvent::Banned),
            listed: sum(LimiterEvent::AllowListed),
            opaque_addresses: sum(LimiterEvent::OpaqueAddress),
        }
    }
}

/// `N` counters, once per stripe.
#[derive(Debug)]
struct Striped<const N: usize>([CachePadded<[AtomicU64; N]>; STRIPES]);

impl<const N: usize> Default for Striped<N> {
    fn default() -> Self {
        Self([const { CachePadded::new([const { AtomicU64::new(0) }; N]) }; STRIPES])
    }
}

impl<const N: usize> Striped<N> {
    #[inline(always)]
    fn add(&self, counter: usize, n: u64) {
        if n > 0 {
            self.0[THREAD.with(|it| it % STRIPES)][counter].fetch_add(n, Ordering::Relaxed);
        }
    }

    /// Adds one, and returns the previous value of this thread's stripe.
    #[inline(always)]
    fn increment(&self, counter: usize) -> u64 {
        self.0[THREAD.with(|it| it % STRIPES)][counter].fetch_add(1, Ordering::Relaxed)
    }

    fn sum(&self, counter: usize) -> u64 {
        self.0.iter().map(|it| it[counter].load(Ordering::Relaxed)).fold(0, u64::wrapping_add)
    }
}

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// Numbers the threads in the order in which they first count something.
    static THREAD: usize = THREADS.fetch_add(1, Ordering::Relaxed);
}
