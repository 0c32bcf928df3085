//! The calls through which our own crates connect exact limits to the leader.

use crate::model::{Reason, Spend, SpendKind, TakeOp, TakenBucket, When};
use crate::state::LimiterState;
use crate::uplink::Call;

/// See [`crate::Limiter::finish_call`].
pub(crate) fn finish(
    state: &LimiterState,
    now_ns: u64,
    call: Call,
    taken: Option<Vec<TakenBucket>>,
) {
    let taken = taken.filter(|taken| taken.len() == call.take().buckets.len());
    // A full table drops a debit or a return.
    let is_dropped = |taken: &Vec<TakenBucket>| taken.iter().any(|it| it.reason == Reason::Full);
    state
        .uplink
        .count_call(&call, taken.as_ref().is_some_and(|it| !(call.is_owed() && is_dropped(it))));
    let Some(taken) = taken else { return };
    for (asked, taken) in call.take().buckets.iter().zip(&taken) {
        state.uplink.mirror.write(asked.hash, taken.usage.clone(), now_ns, true);
        let Some(witness) = &state.witness else { continue };
        let kind = match call.take().op {
            TakeOp::Check if taken.when != When::Untimed => SpendKind::Check,
            TakeOp::Check | TakeOp::Peek => continue,
            TakeOp::Debit => SpendKind::Debit,
            TakeOp::Refund | TakeOp::Return { .. } => SpendKind::Refund,
        };
        if let Some(rule) = state.plan().rule_by_id(asked.rule).filter(|_| taken.units > 0) {
            let (rule_number, hash, units) = (rule.rule_number, asked.hash, taken.units);
            witness.handle_spend(Spend { at_ns: now_ns, rule_number, hash, kind, units });
        }
    }
    call.answer(taken);
}
