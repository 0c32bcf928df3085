//! Counts the events of a member's buckets, and their deepest debts.

use std::sync::atomic::{AtomicU64, Ordering};

use hashbrown::HashMap;
use parking_lot::Mutex;

use crate::bucket::{Parameters, SyncEvent};
use crate::model::{RuleNumber, ShareCounts};

#[derive(Debug, Default)]
pub(crate) struct ShareStatistics {
    events: [AtomicU64; SyncEvent::COUNT],
    debt_permille: AtomicU64,
    /// The deepest debt in units, for each rule that had any.
    debts: Mutex<HashMap<RuleNumber, u64>>,
}

impl ShareStatistics {
    pub(crate) fn count(&self, event: SyncEvent) {
        self.events[event as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn note_debt(&self, rule_number: RuleNumber, ticks: u128, parameters: &Parameters) {
        let permille = ticks * 1_000 / parameters.full().unsigned_abs().max(1);
        self.debt_permille.fetch_max(permille.try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
        // Round up, so that the report never understates a debt.
        let units = ticks.div_ceil(parameters.per_unit().into());
        let mut debts = self.debts.lock();
        let deepest = debts.entry(rule_number).or_default();
        *deepest = (*deepest).max(units.try_into().unwrap_or(u64::MAX));
    }

    /// The deepest debt of each of `rule_numbers`, in units rounded up.
    pub(crate) fn deepest_debts(&self, rule_numbers: impl Iterator<Item = RuleNumber>) -> Vec<u64> {
        let debts = self.debts.lock();
        rule_numbers.map(|rule_number| debts.get(&rule_number).copied().unwrap_or(0)).collect()
    }

    /// Forgets removed rules.
    pub(crate) fn forget_debts(&self, rule_numbers: impl Iterator<Item = RuleNumber>) {
        let mut debts = self.debts.lock();
        for rule_number in rule_numbers {
            debts.remove(&rule_number);
        }
    }

    /// The counters. The store fills in the numbers of buckets.
    pub(crate) fn counts(&self) -> ShareCounts {
        let read = |event: SyncEvent| self.events[event as usize].load(Ordering::Relaxed);
        ShareCounts {
            hot_buckets: 0,
            unreplicated_buckets: 0,
            rows_max: 0,
            rows_full: read(SyncEvent::RowsFull),
            untracked: read(SyncEvent::Untracked),
            dropped: read(SyncEvent::Dropped),
            clipped: read(SyncEvent::Clipped),
            share_denied: read(SyncEvent::ShareDenied),
            passed_late: read(SyncEvent::PassedLate),
            deferred: read(SyncEvent::Deferred),
            earmarked: read(SyncEvent::Earmarked),
            released: read(SyncEvent::Released),
            corrections: read(SyncEvent::LevelCorrection),
            debt_permille: self.debt_permille.load(Ordering::Relaxed),
        }
    }
}
