//! Opens the bucket of a rule, finds what counts the request, and books the memory for a commit.

use super::{Counting, LockedRequest, RuleCheck};
use crate::bucket::{Allowance, Parameters};
use crate::check::explain::why::Counted;
use crate::check::intent::Intent;
use crate::counters::LimiterEvent;
use crate::model::{Op, Reason, Terms, Wait};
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
        if !self.matched.rule.has_named_plans {
            self.look_up(shard);
        } else if !self.open_with_plan(shard, intent) {
            return;
        }
        let new_terms = self.terms(intent).filter(|terms| self.bucket.terms() != Some(*terms));
        match (self.allowance(), new_terms) {
            (Allowance::Unlimited, _) => self.counting = Counting::Unlimited,
            (&Allowance::Deny { until_ns }, _) if !self.counts_when_denied(intent) => {
                self.counting = self.denied_until(shard.now.ns, until_ns);
            }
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
                let mut has_room = if self.matched.counts_afterwards() {
                    intent.op != Op::Check || self.could_count_report(shard)
                } else {
                    self.book(shard, intent)
                };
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

    /// Like [`Self::open`], for a caller that only reads: it books no memory, and estimates whether
    /// there would be room. Returns where the rule would count the request.
    ///
    /// Unless the rule check `is_copy`, the caller must close it. A request with its own parameters
    /// needs a copy, because those must not reach the stored bucket.
    pub(crate) fn probe(&mut self, request: &mut LockedRequest<'_, 'p>, is_copy: bool) -> Counted {
        let rule = self.matched.rule;
        match self.matched.hash {
            // A rule that has buckets names none only if the request lacks a value of its key.
            None if rule.parameters().is_some() => Counted::MissingAttribute,
            None => Counted::Nothing,
            Some(_) if rule.is_remote => self.probe_mirrored(request),
            Some(_) => self.probe_stored(request, is_copy),
        }
    }

    /// The leader has the bucket of an exact limit, so it needs no room on this node.
    fn probe_mirrored(&mut self, request: &mut LockedRequest<'_, 'p>) -> Counted {
        self.open_mirrored(request);
        if self.counting.is_unconditional() {
            return Counted::Nothing;
        }
        match request.shards[self.shard].local_state(&self.bucket) {
            Some(state) => Counted::Bucket(self.bucket.id, state),
            None => Counted::Nothing,
        }
    }

    #[inline(always)]
    fn probe_stored(&mut self, request: &mut LockedRequest<'_, 'p>, is_copy: bool) -> Counted {
        let id = self.bucket.id;
        let shard = &mut request.shards[self.shard];
        if self.matched.rule.has_named_plans {
            self.probe_with_plan(shard, is_copy);
        } else {
            self.look_up(shard);
            if is_copy {
                self.detach(shard);
            }
        }
        if self.follow_operator(shard.now.ns) {
            return Counted::Nothing;
        }
        // The result describes the bucket as it is stored, before the request's parameters apply.
        let mut state = shard.state(&mut self.bucket);
        let terms = self.terms(request.intent);
        if let Some(terms) = terms {
            shard.assume_terms(&mut self.bucket, terms);
            // A new bucket of the per-request limit has had no parameters until now.
            state = state.or_else(|| shard.state(&mut self.bucket));
        }
        self.find_share(shard);
        let state = state.expect("the bucket counts");

        let has_room = if self.matched.counts_afterwards() {
            self.could_count_report(shard)
        } else {
            self.would_have_room(shard, request.intent, state.has_entry)
        };
        // A request with its own parameters gets the bucket that it has just been given, even if a
        // check would find no room for that.
        if has_room || terms.is_some() {
            return Counted::Bucket(id, state);
        }
        self.fall_back(request);
        match self.counting {
            Counting::Overflow { .. } => Counted::Overflow(id),
            _ => Counted::NoRoom(id),
        }
    }

    /// Estimates whether a check would find the memory for its usage, and on a member for its
    /// replication state.
    #[inline(always)]
    fn would_have_room(
        &mut self,
        shard: &mut LockedShard<'p>,
        intent: &Intent,
        has_entry: bool,
    ) -> bool {
        let id = self.bucket.id;
        let parameters = self.bucket.parameters().expect("the bucket counts");
        if !has_entry && !shard.could_book(id, self.bucket.record.usage.growth(parameters, 1)) {
            return false;
        }
        if !shard.replicates_bucket(id) {
            return true;
        }
        // A light key passes without a hot row if its limit is lenient, or if it may outrun slow peers.
        self.is_lenient(shard.plan)
            || shard.replicated(&mut self.bucket).can_be_hot()
            || self.outruns_peers(shard, intent)
    }

    /// Takes the bucket's record out of the table, until [`Self::close`].
    #[inline(always)]
    fn look_up(&mut self, shard: &mut LockedShard<'p>) {
        shard.open(&mut self.bucket);
        self.is_open = true;
    }

    /// Continues with a copy of the open bucket, so that nothing changes it.
    pub(super) fn detach(&mut self, shard: &mut LockedShard<'p>) {
        shard.detach(&mut self.bucket);
        self.is_open = false;
    }

    /// The key's quota. An operator's comes before that of the table.
    #[inline]
    fn allowance(&self) -> &Allowance {
        self.bucket.record.own.as_deref().unwrap_or(self.allowance)
    }

    /// A debit records what has happened, so it counts during a suspension too. A stranger leaves nothing.
    pub(in crate::check) fn counts_when_denied(&self, intent: &Intent) -> bool {
        intent.op == Op::Debit && !self.matched.rule.leaves_out(self.bucket.id.hash)
    }

    /// Applies the `deny` or `unlimited` that an operator or the table gives this key. Returns
    /// whether there is one.
    #[inline]
    pub(in crate::check) fn follow_operator(&mut self, now_ns: u64) -> bool {
        self.counting = match *self.allowance() {
            Allowance::Deny { until_ns } => self.denied_until(now_ns, until_ns),
            Allowance::Unlimited => Counting::Unlimited,
            _ => return false,
        };
        true
    }

    /// The denial of a key whose `deny` ends at `until_ns`, if ever.
    #[cold]
    fn denied_until(&self, now_ns: u64, until_ns: Option<u64>) -> Counting {
        let stays_denied = matches!(self.allowance, Allowance::Deny { .. });
        let wait = match until_ns {
            // An override that is due lasts until the next sweep, and a denial needs some wait.
            Some(ns) if !stays_denied => Wait::from_ns(ns.saturating_sub(now_ns).max(1)),
            _ => Wait::NEVER,
        };
        Counting::Blocked { limit: 0, denial: (Reason::Deny, wait) }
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
    pub(super) fn book(&mut self, shard: &mut LockedShard<'p>, intent: &Intent) -> bool {
        let Some(parameters) = self.bucket.parameters() else { return false };
        let growth =
            self.bucket.record.usage.growth(parameters, self.units_added(intent.op, parameters));
        // An exhausted log needs no memory to deny. In the overflow bucket its key could pass.
        shard.book(&mut self.bucket, growth)
            || (intent.op == Op::Check
                && !self.bucket.record.usage.spent.is_nothing()
                && shard.local(&mut self.bucket).test(self.matched.cost).is_some())
    }

    /// Whether the key's bucket can decide a check of a limit that counts afterwards. The check needs
    /// no entry. But a report without room goes to `when_full`, so the check must follow it there, or
    /// nothing would ever stop the key.
    fn could_count_report(&mut self, shard: &mut LockedShard<'p>) -> bool {
        let Some(parameters) = self.bucket.parameters() else { return true };
        let usage = &self.bucket.record.usage;
        shard.could_book(self.bucket.id, usage.growth(parameters, 1))
            || (!usage.spent.is_nothing() && shard.local(&mut self.bucket).test(1).is_some())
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
    pub(super) fn open_replicated(&mut self, shard: &mut LockedShard<'p>, intent: &Intent) -> bool {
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
    pub(super) fn find_share(&mut self, shard: &mut LockedShard<'p>) {
        if let Some(bucket) = shard.advance(&mut self.bucket)
            && bucket.peers.replicates()
        {
            self.counting = Counting::Replicated(bucket.share());
        }
    }
}
