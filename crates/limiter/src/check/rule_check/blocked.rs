//! The rule check of a limit with a lockout.

use super::{Counting, LockedRequest, RuleCheck};
use crate::check::intent::RuleMatch;
use crate::lockout::{Attempt, blocked_denial};
use crate::model::{Op, Wait};

impl<'p> RuleCheck<'p> {
    /// Lets a running block deny the tested request.
    #[cold]
    pub(super) fn test_block(&mut self, request: &LockedRequest<'_, 'p>) {
        if self.counting.is_unconditional() {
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

    /// Starts a block if the tested request exceeds the limit.
    #[cold]
    pub(in crate::check) fn judge_excess(&mut self, request: &mut LockedRequest<'_, 'p>) {
        let RuleMatch { rule, hash: Some(hash), cost, .. } = self.matched else { return };
        let is_reservation = request.intent.is_reservation;
        let attempt = Attempt { rule, hash, cost, is_reservation, denial: self.denial };
        let lockouts = &request.state.reactions.lockouts;
        let shard = &mut request.shards[self.shard];
        let is_whole_limit = match &self.counting {
            _ if self.blocked_for != Wait::ZERO || request.intent.op != Op::Check => false,
            Counting::Local => true,
            Counting::Replicated(_) => {
                lockouts.is_excess(&shard.replicated(&mut self.bucket), attempt)
            }
            _ => false,
        };
        if is_whole_limit {
            self.blocked_for = lockouts.block(shard, attempt, &request.state.counters);
            self.denial = blocked_denial(self.denial, self.blocked_for);
        }
        if self.blocked_for != Wait::ZERO {
            lockouts.forget_denials(hash);
        }
    }
}
