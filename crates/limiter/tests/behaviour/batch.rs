//! Every way to submit a check gives the same result: singly or in a batch, with or without
//! details, at once or after a deferral.

use std::ops::ControlFlow;
use std::sync::Arc;

use limiter::internals::{
    BATCH_MAX, BucketId, Counts, Delta, Lists, Sender, ShareConfig, ShareCounts, SpendKind,
    StorePart, Terms, View, ViewMember,
};
use limiter::{
    Answer, Decision, Limit, Limiter, Missing, Op, Operation, Plan, Quota, Rate, Request,
    RequestError, Selector, StoreConfig, Subject, Ticket, Unmatched, WhenFull, Window,
};
use proptest::collection::vec;
use proptest::option::weighted;
use proptest::prelude::*;
use proptest::sample::select;

use crate::support::{DAY, HOUR, MS, SECOND, START, at, bounded, bucket, check};
use crate::witness::Recorder;

proptest! {
    #[test]
    fn a_batch_equals_single_checks(setup in setups(), rounds in vec(rounds(), 1..6)) {
        compare(&setup, &rounds, in_a_batch)?;
    }

    /// A batch kept its first plan for requests without a bucket, and counted key faults twice.
    #[test]
    fn a_batch_follows_a_reload_from_its_callback(
        setup in setups(),
        rounds in vec(rounds_with_reload(), 1..4),
    ) {
        compare(&setup, &rounds, in_a_batch)?;
    }

    #[test]
    fn details_change_no_verdict_and_no_counter(
        setup in setups(),
        mut rounds in vec(prop_oneof![3 => rounds(), 1 => rounds_with_reload()], 1..6),
    ) {
        for request in rounds.iter_mut().flat_map(|round| &mut round.requests) {
            request.details = false;
        }
        compare(&setup, &rounds, with_details)?;
    }
}

/// The retry took a limit without a bucket for one that denies.
#[test]
fn a_deferred_check_passes_a_limit_that_an_operator_has_lifted() {
    let limiter = member_with_two_limits(None);
    let (request, quota) = (Request::check(b"", b"alice"), Quota::Unlimited);
    let lift = Operation::Override { request, limit: "b", quota, for_ns: None };
    limiter.operate(START, &lift).unwrap();
    assert_passes_after_deferral(&limiter);
}

/// The retry took a limit without a bucket for one that denies.
#[test]
fn a_deferred_check_passes_a_limit_that_a_full_store_leaves_uncounted() {
    let limiter = member_with_two_limits(Some(1));
    assert_passes_after_deferral(&limiter);
    assert!(limiter.counts().full > 0);
}

/// Each check overwrote the level that the one before it had written.
#[test]
fn checks_decided_together_all_count_in_their_overflow_bucket() {
    let limiter = bounded(vec![Limit::new("l", bucket(10, 1, HOUR))], 1, WhenFull::Overflow);
    assert!(check(&limiter, START, "resident").allowed);
    let both = [Request::check(b"", b"a").with_cost(2), Request::check(b"", b"b").with_cost(3)];
    assert!(limiter.decide_together(START, &both).unwrap().iter().all(|it| it.verdict.allowed));
    assert_eq!(check(&limiter, START, "c").remaining, Some(4));
}

fn member_with_two_limits(entries_max: Option<u64>) -> Limiter {
    let limits = ["a", "b"].map(|name| Limit::new(name, bucket(100, 1, HOUR))).to_vec();
    let plan = PlanSource { limits, unmatched: Unmatched::Allow, has_lists: false };
    NodeSetup { plan, members: 3, entries_max, when_full: WhenFull::Allow }.to_limiter()
}

fn assert_passes_after_deferral(limiter: &Limiter) {
    let answer = limiter.check(START, &Request::check(b"", b"alice").with_cost(80), true);
    let Ok(Answer::Held(ticket)) = answer else { panic!("not deferred: {answer:?}") };
    sync(limiter, START);
    let verdict = limiter.give_up(START, ticket).verdict;
    assert_eq!((verdict.allowed, verdict.remaining), (true, Some(20)));
}

#[derive(Clone, Debug)]
struct NodeSetup {
    plan: PlanSource,
    /// Zero means a standalone node.
    members: u8,
    entries_max: Option<u64>,
    when_full: WhenFull,
}

