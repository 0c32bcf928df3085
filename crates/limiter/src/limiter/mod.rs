//! The ordinary methods of the public handle. Each hands over to the module that does the work.

mod insight;
mod member;

use std::ops::ControlFlow;
use std::sync::Arc;

use parking_lot::Mutex;

pub use self::insight::PlanDigests;
use crate::bucket::Spent;
use crate::check::fast::{batch, shortcuts};
use crate::check::{Answer, Ticket, deferred};
use crate::counters::LimiterEvent;
pub use crate::handle::Limiter;
use crate::model::{
    BucketId, Decision, Operated, Operation, OperationError, Quota, QuotaError, Request,
    RequestError, Witness,
};
use crate::operator::{
    self, ActiveCommands, Banned, BlockedKey, MatchedOverride, OperatorCommand, Overridden,
};
use crate::plan::{Plan, ReplaceError, Replaced};
use crate::reservations;
use crate::saver::Saver;
use crate::state::{LimiterState, ShareConfig, StoreConfig};
use crate::store::RetiredCounts;

/// The occupancy of the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// The number of entries. An idle bucket needs none.
    pub entries: u64,
    /// The maximum number of entries.
    pub entries_max: u64,
    /// The size of the tables, in bytes.
    pub table_bytes: u64,
}

/// # Setting up
impl Limiter {
    /// Creates a standalone limiter with every bucket full.
    pub fn new(plan: Plan, config: StoreConfig) -> Self {
        let state = LimiterState::new(plan, config, None);
        Self { state, commands: ActiveCommands::new(None), regrouping: Mutex::default() }
    }

    /// Creates a cluster member's limiter with every bucket full. It uses only its own partition
    /// quota until the cluster state machine drives its replication methods.
    #[doc(hidden)]
    pub fn new_member(plan: Plan, config: StoreConfig, share: ShareConfig) -> Self {
        let commands = ActiveCommands::new(share.view.own_id());
        let state = LimiterState::new(plan, config, Some(share));
        Self { state, commands, regrouping: Mutex::default() }
    }

    /// Sets an observer that is notified of all local usage.
    #[must_use]
    #[doc(hidden)]
    pub fn with_witness(mut self, witness: Arc<dyn Witness>) -> Self {
        self.state.witness = Some(witness);
        self
    }

    /// Sets the wall clock: at `now_ns`, Unix time is `unix_ns` nanoseconds.
    ///
    /// Only windows use the wall clock, and a window in progress keeps its end. A calendar's period
    /// follows a step with its usage, in [`Limiter::sweep`], once the new time has held for as long as
    /// the former one or for ten minutes. Before the first call, the monotonic clock serves as the wall clock.
    pub fn set_wall(&self, now_ns: u64, unix_ns: u64) {
        self.state.store.set_wall(now_ns, unix_ns);
    }

    /// Like [`Limiter::set_wall`], for repeated readings of a real clock. It puts the wall clock
    /// ahead by less than 0.1 ms, so that readings which differ only by jitter agree. Windows then
    /// have equal ends, and take less than half the memory.
    pub fn follow_wall(&self, now_ns: u64, unix_ns: u64) {
        const STEP_NS: u64 = 100_000;
        let ahead_ns = (STEP_NS + now_ns % STEP_NS - unix_ns % STEP_NS) % STEP_NS;
        self.set_wall(now_ns, unix_ns.saturating_add(ahead_ns));
    }

    /// Activates `plan` at `now_ns`. Each request is decided entirely by one plan.
    ///
    /// A rule with the same name, key, unit and algorithm keeps its usage in units, even if
    /// its parameters change. The usage of a removed rule is kept until it expires or its memory is
    /// needed, and counts again if the rule returns.
    ///
    /// # Errors
    /// See [`ReplaceError`]. The previous plan stays active.
    pub fn replace(&self, now_ns: u64, plan: Plan) -> Result<Replaced, ReplaceError> {
        let _reloading = self.state.reloading.lock();
        let previous = self.plan();
        let before: Vec<_> = previous.all_rules().map(|rule| (rule.rule_number, rule.id)).collect();
        let replaced = self.state.reload(now_ns, plan)?;
        if self.state.sync.is_some() {
            self.replica().drop_removed_rows(&before);
        }
        // Key overrides come first, because they decide how a bucket counts.
        self.commands.reapply(&self.state, now_ns);
        // The buckets of a plan that is gone return to their limit.
        if !self.plan().dropped_by(&previous).is_empty() || previous.has_named_plans() {
            let restored = self.saver().restore(now_ns);
            if self.state.sync.is_some() {
                // A peer that has got the rule back earlier may have had less of its usage.
                self.repairs().add_restored(now_ns, &restored);
            }
        }
        reservations::handle_reload(&self.state, &previous);
        Ok(replaced)
    }
}

