//! The short path and tallies change nothing that a caller, a peer or the storage can see.
//!
//! A limiter with a witness uses neither. Each seed thus plays the same history on two fleets, one
//! with witnesses and one without, and compares all that they say. Only the tallies that a partition holds
//! back change what the peers see, so `held.rs` compares those.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use limiter::internals::{
    Conditions, CountedEvent, Delta, Field, KEY_FIELD, LoadMode, Loss, Members, Readings,
    ResponsePart, SaveScope, SavedBucket, Sender, ShareConfig,
};
use limiter::{
    Answer, CustomerPlan, CustomerTable, Limit, Limiter, Lockout, Op, Operation, Overdraft, Plan,
    Quota, Request, Selector, StoreConfig, Ticket, Unmatched, WhenIsolated, WhenLate, Window,
};
use rng::Rng;

use crate::share::{ALL, INTERVAL, view};
use crate::support::{HOUR, MS, SECOND, START, bucket};
use crate::witness::Recorder;

/// From this seed on, plans have limits with `count`, and gateways forward requests.
const COUNT_SEEDS: u64 = 1_000_000;
const STEPS: usize = 2_000;
/// Several shards, so that the buckets of a check sometimes share one, and mostly do not.
const MEMORY_BYTES: u64 = 16 << 20;

#[test]
fn the_short_path_equals_the_full_stages() {
    (0..30).for_each(compare);
}

