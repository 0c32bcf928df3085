//! Keeps the [`Coverage`] of the limits with a calendar up to date, and passes it on with their buckets:
//! to the journal, to the next process and to the peers. That of other limits stays in this process.

use parking_lot::Mutex;

use super::Reactions;
use crate::algorithm::Now;
use crate::bucket::{Parameters, Sampler};
use crate::counters::Coverage;
use crate::model::{
    BucketId, BucketOwner, Calendar, CountedSpan, LimitRecord, LoadMode, SavedBucket,
};
use crate::plan::{ActivePlan, Plan, Rule, unkeyed_hash};

/// A comparison of the bucket with this hash carries a limit's coverage to the peers. It is in the last part,
/// so a node vouches for a period only once it has all buckets.
pub(crate) const COVERAGE_HASH: u64 = u64::MAX;
/// A wall clock before 2026 is wrong, however long it has held.
const PLAUSIBLE_UNIX_NS_MIN: u64 = 1_767_225_600 * REVIEW_EVERY_NS;
const REVIEW_EVERY_NS: u64 = 1_000_000_000;
/// To forget old doubts takes a walk through all of them.
const FORGET_EVERY_NS: u64 = 3_600 * REVIEW_EVERY_NS;

/// The state of [`Reactions::review_coverage`].
#[derive(Debug, Default)]
pub(super) struct CoverageReview {
    last: Mutex<LastReview>,
}

#[derive(Debug, Default)]
struct LastReview {
    next_ns: u64,
    forgets_ns: u64,
    lost_takes: u64,
}

impl Reactions {
    /// Begins the coverage of new limits, and lists what the peers must learn. `lost_takes` reads how many
    /// calls have not reached the leader of the exact limits. It works at most once a second.
    pub(crate) fn review_coverage(
        &self,
        plan: &Plan,
        now: Now,
        trusts_wall: bool,
        lost_takes: impl FnOnce() -> u64,
    ) {
        let mut last = self.coverage.last.lock();
        if now.ns < last.next_ns {
            return;
        }
        let lost_takes = lost_takes();
        let has_lost_takes = lost_takes > last.lost_takes;
        last.next_ns = now.ns.saturating_add(REVIEW_EVERY_NS);
        last.lost_takes = lost_takes;
        if now.ns >= last.forgets_ns {
            last.forgets_ns = now.ns.saturating_add(FORGET_EVERY_NS);
            plan.rules().iter().for_each(|rule| rule.forget_doubts(now));
        }
        for rule in plan.rules() {
            let coverage = rule.coverage();
            if has_lost_takes && rule.is_exact() {
                coverage.note_loss(now.unix_ns);
            }
            if trusts_wall && now.unix_ns >= PLAUSIBLE_UNIX_NS_MIN {
                coverage.lower_future(now.unix_ns);
            }
            if !rule.has_calendar() {
                coverage.end();
                continue;
            }
            coverage.begin(now.unix_ns);
            if coverage.take_unshared() && !rule.is_per_node() {
                self.repairs.add(BucketId { rule_number: rule.rule_number, hash: COVERAGE_HASH });
            }
        }
    }
}

impl Rule {
    /// Returns whether the rule or one of its plans counts in the periods of a calendar.
    #[doc(hidden)]
    pub fn has_calendar(&self) -> bool {
        self.all_parameters().any(Parameters::has_calendar)
    }

    pub(crate) fn coverage(&self) -> &Coverage {
        &self.counters().coverage
    }

    fn forget_doubts(&self, now: Now) {
        let lifetime_ns = self.all_parameters().map(Parameters::lifetime_ns).max().unwrap_or(0);
        self.coverage().forget_doubts(now.unix_ns.saturating_sub(lifetime_ns));
    }

    /// Gives up what the coverage of `old`, which a reload replaces by this rule, no longer vouches for.
    pub(crate) fn inherit_coverage(&self, old: &Self, unix_ns: u64) {
        let coverage = self.coverage();
        if self.calendar_hash() != old.calendar_hash() {
            coverage.end();
        }
        if self.customers_digest() == old.customers_digest() {
            return;
        }
        coverage.mark_unsaved();
        coverage.note_listed(self.listed().filter(|hash| old.customer_plan(*hash).is_none()));
        // The store notes the moves of its own buckets, but only the leader knows which exact ones have usage.
        if self.is_remote {
            let has_moved = |hash: &u64| {
                old.calendar_of(*hash).is_some_and(|it| Some(it) != self.calendar_of(*hash))
            };
            let moved = old.listed().chain(self.listed()).filter(has_moved);
            moved.for_each(|hash| coverage.note_moved(hash, unix_ns));
        }
    }

