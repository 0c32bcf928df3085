//! The limiter: resolves a request to its buckets, tests all of them, and spends in all or in none.

use std::ops::{ControlFlow, Deref};
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use hashbrown::HashMap;
use parking_lot::{Mutex, RecursiveRwLock, RecursiveRwLockReadGuard};
use smallvec::SmallVec;

use crate::acts::Acts;
use crate::counters::{Counters, Counts, Event};
use crate::force::InForce;
use crate::hit::{Hit, State};
use crate::identity::BucketHasher;
use crate::long::Digester;
use crate::matching::RuleIndex;
use crate::names::Names;
use crate::plan::Plan;
use crate::question::Question;
use crate::rule::{Allowance, Rule};
use crate::share::{Fleet, View};
use crate::store::{Space, Store};
use crate::template::{HasOpaqueAddress, MissingAttribute};
use crate::ticket::{Answer, Ticket};
use crate::{
    Decision, Missing, Op, ReplaceError, Request, RequestError, Spend, Terms, Unmatched, WhenFull,
    Witness,
};

/// The number of requests that a batch prepares at once. A longer batch proceeds in such steps.
pub const BATCH_MAX: usize = 64;

/// Bounds and secret of the store.
#[derive(Clone, Copy, Debug)]
pub struct StoreConfig {
    /// The memory budget of the tables in bytes, including allocator overhead. The store always has
    /// at least one table of eight entries.
    pub memory_bytes: u64,
    /// The maximum number of entries. `None` means as many as fit in the memory budget.
    pub entries_max: Option<u64>,
    /// What happens to a new key when the store is full and no entry is idle.
    pub when_full: WhenFull,
    /// The key of the hash that identifies buckets. It prevents clients from choosing colliding
    /// keys. All nodes of a cluster must use the same secret.
    pub secret: [u8; 16],
}

/// The initial cluster settings of a member's limiter.
#[derive(Clone, Debug)]
pub struct ShareConfig {
    /// The time between sync rounds, in nanoseconds; at least 1.
    pub sync_interval_ns: u64,
    /// The initial membership.
    pub view: View,
}

/// The occupancy of the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of entries. An idle bucket needs none.
    pub entries: u64,
    /// The maximum number of entries.
    pub entries_max: u64,
    /// The size of the tables, in bytes.
    pub table_bytes: u64,
}

/// A rate limiter on one node. Shared by reference between threads.
#[derive(Debug)]
pub struct Limiter {
    current: ArcSwap<InForce>,
    /// Held while what exchanges with peers reads or changes buckets, and, alone, while limits are replaced.
    gate: RecursiveRwLock<()>,
    /// Held while limits are replaced, from the first look at the old ones.
    replacing: Mutex<()>,
    names: Names,
    hasher: BucketHasher,
    store: Store,
    when_full: WhenFull,
    counters: Counters,
    acts: Acts,
    /// None where there is no cluster.
    fleet: Option<Fleet>,
    /// None where nobody keeps a record.
    witness: Option<Arc<dyn Witness>>,
}

impl Limiter {
    /// Creates a standalone limiter with every bucket full.
    pub fn new(plan: Plan, config: StoreConfig) -> Self {
        Self::build(plan, config, None)
    }

    /// Creates a cluster member's limiter with every bucket full. It uses only its own partition
    /// quota until the cluster state machine drives its replication methods.
    pub fn new_member(plan: Plan, config: StoreConfig, share: ShareConfig) -> Self {
        Self::build(plan, config, Some(share))
    }