/// # Deciding
impl Limiter {
    /// Decides `request` at `now_ns`, in nanoseconds of one monotonic clock. If the time goes
    /// backwards, the limiter assumes that none has passed.
    ///
    /// This never waits. A check that could be deferred is denied with
    /// [`Reason::Share`](crate::Reason::Share).
    ///
    /// # Errors
    /// Fails without changing anything if the request violates a bound.
    pub fn decide(&self, now_ns: u64, request: &Request<'_>) -> Result<Decision<'_>, RequestError> {
        shortcuts::check(&self.state, now_ns, request, false, decided)
    }

    /// Like [`Limiter::decide`], but if `may_defer` is set, defers a check that only lacks the
    /// peers' acknowledgement of this node's demand.
    ///
    /// # Errors
    /// See [`Limiter::decide`].
    #[doc(hidden)]
    pub fn check(
        &self,
        now_ns: u64,
        request: &Request<'_>,
        may_defer: bool,
    ) -> Result<Answer<'_>, RequestError> {
        shortcuts::check(&self.state, now_ns, request, may_defer, |answer| answer)
    }

    /// Decides `requests` in order, exactly as [`Limiter::decide`] would, and passes each result to
    /// `answer`.
    ///
    /// With many keys this is much faster than single calls, because the requests wait for memory
    /// at the same time. They stay independent: see [`Limiter::decide_together`] for all or
    /// nothing. `answer` runs with no lock held.
    pub fn decide_batch<'l>(
        &'l self,
        now_ns: u64,
        requests: &[Request<'_>],
        mut answer: impl FnMut(Result<Decision<'l>, RequestError>),
    ) {
        self.check_batch(
            now_ns,
            requests,
            |_| false,
            |_, result| {
                answer(result.map(decided));
                ControlFlow::Continue(())
            },
        );
    }

    /// Like [`Limiter::decide_batch`], but a member of a cluster may defer the checks that
    /// `may_defer` allows. Both callbacks get the request's index.
    /// If `answer` breaks, the remaining requests stay undecided.
    pub fn check_batch<'l>(
        &'l self,
        now_ns: u64,
        requests: &[Request<'_>],
        may_defer: impl Fn(usize) -> bool,
        answer: impl FnMut(usize, Result<Answer<'l>, RequestError>) -> ControlFlow<()>,
    ) {
        batch::check(&self.state, now_ns, requests, may_defer, answer);
    }

    /// Retries a deferred check after its bucket was acknowledged. At the deadline, set `is_last`
    /// to force a decision.
    #[doc(hidden)]
    pub fn retry(&self, now_ns: u64, ticket: Ticket, is_last: bool) -> Answer<'_> {
        deferred::retry(&self.state, now_ns, ticket, !is_last)
    }

    /// Forces a decision on a deferred check, like [`Limiter::retry`] at the deadline.
    #[doc(hidden)]
    pub fn give_up(&self, now_ns: u64, ticket: Ticket) -> Decision<'_> {
        decided(self.retry(now_ns, ticket, true))
    }

    /// Cancels a deferred check without spending anything.
    #[doc(hidden)]
    pub fn abandon(&self, now_ns: u64, ticket: Ticket) {
        deferred::abandon(&self.state, now_ns, ticket);
    }
}

