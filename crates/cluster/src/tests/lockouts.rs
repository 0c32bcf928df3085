//! Blocks reach every member, and only the excess of the whole limit starts one.

use std::time::Duration;

use limiter::internals::ReserveAnswer;
use limiter::{
    Costs, Limit, Lockout, Op, Plan, Quota, Rate, Reason, Request, ReserveOptions, Settlement,
    Unmatched,
};

use super::network::{Network, config};
use super::reservations::release;
use crate::NodeSettings;
use crate::config::{MS, SECOND};

const ALL: [&str; 3] = ["a", "b", "c"];
const NEAR: [&str; 3] = ["here"; 3];
const FAR: [&str; 3] = ["east", "west", "south"];

fn quotas(units: u64, period_ns: u64) -> [Quota; 3] {
    [
        Quota::TokenBucket { rate: Rate { count: units, period_ns }, burst: units },
        Quota::SlidingWindow { limit: units, period_ns },
        Quota::SlidingLog { limit: units, period_ns },
    ]
}

fn plan(quota: &Quota) -> Plan {
    let lockout = Lockout::new([5, 3_600, 7_200].map(Duration::from_secs).into()).unwrap();
    Plan::compile(vec![Limit::new("l", quota.clone()).with_lockout(lockout)], Unmatched::Allow)
        .unwrap()
}

fn bucket(per_second: u64, burst: u64) -> Quota {
    Quota::TokenBucket { rate: Rate { count: per_second, period_ns: SECOND }, burst }
}

fn formed(quota: &Quota) -> Network {
    formed_in(NEAR, quota)
}

fn formed_in(regions: [&str; 3], quota: &Quota) -> Network {
    let mut net = Network::new();
    for (name, region) in ALL.into_iter().zip(regions) {
        let settings = NodeSettings { region: region.into(), ..config(name, 3) };
        net.start_within(name, settings, (plan(quota), 1 << 22));
    }
    net.run(if regions == NEAR { 1_500 * MS } else { 3 * SECOND });
    net
}

fn steps(net: &mut Network) -> [usize; 3] {
    let now_ns = net.now_ns;
    ALL.map(|name| {
        let limiter = &net.node(name).limiter;
        let bucket = limiter.usage_reader("l").unwrap().bucket(b"alice");
        limiter.lockout_standing(now_ns, bucket).unwrap().step
    })
}

fn submit(net: &mut Network, name: &str, op: Op, cost: u64) -> Reason {
    let (now_ns, request) = (net.now_ns, Request::check(b"", b"alice").with_op(op).with_cost(cost));
    net.node(name).limiter.decide(now_ns, &request).unwrap().verdict.reason
}

/// Sends 100 checks a second to each of `names`, and returns how many pass.
fn hammer(net: &mut Network, names: &[&str], ns: u64) -> usize {
    let round = |_| {
        net.run(10 * MS);
        names.iter().map(|name| net.spend(name, 1)).sum::<usize>()
    };
    (0..ns / (10 * MS)).map(round).sum()
}

/// Sends a check that may wait every `gap_ns`, to `names` in turn.
fn pace(net: &mut Network, names: &[&str], gap_ns: u64, ns: u64) {
    for (_, name) in (0..ns / gap_ns).zip(names.iter().cycle()) {
        net.check_deferring(name, 1);
        net.run(gap_ns);
    }
}

/// Quotas with little room for late usage, and their units per second.
fn tight_quotas() -> Vec<(Quota, u64)> {
    let buckets = [(2, 2), (5, 1), (10, 1), (20, 3), (100, 5)];
    let mut all = Vec::from(buckets.map(|(rate, burst)| (bucket(rate, burst), rate)));
    all.extend(quotas(20, SECOND).map(|quota| (quota, 20)));
    all.push((Quota::SlidingLog { limit: 1, period_ns: 200 * MS }, 5));
    all
}

