//! The rule check of a limit with a lockout.

use super::{Counting, LockedRequest, RuleCheck};
use crate::check::lockout::{block_for_excess, blocked_denial};
use crate::model::{Op, Reason, Wait};

impl<'p> RuleCheck<'p> {
    /// Lets a running block deny the tested request.
    #[cold]
    pub(super) fn test_block(&mut self, request: &LockedRequest<'_, 'p>) {
        if let Counting::Unlimited | Counting::Blocked { denial: (Reason::Deny, _), .. } =
            self.counting
        {
            return;
        }
        let shard = &request.shards[self.shard];
        self.blocked_for =
            shard.lockout_standing(self.matched.rule, self.bucket.id.hash).blocked_for;
        self.denial = blocked_denial(self.denial, self.blocked_for);
        if self.leaves_denial_to_leader(request) {
            self.denial = None;
        }
    }

    /// The mirror may show units that were returned since, so only the leader can confirm an excess.
    /// And without a copy, only the leader knows whether the usage outlasts a block.
    fn leaves_denial_to_leader(&self, request: &LockedRequest<'_, 'p>) -> bool {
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

    /// Starts a block if the tested request exceeds the limit.
    #[cold]
    pub(in crate::check) fn judge_excess(&mut self, request: &mut LockedRequest<'_, 'p>) {
        let is_whole_limit = match &self.counting {
            _ if self.blocked_for != Wait::ZERO || request.intent.op != Op::Check => false,
            Counting::Local => true,
            Counting::Replicated(_) => self.exceeds_replicated(request),
            _ => false,
        };
        if is_whole_limit {
            let shard = &mut request.shards[self.shard];
            self.blocked_for =
                block_for_excess(request.state, shard, (request.intent, self.matched), self.denial);
            self.denial = blocked_denial(self.denial, self.blocked_for);
        }
        if let Some(sync) = request.state.sync.as_ref().filter(|_| self.blocked_for != Wait::ZERO) {
            sync.denied.forget(self.bucket.id.hash);
        }
    }

    /// Whether the tested check shows that a single limiter would have denied its key.
    fn exceeds_replicated(&mut self, request: &mut LockedRequest<'_, 'p>) -> bool {
        let bucket = request.shards[self.shard].replicated(&mut self.bucket);
        let (cost, is_whole) = (self.matched.cost, bucket.peers.group.is_whole());
        if !is_whole {
            bucket.forget_denials();
        }
        match self.denial {
            None => {
                bucket.prolong_denials(cost);
                false
            }
            Some((Reason::Limit, wait)) if wait != Wait::NEVER => {
                // A denied reservation might have returned its units.
                let adds_up = is_whole && !request.intent.is_reservation;
                // An isolated or stalled node may have missed a reset.
                bucket.peers.sync.is_connected(bucket.now.ns)
                    && (bucket.is_exceeded_by(cost) || (adds_up && bucket.add_denial(cost)))
            }
            Some(_) => false,
        }
    }
}
