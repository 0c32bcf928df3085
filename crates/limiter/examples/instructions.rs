//! The workloads whose instructions `scripts/instructions` counts under callgrind.
//!
//! With the name of a workload, the program runs it and prints its outcome as TOML. Without one, it
//! lists the names. The clock is virtual and the keys are seeded, so every run does the same work.
//! callgrind finds the `counted_*` functions by name, and counts nothing outside them.

#![expect(clippy::print_stdout, reason = "the script reads the output")]

use std::hint::black_box;
use std::net::Ipv4Addr;
use std::ops::ControlFlow;

use limiter::internals::{
    CountedEvent, Delta, Sender, ShareConfig, StorePart, View, ViewMember, member_id,
};
use limiter::{
    Answer, Calendar, CalendarSpan, Limit, Limiter, Op, Plan, Quota, Rate, Request, RequestError,
    Selector, StoreConfig, Ticket, Unmatched, Window,
};

const WORKLOADS: [(&str, Node, Limits); 12] = [
    ("member-three-limits", Node::Member, Limits::Three),
    ("member-three-tight", Node::Member, Limits::ThreeTight),
    ("member-ten-a-second", Node::Member, Limits::TenASecond),
    ("member-denied", Node::Member, Limits::Drained),
    ("member-login", Node::Member, Limits::Login),
    ("member-three-plans", Node::Member, Limits::ThreePlans),
    ("standalone-batches", Node::Standalone, Limits::One),
    ("standalone-plan", Node::Standalone, Limits::Plans),
    ("standalone-single", Node::StandaloneUnbatched, Limits::One),
    ("standalone-denied", Node::Standalone, Limits::Drained),
    ("ten-agents", Node::Standalone, Limits::Agents(10)),
    ("thousand-agents", Node::Standalone, Limits::Agents(1000)),
];

const SECOND_NS: u64 = 1_000_000_000;
const MINUTE_NS: u64 = 60 * SECOND_NS;
const KEYS: u32 = 100_000;
const BATCH_CHECKS: u64 = 64;
/// The rate is 50,000 checks a second. It decides how many checks share a delta.
const BATCH_INTERVAL_NS: u64 = BATCH_CHECKS * SECOND_NS / 50_000;
const SYNC_INTERVAL_NS: u64 = SECOND_NS / 5;
const BATCHES_PER_ROUND: u64 = SYNC_INTERVAL_NS / BATCH_INTERVAL_NS;
/// A cluster of three allows an early flush every 10 ms, unless a deferred check awaits it.
const BATCHES_PER_FLUSH: u64 = 8;
const BATCHES: u64 = 20 * BATCHES_PER_ROUND;
const CHECKS: u64 = BATCHES * BATCH_CHECKS;
/// The checks begin when the buckets that were drained at time 0 are no longer hot.
const START_NS: u64 = MINUTE_NS;
const DRAINED_BURST: u64 = 100;
const BROWSER: &[u8] = b"Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 \
                         (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36";
const PLANS: [&str; 3] = ["free", "pro", "business"];
const SENDER: Sender = Sender { index: 0, is_calm: true, adds_usage: true };

#[derive(Clone, Copy, PartialEq)]
enum Node {
    /// A member of three, whose peers get no checks and acknowledge at once.
    Member,
    Standalone,
    /// A standalone node that gets one call for each check.
    StandaloneUnbatched,
}

#[derive(Clone, Copy, PartialEq)]
enum Limits {
    /// A bucket per key that no key drains.
    One,
    /// That bucket, a bucket per address and a calendar month.
    Three,
    /// The same three, but the busiest keys exceed their `100/s`.
    ThreeTight,
    /// A bucket per key that is too small for a guaranteed share.
    TenASecond,
    /// A bucket per key that is empty throughout.
    Drained,
    /// The bucket of `One`, and a limit on failed logins, of which no caller has any.
    Login,
    /// The bucket of `One`, and a limit for this many patterns of user agents.
    Agents(usize),
    /// The bucket of `One`, with three plans. Each check names one, and has no other attribute.
    Plans,
    /// The limits of `Three`, of which the first and the last have those plans.
    ThreePlans,
}

#[derive(Default)]
struct Outcome {
    admitted: u64,
    deltas: usize,
    deferred: Vec<Ticket>,
}

fn main() -> Result<(), String> {
    let Some(name) = std::env::args().nth(1) else {
        WORKLOADS.iter().for_each(|(name, ..)| println!("{name}"));
        return Ok(());
    };
    let workload = WORKLOADS.into_iter().find(|it| it.0 == name);
    let (_, node, limits) = workload.ok_or(format!("there is no workload `{name}`"))?;
    let Outcome { admitted, deltas, .. } = run(node, limits);
    let expected = match limits {
        Limits::One
        | Limits::Login
        | Limits::Three
        | Limits::Agents(_)
        | Limits::Plans
        | Limits::ThreePlans => CHECKS..=CHECKS,
        Limits::ThreeTight | Limits::TenASecond => CHECKS / 10..=CHECKS * 9 / 10,
        Limits::Drained => 0..=0,
    };
    if !expected.contains(&admitted) {
        return Err(format!("`{name}` admitted {admitted} checks instead of {expected:?}"));
    }
    println!("checks = {CHECKS}\nadmitted = {admitted}\ndeltas = {deltas}");
    Ok(())
}