#[test]
fn usage_that_counts_late_blocks_no_honest_key() {
    for (quota, rate) in tight_quotas() {
        for (regions, names) in [(NEAR, &ALL[..]), (FAR, &ALL), (FAR, &["a"]), (FAR, &["b"])] {
            let mut net = formed_in(regions, &quota);
            pace(&mut net, names, 1_110 * MS / rate, 10 * SECOND);
            assert_eq!(steps(&mut net), [0; 3], "{quota:?} at {names:?} in {regions:?}");
        }
    }
}

#[test]
fn a_member_that_catches_up_after_a_pause_blocks_no_honest_key() {
    for (quota, rate) in tight_quotas() {
        for pause_ms in [300, 480, 700, 3_000] {
            let (mut net, gap_ns) = (formed(&quota), 1_110 * MS / rate);
            pace(&mut net, &ALL, gap_ns, SECOND);
            net.node("c").paused = true;
            pace(&mut net, &["a", "b"], gap_ns, pause_ms * MS);
            net.node("c").paused = false;
            pace(&mut net, &["c"], gap_ns, 2 * SECOND);
            assert_eq!(steps(&mut net), [0; 3], "{quota:?} after {pause_ms} ms");
        }
    }
}

#[test]
fn lasting_excess_is_blocked_however_tight_the_quota_is() {
    for (quota, rate) in tight_quotas() {
        for (regions, names) in [(NEAR, &ALL[..]), (NEAR, &["a"]), (FAR, &ALL), (FAR, &["a"])] {
            let mut net = formed_in(regions, &quota);
            pace(&mut net, names, SECOND / (3 * rate * names.len() as u64), 4 * SECOND);
            assert_eq!(steps(&mut net), [1; 3], "{quota:?} at {names:?} in {regions:?}");
        }
    }
}

#[test]
fn slight_excess_adds_up_to_a_block() {
    let at_one = [2, 3, 20, 100].map(|rate| (rate, &ALL[..1]));
    for (rate, names) in at_one.into_iter().chain([5, 20, 100].map(|rate| (rate, &ALL[..]))) {
        let mut net = formed(&bucket(rate, rate));
        pace(&mut net, names, 660 * MS / rate, 10 * SECOND);
        assert!(!steps(&mut net).contains(&0), "{rate}/s at {names:?}");
    }
}

#[test]
fn denials_before_a_reset_do_not_count_after_it() {
    for (resets_at, denials) in [("a", 4), ("a", 10), ("b", 4), ("b", 10)] {
        let mut net = formed(&bucket(10, 50));
        submit(&mut net, "a", Op::Debit, 50);
        assert_eq!(net.spend("a", denials), 0);
        net.run(300 * MS);
        net.reset(resets_at, b"alice");
        net.run(300 * MS);
        submit(&mut net, "a", Op::Debit, 50);
        assert_eq!(net.spend("a", 2), 0);
        assert_eq!(steps(&mut net), [0; 3], "{denials} denials, reset at {resets_at}");
    }
}

#[test]
fn a_key_that_exceeds_on_all_members_climbs_one_step_at_a_time() {
    for quota in [5, 100].into_iter().flat_map(|units| quotas(units, SECOND)) {
        let mut net = formed(&quota);
        hammer(&mut net, &ALL, 2 * SECOND);
        assert_eq!(hammer(&mut net, &ALL, 2 * SECOND), 0, "{quota:?}");
        assert_eq!(steps(&mut net), [1; 3], "{quota:?}");
        assert!(hammer(&mut net, &ALL, 6 * SECOND) >= 5, "{quota:?}");

        net.crash("c");
        net.start_within("c", config("c", 3), (plan(&quota), 1 << 22));
        net.run(5 * SECOND);
        assert_eq!(steps(&mut net), [2; 3], "{quota:?}");
        net.reset("c", b"alice");
        net.run(100 * MS);
        assert_eq!(steps(&mut net), [0; 3], "{quota:?}");
    }
}

