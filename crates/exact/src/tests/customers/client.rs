//! The clients of the customers' seeds, and what they note of each call.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use limiter::internals::{DEFAULT_UNIT, PendingReply, ReserveAnswer};
use limiter::{
    Answer, Costs, Decision, Op, Reason, Request, ReservationId, ReserveOptions, Settlement,
};
use parking_lot::Mutex;
use rng::Rng;
use tokio::time::timeout;

use super::file::{Key, Service, UNJUDGED};
use crate::Host;
use crate::tests::fleet::sleep_ms;
use crate::tests::host::{Process, World};
use crate::tests::peers::Standing;

pub(super) const TTL_MS: u64 = 1_000;
/// The longest `max_wait` of a check.
pub(super) const WAIT_MS_MAX: u64 = 1_000;

/// What one client has seen and done. The times are true times.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) machine: usize,
    pub(super) from_ns: u64,
    pub(super) to_ns: u64,
    pub(super) question: Question,
    /// Whether the client lets the node wait for the leader.
    pub(super) may_wait: bool,
    /// `None` means that the client has hung up, or that the process has died.
    pub(super) reply: Option<Reply>,
    pub(super) sequel: Option<Sequel>,
}

impl Call {
    /// Whether the leader may have granted units that the client has not got.
    pub(super) fn may_be_withdrawn(&self) -> bool {
        matches!(self.question, Question::Check { .. } | Question::Reserve { .. })
            && self.reply.is_none_or(|reply| reply.is_unanswered)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Question {
    Check { cost: u64 },
    Reserve { estimate: u64, least: u64 },
    Debit { units: u64 },
    Peek,
}

/// The verdict of the key's service.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reply {
    pub(super) reason: Reason,
    pub(super) capacity: Option<u64>,
    pub(super) remaining: u64,
    pub(super) reset_after_ns: u64,
    pub(super) retry_after_ns: u64,
    /// The units that the request has spent.
    pub(super) granted: u64,
    /// The node has counted the request as one that the leader has not answered.
    pub(super) is_unanswered: bool,
}

/// What follows a grant.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sequel {
    /// The client has refunded all units.
    Refund { machine: usize, at_ns: u64 },
    /// A node has accepted the real `cost` of a reservation, which is 0 for a release.
    Settlement { machine: usize, at_ns: u64, cost: u64 },
}

pub(super) struct Client {
    pub(super) world: Arc<Mutex<World>>,
    pub(super) rng: Rng,
    pub(super) key: Key,
}

impl Client {
    /// Sends a random request to a random node. `None` means that this node does not serve.
    pub(super) async fn call(mut self) -> Option<Call> {
        let process = self.any_process().await?;
        let question = self.draw_question();
        let is_hasty = self.rng.chance(300_000);
        let wait_ms = if is_hasty { self.rng.one_of(&[0, 2, 5, 30, 200]) } else { WAIT_MS_MAX };
        let hangs_up = self.rng.chance(50_000);
        let (mut call, id) = self.ask(&process, question, wait_ms, hangs_up).await;
        let Some(Reply { granted: granted @ 1.., .. }) = call.reply else { return Some(call) };
        let pause_ms = self.rng.one_of(&[0, 10, 100, 400, TTL_MS + 100]);
        sleep_ms(pause_ms).await;
        call.sequel = match id {
            Some(id) if self.rng.chance(900_000) => self.settle(&process, id, granted).await,
            None if self.rng.chance(150_000) => self.refund(granted).await,
            _ => None,
        };
        Some(call)
    }

    /// Sends a check that the model does not judge.
    pub(super) async fn stray(mut self) {
        let Some(process) = self.any_process().await else { return };
        let request = Request::check(self.rng.one_of(&UNJUDGED).as_bytes(), b"stray");
        let wait_ms = self.rng.one_of(&[0, WAIT_MS_MAX]);
        let asking =
            Asking { process: &process, key: self.key, wait_ms, hangs_up: false, id: None };
        asking.check(&request, 1).await;
    }