#[inline(always)]
fn decided(answer: Answer<'_>) -> Decision<'_> {
    match answer {
        Answer::Decided(decision) => decision,
        Answer::Held(_) => unreachable!("the check may not be deferred"),
    }
}

/// # Upkeep and statistics
impl Limiter {
    /// Drops the idle entries among the next `buckets` buckets, resuming where the last call
    /// stopped. Also ends expired bans, key overrides and reservations. See
    /// [`Limiter::sweep_round`].
    pub fn sweep(&self, now_ns: u64, buckets: usize) {
        self.commands.expire(&self.state, now_ns);
        self.state.make_space_on_demand(now_ns);
        reservations::sweep(&self.state, now_ns);
        self.state.top.advance(now_ns, &self.state.plan());
        let lost_takes = || self.state.uplink.counts().lost;
        let now = self.state.store.now(now_ns);
        let trusts_wall = self.state.store.trusts_wall(now_ns);
        self.state.reactions.review_coverage(&self.state.plan(), now, trusts_wall, lost_takes);
        self.state.store.follow_step(now_ns, &self.state.pin());
        let expired = self.state.store.sweep(now_ns, buckets, &self.state.pin());
        self.state.counters.add(LimiterEvent::Expired, expired);
    }

    /// Returns the number of buckets in one full sweep. To finish a sweep every ten seconds, visit
    /// 1/500 of this number every 20 ms.
    pub fn sweep_round(&self) -> usize {
        self.state.store.sweep_round(&self.state.plan())
    }

    /// Returns when the next ban, key override or reservation expires, or a delayed block may start.
    /// [`Limiter::sweep`] does that from then on.
    pub fn next_expiry_ns(&self) -> Option<u64> {
        let due_ns = self.commands.due_ns().min(self.state.ledger.due_ns());
        Some(due_ns.min(self.state.reactions.lockouts.due_ns())).filter(|ns| *ns < u64::MAX)
    }

    /// Returns the handle that saves the usage of the buckets and loads it again.
    #[doc(hidden)]
    pub fn saver(&self) -> Saver<'_> {
        let sampler = self.state.sync.as_deref().map(|it| &it.sampler);
        Saver::new(self.state.pin(), &self.state.history, sampler)
    }

    /// Returns the active plan, which may be replaced at any time.
    pub fn plan(&self) -> Arc<Plan> {
        Arc::clone(&self.state.plan().plan)
    }

    /// Returns the generation of the active plan, which grows with each change.
    #[doc(hidden)]
    pub fn plan_number(&self) -> u64 {
        self.state.plan().generation.into()
    }

    /// Returns a fingerprint of the secret. Limiters with equal fingerprints hash buckets
    /// identically. The value reveals nothing else about the secret.
    #[doc(hidden)]
    pub fn fingerprint(&self) -> u64 {
        self.state.hasher.fingerprint()
    }

    /// Returns the store's occupancy. This visits every shard, so do not call it per request.
    pub fn usage(&self) -> Usage {
        let (entries, table_bytes) = self.state.store.usage();
        let entries_max =
            self.state.store.shards() as u64 * u64::from(self.state.plan().space.entries);
        Usage { entries, entries_max, table_bytes }
    }

    /// Counts the buckets that are kept for limits which the plan lacks.
    #[doc(hidden)]
    pub fn retired(&self) -> RetiredCounts {
        self.state.store.retired_counts()
    }

    /// Returns how many more token buckets fit. Like [`Self::usage`], it visits every shard.
    #[doc(hidden)]
    pub fn entries_free(&self) -> u64 {
        self.state.store.room(self.state.plan().space)
    }

    /// Returns how many of [`Self::entries_free`] a bucket takes that has admitted `units`. Windows
    /// and logs take several.
    #[doc(hidden)]
    pub fn entries_for(&self, rule_number: u16, units: u64) -> u64 {
        let plan = self.plan();
        let parameters = plan.rule(rule_number).and_then(|rule| rule.parameters());
        // A log grows by a quarter at a time.
        let units = units.saturating_add(units.div_ceil(4));
        parameters.map_or(0, |it| Spent::Nothing.growth(it, units).all_cells())
    }
}

/// # Operator commands
impl Limiter {
    /// Applies `operation` at `now_ns`. In a cluster, it eventually reaches every node.
    ///
    /// Resets and grants ignore bans and lists, which affect admission but not usage.
    ///
    /// # Errors
    /// See [`OperationError`].
    pub fn operate(
        &self,
        now_ns: u64,
        operation: &Operation<'_>,
    ) -> Result<Operated, OperationError> {
        self.operate_noting(now_ns, operation, &mut Vec::new())
    }

