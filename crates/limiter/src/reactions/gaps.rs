//! Turns the usage that buckets drop into a *gap* in the history. While it lasts, this node's state
//! replaces nobody else's.

use std::sync::atomic::{AtomicU64, Ordering};

use hashbrown::HashMap;
use parking_lot::Mutex;

use crate::algorithm::Now;
use crate::bucket::Parameters;
use crate::history::SharedHistory;
use crate::model::RuleNumber;
use crate::plan::Plan;

/// The drops that the history has yet to get, because checks never take its lock.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    /// By rule: the Unix time until which the dropped usage could count.
    new: Mutex<HashMap<RuleNumber, u64>>,
    changes: AtomicU64,
}

impl Gaps {
    pub(super) fn note_drop(&self, rule_number: RuleNumber, parameters: &Parameters, now: Now) {
        let mut new = self.new.lock();
        let end_ns = new.entry(rule_number).or_default();
        *end_ns = now.unix_ns.saturating_add(parameters.lifetime_ns()).max(*end_ns);
    }

    /// Extends the gap in `history` to `end_ns`, and by what enforced limits have dropped since the
    /// last call. Returns its end.
    pub(crate) fn extend(
        &self,
        history: &SharedHistory,
        plan: &Plan,
        now_ns: u64,
        end_ns: u64,
    ) -> u64 {
        let is_enforced = |rule_number| plan.rule(rule_number).is_some_and(|it| !it.shadow);
        history.with(|history| {
            let new = self.new.lock().drain().filter(|it| is_enforced(it.0)).map(|it| it.1).max();
            self.changes.fetch_add(new.is_some().into(), Ordering::Relaxed);
            history.extend_gap(now_ns, end_ns.max(new.unwrap_or(0)))
        })
    }

    /// How often [`Self::extend`] has found new drops.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }
}