impl NodeSetup {
    fn to_limiter(&self) -> Limiter {
        let Self { members, entries_max, when_full, .. } = *self;
        let store = StoreConfig::new(1 << 22, [5; 16])
            .with_entries_max(entries_max)
            .with_when_full(when_full);
        if members == 0 {
            return Limiter::new(self.plan.to_plan(), store);
        }
        let reachable = (0..members).collect();
        let members = (0..members).map(|index| ViewMember { index, id: Some(index.into()) });
        let view = View { members: members.collect(), me: 0, reachable, isolated: false };
        let share = ShareConfig { sync_interval_ns: 200 * MS, view };
        Limiter::new_member(self.plan.to_plan(), store, share)
    }
}

#[derive(Clone, Debug)]
struct PlanSource {
    limits: Vec<Limit>,
    unmatched: Unmatched,
    has_lists: bool,
}

impl PlanSource {
    fn to_plan(&self) -> Plan {
        let plan = Plan::compile(self.limits.clone(), self.unmatched).unwrap().with_carried();
        let list = |key: &str| Vec::from_iter(self.has_lists.then(|| Subject::Key(key.into())));
        plan.with_lists(Lists { allow: list("c"), ban: list("d") }).unwrap()
    }
}

/// Requests that arrive at one time. Each index names the answer after which something happens.
#[derive(Clone, Debug)]
struct RequestRound {
    pause_ns: u64,
    requests: Vec<Request<'static>>,
    may_defer: Vec<bool>,
    command: Option<(usize, Operation<'static>)>,
    reload: Option<(usize, PlanSource)>,
    break_at: Option<usize>,
}

impl RequestRound {
    fn handle_answer(&self, limiter: &Limiter, now_ns: u64, index: usize) -> ControlFlow<()> {
        if let Some((_, command)) = self.command.as_ref().filter(|(at, _)| *at == index) {
            // Both limiters refuse an override that does not suit its limit.
            limiter.operate(now_ns, command).ok();
        }
        if let Some((_, plan)) = self.reload.as_ref().filter(|(at, _)| *at == index) {
            limiter.replace(now_ns, plan.to_plan()).unwrap();
        }
        if self.break_at == Some(index) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}

type RoundAnswers<'l> = Vec<Result<Answer<'l>, RequestError>>;
type SubmitRound = for<'l> fn(&'l Limiter, u64, &RequestRound) -> RoundAnswers<'l>;

fn singly<'l>(limiter: &'l Limiter, now_ns: u64, round: &RequestRound) -> RoundAnswers<'l> {
    let mut answers = Vec::new();
    for (index, request) in round.requests.iter().enumerate() {
        answers.push(match round.may_defer[index] {
            true => limiter.check(now_ns, request, true),
            false => limiter.decide(now_ns, request).map(Answer::Decided),
        });
        if round.handle_answer(limiter, now_ns, index).is_break() {
            break;
        }
    }
    answers
}

fn in_a_batch<'l>(limiter: &'l Limiter, now_ns: u64, round: &RequestRound) -> RoundAnswers<'l> {
    let mut answers = Vec::new();
    if round.break_at.is_none() && !round.may_defer.contains(&true) {
        limiter.decide_batch(now_ns, &round.requests, |decision| {
            assert!(round.handle_answer(limiter, now_ns, answers.len()).is_continue());
            answers.push(decision.map(Answer::Decided));
        });
        return answers;
    }
    let may_defer = |index: usize| round.may_defer[index];
    limiter.check_batch(now_ns, &round.requests, may_defer, |index, answer| {
        assert_eq!(index, answers.len());
        answers.push(answer);
        round.handle_answer(limiter, now_ns, index)
    });
    answers
}

/// Asks for details, and removes them from the answers.
fn with_details<'l>(limiter: &'l Limiter, now_ns: u64, round: &RequestRound) -> RoundAnswers<'l> {
    let mut round = round.clone();
    round.requests.iter_mut().for_each(|request| request.details = true);
    let mut answers = singly(limiter, now_ns, &round);
    for answer in &mut answers {
        if let Ok(Answer::Decided(decision)) = answer {
            decision.details.clear();
        }
    }
    answers
}

