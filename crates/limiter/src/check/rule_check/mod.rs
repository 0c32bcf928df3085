//! One rule's part in a request. [`open`] finds out what counts the request, and this file passes
//! each later stage on to that bucket.

mod blocked;
mod crowded;
mod metered;
mod named;
mod open;
mod queues;
mod refusals;
mod replicated;
mod weighted;

use parking_lot::MutexGuard;

pub(super) use self::queues::align_queues;
pub(super) use self::refusals::debit_refusal;
pub(super) use self::replicated::passes_free;
use super::intent::{Intent, RuleMatch, RuleOutcome};
use crate::bucket::{
    Allowance, BucketDenial, BucketReading, Committed, Parameters, Share, SyncEvent,
};
use crate::counters::LimiterEvent;
use crate::lockout::blocked_reading;
use crate::model::{BucketId, Op, Reason, Terms, Wait};
use crate::plan::ActivePlan;
use crate::state::LimiterState;
use crate::store::{LockedShard, OpenBucket, OverflowBuckets};

/// A request while it holds the locks of all its buckets.
pub(crate) struct LockedRequest<'a, 'p> {
    pub(super) state: &'p LimiterState,
    pub(super) plan: &'p ActivePlan,
    pub(super) intent: &'a Intent,
    pub(crate) shards: &'a mut [LockedShard<'p>],
    /// Locked on first use.
    pub(super) overflow: Option<MutexGuard<'p, OverflowBuckets>>,
}

/// One matched rule on its way through the stages.
pub(crate) struct RuleCheck<'p> {
    pub(crate) matched: RuleMatch<'p>,
    /// The index of the bucket's shard in [`LockedRequest::shards`].
    pub(crate) shard: usize,
    pub(crate) bucket: OpenBucket<'p>,
    /// The quota that the rule or its table gives the key.
    allowance: &'p Allowance,
    /// The bucket's record must go back into the table.
    is_open: bool,
    pub(crate) counting: Counting,
    /// The result of the test.
    pub(crate) denial: Option<BucketDenial>,
    /// Only `when_late` has let the check pass the test.
    is_late: bool,
    /// The rest of the key's block in a lockout, as the test has found it.
    pub(super) blocked_for: Wait,
    /// For how long this queue stays unused before the request's turn in a faster one.
    unused: Wait,
    /// The units that the commit took or returned.
    pub(super) committed: u64,
    /// The request's own parameters, if the intent covers several requests.
    pub(crate) terms: Option<Terms>,
    /// The leader may cut the cost to this, for a reservation with a minimum.
    pub(crate) least: u64,
}

/// What counts the request for one rule.
// An explicit tag is cheaper to test than a niche.
#[repr(u8)]
#[expect(clippy::large_enum_variant, reason = "a box would allocate for every check of a member")]
pub(crate) enum Counting {
    /// The key's bucket, which this node counts alone.
    Local,
    /// The key's bucket, of which this node has a share.
    Replicated(Share),
    /// The rule's overflow bucket, because the store is full. Every member has its own, so a unit
    /// weighs as much as there are members.
    Overflow { weight: u64 },
    /// A copy of an exact bucket. The leader decides, unless this node has none and `is_part`. A
    /// unit of that part weighs as in an overflow bucket.
    Mirrored { weight: u64, is_part: bool },
    /// Nothing: the store is full, and `when_full` admits the request.
    Uncounted { limit: u64 },
    /// Nothing: the rule or an operator admits every request.
    Unlimited,
    /// Nothing: the rule, an operator or `when_full` denies the request.
    Blocked { limit: u64, denial: BucketDenial },
}

impl Counting {
    /// Whether the rule or an operator admits or denies the key, whatever its usage is.
    fn is_unconditional(&self) -> bool {
        matches!(self, Self::Unlimited | Self::Blocked { denial: (Reason::Deny, _), .. })
    }
}

impl<'p> RuleCheck<'p> {
    #[inline(always)]
    pub(crate) fn new(matched: RuleMatch<'p>) -> Self {
        let RuleMatch { rule, hash, .. } = matched;
        let counting = match (hash, &rule.allowance) {
            (Some(_), _) => Counting::Local,
            (None, Allowance::Unlimited) => Counting::Unlimited,
            (None, _) => Counting::Blocked {
                limit: rule.parameters().map_or(0, Parameters::capacity),
                denial: (Reason::Deny, Wait::NEVER),
            },
        };
        // A rule check without a hash never opens its bucket.
        let id = BucketId { rule_number: rule.rule_number, hash: hash.unwrap_or_default() };
        let allowance = hash.map_or(&rule.allowance, |hash| rule.allowance_of(hash));
        let bucket =
            OpenBucket::new(id, allowance.parameters().or_else(|| rule.parameters_of(id.hash)));
        Self {
            matched,
            shard: 0,
            bucket,
            allowance,
            is_open: false,
            counting,
            denial: None,
            is_late: false,
            blocked_for: Wait::ZERO,
            unused: Wait::ZERO,
            committed: 0,
            terms: None,
            least: u64::MAX,
        }
    }

