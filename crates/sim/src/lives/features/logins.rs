//! A caller who tries passwords under a limit with a lockout. This module sends the attempts and
//! counts their usage, and `blocks.rs` judges the blocks.

use limiter::{Costs, Op, Operation, Reason, ReservationId, Settlement};

use super::blocks::BlockModel;
use super::file::FEW_TRIES;
use super::key::FeatureKey;
use crate::clock::{MS, SECOND};
use crate::lives::client::{LifeClient, Reply};
use crate::lives::drive::LifeDriver;
use crate::lives::oracle::AnswerId;

pub(super) const FAILED_STATUS: u16 = 401;
/// The time to live of a reservation that nobody will settle. The others outlast the life.
const ABANDONED_NS: u64 = SECOND;
const SETTLED_TTL_NS: u64 = 3_600 * SECOND;
/// In a whole cluster, a record reaches every node within a sync round and its transit.
const LAG_NS: u64 = 250 * MS;
/// A keeper has applied a settlement after this time, even if its link had yet to be dialled.
const APPLIED_NS: u64 = 3 * SECOND;
/// The first key of each limit knows its password, and makes at most this many typos. The second
/// one often fails, and the others always do.
const TYPOS_MAX: i64 = FEW_TRIES.units - 1;
/// `usage.md`: a bucket or log owes at most one quota. A window counts all.
const COUNTED_UNITS_MAX: i64 = 2 * FEW_TRIES.units;

/// How a limit learns of failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LoginKind {
    /// Every attempt is a check that spends a unit.
    Checks,
    /// An attempt reserves a unit, which a success releases.
    Reservations,
    /// A gateway reports the response, and the limit counts the failed ones.
    Responses,
    /// The limit counts the refusals of another.
    Refusals,
}

pub(super) struct LoginCaller {
    pub(super) key: FeatureKey,
    kind: LoginKind,
    blocks: BlockModel,
    typos: i64,
    /// The admitted attempts that the application has yet to answer.
    calls: Vec<Call>,
    settlements: Vec<SentSettlement>,
    /// The settlements that some node has surely applied.
    settled: Vec<AnswerId>,
    /// Whether a grant has perhaps returned reserved units since the last judgement, and was no reset.
    was_granted: bool,
    /// The caller sends nothing before this time.
    resumes_ns: u64,
}

struct Call {
    began_ns: u64,
    ends_ns: u64,
    succeeds: bool,
    end: CallEnd,
    /// The node that has admitted it, for as long as no other can have taken its reservation over.
    keeper: Option<usize>,
    /// Whether its key may have been reset since.
    may_be_reset: bool,
    /// When a node that surely knew of the call has reset its key.
    reset_ns: Option<u64>,
}

/// A commit or release that its keeper may have yet to apply.
struct SentSettlement {
    answer: AnswerId,
    returns_unit: bool,
    reserved_ns: u64,
    sent_ns: u64,
    /// The node that has accepted it.
    node: usize,
    /// As in [`Call`], and only for as long as nothing has kept `node` from telling it.
    keeper: Option<usize>,
    /// Whether several keepers may have applied it.
    has_rivals: bool,
}

enum CallEnd {
    Settle(ReservationId),
    Expire,
    Report { token: Vec<u8> },
}

impl LoginCaller {
    pub(super) fn new(key: FeatureKey, kind: LoginKind, client: &mut LifeClient<'_>) -> Self {
        if kind == LoginKind::Refusals {
            // This spends the one unit of the limit whose refusals count.
            client.decide(&key.check(1).with_op(Op::Debit));
        }
        Self {
            key,
            kind,
            blocks: BlockModel::default(),
            typos: 0,
            calls: Vec::new(),
            settlements: Vec::new(),
            settled: Vec::new(),
            was_granted: false,
            resumes_ns: 0,
        }
    }

    /// An operator resets most keys that the last judgement has found blocked.
    pub(super) fn begin_round(&mut self, driver: &mut LifeDriver) {
        if self.blocks.was_blocked && driver.rng.chance(700_000) {
            self.reset(&mut driver.any_client().expect("every node of a whole cluster serves"));
        }
    }