/// Everything that a caller, an operator or a peer can see.
#[derive(Debug, PartialEq)]
enum RoundEffect<'l> {
    Decided(Decision<'l>),
    Deferred(BucketId),
    Invalid(RequestError),
    Published { is_flush_wanted: bool, deltas: Vec<Delta> },
    Counted { counts: Counts, entries: u64 },
    Shared(ShareCounts),
    Witnessed(Vec<(SpendKind, u16, u64)>),
}

/// Gives `rounds` to two equal limiters: to one singly, and to the other through `submit`.
fn compare(
    setup: &NodeSetup,
    rounds: &[RequestRound],
    submit: SubmitRound,
) -> Result<(), TestCaseError> {
    // A witness may keep a check off the short path, so both cases run.
    for has_witness in [false, true] {
        let nodes = [singly, submit].map(|submit| {
            let (limiter, told) = (setup.to_limiter(), Arc::new(Recorder::default()));
            (if has_witness { limiter.with_witness(told.clone()) } else { limiter }, told, submit)
        });
        let mut now_ns = START;
        for round in rounds {
            now_ns += round.pause_ns;
            let [expected, actual] = nodes.each_ref().map(|(limiter, told, submit)| {
                let mut effects = settle(setup, limiter, now_ns, submit(limiter, now_ns, round));
                effects.push(RoundEffect::Witnessed(told.take()));
                effects
            });
            for (index, (expected, actual)) in expected.iter().zip(&actual).enumerate() {
                prop_assert_eq!(expected, actual, "effect {}", index);
            }
        }
    }
    Ok(())
}

/// Runs a sync round on a member, ends the deferred checks, and reads the counters.
fn settle<'l>(
    setup: &NodeSetup,
    limiter: &'l Limiter,
    now_ns: u64,
    answers: RoundAnswers<'l>,
) -> Vec<RoundEffect<'l>> {
    let (mut effects, mut tickets) = (Vec::new(), Vec::<Ticket>::new());
    for answer in answers {
        match answer {
            Ok(Answer::Decided(decision)) => effects.push(RoundEffect::Decided(decision)),
            Ok(Answer::Held(ticket)) => {
                effects.push(RoundEffect::Deferred(ticket.bucket()));
                tickets.push(ticket);
            }
            Err(error) => effects.push(RoundEffect::Invalid(error)),
        }
    }
    if setup.members > 0 {
        let (is_flush_wanted, deltas) = (limiter.flush_wanted(), sync(limiter, now_ns));
        for ticket in tickets {
            let decision = limiter.give_up(now_ns, ticket);
            effects.push(RoundEffect::Decided({
                let mut decision = decision;
                decision.details = Vec::new();
                decision
            }));
        }
        if setup.members > 1 {
            // A peer with the same traffic competes for the shares.
            let sender = Sender { index: 1, is_calm: false, adds_usage: true };
            limiter.replica().receive(now_ns, &deltas, sender, &mut Vec::new());
        }
        effects.push(RoundEffect::Published { is_flush_wanted, deltas });
        effects.push(RoundEffect::Shared(limiter.share_counts()));
    }
    let (counts, entries) = (limiter.counts(), limiter.usage().entries);
    effects.push(RoundEffect::Counted { counts, entries });
    effects
}

/// Publishes all deltas, and acknowledges them for the peers.
fn sync(limiter: &Limiter, now_ns: u64) -> Vec<Delta> {
    let (replica, mut deltas) = (limiter.replica(), Vec::new());
    replica.collect_due(now_ns, true, (StorePart::START, usize::MAX), &mut deltas);
    replica.acknowledged(now_ns, &deltas);
    deltas
}

fn setups() -> impl Strategy<Value = NodeSetup> {
    let when_full = select(&[WhenFull::Overflow, WhenFull::Allow, WhenFull::Deny]);
    (plans(), select(&[0, 0, 1, 3, 3]), weighted(0.4, 1..8_u64), when_full).prop_map(
        |(plan, members, entries_max, when_full)| NodeSetup {
            plan,
            members,
            entries_max,
            when_full,
        },
    )
}

fn plans() -> impl Strategy<Value = PlanSource> {
    let limits = prop_oneof![vec(limits(), 1), vec(limits(), 0..5)];
    let unmatched = select(&[Unmatched::Allow, Unmatched::Deny]);
    (limits, unmatched, rarely()).prop_map(|(mut limits, unmatched, has_lists)| {
        for (index, limit) in limits.iter_mut().enumerate() {
            *limit = limit.clone().with_name(format!("l{index}"));
        }
        PlanSource { limits, unmatched, has_lists }
    })
}

