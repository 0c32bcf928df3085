//! The rule check of an exact limit on a member. It works on a copy of the bucket from the mirror.

use crate::check::intent::Intent;
use crate::check::rule_check::{Counting, LockedRequest, RuleCheck};
use crate::model::{Op, Reason, UNKNOWN_WAIT, Wait, WhenIsolated};

impl<'p> RuleCheck<'p> {
    /// Like [`Self::open`], with a copy of the bucket from the mirror.
    #[cold]
    pub(in crate::check) fn open_mirrored(&mut self, request: &mut LockedRequest<'_, 'p>) {
        let (shard, uplink) = (&mut request.shards[self.shard], &request.state.uplink);
        self.bucket = shard.copy(self.bucket.id);
        let counts = self.counts_when_denied(request.intent);
        if self.follow_operator(shard.now.ns)
            && (!counts || matches!(self.counting, Counting::Unlimited))
        {
            return;
        }
        let parameters = self.bucket.parameters().expect("a rule with buckets counts");
        let (limit, is_isolated) = (parameters.capacity(), uplink.is_isolated());
        // A shadow limit does not wait for the leader, so the mirror is all that it knows.
        let is_any_age = is_isolated || self.matched.rule.shadow;
        let spent = uplink.mirror.read(self.bucket.id.hash, parameters, shard.now, is_any_age);
        self.bucket.record.usage.spent = spent;
        let is_tested = request.intent.can_be_denied();
        self.counting = match self.matched.rule.when_isolated {
            WhenIsolated::Deny if is_isolated && is_tested => {
                Counting::Blocked { limit, denial: (Reason::Isolated, UNKNOWN_WAIT) }
            }
            WhenIsolated::Allow if is_isolated && is_tested => Counting::Uncounted { limit },
            // The part has room for one request at least.
            WhenIsolated::Split if is_isolated => {
                let most = (limit / self.matched.cost.max(1)).max(1);
                Counting::Mirrored { weight: most.min(shard.members() as u64), is_part: true }
            }
            _ => Counting::Mirrored { weight: 1, is_part: false },
        };
    }

    /// Whether the leader has the last word on this rule.
    #[inline(always)]
    pub(in crate::check) fn needs_leader(&self, intent: &Intent) -> bool {
        matches!(self.counting, Counting::Mirrored { is_part, .. } if !is_part || !intent.can_be_denied())
            && self.denial.is_none()
    }

    /// The mirror may show units that were returned since, so only the leader can confirm an excess.
    /// And without a copy, only the leader knows whether the usage outlasts a block.
    pub(in crate::check) fn leaves_denial_to_leader(
        &self,
        request: &LockedRequest<'_, 'p>,
    ) -> bool {
        let uplink = &request.state.uplink;
        let can_ask = matches!(self.counting, Counting::Mirrored { is_part: false, .. })
            && !self.matched.rule.shadow
            && request.intent.may_defer;
        can_ask
            && match self.blocked_for {
                Wait::ZERO => request.intent.op == Op::Check,
                _ => {
                    !uplink.mirror.is_fresh(self.bucket.id.hash, request.shards[self.shard].now.ns)
                }
            }
    }

    /// Keeps the leader's word in the mirror recent, if it has denied the check.
    #[inline(always)]
    pub(in crate::check) fn refresh_copy(&self, request: &LockedRequest<'_, 'p>) {
        if let (Counting::Mirrored { is_part: false, .. }, Some((Reason::Limit, _))) =
            (&self.counting, self.denial)
        {
            let now_ns = request.shards[self.shard].now.ns;
            request.state.uplink.refresh(now_ns, self.matched.rule.id(), self.bucket.id.hash);
        }
    }

    /// Stores what a commit has done to this node's part.
    pub(in crate::check) fn save_part(&self, request: &LockedRequest<'_, 'p>) {
        let (parameters, now) = (self.bucket.parameters(), request.shards[self.shard].now);
        let usage = self.bucket.record.usage.spent.to_exact(parameters.expect("it has spent"), now);
        request.state.uplink.mirror.write(self.bucket.id.hash, usage, now.ns, false);
    }
}