    /// Sends an attempt, a burst of them, or an operator's command.
    pub(super) fn act(&mut self, driver: &mut LifeDriver) {
        if driver.simulation.now_ns < self.resumes_ns {
            return;
        }
        let choice = driver.rng.below(60);
        let attempts = if choice < 45 { 1 } else { driver.rng.between(2, 8) };
        for _ in 0..attempts {
            let Some(mut client) = driver.any_client() else { continue };
            match choice {
                0 => self.reset(&mut client),
                1 => self.grant(&mut client, 2),
                _ => self.attempt(&mut client),
            }
        }
    }

    fn attempt(&mut self, client: &mut LifeClient<'_>) {
        let succeeds = self.draw_success(client.driver);
        let began_ns = client.now_ns();
        let ends_ns = began_ns + client.driver.rng.one_of(&[0, 40, 400, 1_600]) * MS;
        let keeper = Some(client.node).filter(|node| client.driver.is_awake(*node));
        let call = |ends_ns, end| Call {
            began_ns,
            ends_ns,
            succeeds,
            end,
            keeper,
            may_be_reset: false,
            reset_ns: None,
        };
        // These limits would count an attempt that succeeds, too.
        let is_peek = succeeds && matches!(self.kind, LoginKind::Checks | LoginKind::Refusals);
        let reply = match self.kind {
            _ if is_peek => client.decide(&self.key.peek(1)),
            LoginKind::Checks | LoginKind::Refusals => client.decide(&self.key.check(1)),
            LoginKind::Reservations if !succeeds && client.driver.rng.chance(200_000) => {
                let (reply, id) = client.reserve(self.key.check(1), ABANDONED_NS);
                self.calls.extend(id.map(|_| call(began_ns + ABANDONED_NS, CallEnd::Expire)));
                reply
            }
            LoginKind::Reservations => {
                let (reply, id) = client.reserve(self.key.check(1), SETTLED_TTL_NS);
                self.calls.extend(id.map(|id| call(ends_ns, CallEnd::Settle(id))));
                reply
            }
            LoginKind::Responses => {
                let (reply, token) = client.forward(&self.key.check(1));
                self.calls
                    .extend(reply.is_allowed().then(|| call(ends_ns, CallEnd::Report { token })));
                reply
            }
        };
        if !is_peek {
            self.count_attempt(client, reply);
        }
        if !is_peek && reply.reason == Reason::Limit {
            let returning = self.returning_at(client);
            self.blocks.handle_denial(&self.key, client, returning);
            // A caller who goes on would start any block that this denial has failed to start.
            self.resumes_ns = began_ns + client.driver.rng.one_of(&[0, 1, 4]) * SECOND;
        }
        self.blocks.judge_reply(&self.key, client, reply);
    }

    fn draw_success(&mut self, driver: &mut LifeDriver) -> bool {
        if self.key.index > 0 {
            return self.key.index == 1 && driver.rng.chance(400_000);
        }
        let is_typo = self.typos < TYPOS_MAX && driver.rng.chance(300_000);
        self.typos += i64::from(is_typo);
        !is_typo
    }

    /// Counts what an attempt has spent at once.
    fn count_attempt(&self, client: &mut LifeClient<'_>, reply: Reply) {
        match self.kind {
            LoginKind::Checks | LoginKind::Reservations if reply.is_allowed() => {
                self.spend(client);
            }
            LoginKind::Refusals if reply.is_allowed() && reply.overall == Reason::Limit => {
                let answer = self.spend(client);
                client.driver.tally.counted += 1;
                // `configuration.md`: denials "while a missing member has reduced the limit" do not count.
                if !client.driver.is_whole {
                    client.driver.oracle.doubt(answer);
                }
            }
            _ => {}
        }
    }

    fn spend(&self, client: &mut LifeClient<'_>) -> AnswerId {
        let answer = self.key.count(client, 1);
        if !self.key.entry(client.driver, client.node).is_window() {
            client.driver.oracle.bound(client.node, answer, COUNTED_UNITS_MAX);
        }
        answer
    }