    /// The parameters that came with the request, if any.
    #[inline(always)]
    pub(super) fn terms(&self, intent: &Intent) -> Option<Terms> {
        self.terms.or(intent.terms)
    }

    /// Finds whether this rule denies the request. It changes no bucket.
    ///
    /// Whatever counts the request tests the cost first. Two exceptions may then lift a denial that
    /// only this node's share has caused. The block of a lockout comes last, so that none lifts it.
    #[inline(always)]
    pub(crate) fn test(&mut self, request: &mut LockedRequest<'_, 'p>) {
        let cost = self.matched.tested_cost();
        self.denial = match &self.counting {
            Counting::Local => request.shards[self.shard].local(&mut self.bucket).test(cost),
            Counting::Replicated(share) => {
                let bucket = request.shards[self.shard].replicated(&mut self.bucket);
                replicated::test(&bucket, share, &self.matched, cost, request.intent)
            }
            &(Counting::Overflow { weight } | Counting::Mirrored { weight, .. }) => {
                self.weighted(request).test(cost.saturating_mul(weight))
            }
            Counting::Uncounted { .. } | Counting::Unlimited => None,
            Counting::Blocked { denial, .. } => Some(*denial),
        };
        if self.is_short() {
            self.pass_late(request);
        }
        // A flood has taken all waiting places. It must not shut out the light keys of a lenient limit.
        if request.intent.has_no_place
            && self.is_short()
            && self.passes_leniently(&mut request.shards[self.shard], request.intent)
        {
            self.denial = None;
        }
        if self.matched.rule.lockout.is_some() {
            self.test_block(request);
        }
    }

    /// Applies `when_late` to a check that the share does not cover, unless it can still wait.
    #[cold]
    fn pass_late(&mut self, request: &LockedRequest<'_, 'p>) {
        let Counting::Replicated(share) = &self.counting else { return };
        let Some(parameters) = self.bucket.parameters() else { return };
        if !request.intent.may_defer && share.passes_late(parameters, self.matched.cost) {
            self.denial = None;
            self.is_late = true;
        }
    }

    /// Applies the decided request to the bucket, reads the bucket and closes it.
    #[inline(always)]
    pub(super) fn apply(
        &mut self,
        request: &mut LockedRequest<'_, 'p>,
        is_refused: bool,
    ) -> RuleOutcome {
        let intent = request.intent;
        let delay = self.queue_delay(request);
        if intent.op == Op::Check {
            self.record_demand(request, is_refused);
        } else if let (Op::Reset, Some(hash)) = (intent.op, self.matched.hash) {
            request.shards[self.shard].end_blocks(self.matched.rule, hash);
        }
        let awaits_leader = self.needs_leader(intent) && intent.can_be_denied();
        // A shadow limit can deny a request that passes. It then spends nothing.
        if !is_refused && self.denial.is_none() && !awaits_leader {
            self.commit(request);
            if self.unused != Wait::ZERO {
                self.leave_unused(request);
            }
        }
        // Its quota says nothing of how many more checks may pass.
        let is_bystander =
            self.matched.counts_afterwards() && self.denial.is_none() && !intent.is_peek;
        let reading = if is_bystander { None } else { self.read(request) };
        let denial = self.denial.map(|it| self.reported(request, it));
        self.close(request);
        let is_blocked = matches!(self.counting, Counting::Blocked { .. });
        RuleOutcome { denial, reading, delay, is_blocked, is_indirect: self.is_denied_indirectly() }
    }

    /// Whether a block or the overflow bucket denies the request, and not the key's own bucket.
    #[inline(always)]
    pub(super) fn is_denied_indirectly(&self) -> bool {
        self.denial.is_some()
            && (self.blocked_for != Wait::ZERO
                || matches!(self.counting, Counting::Overflow { .. }))
    }

    /// The `denial` as its caller gets it: a quota that missing members or voters have reduced is a share.
    #[inline(always)]
    pub(super) fn reported(
        &mut self,
        request: &mut LockedRequest<'_, 'p>,
        denial: BucketDenial,
    ) -> BucketDenial {
        match &self.counting {
            _ if self.blocked_for != Wait::ZERO => denial,
            Counting::Replicated(share) => {
                let bucket = request.shards[self.shard].replicated(&mut self.bucket);
                bucket.reported(share, self.matched.tested_cost(), denial)
            }
            Counting::Mirrored { is_part: true, .. } if denial.1 != Wait::NEVER => {
                (Reason::Share, denial.1)
            }
            _ => denial,
        }
    }

    /// Records the demand of a decided check in a replicated bucket, unless no share could admit it.
    /// If the check `is_refused`, only the buckets that deny it count it.
    #[inline(always)]
    fn record_demand(&mut self, request: &mut LockedRequest<'_, 'p>, is_refused: bool) {
        let Counting::Replicated(share) = &self.counting else { return self.refresh_copy(request) };
        let (cost, is_denied) = (self.matched.cost, self.denial.is_some());
        let mut bucket = request.shards[self.shard].replicated(&mut self.bucket);
        let can_pass = bucket.parameters.can_admit(cost) && self.blocked_for == Wait::ZERO;
        if (is_denied || !is_refused) && can_pass {
            bucket.record_demand(share, cost, self.denial);
        }
    }