    pub(super) async fn peek(self, machine: usize) -> Option<Call> {
        let process = self.process(machine).await?;
        Some(self.ask(&process, Question::Peek, WAIT_MS_MAX, false).await.0)
    }

    fn draw_question(&mut self) -> Question {
        let cost = self.rng.one_of(&[1, 1, 2, 3]);
        let is_login = self.key.service() == Service::Login;
        match self.rng.below(10) {
            0 => Question::Peek,
            _ if self.key.reserves_logins() => Question::Reserve { estimate: cost, least: cost },
            _ if is_login => Question::Check { cost },
            1 => Question::Debit { units: cost },
            2 | 3 => Question::Reserve { estimate: cost, least: cost },
            4 => Question::Reserve { estimate: 3 * cost, least: 1 },
            _ => Question::Check { cost },
        }
    }

    async fn any_process(&mut self) -> Option<Arc<Process>> {
        let machine = self.rng.index(self.world.lock().machines.len());
        self.process(machine).await
    }

    /// The process on `machine` once it is not paused, if it serves clients.
    async fn process(&self, machine: usize) -> Option<Arc<Process>> {
        let process = self.world.lock().machines[machine].process.upgrade()?;
        let lives = process.runs().await;
        (lives && self.world.lock().machines[machine].standing != Standing::Starting)
            .then_some(process)
    }

    async fn ask(
        &self,
        process: &Process,
        question: Question,
        wait_ms: u64,
        hangs_up: bool,
    ) -> (Call, Option<ReservationId>) {
        let from_ns = self.world.lock().now_ns();
        let key = self.key.0.to_string();
        let request = Request::check(self.key.service().name().as_bytes(), key.as_bytes());
        let request = request.with_details(true);
        let mut asking = Asking { process, key: self.key, wait_ms, hangs_up, id: None };
        let reply = match question {
            Question::Check { cost } => asking.check(&request.with_cost(cost), cost).await,
            Question::Peek => asking.check(&request.with_op(Op::Peek), 0).await,
            Question::Debit { units } => {
                asking.check(&request.with_op(Op::Debit).with_cost(units), 0).await
            }
            Question::Reserve { estimate, least } => {
                asking.reserve(request.with_cost(estimate), least).await
            }
        };
        let to_ns = self.world.lock().now_ns();
        let machine = process.machine;
        (
            Call { machine, from_ns, to_ns, question, may_wait: wait_ms > 0, reply, sequel: None },
            asking.id,
        )
    }

    async fn refund(&mut self, units: u64) -> Option<Sequel> {
        let process = self.any_process().await?;
        let key = self.key.0.to_string();
        let request = Request::check(self.key.service().name().as_bytes(), key.as_bytes());
        let request = request.with_op(Op::Refund).with_cost(units);
        let decision = process.limiter.decide(process.now_ns(), &request);
        process.record_decision(&decision.expect("a valid request"));
        Some(Sequel::Refund { machine: process.machine, at_ns: self.world.lock().now_ns() })
    }

    /// Commits or releases a reservation, at its `keeper` or at any node.
    async fn settle(
        &mut self,
        keeper: &Process,
        id: ReservationId,
        granted: u64,
    ) -> Option<Sequel> {
        let process = match self.rng.chance(500_000) {
            true => self.process(keeper.machine).await?,
            false => self.any_process().await?,
        };
        let cost = match self.key.service() {
            Service::Login => self.rng.one_of(&[0, granted, granted]),
            _ => self.rng.one_of(&[0, granted - 1, granted, granted + 2]),
        };
        let settlement =
            if cost == 0 { Settlement::Release } else { Settlement::Commit(costs(cost)) };
        let settled = process.limiter.settle_reservation(process.now_ns(), id, &settlement);
        let settled = settled.expect("a valid settlement");
        process.record(|events, at_ns, node| events.add_answer(at_ns, node, "settles", &settled));
        let at_ns = self.world.lock().now_ns();
        let sequel = Sequel::Settlement { machine: process.machine, at_ns, cost };
        settled.outcome.is_accepted().then_some(sequel)
    }
}