    /// The reserved units that the client's node may still count, although they will come back.
    fn returning_at(&self, client: &LifeClient<'_>) -> i64 {
        let open =
            self.calls.iter().filter(|it| it.succeeds && matches!(it.end, CallEnd::Settle(_)));
        let oracle = &client.driver.oracle;
        let releases = self.settlements.iter().filter(|it| it.returns_unit);
        let on_their_way = releases
            .filter(|it| oracle.is_sure(it.answer) && !oracle.is_sure_at(client.node, it.answer));
        i64::try_from(open.count() + on_their_way.count()).expect("there are few")
    }

    fn grant(&mut self, client: &mut LifeClient<'_>, asked: u64) {
        let limit = self.key.limit_name();
        let request = self.key.check(1);
        let least = client.driver.oracle.least_at(client.node, self.key.account());
        let units =
            client.operate(&Operation::Grant { request, limit: Some(&limit), units: asked });
        self.blocks.handle_return(client.now_ns());
        if units == 0 {
            return;
        }
        let answer = self.key.count_grant(client, units, asked);
        self.was_granted |= units.unsigned_abs() == asked;
        if least <= units {
            self.race_reservations(client.driver);
        }
        // The node rounds a partly refilled unit up.
        let is_level = self.key.entry(client.driver, client.node).algorithm.is_bucket();
        if is_level && units == 1 && least <= 0 {
            client.driver.oracle.doubt(answer);
        }
    }

    /// Follows what may have been a reset. A release returns its unit only if it reaches the keeper first.
    fn race_reservations(&mut self, driver: &mut LifeDriver) {
        self.calls.iter_mut().for_each(|it| it.may_be_reset = true);
        let releases = self.settlements.iter().filter(|it| it.returns_unit);
        releases.for_each(|it| driver.oracle.doubt(it.answer));
    }

    /// The answer to a reset adds the units and the steps up, so a grant takes the units first.
    fn reset(&mut self, client: &mut LifeClient<'_>) {
        self.grant(client, 1_000);
        let limit = self.key.limit_name();
        let request = self.key.check(1);
        if client.try_operate(&Operation::Reset { request, limit: Some(&limit) }).is_none() {
            return;
        }
        self.blocks.handle_reset(&self.key, client);
        self.race_reservations(client.driver);
        let now_ns = client.now_ns();
        for call in self.calls.iter_mut().filter(|it| it.began_ns + LAG_NS <= now_ns) {
            call.reset_ns.get_or_insert(now_ns);
        }
    }

    /// Ends the calls that are due, and follows what faults do to the usage and the blocks.
    pub(super) fn follow(&mut self, driver: &mut LifeDriver) {
        for mut call in std::mem::take(&mut self.calls) {
            call.keeper = call.keeper.filter(|node| is_undisturbed(driver, *node, call.began_ns));
            let is_due = call.ends_ns <= driver.simulation.now_ns;
            match is_due.then(|| driver.any_client()).flatten() {
                Some(mut client) => self.end_call(&mut client, &call),
                None => self.calls.push(call),
            }
        }
        self.follow_rivals(driver);
        let now_ns = driver.simulation.now_ns;
        self.settlements.retain_mut(|sent| {
            let is_in_touch = |node| is_undisturbed(driver, node, sent.reserved_ns);
            sent.keeper = sent.keeper.filter(|node| is_in_touch(*node) && is_in_touch(sent.node));
            // `replication.md`: a crash between a record and its usage "can lose a refund".
            if sent.keeper.is_none() && driver.lost_ns >= sent.reserved_ns {
                driver.oracle.doubt(sent.answer);
                self.blocks.may_stay_pending = true;
                return false;
            }
            // From then on, it is as safe as any other answer of that node.
            let holder = sent.keeper.filter(|_| sent.sent_ns + APPLIED_NS <= now_ns);
            holder.into_iter().for_each(|node| driver.oracle.arrived(now_ns, node, sent.answer));
            let is_applied = holder.is_some() || driver.oracle.is_everywhere(sent.answer);
            self.settled.extend(is_applied.then_some(sent.answer));
            !is_applied
        });
        // If every copy of a settlement is lost, an older folder may bring its reservation back open.
        self.blocks.may_stay_pending |=
            self.settled.iter().any(|answer| !driver.oracle.is_sure(*answer));
        let is_reserved = self.kind == LoginKind::Reservations && !self.calls.is_empty();
        self.blocks.follow(&self.key, driver, is_reserved);
    }

