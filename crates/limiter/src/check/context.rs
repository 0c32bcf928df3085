//! What every stage of a request works with.

use crate::model::{Decision, Verdict};
use crate::plan::ActivePlan;
use crate::state::LimiterState;

/// The [stages](super::stages) for one plan and one time.
#[derive(Clone, Copy)]
pub(super) struct Stages<'l, 'p> {
    pub(super) state: &'l LimiterState,
    pub(super) plan: &'p ActivePlan,
    pub(super) now_ns: u64,
}

impl<'l> Stages<'l, '_> {
    #[inline(always)]
    pub(super) fn decision(&self, verdict: Verdict<'l>) -> Decision<'l> {
        let (freshness, stale_ms) = self.state.freshness();
        Decision { verdict, freshness, stale_ms, details: Vec::new() }
    }
}
