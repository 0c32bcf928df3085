//! Keeps the [`Coverage`] of the limits with a calendar up to date, and passes it on with their buckets:
//! to the journal, to the next process and to the peers. That of other limits stays in this process.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::Reactions;
use crate::algorithm::Now;
use crate::bucket::Parameters;
use crate::counters::Coverage;
use crate::model::{BucketId, BucketOwner, SavedBucket, SavedUsage};
use crate::plan::{ActivePlan, Plan, Rule};

/// Turns the identity of a limit into that of the record with its coverage.
const COVERAGE: u64 = u64::from_le_bytes(*b"coverage");
/// The hash of that record. A comparison of this bucket carries it to the peers.
pub(crate) const COVERAGE_HASH: u64 = 0;
const REVIEW_EVERY_NS: u64 = 1_000_000_000;
/// The bits of each mark in that record. Both together are its start, which must lie in the past.
const MARK_BITS: u32 = 20;
const MARK_MASK: u64 = (1 << MARK_BITS) - 1;

/// The state of [`Reactions::review_coverage`].
#[derive(Debug, Default)]
pub(super) struct CoverageReview {
    last: Mutex<LastReview>,
    /// A peer of release 0.8.0 has been linked since then.
    has_uncounting_peer: AtomicBool,
}

#[derive(Debug, Default)]
struct LastReview {
    next_ns: u64,
    lost_takes: u64,
}

impl Reactions {
    pub(crate) fn note_uncounting_peer(&self) {
        self.coverage.has_uncounting_peer.store(true, Ordering::Relaxed);
    }

    /// Begins the coverage of new limits, and lists what the peers must learn. `lost_takes` reads how many
    /// calls have not reached the leader of the exact limits. It works at most once a second.
    pub(crate) fn review_coverage(&self, plan: &Plan, now: Now, lost_takes: impl FnOnce() -> u64) {
        let mut last = self.coverage.last.lock();
        if now.ns < last.next_ns {
            return;
        }
        let lost_takes = lost_takes();
        let has_lost_takes = lost_takes > last.lost_takes;
        *last = LastReview { next_ns: now.ns.saturating_add(REVIEW_EVERY_NS), lost_takes };
        let has_uncounting_peer = self.coverage.has_uncounting_peer.swap(false, Ordering::Relaxed);
        for rule in plan.rules() {
            let coverage = rule.coverage();
            if has_lost_takes && rule.is_exact() {
                coverage.note_loss(now.unix_ns);
            }
            if !rule.has_calendar() {
                coverage.end();
                continue;
            }
            coverage.begin(now.unix_ns);
            if has_uncounting_peer && !rule.is_per_node() {
                coverage.note_loss(now.unix_ns);
            }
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

    /// Gives up what the coverage of `old`, which a reload replaces by this rule, no longer vouches for.
    pub(crate) fn inherit_coverage(&self, old: &Self) {
        if self.calendar_mark() != old.calendar_mark() {
            self.coverage().end();
        }
        if self.table_mark() != old.table_mark() {
            self.coverage().widen_flood();
        }
    }

    /// A hash of the span and the time zone of the rule's first calendar, or 0 without one.
    fn calendar_mark(&self) -> u64 {
        let calendar = self.all_parameters().find_map(|it| it.window()?.calendar());
        calendar.map_or(0, |calendar| {
            // FNV-1a, because the mark is stored.
            let add = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
            let bytes = std::iter::once(calendar.span().to_number()).chain(calendar.zone().bytes());
            u64::from(bytes.fold(0x811c_9dc5, add)) & MARK_MASK
        })
    }

    fn table_mark(&self) -> u64 {
        self.customers_digest().unwrap_or(0) & MARK_MASK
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

/// Appends a record for each limit with a calendar that `is_wanted`.
pub(crate) fn save_coverage(
    plan: &Plan,
    is_wanted: impl Fn(&Rule) -> bool,
    out: &mut Vec<SavedBucket>,
) {
    for rule in plan.rules().iter().filter(|it| is_wanted(it) && it.has_calendar()) {
        // A merge carries only windows. Release 0.8.0 takes this for an ended one of an unknown limit.
        let units = rule.coverage().to_minutes();
        let start_ms = (rule.calendar_mark() << MARK_BITS) | rule.table_mark();
        let usage = SavedUsage::Window { start_ms, length_ms: 1, left_ns: 0, units };
        out.push(SavedBucket { rule: rule.id ^ COVERAGE, hash: COVERAGE_HASH, terms: None, usage });
    }
}

/// [Adopts](Coverage::adopt) `saved`, and returns whether that is a record of [`save_coverage`].
pub(crate) fn load_coverage(plan: &ActivePlan, saved: &SavedBucket, replaces: bool) -> bool {
    let (COVERAGE_HASH, &SavedUsage::Window { start_ms, units, .. }) = (saved.hash, &saved.usage)
    else {
        return false;
    };
    let Some(rule) = plan.rule_by_id(saved.rule ^ COVERAGE) else { return false };
    let [since, flood, loss] = units;
    // The periods of another calendar are not this one's, and another table has protected other keys.
    let since = if start_ms >> MARK_BITS == rule.calendar_mark() { since } else { Coverage::NEVER };
    let loss = if start_ms & MARK_MASK == rule.table_mark() { loss } else { loss.max(flood) };
    rule.coverage().adopt([since, flood, loss], replaces);
    true
}