fn limits() -> impl Strategy<Value = Limit> {
    let missing = select(&[Missing::Skip, Missing::Deny]);
    (quotas(), missing, [rarely(); 4]).prop_map(
        |(quota, missing, [shadow, is_by_ip, has_endpoint, has_unit])| {
            Limit::new("l", quota)
                .with_selector(if has_endpoint { at("/a") } else { Selector::default() })
                .with_key(if is_by_ip { "{ip}" } else { "{key}" })
                .with_unit(if has_unit { "bytes" } else { "requests" })
                .with_missing(missing)
                .with_shadow(shadow)
        },
    )
}

fn quotas() -> impl Strategy<Value = Quota> {
    (0..12, 1..60_u64, select(&[SECOND, HOUR])).prop_map(|(kind, limit, period_ns)| {
        let rate = Rate { count: 7, period_ns };
        match kind {
            0 => Quota::Deny,
            1 => Quota::Unlimited,
            2 | 3 => Quota::LeakyBucket { rate, burst: limit, queue: kind == 2 },
            4 => Quota::FixedWindow { limit, window: Window::Period(period_ns) },
            5 => Quota::SlidingWindow { limit, period_ns },
            6 => Quota::SlidingLog { limit, period_ns },
            _ => Quota::TokenBucket { rate, burst: limit },
        }
    })
}

fn rounds() -> impl Strategy<Value = RequestRound> {
    let pause_ns = select(&[0, MS, 300 * MS, 10 * SECOND, 400 * DAY]);
    let calls = |len| vec((requests(), any::<bool>()), len);
    let calls =
        prop_oneof![calls(0..8), calls(BATCH_MAX - 1..BATCH_MAX + 2), calls(0..3 * BATCH_MAX)];
    let (command, break_at) = (weighted(0.3, (0..8_usize, commands())), weighted(0.3, 0..80_usize));
    (pause_ns, calls, rarely(), command, break_at).prop_map(
        |(pause_ns, calls, never_defers, command, break_at)| {
            let (requests, may_defer) =
                calls.into_iter().map(|(request, may)| (request, may && !never_defers)).unzip();
            RequestRound { pause_ns, requests, may_defer, command, reload: None, break_at }
        },
    )
}

fn rounds_with_reload() -> impl Strategy<Value = RequestRound> {
    (rounds(), (0..BATCH_MAX + 2, plans()))
        .prop_map(|(round, reload)| RequestRound { reload: Some(reload), ..round })
}

fn commands() -> impl Strategy<Value = Operation<'static>> {
    weighted(0.7, quotas()).prop_map(|quota| match quota {
        Some(quota) => {
            let request = Request::check(b"/a", b"a");
            Operation::Override { request, limit: "l0", quota, for_ns: None }
        }
        None => Operation::Ban { subject: Subject::Key(b"b".into()), for_ns: Some(SECOND) },
    })
}

/// An empty key and a burst of zero are invalid.
fn requests() -> impl Strategy<Value = Request<'static>> {
    let key = select(&["", "a", "a", "a", "a", "b", "b", "c", "d", "e", "f", "g"]);
    let op = weighted(0.2, select(&[Op::Peek, Op::Debit, Op::Refund, Op::Reset]));
    let cost = weighted(0.4, (select(&["", "", "bytes"]), select(&[0, 1, 2, 5, 30, u64::MAX])));
    let ip = weighted(0.6, select(&["192.0.2.1", "192.0.2.2", "opaque"]));
    (select(&["/a", "/b"]), key, op, cost, ip, weighted(0.1, 0..4_u64), rarely()).prop_map(
        |(endpoint, key, op, cost, ip, burst, details)| {
            let mut request = Request::check(endpoint.as_bytes(), key.as_bytes())
                .with_op(op.unwrap_or(Op::Check))
                .with_details(details);
            request.attributes = ip.iter().map(|ip| (&b"ip"[..], ip.as_bytes())).collect();
            request.costs = cost.iter().map(|(unit, cost)| (unit.as_bytes(), *cost)).collect();
            request.terms =
                burst.map(|burst| Terms { rate: Rate { count: 1, period_ns: SECOND }, burst });
            request
        },
    )
}

fn rarely() -> proptest::bool::Weighted {
    proptest::bool::weighted(0.2)
}
