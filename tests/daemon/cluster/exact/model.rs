//! What one customer has used of a paid quota, judged from the answers alone.
//!
//! The quota does not refill during a test, so usage is a sum. What a smaller quota admits or returns
//! need not count under the paid one, so the model keeps a lower and an upper bound.

/// The units of the paid plan.
pub(super) const PAID: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct UsageModel {
    pub(super) least: u64,
    most: u64,
}

impl UsageModel {
    /// Counts `units`, which are negative for a return. They count for certain if the paid plan
    /// has applied to them.
    pub(super) fn add(&mut self, units: i64, is_certain: bool) {
        self.least =
            self.least.saturating_add_signed(if is_certain { units } else { units.min(0) });
        self.most = self.most.saturating_add_signed(if is_certain { units } else { units.max(0) });
    }

    /// Whether the paid plan may admit `cost` more units.
    pub(super) fn may_pass(&self, cost: u64) -> bool {
        self.least + cost <= PAID
    }

    /// Whether the paid plan may deny them.
    pub(super) fn may_deny(&self, cost: u64) -> bool {
        self.most + cost > PAID
    }

    /// Whether the nodes may say that these units of the paid plan are left.
    pub(super) fn explains(&self, left: &[u64]) -> bool {
        let possible = PAID.saturating_sub(self.most)..=PAID.saturating_sub(self.least);
        left.iter().all(|it| *it == left[0] && possible.contains(it))
    }
}
