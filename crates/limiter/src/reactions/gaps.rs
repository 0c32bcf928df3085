//! Turns the usage that buckets drop into [gaps](Gap) in the history. While one lasts, this node's
//! buckets in it replace nobody else's.

use std::sync::atomic::{AtomicU64, Ordering};

use compact::SortedMap;
use parking_lot::Mutex;

use crate::algorithm::Now;
use crate::bucket::Parameters;
use crate::history::SharedHistory;
use crate::model::{BucketOwner, Gap, RuleNumber, RuleTag};
use crate::plan::{Plan, Rule};

/// The drops that the history has yet to get, because checks never take its lock.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    /// The Unix time until which the dropped usage could count.
    new: Mutex<SortedMap<(RuleNumber, Cause), u64>>,
    changes: AtomicU64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Loss,
    Eviction,
}

impl Gaps {
    pub(super) fn note_loss(&self, rule_number: RuleNumber, parameters: &Parameters, now: Now) {
        self.note((rule_number, Cause::Loss), parameters, now);
    }

    pub(super) fn note_eviction(&self, rule_number: RuleNumber, parameters: &Parameters, now: Now) {
        self.note((rule_number, Cause::Eviction), parameters, now);
    }

    fn note(&self, key: (RuleNumber, Cause), parameters: &Parameters, now: Now) {
        let mut new = self.new.lock();
        let end_ns = new.entry(key).or_default();
        *end_ns = now.unix_ns.saturating_add(parameters.lifetime_ns()).max(*end_ns);
    }

    /// Gives `history` what enforced limits have dropped since the last call.
    pub(crate) fn record(&self, history: &SharedHistory, plan: &Plan, now: Now) {
        history.with(|history| {
            let new = std::mem::take(&mut *self.new.lock());
            for ((rule_number, cause), end_ns) in new {
                let Some(rule) = plan.rule(rule_number) else { continue };
                match cause {
                    Cause::Loss => rule.coverage().note_loss(now.unix_ns),
                    Cause::Eviction => rule.coverage().note_flood(now.unix_ns),
                }
                if rule.shadow {
                    continue;
                }
                let gap = match cause {
                    Cause::Loss => Gap::Lost(RuleTag::from_id(rule.id)),
                    Cause::Eviction => Gap::Evicted(RuleTag::from_id(rule.id)),
                };
                history.add_gap(gap, now.ns, end_ns);
                self.changes.fetch_add(1, Ordering::Relaxed);
            }
        });
    }

    /// Returns the gaps that this node has now.
    pub(crate) fn open(&self, history: &SharedHistory, plan: &Plan, now: Now) -> Vec<Gap> {
        self.record(history, plan, now);
        history.with(|history| history.origins.gaps()).gaps(now.unix_ns).map(|it| it.gap).collect()
    }

    /// A number that grows whenever [`Self::record`] finds new drops.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }
}

impl Rule {
    /// Whether its bucket `hash` lies in one of `gaps`.
    pub(crate) fn is_in_gap(&self, gaps: &[Gap], hash: u64) -> bool {
        let tag = RuleTag::from_id(self.id);
        gaps.iter().any(|gap| match self.owner_of(hash) {
            // No limit evicts a listed key.
            BucketOwner::Listed => gap.covers(Gap::Lost(tag)),
            _ => gap.covers(Gap::Evicted(tag)),
        })
    }
}