#[test]
fn a_key_that_stays_just_within_its_limit_is_never_blocked() {
    for quota in [quotas(105, SECOND), quotas(1_050, 10 * SECOND)].concat() {
        let mut net = formed(&quota);
        for name in ALL.repeat(5) {
            hammer(&mut net, &[name], 1_300 * MS);
        }
        assert_eq!(steps(&mut net), [0; 3], "{quota:?}");
    }
}

#[test]
fn a_partition_quota_starts_no_block() {
    for quota in [3, 30].into_iter().flat_map(|units| quotas(units, SECOND)) {
        let mut net = formed(&quota);
        net.partition("a", "c");
        net.partition("b", "c");
        net.run(5 * SECOND);
        assert!(hammer(&mut net, &["c"], 3 * SECOND) < 50);
        assert_eq!(steps(&mut net), [0; 3], "{quota:?}");
    }
}

#[test]
fn a_block_reaches_a_member_that_was_cut_off_or_reloads_late() {
    let [.., quota] = quotas(5, 600 * SECOND);
    let mut net = formed(&quota);
    let now_ns = net.now_ns;
    let plain = Plan::compile(vec![Limit::new("l", quota.clone())], Unmatched::Allow).unwrap();
    net.node("b").limiter.replace(now_ns, plain).unwrap();
    submit(&mut net, "a", Op::Debit, 5);
    net.run(SECOND);
    net.partition("a", "c");
    net.partition("b", "c");
    hammer(&mut net, &["a"], 6 * SECOND);
    net.reconnect();
    net.run(15 * SECOND);
    let now_ns = net.now_ns;
    net.node("b").limiter.replace(now_ns, plan(&quota)).unwrap();
    net.run(5 * SECOND);
    assert_eq!(steps(&mut net), [2; 3]);
}

#[test]
fn reservations_that_are_released_start_no_block_on_any_member() {
    for quota in quotas(5, 600 * SECOND) {
        let mut net = formed(&quota);
        let mut open = Vec::new();
        let mut granted = 0;
        for turn in 0..6_000 {
            let now_ns = net.now_ns;
            let limiter = &net.node(ALL[turn % 3]).limiter;
            let requests = [Request::check(b"", b"alice")];
            let reserved = limiter.reserve(now_ns, &requests, &ReserveOptions::default());
            open.extend(reserved.unwrap().reservation.map(|it| it.id));
            if turn % 1_000 == 0 {
                granted += open.len();
                open.drain(..).for_each(|id| _ = release(&mut net, "b", id));
            }
            net.run(MS);
        }
        assert!(granted >= 20, "{granted} in {quota:?}");
        assert_eq!(steps(&mut net), [0; 3], "{quota:?}");
    }
}