    /// Like [`Limiter::operate`], and appends to `buckets` each bucket to which a reset or grant
    /// returned units.
    ///
    /// # Errors
    /// See [`OperationError`].
    #[doc(hidden)]
    pub fn operate_noting(
        &self,
        now_ns: u64,
        operation: &Operation<'_>,
        buckets: &mut Vec<BucketId>,
    ) -> Result<Operated, OperationError> {
        operator::operate(&self.state, &self.commands, now_ns, operation, buckets)
    }

    /// Returns the keys that `limit` blocks, or whose steps it remembers. This visits every shard.
    ///
    /// # Errors
    /// Fails if there is no such limit, or if it cannot block a key.
    #[doc(hidden)]
    pub fn blocked_keys(
        &self,
        now_ns: u64,
        limit: &str,
    ) -> Result<Vec<BlockedKey>, OperationError> {
        operator::blocked_keys(&self.state, now_ns, limit)
    }

    /// Resets `keys` in their limit, and appends to `buckets` like [`Limiter::operate_noting`]. Returns
    /// the keys that must wait until the member has fewer hot buckets.
    #[doc(hidden)]
    pub fn end_blocks(
        &self,
        now_ns: u64,
        keys: Vec<BlockedKey>,
        buckets: &mut Vec<BucketId>,
    ) -> Vec<BlockedKey> {
        operator::end_blocks(&self.state, now_ns, keys, buckets)
    }

    /// Overrides the parameters of `bucket` from `now_ns` on. `None` restores those of its rule.
    /// The change is not replicated.
    ///
    /// The bucket keeps its usage in units when the override starts and ends, including units that
    /// are in flight, unreplicated or earmarked. Under `deny` or `unlimited`, the bucket is
    /// untouched and refills by its rule's parameters.
    ///
    /// The override lasts until this method ends it. It survives idleness and reloads, unless its
    /// rule is removed or stops counting.
    ///
    /// # Errors
    /// Fails without changing anything if the parameters are invalid or use another algorithm than
    /// the rule. Also fails if the rule counts nothing or is the per-request limit.
    #[doc(hidden)]
    pub fn set_bucket_quota(
        &self,
        now_ns: u64,
        bucket: BucketId,
        quota: Option<&Quota>,
    ) -> Result<(), QuotaError> {
        operator::set_quota(&self.state, now_ns, bucket, quota, None)
    }

    /// Returns the active bans, with masks for the keys that are or may be secrets.
    #[doc(hidden)]
    pub fn bans(&self, now_ns: u64) -> Vec<Banned> {
        operator::listed_bans(&self.state, self.commands.bans(now_ns))
    }

    /// Returns the active key overrides.
    #[doc(hidden)]
    pub fn overridden(&self, now_ns: u64) -> Vec<Overridden> {
        self.commands.overridden(&self.plan(), now_ns)
    }

    /// Returns the active key overrides of the buckets with these `hashes`, and those that an
    /// operator has given for one of the `keys` in other buckets.
    #[doc(hidden)]
    pub fn matched_overrides(
        &self,
        now_ns: u64,
        hashes: &[u64],
        keys: &[&[u8]],
    ) -> Vec<MatchedOverride> {
        self.commands.matched_overrides(&self.state, now_ns, hashes, keys)
    }

    /// Returns the number of changes to bans and key overrides since startup. It serves as a cursor
    /// for [`Limiter::commands_since`].
    #[doc(hidden)]
    pub fn command_changes(&self) -> u64 {
        self.commands.changes()
    }

    /// Returns up to `max` commands after the cursor `since`, and the new cursor. Pass 0 to start
    /// from the beginning.
    #[doc(hidden)]
    pub fn commands_since(
        &self,
        now_ns: u64,
        since: u64,
        max: usize,
    ) -> (Vec<OperatorCommand>, u64) {
        self.commands.since(now_ns, since, max)
    }

    /// Merges a peer's bans and key overrides. Returns how many were dropped because the table was
    /// full.
    #[doc(hidden)]
    pub fn merge_commands(&self, now_ns: u64, commands: Vec<OperatorCommand>) -> usize {
        self.commands.merge(&self.state, now_ns, commands)
    }
}