    /// Applies the request to the bucket.
    #[inline(always)]
    fn commit(&mut self, request: &mut LockedRequest<'_, 'p>) {
        if self.matched.only_tests_slots() {
            return;
        }
        let (op, cost) = (request.intent.op, self.matched.cost);
        let Committed { units, is_clipped } = match &mut self.counting {
            Counting::Local => request.shards[self.shard].local(&mut self.bucket).commit(op, cost),
            Counting::Replicated(share) => {
                let mut bucket = request.shards[self.shard].replicated(&mut self.bucket);
                if self.is_late && op == Op::Check {
                    bucket.count(SyncEvent::PassedLate);
                }
                bucket.commit(share, op, cost, self.matched.place)
            }
            &mut (Counting::Overflow { weight } | Counting::Mirrored { weight, .. }) => {
                self.commit_weighted(request, weight)
            }
            Counting::Unlimited => return self.meter(request),
            Counting::Uncounted { .. } => return self.note_uncounted(request),
            Counting::Blocked { .. } => return,
        };
        self.committed = units;
        let shard = &mut request.shards[self.shard];
        if shard.remembers(self.bucket.id) {
            let freed = shard.commit_remembered(&self.bucket, op, cost);
            if let Counting::Replicated(_) = self.counting {
                shard.replicated(&mut self.bucket).return_at_least(units, &freed);
            }
        }
        request.state.counters.add(LimiterEvent::DebitClipped, is_clipped.into());
    }

    /// Reads the values for the verdict. `None` means that there is no capacity to report.
    #[inline(always)]
    pub(crate) fn read(&mut self, request: &mut LockedRequest<'_, 'p>) -> Option<BucketReading> {
        let fixed = |limit, remaining, reset_after| BucketReading {
            limit,
            remaining,
            reset_after,
            window: Wait::ZERO,
        };
        let reading = match &self.counting {
            Counting::Local => request.shards[self.shard].local(&mut self.bucket).read(),
            Counting::Replicated(share) => {
                let bucket = request.shards[self.shard].replicated(&mut self.bucket);
                bucket.read_after(share, self.matched.cost, self.denial)
            }
            &(Counting::Overflow { weight } | Counting::Mirrored { weight, .. }) => {
                let reading = self.weighted(request).read();
                BucketReading { remaining: reading.remaining / weight, ..reading }
            }
            Counting::Uncounted { limit } => fixed(*limit, *limit, Wait::ZERO),
            Counting::Blocked { limit, .. } => fixed(*limit, 0, Wait::NEVER),
            Counting::Unlimited => return None,
        };
        Some(blocked_reading(reading, self.blocked_for))
    }

    /// The time until [`Self::read`] reports `units` as remaining, if no request spends.
    pub(super) fn until_available(
        &mut self,
        request: &mut LockedRequest<'_, 'p>,
        units: u64,
    ) -> Wait {
        let denial = match &self.counting {
            Counting::Local => request.shards[self.shard].local(&mut self.bucket).test(units),
            Counting::Replicated(share) => {
                let bucket = request.shards[self.shard].replicated(&mut self.bucket);
                bucket.test_limit(share, units, self.denial)
            }
            &(Counting::Overflow { weight } | Counting::Mirrored { weight, .. }) => {
                self.weighted(request).test(units.saturating_mul(weight))
            }
            Counting::Uncounted { .. } | Counting::Unlimited => None,
            Counting::Blocked { denial, .. } => Some(*denial),
        };
        denial.map_or(Wait::ZERO, |(_, wait)| wait).max(self.blocked_for)
    }

    #[inline(always)]
    pub(crate) fn close(&mut self, request: &mut LockedRequest<'_, 'p>) {
        if self.is_open {
            request.shards[self.shard].close(&mut self.bucket);
        }
    }

    /// Whether this rule stops the request. A shadow limit never does.
    pub(crate) fn refuses(&self) -> bool {
        self.denial.is_some() && !self.matched.rule.shadow
    }

    /// Whether the group has the units, but this node's share does not cover them.
    pub(super) fn is_short(&self) -> bool {
        matches!(self.denial, Some((Reason::Share, _)))
    }

    /// Whether an acknowledgement may lift this rule's denial.
    pub(crate) fn is_worth_waiting(&self) -> bool {
        self.is_short() && self.bucket.parameters().is_some()
    }
}

impl RuleMatch<'_> {
    /// Whether this is a concurrency limit in which the request takes no slot.
    #[inline(always)]
    fn only_tests_slots(&self) -> bool {
        self.cost == 0 && self.rule.has_slots()
    }

    /// Whether the rule counts what follows the request, which only needs a unit to be left.
    #[inline(always)]
    fn counts_afterwards(&self) -> bool {
        self.cost == 0 && self.rule.count.is_some()
    }

    /// The units that the bucket must have.
    #[inline(always)]
    pub(super) fn tested_cost(&self) -> u64 {
        if self.only_tests_slots() || self.counts_afterwards() { 1 } else { self.cost }
    }
}
