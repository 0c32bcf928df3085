//! Marks the limits in which a peer may have forgotten usage that this state has.
//!
//! A member with a much shorter quota, or without the limit, counts batches as seen whose usage it does
//! not keep. It still lacks that usage when it has got the long quota, and so does each state that stems
//! from it. So the state that has the usage carries the *mark*, and no base replaces its buckets.
//!
//! A mark is written like a [gap](crate::model::Gap), and so is in chunks, the journal and a handover.
//! Release 0.8.0 takes it for an origin without batches.

use std::ops::Range;

use super::handle::Replica;
use super::merge_bucket::PartMerge;
use crate::model::{MergeBase, RuleNumber, TickParameters};
use crate::plan::Rule;

/// The origins that stand for marks. Limits whose identities have the same highest byte share one.
const MARKS: Range<u64> = FIRST_MARK..FIRST_MARK + 256;
const FIRST_MARK: u64 = u64::from_le_bytes(*b"\0forgets");

impl Replica<'_> {
    /// Marks those of `rules` in which a linked peer may forget usage.
    pub fn mark_forgetful_peer(
        &self,
        now_ns: u64,
        rules: impl Iterator<Item = (RuleNumber, PeerQuota)>,
    ) {
        let end_ns = self.plan.store.now(now_ns).unix_ns.saturating_add(self.lifetime_ns());
        for (rule_number, theirs) in rules {
            if let Some(rule) = self.plan.rule(rule_number).filter(|it| theirs.may_forget(it)) {
                self.history.with(|history| history.extend_mark(mark_of(rule), now_ns, end_ns));
            }
        }
    }

    /// Removes all marks. Call this once every member has had this node's usage under equal quotas.
    pub fn clear_forgetful_marks(&self) {
        let vector = self.vector();
        for (origin, _) in vector.0.range(MARKS).filter(|(_, version)| version.dropped > 0) {
            self.disown(*origin);
        }
    }

    /// Whether the side of `run` that the base would replace has marked the limit of `rule_number`.
    pub(super) fn is_marked(&self, run: &PartMerge<'_>, rule_number: RuleNumber) -> bool {
        let replaced = match run.base {
            MergeBase::Own => &run.chunk.vector,
            MergeBase::Theirs => run.own_vector,
            // Neither total can then take the result below the other.
            MergeBase::Either | MergeBase::Fork => return false,
        };
        let end_ns =
            self.plan.rule(rule_number).map_or(0, |it| replaced.of(mark_of(it)).gap_end_ns());
        end_ns > self.plan.store.now(run.now_ns).unix_ns
    }
}

/// What a peer has in place of this node's quotas of one rule.
#[derive(Clone, Copy, Debug)]
pub enum PeerQuota {
    /// It has no buckets for the rule.
    Missing,
    /// The limit has a table of customers, so a key may have any quota there.
    Unknown,
    /// It has these parameters.
    Known(TickParameters),
}

impl PeerQuota {
    fn may_forget(self, rule: &Rule) -> bool {
        // Every member that has a limit keeps all its running fixed windows.
        let Some(own) = rule.all_parameters().find(|it| !it.is_fixed()) else {
            return matches!(self, Self::Missing);
        };
        let (Self::Known(theirs), Some(ours)) = (self, rule.tick_parameters()) else { return true };
        // The time in which a level refills, or the length of a window or log.
        let period = |TickParameters { burst, per_ns, per_unit }| match own.level() {
            Some(_) => u128::from(burst) * u128::from(per_unit) / u128::from(per_ns.max(1)),
            None => per_ns.into(),
        };
        period(theirs) < period(ours) / 2
    }
}

/// The plan rules of a limit share its mark, because their identities differ only in the low bits.
fn mark_of(rule: &Rule) -> u64 {
    FIRST_MARK + (rule.id >> (u64::BITS - u8::BITS))
}
