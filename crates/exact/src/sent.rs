//! A message of takes that awaits its outcome, and what that outcome means for each call.

use compact::SortedSet;
use limiter::internals::{Call, DoubtedTakes, LateGrants, LeaderTime, TakeOp, TakenBucket};
use limiter::{Limiter, Reason, Wait};
use wire::exact::Voucher;

#[derive(Debug)]
pub(crate) struct SentTakes {
    pub(crate) id: u64,
    /// The row for its voucher.
    pub(crate) row: u64,
    pub(crate) at_ns: u64,
    pub(crate) calls: Vec<Call>,
}

impl SentTakes {
    pub(crate) fn from_doubted(DoubtedTakes { row, id, sent_ns, takes }: DoubtedTakes) -> Self {
        let calls = takes.into_iter().map(Call::inherited).collect();
        Self { id, row, at_ns: sent_ns, calls }
    }

    pub(crate) fn to_doubted(&self) -> DoubtedTakes {
        let takes = self.calls.iter().map(Call::to_inherited).collect();
        DoubtedTakes { row: self.row, id: self.id, sent_ns: self.at_ns, takes }
    }

    /// Ends the calls with their `answers`, and returns those that must be sent again.
    ///
    /// The buckets in `inflated` may count a late grant of this node. A denial by one of them proves
    /// no excess, so its check ends as unanswered: it gets a short wait, and starts no block.
    pub(crate) fn finish(
        self,
        limiter: &Limiter,
        now_ns: u64,
        decided_at: LeaderTime,
        answers: Vec<Option<Vec<TakenBucket>>>,
        inflated: &SortedSet<u64>,
    ) -> Vec<Call> {
        let mut answers = answers.into_iter();
        let mut late = LateGrants::new(Some(decided_at));
        let mut again = Vec::new();
        for mut call in self.calls {
            let is_inflated = |hash| inflated.contains(&hash) || late.contains(hash);
            match answers.next() {
                Some(Some(taken)) if !is_denied_only_by(&call, &taken, is_inflated) => {
                    limiter.finish_call(now_ns, call, taken, &mut late);
                }
                // While the files differ, the leader may lack a limit, and needs this node's quotas.
                Some(None) if limiter.add_quotas(now_ns, &mut call) => again.push(call),
                _ => limiter.uplink().give_up(call),
            }
        }
        late.withdraw(limiter.uplink());
        again
    }

    /// Ends the calls that `voucher` lists, and queues the others again.
    pub(crate) fn finish_by_voucher(self, limiter: &Limiter, now_ns: u64, voucher: Voucher) {
        let mut applied = voucher.applied.into_iter().peekable();
        let mut all_units =
            (0..).map(|position| applied.next_if(|(at, _)| *at == position).map(|it| it.1));
        let mut late = LateGrants::new(Some(voucher.decided_at));
        let mut again = Vec::new();
        for call in self.calls {
            let units: Vec<_> = all_units.by_ref().take(call.take().buckets.len()).collect();
            if units.iter().any(Option::is_some) {
                limiter.finish_applied_call(now_ns, call, &units, &mut late);
            } else {
                again.push(call);
            }
        }
        late.withdraw(limiter.uplink());
        limiter.uplink().put_back(again);
    }

    pub(crate) fn give_up(self, limiter: &Limiter) {
        self.calls.into_iter().for_each(|call| limiter.uplink().give_up(call));
    }
}

/// Whether `call` is a denied check, and only the usage of inflated buckets has denied it.
fn is_denied_only_by(
    call: &Call,
    taken: &[TakenBucket],
    is_inflated: impl Fn(u64) -> bool,
) -> bool {
    let buckets = call.take().buckets.iter().zip(taken);
    let mut denials =
        buckets.filter(|(asked, taken)| !asked.is_shadow && taken.reason != Reason::Ok).peekable();
    call.take().op == TakeOp::Check
        && denials.peek().is_some()
        && denials.all(|(asked, taken)| is_spent(taken) && is_inflated(asked.hash))
}

/// Whether usage is the cause of a denial.
pub(crate) fn is_spent(taken: &TakenBucket) -> bool {
    taken.reason == Reason::Limit && taken.retry_after != Wait::NEVER
}
