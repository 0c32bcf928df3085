//! Keeps the [`Coverage`] of the limits with a calendar up to date, and passes it on with their buckets:
//! to the journal, to the next process and to the peers. That of other limits stays in this process.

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

/// The state of [`Reactions::review_coverage`].
#[derive(Debug, Default)]
pub(super) struct CoverageReview(Mutex<LastReview>);

#[derive(Debug, Default)]
struct LastReview {
    next_ns: u64,
    lost_takes: u64,
}

impl Reactions {
    /// Begins the coverage of new limits, and lists what the peers must learn. `lost_takes` reads how many
    /// calls have not reached the leader of the exact limits. It works at most once a second.
    pub(crate) fn review_coverage(&self, plan: &Plan, now: Now, lost_takes: impl FnOnce() -> u64) {
        let mut last = self.coverage.0.lock();
        if now.ns < last.next_ns {
            return;
        }
        let lost_takes = lost_takes();
        let has_lost_takes = lost_takes > last.lost_takes;
        *last = LastReview { next_ns: now.ns.saturating_add(REVIEW_EVERY_NS), lost_takes };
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
        let usage = SavedUsage::Window { start_ms: 0, length_ms: 1, left_ns: 0, units };
        out.push(SavedBucket { rule: rule.id ^ COVERAGE, hash: COVERAGE_HASH, terms: None, usage });
    }
}

/// [Adopts](Coverage::adopt) `saved`, and returns whether that is a record of [`save_coverage`].
pub(crate) fn load_coverage(plan: &ActivePlan, saved: &SavedBucket, replaces: bool) -> bool {
    let (COVERAGE_HASH, &SavedUsage::Window { units, .. }) = (saved.hash, &saved.usage) else {
        return false;
    };
    let rule = plan.rule_by_id(saved.rule ^ COVERAGE);
    rule.inspect(|rule| rule.coverage().adopt(units, replaces)).is_some()
}