/// One request at one process.
struct Asking<'p> {
    process: &'p Process,
    key: Key,
    wait_ms: u64,
    /// The client leaves at the end of the wait, without the answer.
    hangs_up: bool,
    /// The granted reservation.
    id: Option<ReservationId>,
}

impl Asking<'_> {
    /// `cost` is what `request` spends if it passes.
    async fn check(&self, request: &Request<'_>, cost: u64) -> Option<Reply> {
        let limiter = &self.process.limiter;
        let answer = limiter.check(self.process.now_ns(), request, self.wait_ms > 0);
        let ticket = match answer.expect("a valid request") {
            Answer::Decided(decision) => return Some(self.read(&decision, cost, false)),
            Answer::Held(ticket) => ticket,
        };
        self.wait(ticket.leader_reply()).await?;
        if self.hangs_up {
            limiter.abandon(self.process.now_ns(), ticket);
            return None;
        }
        let unanswered = self.unanswered();
        let decision = limiter.give_up(self.process.now_ns(), ticket);
        Some(self.read(&decision, cost, self.unanswered() > unanswered))
    }

    async fn reserve(&mut self, request: Request<'_>, least: u64) -> Option<Reply> {
        let process = self.process;
        let limiter = &process.limiter;
        let ttl = Some(Duration::from_millis(TTL_MS));
        let options = ReserveOptions::default().with_ttl(ttl).with_min_costs(costs(least));
        let answer =
            limiter.check_reserve(process.now_ns(), &[request], &options, self.wait_ms > 0);
        let mut answer = answer.expect("a valid request");
        let mut is_unanswered = false;
        if let ReserveAnswer::Deferred(ticket) = answer {
            self.wait(ticket.leader_reply()).await?;
            if self.hangs_up {
                limiter.abandon_reserve(process.now_ns(), ticket);
                return None;
            }
            let unanswered = self.unanswered();
            answer = limiter.retry_reserve(process.now_ns(), ticket, true);
            is_unanswered = self.unanswered() > unanswered;
        }
        let ReserveAnswer::Decided(reserved) = answer else { panic!("the last retry decides") };
        let reservation = &reserved.reservation;
        process.record(|events, at_ns, node| events.add_answer(at_ns, node, "grants", reservation));
        self.id = reservation.as_ref().map(|reservation| reservation.id);
        let granted = reservation.as_ref().map_or(0, |reservation| reservation.granted[0]);
        Some(self.read(&reserved.decision, granted, is_unanswered))
    }

    /// Waits for the leader, if the request does. `None` means that the process has died.
    async fn wait(&self, reply: Option<&PendingReply>) -> Option<()> {
        if let Some(reply) = reply {
            let wait = Duration::from_millis(self.wait_ms);
            let _ = timeout(wait, poll_fn(|task| reply.poll_end(task))).await;
        }
        self.process.runs().await.then_some(())
    }

    fn unanswered(&self) -> u64 {
        self.process.limiter.uplink().counts().unanswered
    }

    fn read(&self, decision: &Decision<'_>, cost: u64, is_unanswered: bool) -> Reply {
        self.process.record_decision(decision);
        let name = self.key.service().name();
        let own = decision.details.iter().find(|verdict| verdict.limit_name == name);
        // The service's own verdict says nothing if another limit has kept it from asking the leader.
        let own = own.filter(|own| own.allowed == decision.verdict.allowed);
        let verdict = own.unwrap_or(&decision.verdict);
        Reply {
            reason: verdict.reason,
            capacity: own.and_then(|own| own.limit),
            remaining: verdict.remaining.unwrap_or(0),
            reset_after_ns: verdict.reset_after.to_ns(),
            retry_after_ns: verdict.retry_after.to_ns(),
            granted: if verdict.allowed { cost } else { 0 },
            is_unanswered,
        }
    }
}

fn costs(units: u64) -> Costs<'static> {
    Costs::from_iter([(DEFAULT_UNIT.as_bytes(), units)])
}