    fn build(plan: Plan, config: StoreConfig, share: Option<ShareConfig>) -> Self {
        let fleet = share.as_ref().map(|share| Fleet::new(share.sync_interval_ns.max(1)));
        let view = share.map(|share| share.view);
        let me = view.as_ref().and_then(|view| view.members.iter().find(|it| it.index == view.me));
        let acts = Acts::new(me.and_then(|member| member.id));
        let (mut plan, names) = (plan, Names::default());
        for rule in plan.rules_mut() {
            rule.name_at = names.place(&rule.name).unwrap_or(usize::MAX);
            rule.tally = Some(Arc::default());
        }
        let store = Store::new(config.memory_bytes, config.entries_max, &plan, view);
        let space = store.space_for(&plan);
        Self {
            current: ArcSwap::from_pointee(InForce::new(plan, 0, space, HashMap::new())),
            gate: RecursiveRwLock::new(()),
            replacing: Mutex::new(()),
            names,
            hasher: BucketHasher::new(&config.secret),
            store,
            when_full: config.when_full,
            counters: Counters::default(),
            acts,
            fleet,
            witness: None,
        }
    }

    /// Sets an observer that is notified of all local usage.
    #[must_use]
    pub fn with_witness(mut self, witness: Arc<dyn Witness>) -> Self {
        self.witness = Some(witness);
        self
    }

    /// Returns a fingerprint of the secret. Limiters with equal fingerprints hash buckets
    /// identically. The value reveals nothing else about the secret.
    pub fn fingerprint(&self) -> u64 {
        self.hasher.fingerprint()
    }

    pub(crate) fn acts(&self) -> &Acts {
        &self.acts
    }

    pub(crate) fn fleet(&self) -> Option<&Fleet> {
        self.fleet.as_ref()
    }

    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    /// Sets the wall clock: at `now_ns`, Unix time is `unix_ns` nanoseconds.
    ///
    /// Only windows use the wall clock, and a window in progress keeps its end. Before the first
    /// call, the monotonic clock serves as the wall clock.
    pub fn set_wall(&self, now_ns: u64, unix_ns: u64) {
        self.store.set_wall(now_ns, unix_ns);
    }

    /// Returns the active plan, which may be replaced at any time.
    pub fn plan(&self) -> Arc<Plan> {
        Arc::clone(&self.current.load().plan)
    }

    /// Returns the generation of the active plan, which grows with each change.
    pub fn plan_number(&self) -> u64 {
        self.current.load().number
    }

    /// What is in force at this moment: a later plan may take its place at any time.
    pub(crate) fn in_force(&self) -> Guard<Arc<InForce>> {
        self.current.load()
    }

