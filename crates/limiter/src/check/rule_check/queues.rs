//! Gives a request that meets several queues [one turn](QueueOffer) in all of them.

use super::{Counting, LockedRequest, RuleCheck};
use crate::bucket::QueueOffer;
use crate::model::{Op, Wait};

/// Lets each of the tested queues deny the request, unless it is idle by the turn in the fastest. The
/// leader does the same for exact queues.
#[cold]
pub(in crate::check) fn align_queues<'p>(
    request: &mut LockedRequest<'_, 'p>,
    rule_checks: &mut [RuleCheck<'p>],
) {
    let offers: Vec<_> = rule_checks.iter_mut().map(|it| it.offer(request)).collect();
    let turn = QueueOffer::turn(offers.iter().flatten().copied());
    for (rule_check, offer) in rule_checks.iter_mut().zip(offers) {
        if let Some(offer) = offer {
            rule_check.unused = offer.unused_before(turn, &mut rule_check.denial);
        } else if rule_check.is_exact_queue() && rule_check.leaves_denial_to_leader(request) {
            // The mirror does not know the turn, so its wait would be too short.
            rule_check.denial = None;
        }
    }
}

impl<'p> RuleCheck<'p> {
    /// Whether the leader has this queue, and no block of a lockout denies the request.
    fn is_exact_queue(&self) -> bool {
        self.matched.rule.is_queue()
            && self.matched.rule.is_remote
            && self.blocked_for == Wait::ZERO
    }

    /// `None` unless this rule can delay the request by the key's own bucket on this node.
    fn offer(&mut self, request: &mut LockedRequest<'_, 'p>) -> Option<QueueOffer> {
        let rule = self.matched.rule;
        let has_bucket = matches!(self.counting, Counting::Local | Counting::Replicated(_));
        if !rule.is_queue() || rule.shadow || !has_bucket {
            return None;
        }
        let delay = self.until_idle(request);
        Some(QueueOffer::new(self.bucket.parameters()?, self.matched.cost, delay))
    }

    /// The time until the calls ahead in a queue have drained. Call this before the commit.
    #[inline(always)]
    pub(in crate::check) fn queue_delay(&mut self, request: &mut LockedRequest<'_, 'p>) -> Wait {
        let queues =
            self.matched.rule.is_queue() && self.denial.is_none() && request.intent.can_be_denied();
        if queues { self.until_idle(request) } else { Wait::ZERO }
    }

    #[inline(never)]
    fn until_idle(&mut self, request: &mut LockedRequest<'_, 'p>) -> Wait {
        self.read(request).map_or(Wait::ZERO, |reading| reading.reset_after)
    }

    /// Moves the call that this queue has just admitted to its turn in a faster one.
    #[cold]
    pub(super) fn leave_unused(&mut self, request: &mut LockedRequest<'_, 'p>) {
        if request.intent.op != Op::Check {
            return;
        }
        let shard = &mut request.shards[self.shard];
        match &mut self.counting {
            Counting::Replicated(share) => {
                shard.replicated(&mut self.bucket).leave_unused(share, self.unused);
            }
            _ => shard.local(&mut self.bucket).leave_unused(self.unused),
        }
    }
}
