//! Opens the bucket of a rule, finds what counts the request, and books the memory for a commit.

use super::{Counting, LockedRequest, RuleCheck};
use crate::bucket::{Allowance, Parameters};
use crate::check::explain::why::Counted;
use crate::check::intent::Intent;
use crate::counters::LimiterEvent;
use crate::model::{Op, Terms};
use crate::store::LockedShard;

impl<'p> RuleCheck<'p> {
    /// Finds what counts the request. [`Self::close`] must follow.
    #[inline(always)]
    pub(in crate::check) fn open(&mut self, request: &mut LockedRequest<'_, 'p>) {
        match self.matched.hash {
            None => {}
            Some(_) if self.matched.rule.is_remote => self.open_mirrored(request),
            Some(_) => self.open_stored(request),
        }
    }

    #[inline(always)]
    fn open_stored(&mut self, request: &mut LockedRequest<'_, 'p>) {
        let intent = request.intent;
        let shard = &mut request.shards[self.shard];
        self.look_up(shard);
        let new_terms = self.terms(intent).filter(|terms| self.bucket.terms() != Some(*terms));
        match (self.allowance(), new_terms) {
            (Allowance::Unlimited, _) => self.counting = Counting::Unlimited,
            (Allowance::Deny, _) if !intent.is_settlement => self.counting = Counting::denied(0),
            // Such a request is answered by its own parameters, but leaves the bucket's alone.
            (_, Some(terms)) if !self.could_change(intent.op, terms) => {
                self.detach(shard);
                shard.assume_terms(&mut self.bucket, terms);
                self.find_share(shard);
            }
            _ => {
                if let Some(terms) = new_terms {
                    shard.set_terms(&mut self.bucket, terms);
                }
                // Honest callers have no entry in a limit that counts afterwards, and need none.
                // They must not share the overflow bucket with those who have filled the store.
                let mut has_room = self.counts_afterwards() || self.book(shard, intent);
                if has_room && shard.group().is_some() {
                    has_room = self.open_replicated(shard, intent);
                }
                if !has_room {
                    request.state.counters.add(LimiterEvent::Full, 1);
                    self.fall_back(request);
                }
            }
        }
    }

    /// Like [`Self::open`], but only estimates whether there is room. Unless the rule check
    /// `is_copy`, the caller must close it.
    pub(crate) fn probe(&mut self, request: &mut LockedRequest<'_, 'p>, is_copy: bool) -> Counted {
        let rule = self.matched.rule;
        let id = self.bucket.id;
        if self.matched.hash.is_none() {
            return rule.parameters().map_or(Counted::Nothing, |_| Counted::MissingAttribute);
        } else if rule.is_remote {
            self.open_mirrored(request);
            let state = request.shards[self.shard].local_state(&self.bucket);
            let state = state.filter(|_| !self.counting.is_unconditional());
            return state.map_or(Counted::Nothing, |state| Counted::Bucket(self.bucket.id, state));
        }
        let shard = &mut request.shards[self.shard];
        self.look_up(shard);
        if is_copy {
            self.detach(shard);
        }
        if self.follow_operator() {
            return Counted::Nothing;
        }
        let mut state = shard.state(&mut self.bucket);
        if let Some(terms) = self.terms(request.intent) {
            shard.assume_terms(&mut self.bucket, terms);
            state = state.or_else(|| shard.state(&mut self.bucket));
        }
        self.find_share(shard);
        let (state, parameters) = state.zip(self.bucket.parameters()).expect("the bucket counts");
        let growth = self.bucket.record.usage.growth(parameters, 1);
        let has_room = (state.has_entry || shard.could_book(id, growth))
            && (!shard.replicates()
                || rule.may_evict(id.hash)
                || shard.replicated(&mut self.bucket).can_be_hot()
                || self.outruns_peers(shard, request.intent));
        if has_room || self.counts_afterwards() || self.terms(request.intent).is_some() {
            return Counted::Bucket(id, state);
        }
        self.fall_back(request);
        match self.counting {
            Counting::Overflow { .. } => Counted::Overflow(id),
            _ => Counted::NoRoom(id),
        }
    }