    /// The hashes of the buckets that the table lists.
    fn listed(&self) -> impl Iterator<Item = u64> {
        self.customers.iter().flat_map(|it| it.hashes())
    }

    fn calendar_of(&self, hash: u64) -> Option<&Calendar> {
        self.parameters_of(hash)?.window()?.calendar()
    }

    /// A hash of the span and the time zone of the rule's first calendar, or 0 without one.
    fn calendar_hash(&self) -> u64 {
        let calendar = self.all_parameters().find_map(|it| it.window()?.calendar());
        calendar.map_or(0, |it| {
            unkeyed_hash(&[&[it.span().to_number()][..], it.zone().as_bytes()].concat())
        })
    }

    fn keys_digest(&self) -> u64 {
        self.customers.as_ref().map_or(0, |it| it.keys_digest)
    }

    /// Notes that the buckets have all usage until the Unix time `until_ns`, but may lack some since.
    pub(crate) fn interrupt_coverage(&self, until_ns: u64) {
        let periods = self.all_parameters().filter_map(|it| Some(it.window()?.rate().period_ns));
        self.coverage().interrupt(until_ns, periods.min().unwrap_or(u64::MAX));
    }

    /// Notes that the key of the bucket `hash` has passed without being counted, if it has a calendar.
    #[cold]
    pub(crate) fn note_uncounted(&self, hash: u64, now: Now) {
        let parameters = self.parameters_of(hash).filter(|it| it.has_calendar());
        if let Some(window) = parameters.and_then(Parameters::window) {
            let start_ms = window.count_at(None, now).start_ms;
            self.coverage().note_uncounted(hash, start_ms.saturating_mul(1_000_000));
        }
    }

    /// Notes that the bucket `hash` lacks usage for want of room. That casts no doubt on the keys that a
    /// table lists, unless it is one of them.
    #[cold]
    pub(crate) fn note_no_room(&self, hash: u64, now: Now) {
        match self.owner_of(hash) {
            BucketOwner::Listed => self.coverage().note_loss(now.unix_ns),
            _ => self.coverage().note_flood(now.unix_ns),
        }
    }
}

/// Appends the records of each limit with a calendar that `is_wanted`.
pub(crate) fn save_coverage(
    plan: &Plan,
    is_wanted: impl Fn(&Rule) -> bool,
    out: &mut Vec<SavedBucket>,
) {
    for rule in plan.rules().iter().filter(|it| is_wanted(it) && it.has_calendar()) {
        let mut add = |record: LimitRecord| out.push(record.to_saved(rule.id));
        let coverage = rule.coverage();
        let [flood, loss] = coverage.incidents();
        add(LimitRecord::Counting {
            since: coverage.since(),
            earlier: coverage.earlier(),
            calendar_hash: rule.calendar_hash(),
        });
        add(LimitRecord::Incidents { flood, loss, keys_digest: rule.keys_digest() });
        for (hash, doubts) in coverage.doubts() {
            add(LimitRecord::Doubts { hash, doubts });
        }
    }
}

/// Adopts `saved`, and returns whether that is a [`LimitRecord`] of a limit in `plan`. Only a member has a
/// `sampler`, and a peer's record has no `mode`.
pub(crate) fn load_limit_record(
    plan: &ActivePlan,
    sampler: Option<&Sampler>,
    saved: &SavedBucket,
    mode: Option<LoadMode>,
) -> bool {
    let decoded = LimitRecord::from_saved(saved, |id| plan.rule_by_id(id).is_some());
    let Some((id, record)) = decoded else { return false };
    let rule = plan.rule_by_id(id).expect("the record has a known limit");
    let coverage = rule.coverage();
    match record {
        LimitRecord::Counting { since, earlier, calendar_hash } => {
            let replaces = mode == Some(LoadMode::Replace);
            // The periods of another calendar are not this one's.
            if calendar_hash == rule.calendar_hash() {
                coverage.adopt_runs(since, earlier, replaces);
            } else {
                coverage.adopt_runs(Coverage::NEVER, CountedSpan::default(), replaces);
            }
        }
        LimitRecord::Incidents { flood, loss, keys_digest } => {
            coverage.adopt_incidents([flood, loss]);
            // A peer that lacks some rows names their keys once it has them.
            if mode.is_some() {
                coverage.compare_rows(keys_digest != rule.keys_digest());
            }
        }
        LimitRecord::Doubts { hash, doubts } => _ = coverage.adopt_doubts(hash, doubts),
        // The debt of a plan that is gone is not that of its limit.
        LimitRecord::ToleratedDebt(_) if rule.id() != id => {}
        LimitRecord::ToleratedDebt(debt) => {
            if let Some((sampler, parameters)) = sampler.zip(rule.parameters()) {
                sampler.adopt_debt(parameters, debt);
            }
        }
    }
    true
}