    /// `accuracy.md`: the cluster undoes the settlement of a rival keeper. That leaves the key charged only
    /// if the surplus returns have met a full bucket.
    fn follow_rivals(&mut self, driver: &mut LifeDriver) {
        if !self.settlements.is_empty() && has_forgotten_a_keeper(driver) {
            self.settlements.iter_mut().for_each(|it| it.has_rivals = true);
        }
        let repeated = || self.settlements.iter().filter(|it| it.has_rivals && it.returns_unit);
        let surplus = repeated().count() * (driver.hosts.len() - 1);
        let surplus = i64::try_from(surplus).expect("there are few");
        if surplus > 0 && driver.oracle.least_anywhere(self.key.account()) < surplus {
            repeated().for_each(|it| driver.oracle.doubt(it.answer));
        }
    }

    fn end_call(&mut self, client: &mut LifeClient<'_>, call: &Call) {
        match &call.end {
            CallEnd::Expire => {}
            CallEnd::Report { token } if call.succeeds => client.report(token, 200),
            CallEnd::Report { token } => {
                client.report(token, FAILED_STATUS);
                client.driver.tally.counted += 1;
                self.spend(client);
            }
            CallEnd::Settle(id) => self.settle(client, *id, call),
        }
    }

    fn settle(&mut self, client: &mut LifeClient<'_>, id: ReservationId, call: &Call) {
        let how =
            if call.succeeds { Settlement::Release } else { Settlement::Commit(Costs::new()) };
        let outcome = client.settle(id, &how);
        let now_ns = client.now_ns();
        let driver = &mut *client.driver;
        driver.tally.settlements += 1;
        driver.narrate(client.node, || format!("{}: {how:?} is {outcome:?}", self.key));
        // Only a crash loses a reservation.
        if !outcome.is_accepted() && driver.lost_ns < call.began_ns {
            driver.violated(&format!("{}: a settlement is {outcome:?}", self.key));
        }
        // The keeper applies it, whichever node that is. After a reset that it knows, it returns nothing.
        let is_reset = driver.is_whole && call.reset_ns.is_some_and(|ns| ns + LAG_NS <= now_ns);
        let returns_unit = call.succeeds && !is_reset;
        let account = self.key.account();
        let answer = driver.oracle.announced(now_ns, account, -i64::from(returns_unit));
        let keeper = call.keeper.filter(|_| outcome.is_accepted());
        let oracle = &mut driver.oracle;
        let least = keeper
            .map_or_else(|| oracle.least_anywhere(account), |node| oracle.least_at(node, account));
        // The news of a reset may still be on its way, and a grant may have left nothing to return.
        if returns_unit && (call.may_be_reset || (self.was_granted && least < 0)) {
            oracle.doubt(answer);
        }
        self.settlements.push(SentSettlement {
            answer,
            returns_unit,
            reserved_ns: call.began_ns,
            sent_ns: now_ns,
            node: client.node,
            keeper,
            has_rivals: false,
        });
        if call.succeeds {
            self.blocks.handle_return(now_ns);
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.calls.is_empty()
    }

    pub(super) fn judge(&mut self, driver: &mut LifeDriver) {
        let replies = self.key.peek_everywhere(driver);
        self.was_granted = false;
        // A block hides the usage.
        if self.blocks.judge(&self.key, driver, &replies) {
            return;
        }
        let is_in_doubt = self.key.judge_account(driver, &replies);
        driver.tally.logins.count(is_in_doubt);
    }
}

/// Whether `node` is running, and no partition or pause has come between any nodes from `since_ns` on.
fn is_undisturbed(driver: &LifeDriver, node: usize, since_ns: u64) -> bool {
    driver.is_awake(node) && driver.split_until_ns < since_ns
}

/// Whether some node counts fewer members than are running.
fn has_forgotten_a_keeper(driver: &LifeDriver) -> bool {
    let awake: Vec<_> = (0..driver.hosts.len()).filter(|node| driver.is_awake(*node)).collect();
    let members = |node| driver.simulation.running(node).0.cluster.members_and_reached().0;
    awake.iter().any(|node| members(*node) < awake.len())
}