    /// Takes the bucket's record out of the table, until [`Self::close`].
    #[inline(always)]
    fn look_up(&mut self, shard: &mut LockedShard<'p>) {
        shard.open(&mut self.bucket);
        self.is_open = true;
    }

    /// Continues with a copy of the open bucket, so that nothing changes it.
    fn detach(&mut self, shard: &mut LockedShard<'p>) {
        shard.detach(&mut self.bucket);
        self.is_open = false;
    }

    /// The key's quota. An operator's comes before that of the table.
    #[inline]
    fn allowance(&self) -> &Allowance {
        self.bucket.record.own.as_deref().unwrap_or(self.allowance)
    }

    /// Applies the `deny` or `unlimited` that an operator or the table gives this key. Returns
    /// whether there is one.
    #[inline]
    pub(in crate::check) fn follow_operator(&mut self) -> bool {
        self.counting = match self.allowance() {
            Allowance::Deny => Counting::denied(0),
            Allowance::Unlimited => Counting::Unlimited,
            _ => return false,
        };
        true
    }

    /// Whether a request with the parameters `terms` could change the bucket.
    fn could_change(&self, op: Op, terms: Terms) -> bool {
        match op {
            Op::Peek => false,
            Op::Check => (1..=terms.burst).contains(&self.matched.cost),
            Op::Debit => self.matched.cost > 0,
            Op::Refund | Op::Reset => self.bucket.record.own.is_some(),
        }
    }

    /// Books memory for the request's usage. Returns `false` if the key's bucket cannot count it.
    #[inline(always)]
    fn book(&mut self, shard: &mut LockedShard<'p>, intent: &Intent) -> bool {
        let Some(parameters) = self.bucket.parameters() else { return false };
        let growth =
            self.bucket.record.usage.growth(parameters, self.units_added(intent.op, parameters));
        // An exhausted log needs no memory to deny. In the overflow bucket its key could pass.
        shard.book(&mut self.bucket, growth)
            || (intent.op == Op::Check
                && !self.bucket.record.usage.spent.is_nothing()
                && shard.local(&mut self.bucket).test(self.matched.cost).is_some())
    }

    /// The most units that the request can add to the bucket.
    fn units_added(&self, op: Op, parameters: &Parameters) -> u64 {
        if op == Op::Debit || (op == Op::Check && parameters.can_admit(self.matched.cost)) {
            self.matched.cost.min(parameters.debit_max())
        } else {
            0
        }
    }

    /// Computes this node's share, and books the replication state. Returns `false` without room.
    fn open_replicated(&mut self, shard: &mut LockedShard<'p>, intent: &Intent) -> bool {
        self.find_share(shard);
        let (Counting::Replicated(share), cost) = (&self.counting, self.matched.cost) else {
            return true;
        };
        // A reset returns units whatever its cost is.
        if intent.is_peek || (cost == 0 && intent.op != Op::Reset) {
            return true;
        }
        if !shard.heat(&mut self.bucket) {
            return self.open_without_row(shard, intent);
        }
        let bucket = shard.replicated(&mut self.bucket);
        let adds = || {
            intent.op == Op::Debit
                || (intent.op == Op::Check && share.group_has(bucket.parameters.ticks(cost)))
        };
        if !bucket.peers.group.is_whole() && adds() {
            // Without room for this, the usage counts in the common level, which is booked already.
            let growth = bucket.unreplicated_growth(cost.min(bucket.parameters.debit_max()));
            shard.book(&mut self.bucket, growth);
        }
        true
    }

    /// Computes this node's share, if the cluster has other members.
    #[inline(always)]
    fn find_share(&mut self, shard: &mut LockedShard<'p>) {
        if let Some(bucket) = shard.advance(&mut self.bucket)
            && bucket.peers.replicates()
        {
            self.counting = Counting::Replicated(bucket.share());
        }
    }
}