#[test]
fn the_short_path_equals_the_full_stages_under_limits_with_count() {
    (COUNT_SEEDS..COUNT_SEEDS + 30).for_each(compare);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn the_short_path_equals_the_full_stages_with_many_seeds() {
    (30..2_000).chain(COUNT_SEEDS + 30..COUNT_SEEDS + 2_000).for_each(compare);
}

fn compare(seed: u64) {
    let [mut full, mut short] = [true, false].map(|has_witness| Fleet::new(seed, has_witness));
    for step in 0..STEPS {
        assert_eq!(full.step(), short.step(), "seed {seed}, step {step}");
    }
}

struct Fleet {
    seed: u64,
    rng: Rng,
    now_ns: u64,
    /// 0 means a standalone node.
    members: u8,
    nodes: Vec<Node>,
    may_split: bool,
    is_split: bool,
}

struct Node {
    limiter: Limiter,
    /// It loads what `limiter` writes to its journal.
    restored: Limiter,
    unsent: VecDeque<Vec<Delta>>,
    unacknowledged: VecDeque<Vec<Delta>>,
    tickets: VecDeque<Ticket>,
}

impl Fleet {
    fn new(seed: u64, has_witness: bool) -> Self {
        let mut rng = Rng::new(seed);
        let members = rng.one_of(&[0, 1, 2, 3, 3, 5]);
        let store = StoreConfig::new(MEMORY_BYTES, [5; 16]);
        let node = |me: u8| {
            let view = view(members, me, (0..members).collect());
            let share = ShareConfig { sync_interval_ns: INTERVAL, view };
            let mut limiter = match members {
                0 => Limiter::new(plan(seed, 1), store),
                _ => Limiter::new_member(plan(seed, 1), store, share),
            };
            if has_witness {
                limiter = limiter.with_witness(Arc::new(Recorder::default()));
            }
            if members == 1 {
                limiter.replica().publish_alone(START, seed.is_multiple_of(2));
            }
            limiter.set_wall(START, START + u64::from(me) * 30 * MS);
            limiter.saver().track(START, SaveScope::Lasting, false);
            Node {
                limiter,
                restored: Limiter::new(plan(seed, 1), store),
                unsent: VecDeque::new(),
                unacknowledged: VecDeque::new(),
                tickets: VecDeque::new(),
            }
        };
        let nodes = (0..members.max(1)).map(node).collect();
        let may_split = members > 1 && !holds_back_tallies(&plan(seed, 1));
        Self { seed, rng, now_ns: START, members, nodes, may_split, is_split: false }
    }

    /// Does one thing on one node, and describes the result.
    fn step(&mut self) -> String {
        let pause_ns_max = if self.rng.chance(2_000) { 5 * SECOND } else { 4 * MS };
        self.now_ns += self.rng.below(pause_ns_max);
        // The journal rounds the ages in a log to milliseconds. Without tallies, an acknowledgement
        // saves an unchanged log once more, which must not round it differently.
        if self.seed >= COUNT_SEEDS {
            self.now_ns = self.now_ns.next_multiple_of(MS);
        }
        let at = self.rng.index(self.nodes.len());
        let result = match self.rng.below(1_000) {
            0..200 if self.members > 0 => self.replicate(at),
            200..215 => self.save(at),
            215..222 => self.disturb(at),
            222..600 if self.seed >= COUNT_SEEDS => self.forward(at),
            _ => self.request(at),
        };
        let limiter = &self.nodes[at].limiter;
        let advised = (self.members > 0).then(|| limiter.sync_state().flushes.take_advised());
        format!("{result} {} {advised:?}", limiter.flush_wanted())
    }

    fn request(&mut self, at: usize) -> String {
        let Self { rng, now_ns, .. } = self;
        let Node { limiter, tickets, .. } = &mut self.nodes[at];
        let keys = [(); 2].map(|()| {
            let keys = rng.one_of(&[1, 4, 200]);
            rng.below(keys).to_string()
        });
        let ip = rng.one_of(&["192.0.2.1", "192.0.2.2", "opaque"]);
        let requests = keys.each_ref().map(|key| {
            let cost =
                if rng.chance(100_000) { rng.one_of(&[0, 2, 7, 1 << 21, 1 << 31]) } else { 1 };
            let name: &[u8] = if rng.chance(50_000) { b"other" } else { b"ip" };
            let request = Request::check(b"", key.as_bytes()).with_attribute(name, ip.as_bytes());
            request.with_cost(cost).with_details(rng.chance(500_000))
        });
        let mut limits = Vec::new();
        let answer = match rng.below(40) {
            0 => {
                let op = rng.one_of(&[Op::Peek, Op::Debit, Op::Refund, Op::Reset]);
                return show(limiter.decide(*now_ns, &requests[0].clone().with_op(op)));
            }
            1..4 => return show(limiter.decide_together(*now_ns, &requests)),
            4..10 => {
                let mut decisions = Vec::new();
                limiter.decide_batch(*now_ns, &requests, |it| decisions.push(it));
                return show(decisions);
            }
            10..16 if let Some(ticket) = tickets.pop_front() => {
                limiter.retry(*now_ns, ticket, rng.chance(500_000))
            }
            16..28 => limiter.check_with_limits(*now_ns, &requests[0], false, &mut limits).unwrap(),
            _ => limiter.check(*now_ns, &requests[0], true).unwrap(),
        };
        let shown = show((&answer, limits));
        if let Answer::Held(ticket) = answer {
            tickets.push_back(ticket);
        }
        shown
    }

    /// Checks a forwarded request, and reports its response.
    fn forward(&mut self, at: usize) -> String {
        let Self { rng, now_ns, .. } = self;
        let limiter = &self.nodes[at].limiter;
        let keys = rng.one_of(&[1, 8, 200]);
        let mut key = Field::new(KEY_FIELD);
        key.add(rng.below(keys).to_string().into_bytes());
        let readings = Readings {
            costs: Request::check(b"", b"").with_cost(rng.chance(950_000).into()).costs,
            details: rng.chance(500_000),
            ..Readings::new(b"GET /".to_vec(), key)
        };
        let checked = limiter.check_readings(*now_ns, &readings, false).unwrap();
        let Answer::Decided(decision) = checked.answer else { unreachable!("it may not wait") };
        let quotas = limiter.read_quotas(*now_ns, checked.quotas, &decision);
        if decision.verdict.allowed && !checked.report.token.is_empty() {
            let status = rng.one_of(&[200, 200, 401]);
            let part = ResponsePart::Whole { bytes: 2 };
            limiter.report(*now_ns, &checked.report.token, status, part).unwrap();
        }
        show((decision, quotas, checked.report))
    }

    fn replicate(&mut self, at: usize) -> String {
        let now_ns = self.now_ns;
        let node = &mut self.nodes[at];
        let mut deltas = Vec::new();
        match self.rng.below(10) {
            0..2 => {
                _ = node.limiter.replica().collect_due(now_ns, !self.is_split, ALL, &mut deltas);
            }
            2 => node.limiter.replica().collect_early(now_ns, usize::MAX, &mut deltas),
            3..7 => return self.deliver(at),
            _ => {
                for batch in node.unacknowledged.drain(..) {
                    node.limiter.replica().acknowledged(now_ns, &batch);
                }
            }
        }
        node.send(deltas)
    }

    fn deliver(&mut self, from: usize) -> String {
        let index = u8::try_from(from).unwrap();
        let sender = Sender { index, is_calm: !self.is_split, adds_usage: true };
        let mut shown = String::new();
        while let Some(batch) = self.nodes[from].unsent.pop_front() {
            for (_, node) in self.nodes.iter_mut().enumerate().filter(|(to, _)| *to != from) {
                // A batch that a node misses makes the levels differ, so that they are corrected.
                if self.rng.chance(20_000) {
                    continue;
                }
                let mut forced = Vec::new();
                node.limiter.replica().receive(self.now_ns, &batch, sender, &mut forced);
                let mut deltas = Vec::new();
                node.limiter.replica().collect_forced(self.now_ns, &forced, &mut deltas);
                shown += &node.send(deltas);
            }
            self.nodes[from].unacknowledged.push_back(batch);
        }
        shown
    }

    /// Describes the counters and the usage, and what a restart would find in the journal.
    fn save(&self, at: usize) -> String {
        let Node { limiter, restored, .. } = &self.nodes[at];
        let now_ns = self.now_ns;
        let changes =
            saved(|out| limiter.saver().save_changes(now_ns, SaveScope::Lasting, ALL, out));
        restored.saver().load(now_ns, 0, &changes, LoadMode::Replace);
        let journal = saved(|out| restored.saver().save_lasting(now_ns, ALL, out));
        show((
            limiter.counts(),
            handed_over(limiter, now_ns),
            saved(|out| limiter.saver().save_lasting(now_ns, ALL, out)),
            journal,
        ))
    }

    fn disturb(&mut self, at: usize) -> String {
        let now_ns = self.now_ns;
        let Node { limiter, restored, .. } = &self.nodes[at];
        match self.rng.below(8) {
            0 => {
                let factor = self.rng.between(1, 4);
                return show(
                    [limiter, restored].map(|it| it.replace(now_ns, plan(self.seed, factor))),
                );
            }
            1 => {
                let request = Request::check(b"", b"1");
                let quota = Quota::Unlimited;
                let command =
                    Operation::Override { request, limit: "0", quota, for_ns: Some(SECOND) };
                return show(limiter.operate(now_ns, &command));
            }
            2 if self.members > 0 => {
                let is_stalled = self.rng.chance(300_000);
                limiter.sync_state().conditions.store(Conditions {
                    alive_until_ns: if is_stalled { now_ns } else { u64::MAX },
                    takes_advice: !self.may_split,
                    ..Conditions::default()
                });
            }
            4 => {
                let usage = handed_over(&self.nodes[0].limiter, now_ns);
                return show(limiter.saver().load(now_ns, 0, &usage, LoadMode::Published));
            }
            kind if self.may_split && (kind == 3 || self.is_split) => self.split_or_reunite(),
            _ => limiter.sweep(now_ns, limiter.sweep_round()),
        }
        String::new()
    }

    fn split_or_reunite(&mut self) {
        self.is_split = !self.is_split;
        for (me, node) in (0..).zip(&self.nodes) {
            let replica = node.limiter.replica();
            if self.is_split {
                let view = &view(self.members, me, Members::only(me));
                replica
                    .lose(self.now_ns, &Loss { view, age_ns_max: SECOND, fold: &[], unknown: &[] });
            } else {
                replica.regain(self.now_ns, &view(self.members, me, (0..self.members).collect()));
            }
            while node.limiter.is_regrouping() {
                replica.regroup(self.now_ns);
            }
        }
    }
}

impl Node {
    /// Queues a batch. Only the deltas of one bucket have an order.
    fn send(&mut self, mut deltas: Vec<Delta>) -> String {
        deltas.sort_by_key(|it| it.bucket);
        let shown = show(&deltas);
        self.unsent.extend((!deltas.is_empty()).then_some(deltas));
        shown
    }
}

/// One to four limits, whose quotas grow with `factor`. The first has a table of customers, and is
/// the only one at a factor of 4.
fn plan(seed: u64, factor: u64) -> Plan {
    let mut rng = Rng::new(seed).fork(1);
    let mut limits = Vec::new();
    let mut listed = None;
    for index in 0..rng.between(1, 4) {
        let kind = rng.below(4);
        let period_ns = rng.one_of(&[SECOND, HOUR]);
        let quota = |limit| match kind {
            0 => Quota::FixedWindow { limit, window: Window::Period(period_ns) },
            1 => Quota::SlidingWindow { limit, period_ns },
            _ => bucket(limit, limit, period_ns),
        };
        let largest = if period_ns == HOUR { 36_000_000_000 } else { 100_000_000 };
        let units = rng.one_of(&[10, 40, 200, 1_000, 100_000, largest]);
        listed.get_or_insert_with(|| quota(factor * 70));
        // A reload with an even factor leaves the limit's own quota alone.
        let own = quota(units * if factor.is_multiple_of(2) { 1 } else { factor });
        limits.push(
            Limit::new(index.to_string(), own)
                .with_key(if index == 0 { "{key}" } else { rng.one_of(&["{key}", "{ip}", "*"]) })
                .with_shadow(rng.chance(150_000)),
        );
    }
    if factor == 4 {
        limits.truncate(1);
    }
    let counting = counting_limits(seed);
    if !counting.is_empty() && seed.is_multiple_of(4) {
        // Other keys may then meet only limits with `count`.
        limits[0] = limits[0].clone().with_selector(Selector::default().with_keys(["0", "1"]));
    }
    let unmatched = rng.one_of(&[Unmatched::Allow, Unmatched::Deny]);
    for limit in limits.iter_mut().filter(|_| seed % 3 == 2) {
        let is_late = matches!(limit.quota(), Quota::TokenBucket { .. }) && rng.chance(500_000);
        let when_late = if is_late { WhenLate::Allow } else { WhenLate::Deny };
        // A reload changes the overdraft too.
        let units = rng.one_of(&[1, 8, 30]) * u32::try_from(factor).unwrap();
        *limit = limit.clone().with_overdraft(Overdraft::new(units).with_when_late(when_late));
    }
    for (limit, event, lockout) in counting {
        limits.push(lockout.into_iter().fold(limit.with_count(event), Limit::with_lockout));
    }
    let mut table = CustomerTable::builder(&limits[0]).unwrap();
    for (key, quota) in [("2", listed.unwrap()), ("5", Quota::Deny), ("6", Quota::Unlimited)] {
        let plan = table.add_plan(CustomerPlan::new(None, quota)).unwrap();
        table.add_row(key.as_bytes(), plan).unwrap();
    }
    let table = table.finish();
    Plan::compile(limits, unmatched).unwrap().with_customers("0", table).unwrap()
}

fn holds_back_tallies(plan: &Plan) -> bool {
    plan.limits().iter().zip(plan.rules()).any(|(limit, rule)| {
        matches!(*limit.quota(), Quota::TokenBucket { rate, .. } if rate.period_ns == SECOND)
            && rule.leeway().when_late == WhenLate::Allow
    })
}

fn counting_limits(seed: u64) -> Vec<(Limit, CountedEvent, Option<Lockout>)> {
    let mut rng = Rng::new(seed).fork(2);
    let mut limits = Vec::new();
    for index in (0..rng.between(1, 2)).filter(|_| seed >= COUNT_SEEDS) {
        let limit = rng.one_of(&[1, 3, 40]);
        let period_ns = rng.one_of(&[SECOND / 5, HOUR]);
        let quota = match rng.below(4) {
            0 => Quota::FixedWindow { limit, window: Window::Period(period_ns) },
            1 => Quota::SlidingLog { limit, period_ns },
            _ => bucket(limit, limit, period_ns),
        };
        let event = match rng.below(3) {
            0 => CountedEvent::Refusal { limit: "0".into() },
            kind => CountedEvent::Response {
                selector: Selector::default(),
                statuses: vec![401],
                by_bytes: kind == 1,
            },
        };
        let limit = Limit::new(format!("count-{index}"), quota)
            .with_unit("events")
            .with_shadow(rng.chance(150_000))
            .with_when_isolated(rng.one_of(&[WhenIsolated::Split, WhenIsolated::Deny]));
        // These blocks outlast the usage of the shorter period.
        let lockout = rng
            .chance(500_000)
            .then(|| Lockout::new([2, 9].map(Duration::from_secs).into()).unwrap());
        limits.push((limit, event, lockout));
    }
    limits
}

fn saved<T>(save: impl FnOnce(&mut Vec<SavedBucket>) -> T) -> Vec<SavedBucket> {
    let mut buckets = Vec::new();
    save(&mut buckets);
    buckets.sort_by_key(|it| it.hash);
    buckets
}

fn show(value: impl Debug) -> String {
    format!("{value:?}")
}

fn handed_over(limiter: &Limiter, now_ns: u64) -> Vec<SavedBucket> {
    limiter.saver().track(now_ns, SaveScope::All, true);
    let buckets = saved(|out| limiter.saver().save_changes(now_ns, SaveScope::All, ALL, out));
    limiter.saver().untrack(now_ns, SaveScope::All);
    buckets
}
