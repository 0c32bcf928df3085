//! Counts what an unlimited plan admits in a fixed window, so that it can be billed. The count decides
//! nothing while the key has that plan, and no request waits for it.

use super::{Counting, LockedRequest, RuleCheck};
use crate::bucket::Parameters;
use crate::check::intent::Intent;
use crate::model::{Op, Take, TakeBucket, TakeOp};

impl<'p> RuleCheck<'p> {
    /// Whether the request is unlimited by the key's plan, and counts anyway. An operator's exemption
    /// must not end in debt, and a stranger leaves nothing.
    pub(in crate::check) fn is_metered(&self) -> bool {
        matches!(self.counting, Counting::Unlimited)
            && self.matched.hash.is_some_and(|hash| !self.matched.rule.leaves_out(hash))
            && self.bucket.record.own.is_none()
            && self.bucket.parameters().is_some_and(Parameters::is_fixed)
    }

    /// Applies a request that has passed an unlimited rule to the key's bucket, if that [counts](Self::is_metered).
    #[inline(never)]
    pub(super) fn meter(&mut self, request: &mut LockedRequest<'_, 'p>) {
        let op = if request.intent.op == Op::Check { Op::Debit } else { request.intent.op };
        let changes = op == Op::Reset || (op != Op::Peek && self.matched.cost > 0);
        if !changes {
            return;
        } else if !self.is_metered() {
            return self.note_exempt(request, op);
        } else if self.matched.rule.is_remote {
            return self.meter_at_leader(request, op);
        }
        let intent = Intent { op, ..*request.intent };
        let shard = &mut request.shards[self.shard];
        self.counting = Counting::Local;
        if self.book(shard, &intent)
            && (shard.group().is_none() || self.open_replicated(shard, &intent))
        {
            self.commit(request);
        } else {
            self.note_uncounted(request);
        }
        self.counting = Counting::Unlimited;
    }

    /// Marks the key's period as partial, if an operator has exempted it from `op`.
    fn note_exempt(&self, request: &LockedRequest<'_, 'p>, op: Op) {
        if op == Op::Debit && self.bucket.record.own.is_some() && !request.intent.is_peek {
            self.matched.rule.note_uncounted(self.bucket.id.hash, request.shards[self.shard].now);
        }
    }

    fn meter_at_leader(&self, request: &LockedRequest<'_, 'p>, op: Op) {
        let cost = if op == Op::Reset { u64::MAX } else { self.matched.cost };
        let (rule, hash) = (self.matched.rule.id(), self.bucket.id.hash);
        let bucket = TakeBucket { rule, hash, cost, least: cost, is_shadow: false };
        let op = if op == Op::Debit { TakeOp::Debit } else { TakeOp::Refund };
        request.state.uplink.send_metered(Take::new(op, vec![bucket]));
    }

    /// Notes that the key's bucket does not get what the request spends, so that reports say so.
    #[cold]
    pub(super) fn note_uncounted(&self, request: &LockedRequest<'_, 'p>) {
        let (rule, now) = (self.matched.rule, request.shards[self.shard].now);
        if request.intent.is_peek {
            return;
        }
        match rule.is_remote {
            true => rule.coverage().note_loss(now.unix_ns),
            false => rule.note_no_room(self.bucket.id.hash, now),
        }
    }
}
