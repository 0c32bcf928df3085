//! Earmarked units that wait for the retries of denied clients.

use super::progress::Progress;

/// The units that a node keeps in one bucket. Any check of up to `cost` may spend them.
#[derive(Clone, Copy, Debug)]
pub(in crate::bucket) struct KeptUnits {
    pub(in crate::bucket) cost: u64,
    /// At least 1.
    pub(super) checks: u64,
    pub(super) progress: Progress,
    pub(super) until_ns: u64,
    /// When they are released if another check needs them.
    pub(super) yields_ns: u64,
}

impl KeptUnits {
    /// The units of one check, until `until_ns`.
    pub(super) fn new(cost: u64, progress: Progress, until_ns: u64) -> Self {
        Self { cost, checks: 1, progress, until_ns, yields_ns: until_ns }
    }

    pub(in crate::bucket) fn units(&self) -> u64 {
        self.cost * self.checks
    }

    /// Whether another check can join them, because no batch carries them yet.
    pub(in crate::bucket) fn is_joinable(&self) -> bool {
        self.progress == Progress::Unpublished
    }

    /// Whether every peer has acknowledged them.
    pub(in crate::bucket) fn is_granted(&self) -> bool {
        self.progress == Progress::Acknowledged
    }

    /// These units together with those of the `new` check, if they can be. A larger cost replaces
    /// them.
    pub(super) fn with(self, new: Self) -> Option<Self> {
        if (new.cost, new.progress) == (self.cost, self.progress) {
            return Some(Self { checks: self.checks + 1, ..self });
        }
        (new.cost > self.cost).then_some(new)
    }

    /// The checks that `units` cover, if any.
    pub(super) fn within(self, units: u64) -> Option<Self> {
        let checks = self.checks.min(units / self.cost);
        (checks > 0).then_some(Self { checks, ..self })
    }
}