/// Sends `burst` logins every `gap_ms` of the first three seconds, to `names` in turn. Each may wait
/// for the peers, and is settled 50 ms after its grant. Returns the grants and the longest wait.
fn log_in(
    net: &mut Network,
    names: &[&'static str],
    burst: usize,
    gap_ms: u64,
    settlement: &Settlement<'_>,
) -> (usize, u64) {
    let requests = [Request::check(b"", b"alice")];
    let mut names = names.iter().copied().cycle();
    let mut waiting = Vec::new();
    let mut granted = Vec::new();
    let mut longest_ns = 0;
    for ms in (0..4_000).step_by(5) {
        let now_ns = net.now_ns;
        if ms % gap_ms == 0 && ms < 3_000 {
            waiting.extend(names.by_ref().take(burst).map(|name| (name, None)));
        }
        for (name, ticket) in std::mem::take(&mut waiting) {
            let limiter = &net.node(name).limiter;
            let answer = match ticket {
                Some(ticket) => limiter.retry_reserve(now_ns, ticket, false),
                None => limiter
                    .check_reserve(now_ns, &requests, &ReserveOptions::default(), true)
                    .unwrap(),
            };
            match answer {
                ReserveAnswer::Deferred(ticket) => waiting.push((name, Some(ticket))),
                ReserveAnswer::Decided(it) => {
                    longest_ns = longest_ns.max(it.decision.verdict.retry_after.to_ns());
                    granted.extend(it.reservation.map(|it| (ms + 50, name, it.id)));
                }
            }
        }
        for (_, name, id) in granted.iter().filter(|(ends_ms, ..)| *ends_ms == ms) {
            net.node(name).limiter.settle_reservation(now_ns, *id, settlement).unwrap();
        }
        for name in ALL {
            net.node(name).limiter.sweep(now_ns, 0);
        }
        net.run(5 * MS);
    }
    (granted.len(), longest_ns)
}

/// Open reservations vetoed the block, and nothing judged the denials again.
#[test]
fn one_burst_of_guesses_is_blocked() {
    for quota in quotas(5, 900 * SECOND) {
        for (names, burst) in [(&ALL[..], 50), (&ALL, 6), (&["a"], 50), (&["a"], 6)] {
            let mut net = formed(&quota);
            let (granted, _) =
                log_in(&mut net, names, burst, 3_000, &Settlement::Commit(Costs::new()));
            assert_eq!(
                (granted, steps(&mut net)),
                (5, [1; 3]),
                "{burst} at {names:?} in {quota:?}"
            );
        }
    }
}

#[test]
fn guesses_that_pass_more_often_than_the_lag_are_blocked() {
    for quota in quotas(10, SECOND) {
        for names in [&ALL[..], &["a"]] {
            let mut net = formed(&quota);
            log_in(&mut net, names, names.len(), 30, &Settlement::Commit(Costs::new()));
            assert_eq!(steps(&mut net), [1; 3], "{names:?} in {quota:?}");
        }
    }
}

#[test]
fn overlapping_successes_wait_briefly_and_are_never_blocked() {
    for quota in quotas(5, 900 * SECOND) {
        for (regions, names) in [(NEAR, &ALL[..]), (NEAR, &["a"]), (FAR, &ALL)] {
            for (typos, gap_ms) in [(0, 1_500), (4, 50)] {
                let mut net = formed_in(regions, &quota);
                submit(&mut net, "b", Op::Debit, typos);
                net.run(SECOND);
                let (granted, wait_ns) = log_in(&mut net, names, 20, gap_ms, &Settlement::Release);
                let case = format!("{typos} typos at {names:?} in {regions:?} and {quota:?}");
                assert!(granted >= 5 && wait_ns == SECOND, "{granted}, {wait_ns} ns, {case}");
                assert_eq!(steps(&mut net), [0; 3], "{case}");
            }
        }
    }
}

/// Beside a second limit, a full queue names a wait of one round trip. The suspicion then took the
/// unspent unit for refilled, and blocked a key with four failures.
#[test]
fn reservations_that_time_out_start_no_block() {
    let lockout = Lockout::new(vec![Duration::from_secs(900)]).unwrap();
    let requests = [Request::check(b"", b"alice")];
    for (name, cut_ns) in ALL.into_iter().flat_map(|name| [(name, 0), (name, 25 * SECOND)]) {
        let mut net = Network::new();
        for member in ALL {
            let log = Quota::SlidingLog { limit: 5, period_ns: 100 * SECOND };
            let limits = vec![
                Limit::new("l", log).with_lockout(lockout.clone()),
                Limit::new("other", bucket(1, 1_000)),
            ];
            let plan = Plan::compile(limits, Unmatched::Allow).unwrap();
            net.start_within(member, config(member, 3), (plan, 1 << 22));
        }
        net.run(1_500 * MS);
        submit(&mut net, "b", Op::Debit, 4);
        net.run(3 * SECOND);
        let now_ns = net.now_ns;
        let limiter = &net.node(name).limiter;
        let reserve =
            |_| limiter.check_reserve(now_ns, &requests, &ReserveOptions::default(), true);
        let answers: [_; 12] = std::array::from_fn(reserve);
        for answer in answers {
            let answer = match answer.unwrap() {
                ReserveAnswer::Deferred(ticket) => limiter.retry_reserve(now_ns, ticket, true),
                decided @ ReserveAnswer::Decided(_) => decided,
            };
            let ReserveAnswer::Decided(it) = answer else { panic!("the last retry decides") };
            if let Some(granted) = it.reservation {
                limiter.settle_reservation(now_ns, granted.id, &Settlement::Release).unwrap();
            }
        }
        if cut_ns > 0 {
            for peer in ALL.into_iter().filter(|it| *it != name) {
                net.partition(name, peer);
            }
            net.run(cut_ns);
            net.node(name).limiter.sweep(now_ns + cut_ns, 0);
            net.reconnect();
        }
        for _ in 0..15 {
            net.run(SECOND);
            let now_ns = net.now_ns;
            net.node(name).limiter.sweep(now_ns, 0);
        }
        assert_eq!(steps(&mut net), [0; 3], "at {name}, cut off for {cut_ns} ns");
    }
}

#[test]
fn a_peer_whose_refill_lags_starts_no_block() {
    let [quota, ..] = quotas(1_000, 10 * SECOND);
    let mut net = formed(&quota);
    let mut denied = 0;
    for _ in 0..10 {
        submit(&mut net, "a", Op::Debit, 50);
        net.run(500 * MS);
        denied += usize::from(submit(&mut net, "b", Op::Check, 1_000) == Reason::Limit);
        net.run(11_030 * MS);
    }
    assert!(denied > 0);
    assert_eq!(steps(&mut net), [0; 3]);
}

#[test]
fn returned_units_reach_the_peers_early_and_revoke_a_block_that_overtook_them() {
    for quota in quotas(50, 3_600 * SECOND) {
        for op in [Op::Refund, Op::Reset] {
            let mut net = formed(&quota);
            submit(&mut net, "a", Op::Debit, 50);
            net.run(SECOND);
            submit(&mut net, "a", op, 50);
            assert_eq!(submit(&mut net, "b", Op::Check, 1), Reason::Limit);
            net.run(30 * MS);
            assert_eq!(steps(&mut net), [0; 3], "{op:?} in {quota:?}");
            assert_eq!(submit(&mut net, "b", Op::Check, 1), Reason::Ok);
        }
    }
}

#[test]
fn a_member_that_cannot_hear_of_a_reset_starts_no_block() {
    let [quota, ..] = quotas(5, 3_600 * SECOND);
    let mut net = formed(&quota);
    submit(&mut net, "a", Op::Debit, 5);
    net.run(SECOND);
    net.partition("a", "c");
    net.partition("b", "c");
    net.run(2 * SECOND);
    assert_eq!(hammer(&mut net, &["c"], SECOND), 0);
    assert_eq!(steps(&mut net), [0; 3]);
}

#[test]
fn no_block_starts_while_a_linked_member_has_another_quota() {
    let [[small, ..], [large, ..]] = [5, 1_000].map(|units| quotas(units, 3_600 * SECOND));
    let mut net = formed(&small);
    let now_ns = net.now_ns;
    net.node("a").limiter.replace(now_ns, plan(&large)).unwrap();
    net.spend_all("a", 10);
    net.run(SECOND);
    assert_eq!(hammer(&mut net, &["c"], SECOND), 0);
    assert_eq!(steps(&mut net), [0; 3]);

    net.partition("a", "b");
    net.partition("a", "c");
    hammer(&mut net, &["c"], 3 * SECOND);
    assert_eq!(steps(&mut net), [0, 1, 1]);
}

#[test]
fn one_check_too_many_starts_a_block_that_outlasts_a_refund() {
    let [quota, ..] = quotas(3, 3 * SECOND);
    let mut net = formed(&quota);
    submit(&mut net, "a", Op::Debit, 3);
    net.run(300 * MS);
    for op in [Op::Check, Op::Refund] {
        submit(&mut net, "a", op, 1);
        net.run(100 * MS);
        assert_eq!(steps(&mut net), [1; 3], "{op:?}");
    }
}
