//! Lockouts on one node: against a model, and beside reservations, shadows and full memory.

use std::time::Duration;

use limiter::internals::{LoadMode, StorePart};
use limiter::{
    Limit, Limiter, Lockout, Op, Plan, Quota, Reason, Request, ReserveOptions, Settlement,
    StoreConfig, Unmatched, Wait, WhenFull,
};
use rng::Rng;

use crate::algorithms::each;
use crate::exact::{Leader, UNIX_NS, member_with};
use crate::support::{DAY, HOUR, SECOND, START, bucket, check, passes, per_key, submit};

const STEPS_NS: [u64; 3] = [60 * SECOND, 900 * SECOND, HOUR];
const QUIET_NS: u64 = 2 * HOUR;

pub(crate) fn plan(limit: Limit) -> Plan {
    let lockout = Lockout::new(STEPS_NS.map(Duration::from_nanos).into()).unwrap();
    let lockout = lockout.with_forget_after(Duration::from_nanos(QUIET_NS)).unwrap();
    Plan::compile(vec![limit.with_lockout(lockout)], Unmatched::Allow).unwrap()
}

pub(crate) fn start(plan: Plan, when_full: WhenFull) -> Limiter {
    let limiter = Limiter::new(plan, StoreConfig::new(1 << 20, [7; 16]).with_when_full(when_full));
    limiter.set_wall(0, UNIX_NS);
    limiter
}

pub(crate) fn blocks(limiter: &Limiter) -> u64 {
    limiter.plan().blocks_started().map(|(_, blocks)| blocks).sum()
}

/// What a key has asked of the current window of a sliding window.
#[derive(Default)]
struct WindowModel {
    number: u64,
    admitted: u64,
    /// The denied units for which none have passed since.
    denied: u64,
}

impl WindowModel {
    /// Counts a check that `quota` has told to `wait`, and returns whether it is a certain excess.
    fn is_excess(&mut self, quota: &Quota, now_ns: u64, cost: u64, wait: Wait) -> bool {
        let is_denied = wait != Wait::ZERO && wait != Wait::NEVER;
        let Quota::SlidingWindow { limit, period_ns } = *quota else { return is_denied };
        if self.number != now_ns / period_ns {
            *self = Self { number: now_ns / period_ns, ..Self::default() };
        }
        if wait == Wait::ZERO {
            self.admitted += cost;
            self.denied = self.denied.saturating_sub(cost);
        } else if is_denied {
            self.denied += cost;
        }
        is_denied && self.admitted + self.denied > limit
    }
}

/// The model is the same limit without a lockout, a step, and the end of its block.
fn play(seed: u64, quota: &Quota, is_exact: bool) -> usize {
    let plan = || plan(Limit::new("l", quota.clone()).with_exact(is_exact));
    let start = || match is_exact {
        true => member_with(plan()),
        false => start(plan(), WhenFull::Deny),
    };
    let plain = per_key(quota.clone());
    plain.set_wall(0, UNIX_NS);
    let mut limiter = start();
    let mut leader = Leader::default();
    let mut rng = Rng::new(seed);
    let [mut now_ns, mut ends_ns] = [START, 0];
    let [mut step, mut highest] = [0; 2];
    let mut window = WindowModel::default();
    for turn in 0..200 {
        let jumps = [ends_ns.saturating_sub(SECOND), ends_ns, ends_ns, ends_ns + QUIET_NS];
        let jump_ns = jumps.get(rng.index(24)).copied().unwrap_or(0);
        now_ns = jump_ns.max(now_ns + rng.below(20) * SECOND);
        if rng.below(20) == 0 {
            let mut saved = Vec::new();
            limiter.saver().save_lasting(now_ns, (StorePart::START, usize::MAX), &mut saved);
            limiter = start();
            window.denied = 0;
            limiter.saver().load(now_ns, 0, &saved, LoadMode::Replace);
        }
        let op = [Op::Reset, Op::Peek, Op::Peek].get(rng.index(40)).copied().unwrap_or(Op::Check);
        if op == Op::Reset || now_ns >= ends_ns + QUIET_NS {
            (step, ends_ns) = (0, 0);
        }
        if op == Op::Reset {
            window = WindowModel::default();
        }
        let cost = rng.one_of(&[1, 2, 2, 3, 9]);
        let request = Request::check(b"", b"ann").with_cost(cost);
        let plain_op = if now_ns < ends_ns { Op::Peek } else { op };
        let wait = submit(&plain, now_ns, &request.clone().with_op(plain_op)).retry_after;
        if plain_op == Op::Check && window.is_excess(quota, now_ns, cost, wait) {
            window.denied = 0;
            step = STEPS_NS.len().min(step + 1);
            ends_ns = now_ns + STEPS_NS[step - 1];
        }
        let wait = wait.max(Wait::from_ns(ends_ns.saturating_sub(now_ns)));
        let reason = if wait == Wait::ZERO { Reason::Ok } else { Reason::Limit };
        let verdict = leader.decide(&limiter, now_ns, &request.with_op(op));
        let case = format!("seed {seed}, turn {turn}, exact {is_exact}: {op:?} in {quota:?}");
        assert_eq!((verdict.reason, verdict.retry_after), (reason, wait), "{case}");
        assert!(now_ns >= ends_ns || verdict.remaining == Some(0), "{case}");
        highest = highest.max(step);
    }
    highest
}