    /// What is in force, and stays so until this is dropped.
    pub(crate) fn steady(&self) -> Steady<'_> {
        // Calls of the sync side call each other: a writer that waits must not come between.
        let gate = self.gate.read();
        Steady { force: self.current.load(), _gate: gate }
    }

    /// Puts `force` in force, and brings every shard to it. Nobody else does so at the same time.
    pub(crate) fn put_in_force(
        &self,
        make: impl FnOnce(&InForce) -> Result<InForce, ReplaceError>,
        now_ns: u64,
    ) -> Result<(), ReplaceError> {
        let _replacing = self.replacing.lock();
        // With tens of thousands of limits this takes long, and the exchange with peers must go on meanwhile.
        let force = Arc::new(make(&self.current.load())?);
        let _gate = self.gate.write();
        self.current.store(Arc::clone(&force));
        self.store.for_each(now_ns, &force, |_, _| {});
        self.store.adopt_overflow(now_ns, &force);
        if let Some(fleet) = &self.fleet {
            fleet.forget_debts(force.removed());
            fleet.larger.forget(force.removed());
        }
        Ok(())
    }

    pub(crate) fn names(&self) -> &Names {
        &self.names
    }

    /// What a shard may hold where `plan` is in force.
    pub(crate) fn space_for(&self, plan: &Plan) -> Space {
        self.store.space_for(plan)
    }

    /// Decides `request` at `now_ns`, in nanoseconds of one monotonic clock. If the time goes
    /// backwards, the limiter assumes that none has passed.
    ///
    /// This never waits. A check that could be deferred is denied with
    /// [`Reason::Share`](crate::Reason::Share).
    ///
    /// # Errors
    /// Fails without changing anything if the request violates a bound.
    #[inline]
    pub fn decide(&self, now_ns: u64, request: &Request<'_>) -> Result<Decision<'_>, RequestError> {
        self.ask(now_ns, request, false, &mut None)
    }

    /// Like [`Limiter::decide`], but if `may_hold` is set, defers a check that only lacks the
    /// peers' acknowledgement of this node's demand.
    ///
    /// # Errors
    /// See [`Limiter::decide`].
    pub fn check(
        &self,
        now_ns: u64,
        request: &Request<'_>,
        may_hold: bool,
    ) -> Result<Answer<'_>, RequestError> {
        let mut held = None;
        let decision = self.ask(now_ns, request, may_hold, &mut held)?;
        Ok(held.map_or(Answer::Decided(decision), Answer::Held))
    }

    /// Decides `requests` in order, exactly as [`Limiter::decide`] would, and passes each result to
    /// `answer`.
    pub fn decide_batch<'l>(
        &'l self,
        now_ns: u64,
        requests: &[Request<'_>],
        mut answer: impl FnMut(Result<Decision<'l>, RequestError>),
    ) {
        requests.iter().for_each(|request| answer(self.decide(now_ns, request)));
    }

    /// Like [`Limiter::decide_batch`], for [`Limiter::check`]. Both callbacks get the request's
    /// index. If `answer` breaks, the remaining requests stay undecided.
    pub fn check_batch<'l>(
        &'l self,
        now_ns: u64,
        requests: &[Request<'_>],
        may_defer: impl Fn(usize) -> bool,
        mut answer: impl FnMut(usize, Result<Answer<'l>, RequestError>) -> ControlFlow<()>,
    ) {
        for (index, request) in requests.iter().enumerate() {
            if answer(index, self.check(now_ns, request, may_defer(index))).is_break() {
                return;
            }
        }
    }

    /// Returns when the next ban or key override expires. [`Limiter::sweep`] ends it from then on.
    pub fn next_expiry_ns(&self) -> Option<u64> {
        Some(self.acts.due_ns()).filter(|ns| *ns < u64::MAX)
    }

    fn ask(
        &self,
        now_ns: u64,
        request: &Request<'_>,
        may_hold: bool,
        held: &mut Option<Ticket>,
    ) -> Result<Decision<'_>, RequestError> {
        request.validate()?;
        let question = Question::of(request, may_hold);
        if let Some(terms) = request.terms {
            return self.ask_carried(now_ns, request, terms, &question, held);
        }
        loop {
            // A plan that takes the place of this one before the shards are locked is met there: then the
            // request is matched anew, so that one plan decides it as a whole.
            let force = self.in_force();
            if let Some(standing) = self.standing(now_ns, &force, request)
                && let Some(decision) = self.listed(now_ns, &question, standing)
            {
                return Ok(decision);
            }
            let matched = force.matched(request);
            if let [index] = matched.as_slice() {
                // Nearly every request meets one limit, and is spared the lists.
                let mut hit = self.hit(&force, *index, request);
                let hits = hit.as_mut_slice();
                if self.decide_hits(now_ns, &question, &force, hits, held) {
                    return Ok(self.decision(&question, &force, hits.iter()));
                }
                continue;
            }
            let hits = matched.iter().filter_map(|index| self.hit(&force, *index, request));
            let mut hits = hits.collect::<SmallVec<[_; 4]>>();
            if self.decide_hits(now_ns, &question, &force, &mut hits, held) {
                return Ok(self.decision(&question, &force, hits.iter()));
            }
        }
    }

    /// Decides a request that carries `terms`: the carried limit does, and no other.
    fn ask_carried(
        &self,
        now_ns: u64,
        request: &Request<'_>,
        terms: Terms,
        question: &Question,
        held: &mut Option<Ticket>,
    ) -> Result<Decision<'_>, RequestError> {
        loop {
            let force = self.in_force();
            let mut hit = self.carried_hit(&force, request, terms)?;
            if let Some(standing) = self.standing(now_ns, &force, request)
                && let Some(decision) = self.listed(now_ns, question, standing)
            {
                return Ok(decision);
            }
            let hits = std::slice::from_mut(&mut hit);
            if self.decide_hits(now_ns, question, &force, hits, held) {
                return Ok(self.decision(question, &force, hits.iter()));
            }
        }
    }

    /// Drops the idle entries among the next `buckets` buckets, resuming where the last call
    /// stopped. Also ends expired bans and key overrides. See [`Limiter::sweep_round`].
    pub fn sweep(&self, now_ns: u64, buckets: usize) {
        self.end_acts(now_ns);
        let expired = self.store.sweep(now_ns, buckets, &self.steady());
        self.counters.event(now_ns, Event::Expired, expired);
    }

    /// Returns the number of buckets in one full sweep. To finish a sweep every ten seconds, visit
    /// 1/500 of this number every 20 ms.
    pub fn sweep_round(&self) -> usize {
        self.store.sweep_round(&self.in_force())
    }

    /// Returns the store's occupancy. This visits every shard, so do not call it per request.
    pub fn usage(&self) -> Usage {
        let (entries, table_bytes) = self.store.usage();
        Usage { entries, entries_max: self.store.entries_max(&self.in_force()), table_bytes }
    }

    /// Returns the counters since startup for the active plan.
    pub fn counts(&self) -> Counts {
        self.counts_of(&self.in_force())
    }

    /// Returns the counters since startup for `plan`, which must be or have been active here.
    pub fn counts_of(&self, plan: &Plan) -> Counts {
        self.counters.read(plan.rules())
    }

    pub(crate) fn counters(&self) -> &Counters {
        &self.counters
    }

    /// What a new key gets when there is no room for it.
    pub(crate) fn when_full(&self) -> WhenFull {
        self.when_full
    }

    /// The identity of the bucket that `rule` counts `request` in.
    pub(crate) fn bucket_hash(
        &self,
        rule: &Rule,
        request: &Request<'_>,
    ) -> Result<u64, MissingAttribute> {
        self.hasher.hash(rule.id(), &rule.template, request).map(|(hash, _)| hash)
    }

    /// What stands for values that are too long to be taken whole.
    pub(crate) fn digester(&self) -> &Digester {
        self.hasher.digester()
    }

    /// The rule at `index` as it applies to `request`, not yet looked up; none where the request lacks
    /// an attribute of the key.
    pub(crate) fn hit<'p>(
        &self,
        plan: &'p Plan,
        index: RuleIndex,
        request: &Request<'_>,
    ) -> Option<Hit<'p>> {
        let rule = plan.rule_at(index);
        let slot = rule.slot;
        let state = match &rule.allowance {
            Allowance::Unlimited => State::Unlimited,
            Allowance::Deny | Allowance::Carried => State::Deny { capacity: 0 },
            Allowance::Counted(shared) => {
                match self.hasher.hash(rule.id(), &rule.template, request) {
                    Ok((hash, HasOpaqueAddress(has_opaque_address))) => {
                        self.counters.event(hash, Event::OpaqueAddress, has_opaque_address.into());
                        State::unseated(shared, hash)
                    }
                    Err(MissingAttribute) => {
                        self.counters.event(u64::from(slot), Event::Missing, 1);
                        match rule.missing {
                            Missing::Skip => return None,
                            Missing::Deny => State::Deny { capacity: shared.capacity() },
                        }
                    }
                }
            }
        };
        let cost = request.cost_in(&rule.unit);
        Some(Hit { slot, rule, cost, terms: None, state, denial: None, is_reserved: false })
    }

    /// Tests all of `hits` and spends in all or none; [`Limiter::decision`] puts the answer together. If the
    /// check is held instead, `held` says so; the answer is then what it would be if it were not. False: the
    /// limits are no longer those of `force`, and nothing was changed.
    #[inline]
    pub(crate) fn decide_hits(
        &self,
        now_ns: u64,
        question: &Question,
        force: &InForce,
        hits: &mut [Hit<'_>],
        held: &mut Option<Ticket>,
    ) -> bool {
        let hashes = hits.iter().filter_map(Hit::hash);
        let Some(mut locked) = self.store.lock(hashes, now_ns, force) else { return false };
        let is_unmatched = hits.iter().all(|hit| hit.rule.shadow);
        let mut refused = is_unmatched && force.unmatched() == Unmatched::Deny;
        for hit in hits.iter_mut() {
            self.seat(question, hit, &mut locked);
            self.test(question.op, hit, &locked);
            refused |= hit.refuses();
        }
        refused &= question.op == Op::Check;
        if self.fleet.is_some() && question.op == Op::Check {
            self.claim(question, hits, &mut locked);
            if refused {
                *held = self.hold(question, hits, &mut locked);
                if held.is_some() {
                    hits.iter_mut().for_each(|hit| hit.note_times(&locked));
                    return true;
                }
                self.count_share_denied(hits);
            }
        }
        let has_times = hits.iter().any(|hit| hit.rule.has_times);
        // What is charged afterwards has acted already, and what is given back never does.
        if has_times && matches!(question.op, Op::Check | Op::Peek) {
            hits.iter_mut().for_each(|hit| hit.note_queue(false));
        }
        for hit in hits.iter_mut() {
            if !refused {
                self.apply(question.op, hit, &mut locked);
            }
            self.tally(question, hit, refused);
        }
        if has_times {
            hits.iter_mut().for_each(|hit| hit.note_times(&locked));
        }
        let (evicted, at_ns) = (locked.evicted(), locked.now_ns());
        drop(locked);
        self.testify(question.op, refused, at_ns, hits);
        self.counters.event(now_ns, Event::Evicted, evicted);
        self.counters.event(now_ns, Event::Unmatched, u64::from(is_unmatched));
        true
    }

    /// Tells the witness, if there is one, what `op` did to the buckets of `hits` unless it was
    /// `refused`. No lock is held.
    #[inline]
    pub(crate) fn testify(&self, op: Op, refused: bool, at_ns: u64, hits: &[Hit<'_>]) {
        if let Some(witness) = &self.witness {
            tell(&**witness, op, refused, at_ns, hits);
        }
    }

    /// Tells the witness, if there is one, of `spend`. No lock is held.
    pub(crate) fn tell_witness(&self, spend: Spend) {
        if let Some(witness) = &self.witness {
            witness.handle_spend(spend);
        }
    }

    /// Counts `n` times `event`.
    pub(crate) fn event(&self, spread: u64, event: Event, n: u64) {
        self.counters.event(spread, event, n);
    }

    /// Counts a debit that was cut at the bound of the debt of `hit`.
    pub(crate) fn note_clipped(&self, hit: &Hit<'_>) {
        self.counters.event(hit.hash().unwrap_or(0), Event::DebitClipped, 1);
    }

    /// Counts a check that `hit` denied although units were left.
    pub(crate) fn note_share_denied(&self, hit: &Hit<'_>) {
        if let Some(tally) = &hit.rule.tally {
            tally.share_denied(hit.hash().unwrap_or(0));
        }
    }
}

/// The limits in force, which nobody replaces meanwhile.
pub(crate) struct Steady<'l> {
    force: Guard<Arc<InForce>>,
    _gate: RecursiveRwLockReadGuard<'l, ()>,
}

impl Deref for Steady<'_> {
    type Target = InForce;

    fn deref(&self) -> &InForce {
        &self.force
    }
}

/// Kept out of line: most nodes have no witness, and their checks should not pay for it.
#[cold]
fn tell(witness: &dyn Witness, op: Op, refused: bool, at_ns: u64, hits: &[Hit<'_>]) {
    for spend in hits.iter().filter(|_| !refused).filter_map(|hit| hit.spend(op, at_ns)) {
        witness.handle_spend(spend);
    }
}