fn run(node: Node, limits: Limits) -> Outcome {
    let is_member = node == Node::Member;
    let limiter = start(limits, is_member.then_some(SENDER.index));
    let peer = is_member.then(|| start(limits, Some(1)));
    let callers: Vec<_> = (0..KEYS).map(Caller::new).collect();
    if limits == Limits::Drained {
        drain(&limiter, peer.as_ref(), &callers);
    }
    let mut seed = 1;
    let mut outcome = Outcome::default();
    let mut deltas = Vec::new();
    for batch in 1..=BATCHES {
        let now_ns = START_NS + batch * BATCH_INTERVAL_NS;
        let mut requests: Vec<_> =
            (0..BATCH_CHECKS).map(|_| callers[draw_zipf(&mut seed)].check_of(limits)).collect();
        if matches!(limits, Limits::Agents(_)) {
            requests.iter_mut().for_each(|it| it.attributes.push((b"agent", BROWSER)));
        }
        if node == Node::StandaloneUnbatched {
            counted_check_each(&limiter, now_ns, &requests, &mut outcome);
        } else {
            counted_check_batch(&limiter, now_ns, &requests, &mut outcome);
        }
        let Some(peer) = &peer else { continue };
        let is_round = batch % BATCHES_PER_ROUND == 0;
        let is_early = batch % BATCHES_PER_FLUSH == 0 && limiter.sync_state().flushes.has_early();
        if is_round || is_early || !outcome.deferred.is_empty() {
            counted_sync(&limiter, now_ns, is_round, &mut deltas);
            counted_peer(peer, now_ns, &deltas);
            counted_check_deferred(&limiter, now_ns, &mut outcome);
            outcome.deltas += deltas.len();
            deltas.clear();
        }
    }
    outcome
}

