//! The rule check of a limit with a lockout.

use super::{Counting, LockedRequest, RuleCheck};
use crate::check::intent::{Intent, RuleMatch};
use crate::lockout::{Attempt, Shortfall, blocked_denial};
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

    /// Lets the lockout judge the tested request, which may start a block.
    #[cold]
    pub(in crate::check) fn judge_excess(&mut self, request: &mut LockedRequest<'_, 'p>) {
        let Some(attempt) = self.attempt(request.intent) else { return };
        let lockouts = &request.state.reactions.lockouts;
        if self.blocked_for != Wait::ZERO || matches!(request.intent.op, Op::Refund | Op::Reset) {
            return lockouts.forget_denials(attempt.hash);
        }
        let shard = &mut request.shards[self.shard];
        let excess = match &self.counting {
            _ if request.intent.op != Op::Check => None,
            Counting::Local => lockouts.local_excess(&shard.local(&mut self.bucket), attempt),
            Counting::Replicated(share) => {
                lockouts.replicated_excess(&shard.replicated(&mut self.bucket), share, attempt)
            }
            _ => None,
        };
        if let Some(excess) = excess {
            self.blocked_for =
                lockouts.handle_excess(shard, attempt, excess, &request.state.counters);
            self.denial = blocked_denial(self.denial, self.blocked_for);
        }
        self.shorten_wait(request);
    }

    /// Shortens the wait of a denial that only open reservations cause.
    pub(in crate::check) fn shorten_wait(&mut self, request: &mut LockedRequest<'_, 'p>) {
        let Some(attempt) = self.attempt(request.intent) else { return };
        let shard = &mut request.shards[self.shard];
        let shortfall = match self.counting {
            _ if attempt.wait().is_none() || self.blocked_for != Wait::ZERO => return,
            Counting::Local | Counting::Mirrored { is_part: false, .. } => {
                Shortfall::of_local(&shard.local(&mut self.bucket), attempt.cost)
            }
            Counting::Replicated(_) => {
                Shortfall::of_replicated(&shard.replicated(&mut self.bucket), attempt.cost)
            }
            _ => return,
        };
        self.denial = request.state.reactions.lockouts.shortened_denial(shard, attempt, shortfall);
    }

    /// `None` means that the rule has no lockout, or no bucket for the request.
    fn attempt(&self, intent: &Intent) -> Option<Attempt<'p>> {
        let RuleMatch { rule, hash, .. } = self.matched;
        let hash = hash.filter(|_| rule.lockout.is_some())?;
        Some(Attempt {
            rule,
            hash,
            // A check that costs nothing in any unit is no attempt.
            cost: if intent.is_peek { self.matched.cost } else { self.matched.tested_cost() },
            is_reservation: intent.is_reservation,
            denial: self.denial,
        })
    }
}