#[test]
fn every_algorithm_follows_the_model() {
    for (_, quota) in each(5, 300 * SECOND) {
        for is_exact in [false, true] {
            assert_eq!((0..25).map(|seed| play(seed, &quota, is_exact)).max(), Some(3));
        }
    }
}

/// The estimate denied such a key at 90 % of the rate, and that started a block.
#[test]
fn a_sliding_window_blocks_a_steady_key_only_above_its_rate() {
    for limit in [2, 3, 5, 8, 20] {
        let quota = Quota::SlidingWindow { limit, period_ns: HOUR };
        let limiter = start(plan(Limit::new("l", quota)), WhenFull::Deny);
        let mut now_ns = START;
        for percent in [90, 300] {
            for _ in 0..8 * limit {
                check(&limiter, now_ns, "ann");
                now_ns += HOUR * 100 / percent / limit;
            }
            assert_eq!(blocks(&limiter) > 0, percent > 100, "{percent} % of {limit}");
        }
    }
}

#[test]
fn reserved_units_start_a_block_only_once_they_are_committed() {
    let limiter = start(plan(Limit::new("l", bucket(5, 1, DAY))), WhenFull::Deny);
    for (settlement, expected) in
        [(Settlement::Release, 0), (Settlement::Commit(limiter::Costs::new()), 1)]
    {
        let all = [Request::check(b"", b"ann").with_cost(5)];
        let reserve =
            || limiter.reserve(START, &all, &ReserveOptions::default()).unwrap().reservation;
        let id = reserve().unwrap().id;
        assert!(reserve().is_none() && !check(&limiter, START, "ann").allowed);
        assert_eq!(blocks(&limiter), 0);
        limiter.settle_reservation(START, id, &settlement).unwrap();
        check(&limiter, START, "ann");
        assert_eq!(blocks(&limiter), expected);
        submit(&limiter, START, &Request::check(b"", b"ann").with_op(Op::Refund));
    }
    assert_eq!(check(&limiter, START, "ann").retry_after.to_ns(), STEPS_NS[0]);
}

#[test]
fn a_shadow_limit_leaves_no_block_for_when_it_is_enforced() {
    let limit = Limit::new("l", bucket(1, 1, SECOND));
    let limiter = start(plan(limit.clone().with_shadow(true)), WhenFull::Deny);
    assert_eq!(passes(&limiter, START, "ann", 5), 5);
    assert_eq!(limiter.replace(START, plan(limit)).unwrap().added, 0);
    assert_eq!(passes(&limiter, START + SECOND, "ann", 5), 1);
    assert_eq!(passes(&limiter, START + 3 * SECOND, "ann", 5), 0);
}

#[test]
fn a_dropped_step_counts_as_the_last_and_a_short_block_is_stored() {
    let limit = Limit::new("l", bucket(1, 1, SECOND));
    let limiter = start(plan(limit.clone()), WhenFull::Deny);
    let now_ns = START + STEPS_NS[0];
    passes(&limiter, START, "ann", 2);
    passes(&limiter, now_ns, "ann", 2);
    let short = || {
        let lockout = Lockout::new(vec![Duration::from_secs(30)]).unwrap();
        Plan::compile(vec![limit.clone().with_lockout(lockout)], Unmatched::Allow).unwrap()
    };
    limiter.replace(now_ns, short()).unwrap();
    let (restarted, mut saved) = (start(short(), WhenFull::Deny), Vec::new());
    limiter.saver().save_lasting(now_ns, (StorePart::START, usize::MAX), &mut saved);
    restarted.saver().load(now_ns, 0, &saved, LoadMode::Replace);
    assert_eq!(check(&restarted, now_ns, "ann").retry_after.to_ns(), 30 * SECOND);
}

#[test]
fn a_flood_neither_starts_nor_drops_a_block() {
    for when_full in [WhenFull::Deny, WhenFull::Overflow, WhenFull::Allow] {
        for evicts in [false, true] {
            let plan = plan(Limit::new("l", bucket(4, 4, SECOND)).with_eviction(evicts));
            let limiter = start(plan, when_full);
            passes(&limiter, START, "ann", 5);
            let now_ns = START + 10 * SECOND;
            passes(&limiter, now_ns, "bob", 4);
            (0..60_000).for_each(|n| _ = check(&limiter, now_ns, &n.to_string()));
            assert_eq!(blocks(&limiter), 1);
            let waits = ["ann", "bob"].map(|key| check(&limiter, now_ns, key).retry_after.to_ns());
            assert_eq!(waits, [50 * SECOND, 60 * SECOND], "{when_full:?}, {evicts}");
        }
    }
}

#[test]
fn without_room_for_a_block_the_limit_still_denies() {
    let limiter =
        start(plan(Limit::new("l", bucket(1, 1, DAY)).with_eviction(false)), WhenFull::Deny);
    let keys = || (0..60_000).map(|n| n.to_string());
    let stored: Vec<_> = keys().filter(|key| check(&limiter, START, key).allowed).collect();
    let full_before = limiter.counts().full;
    assert!(stored.iter().all(|key| check(&limiter, START, key).reason == Reason::Limit));
    let missed = limiter.counts().full - full_before;
    assert!(missed > 0 && blocks(&limiter) + missed == stored.len() as u64);
}