#[inline(never)]
fn counted_check_batch(limiter: &Limiter, now_ns: u64, batch: &[Request<'_>], out: &mut Outcome) {
    let record = |_, answer| {
        out.record(answer);
        ControlFlow::Continue(())
    };
    limiter.check_batch(now_ns, batch, |_| true, record);
}

#[inline(never)]
fn counted_check_each(limiter: &Limiter, now_ns: u64, batch: &[Request<'_>], out: &mut Outcome) {
    for request in batch {
        out.record(limiter.check(now_ns, request, true));
    }
}

#[inline(never)]
fn counted_check_deferred(limiter: &Limiter, now_ns: u64, out: &mut Outcome) {
    for ticket in out.deferred.drain(..) {
        out.admitted += u64::from(limiter.give_up(now_ns, ticket).verdict.allowed);
    }
}

#[inline(never)]
fn counted_sync(limiter: &Limiter, now_ns: u64, is_round: bool, deltas: &mut Vec<Delta>) {
    if is_round {
        limiter.replica().collect_due(now_ns, true, (StorePart::START, usize::MAX), deltas);
    } else {
        limiter.replica().collect_early(now_ns, usize::MAX, deltas);
    }
    limiter.replica().acknowledged(now_ns, deltas);
}

#[inline(never)]
fn counted_peer(peer: &Limiter, now_ns: u64, deltas: &[Delta]) {
    peer.replica().receive(now_ns, deltas, SENDER, &mut Vec::new());
}

impl Outcome {
    #[inline(always)]
    fn record(&mut self, answer: Result<Answer<'_>, RequestError>) {
        match answer {
            // A listener reads the whole decision, so the compiler must not drop parts of it.
            Ok(Answer::Decided(ref it)) => {
                self.admitted += u64::from(black_box(it).verdict.allowed);
            }
            Ok(Answer::Held(ticket)) => self.deferred.push(ticket),
            Err(error) => panic!("a request is invalid: {error}"),
        }
    }
}

/// Creates the member with the index `me`, or else a standalone limiter.
fn start(limits: Limits, me: Option<u8>) -> Limiter {
    let plan = Plan::compile(limits.to_vec(), Unmatched::Deny).expect("the limits are valid");
    let store = StoreConfig::new(1 << 30, [5; 16]);
    let limiter = match me {
        None => Limiter::new(plan, store),
        Some(me) => {
            let member = |(index, name)| ViewMember { index, id: Some(member_id(name)) };
            let members = (0..).zip(["a", "b", "c"]).map(member).collect();
            let view = View { members, me, reachable: (0..3).collect(), isolated: false };
            let share = ShareConfig { sync_interval_ns: SYNC_INTERVAL_NS, view };
            Limiter::new_member(plan, store, share)
        }
    };
    limiter.enable_denials(0);
    limiter.set_wall(0, 1_790_000_000 * SECOND_NS);
    limiter
}

impl Limits {
    fn to_vec(self) -> Vec<Limit> {
        let bucket = |name, count, period_ns| {
            Limit::new(name, Quota::TokenBucket { rate: Rate { count, period_ns }, burst: count })
        };
        let three = |count, period_ns| {
            let month = Calendar::new(CalendarSpan::Month, "UTC").expect("UTC is a time zone");
            let window = Window::Calendar(month);
            vec![
                bucket("per-key", count, period_ns),
                bucket("per-address", 2 * count, period_ns).with_key("{ip}"),
                Limit::new("monthly", Quota::FixedWindow { limit: 1_000_000_000, window }),
            ]
        };
        let with_plans = |limit: Limit| match limit.key() {
            "{key}" => {
                let plans = PLANS.map(|name| (name, limit.quota().clone()));
                limit.with_named_plans("plan", plans)
            }
            _ => limit,
        };
        match self {
            Self::Plans => Self::One.to_vec().into_iter().map(with_plans).collect(),
            Self::ThreePlans => Self::Three.to_vec().into_iter().map(with_plans).collect(),
            Self::One => vec![bucket("per-key", 1_000_000, MINUTE_NS)],
            Self::Login => vec![
                bucket("per-key", 1_000_000, MINUTE_NS),
                bucket("failures", 5, MINUTE_NS).with_unit("events").with_count(
                    CountedEvent::Response {
                        selector: Selector::default(),
                        statuses: vec![401],
                        by_bytes: false,
                    },
                ),
            ],
            Self::Three => three(1_000_000, MINUTE_NS),
            Self::ThreeTight => three(100, SECOND_NS),
            Self::TenASecond => vec![bucket("per-key", 10, SECOND_NS)],
            Self::Drained => vec![bucket("per-key", DRAINED_BURST, 24 * 60 * MINUTE_NS)],
            Self::Agents(count) => vec![
                bucket("per-key", 1_000_000, MINUTE_NS),
                bucket("crawlers", 1, MINUTE_NS).with_selector(crawlers(count)),
            ],
        }
    }
}

/// Patterns of each shape. They share words with [`BROWSER`], as those of real lists do.
fn crawlers(count: usize) -> Selector {
    let shapes =
        ["*Apple#bot*", "*#spider*", "Chrome-#/*", "Mozilla/5.0*crawler#*", "*Gecko*#.example)"];
    let patterns = (0..count).map(|at| shapes[at % shapes.len()].replace('#', &at.to_string()));
    Selector::default().with_match("agent", patterns)
}

/// Empties the bucket of every caller, and tells the peer.
fn drain(limiter: &Limiter, peer: Option<&Limiter>, callers: &[Caller]) {
    for caller in callers {
        let debit = caller.check().with_op(Op::Debit).with_cost(DRAINED_BURST);
        limiter.decide(0, &debit).expect("the request is valid");
    }
    if let Some(peer) = peer {
        let mut deltas = Vec::new();
        limiter.replica().collect_due(0, true, (StorePart::START, usize::MAX), &mut deltas);
        peer.replica().receive(0, &deltas, SENDER, &mut Vec::new());
        limiter.replica().acknowledged(0, &deltas);
        limiter.sweep(START_NS, limiter.sweep_round());
        peer.sweep(START_NS, peer.sweep_round());
    }
}

struct Caller {
    key: String,
    address: String,
    plan: &'static str,
}

impl Caller {
    fn new(number: u32) -> Self {
        let address = Ipv4Addr::from_bits((10 << 24) | number).to_string();
        let plan = PLANS[number as usize % PLANS.len()];
        Self { key: format!("customer-{number:011}"), address, plan }
    }

    fn check_of(&self, limits: Limits) -> Request<'_> {
        let check = match limits {
            Limits::Plans => Request::check(b"GET /items", self.key.as_bytes()),
            Limits::ThreePlans => self.check(),
            _ => return self.check(),
        };
        check.with_attribute(b"plan", self.plan.as_bytes())
    }

    fn check(&self) -> Request<'_> {
        Request::check(b"GET /items", self.key.as_bytes())
            .with_attribute(b"ip", self.address.as_bytes())
    }
}

/// Draws n below [`KEYS`] with a weight of about 1/n. The generator is that of Knuth's MMIX.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::float_arithmetic,
    reason = "the power lies between 1 and the number of keys, and only chooses a key"
)]
fn draw_zipf(seed: &mut u64) -> usize {
    *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    let fraction = (*seed >> 32) as f64 / (1_u64 << 32) as f64;
    f64::from(KEYS).powf(fraction) as usize
}
