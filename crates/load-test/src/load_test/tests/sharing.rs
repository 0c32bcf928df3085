//! Tells members that share their usage from those that lose or forgive it.

use std::collections::{HashMap, VecDeque};

use sim::exact::ExactBucket;

use super::*;

const LATE: &str = "[[limit]]\nname = 'a'\nrate = '100/min'\noverdraft = 8\nwhen_late = 'allow'\n";
const SYNC_MS: u64 = 200;

/// What mock members do with the usage of their peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Members {
    Sound,
    Forgiving,
    /// The members from this index on drop it.
    DeafFrom(usize),
}

/// Plans a light load on five members, for callers that cannot wait.
fn planned(limits: &str) -> Recording {
    let mut nodes = nodes(&["a", "b", "c", "d", "e"], 1 << 20);
    nodes.description.members.clone_from(&nodes.description.loaded);
    nodes.description.is_local = true;
    let options = PlanOptions { max_wait_us: Some(0), checks_per_s: 5, ..options(&[]) };
    TestPlan::draw(&Limits::parse(limits).unwrap(), &nodes, &options).unwrap().recording
}

/// Lets each member decide by its own copy of the only limit, a token bucket. It learns of its
/// peers' usage after `lag_ms`.
fn replicated(mut recording: Recording, members: Members, lag_ms: u64) -> Recording {
    let limits = Limits::parse(&recording.limits).unwrap();
    let limiter::Quota::TokenBucket { rate, burst } = *limits.rule(0).quota() else { panic!() };
    let mut keys = HashMap::new();
    for check in &mut recording.checks {
        let now_ns = check.due_ns;
        let cost = limits.met_by(&check.call)[0].cost;
        let (copies, in_flight) = keys.entry(check.call.key.clone()).or_insert_with(|| {
            (vec![ExactBucket::new(burst, rate); 5], VecDeque::<(u64, usize, u64)>::new())
        });
        while let Some((at_ns, sender, units)) = in_flight.pop_front_if(|it| it.0 <= now_ns) {
            for (node, copy) in copies.iter_mut().enumerate().filter(|it| it.0 != sender) {
                let left = u64::try_from(copy.level_at(at_ns).max(0) / copy.ticks(1)).unwrap();
                match members {
                    Members::DeafFrom(first) if node >= first => {}
                    Members::Forgiving => copy.charge(at_ns, units.min(left)),
                    _ => copy.charge(at_ns, units),
                }
            }
        }
        let copy = &mut copies[check.node];
        let mut answer = Answer { received_ns: now_ns + REPLY_NS, ..Answer::default() };
        if copy.try_spend(now_ns, cost) {
            in_flight.push_back((now_ns + lag_ms * NS_PER_MS, check.node, cost));
        } else {
            let lacking = copy.ticks(cost) - copy.level_at(now_ns);
            answer.denial = Some("limit".into());
            answer.retry_after_ns = Some((lacking / copy.refill(1)).try_into().unwrap());
        }
        check.sent_ns = Some(now_ns);
        check.answer = Some(answer);
    }
    recording
}

#[test]
fn sound_members_hold_and_the_verdict_says_what_a_burst_gains() {
    let verdict = judged(&replicated(planned(LATE), Members::Sound, SYNC_MS));
    let text = verdict.to_string();
    for words in [
        "HOLDS: 1 of 1 limit held, but a key got 400 requests above `a` at once\n",
        "lasting    0 requests",
        "unconnected nodes would overshoot by 4",
        "400 through `when_late`",
    ] {
        assert!(text.contains(words), "{text}");
    }
}

/// The threshold of the overshoot was the only one, and unconnected nodes could meet it.
#[test]
fn members_that_drop_or_forgive_usage_fail() {
    for rate in ["100/h", "100/min", "100/s"] {
        let planned = planned(&LATE.replace("100/min", rate));
        for members in [Members::DeafFrom(0), Members::DeafFrom(4), Members::Forgiving] {
            let verdict = judged(&replicated(planned.clone(), members, SYNC_MS));
            assert_eq!(verdict.outcome, Outcome::Fails, "{members:?}: {verdict}");
            assert!(verdict.limits[0].exceeded.contains(&Measure::LastingOvershoot), "{verdict}");
        }
    }
}

#[test]
fn only_the_waits_reveal_the_forgiven_overdrafts_of_a_slow_limit() {
    let mut recording = planned("[[limit]]\nname = 'a'\nrate = '100/h'\noverdraft = 8");
    let leaves_overdraft = |it: &&Check| it.call.cost.as_ref().is_some_and(|it| it.1 == 92);
    let key = recording.checks.iter().find(leaves_overdraft).unwrap().call.key.clone();
    recording.checks.retain(|it| it.call.key == key);
    for (members, lasting) in [(Members::Sound, 0.0), (Members::Forgiving, 32.0)] {
        let verdict = judged(&replicated(recording.clone(), members, SYNC_MS));
        let figures = &verdict.limits[0].figures;
        assert_eq!((figures.keys_above.admitted, figures.lasting_overshoot), (132, Some(lasting)));
    }
}

#[test]
fn unconnected_nodes_fail_every_algorithm_whatever_its_overdraft() {
    for quota in [
        "algorithm = 'leaky-bucket'\nrate = '20/h'\nburst = 20",
        "algorithm = 'fixed-window'\nlimit = '20 per day'",
        "algorithm = 'sliding-window'\nlimit = '20 per 1h'",
        "algorithm = 'sliding-log'\nlimit = '20 per 1h'",
        "rate = '20/h'\nkey = '*'",
    ] {
        let limit = format!("[[limit]]\nname = 'a'\noverdraft = 20\n{quota}");
        let one = judged(&answered(planned(&limit), &limit, 1));
        assert_eq!(one.limits[0].exceeded, [], "{one}");
        let five = judged(&answered(planned(&limit), &limit, 5));
        assert!(five.limits[0].exceeded.contains(&Measure::LastingOvershoot), "{five}");
        let predicted = one.limits[0].figures.unconnected_overshoot;
        assert_eq!(predicted, Some(five.limits[0].figures.overshoot));
    }
}

#[test]
fn late_usage_fails_unless_the_interval_an_outage_or_a_stall_explains_it() {
    let late = replicated(planned(&LATE.replace("/min", "/h")), Members::Sound, 1_100);
    let exceeded = |change: fn(&mut Recording)| {
        let mut recording = late.clone();
        change(&mut recording);
        judged(&recording).limits.remove(0).exceeded
    };
    assert_eq!(judged(&late).outcome, Outcome::Fails);
    assert_eq!(exceeded(|it| it.cluster.sync_interval_ms = 500), []);
    assert_eq!(exceeded(|it| it.cluster.round_trip_us = Some(300_000)), []);
    let cut = |it: &mut Recording| {
        let fault = Fault { kind: FaultKind::Partition, node: "a".into(), from_ms: 0, to_ms: 900 };
        it.cluster.faults.push(fault);
    };
    assert_eq!(exceeded(cut), []);
    for (lost_ms, outcome) in [(40, Outcome::Fails), (60, Outcome::Inconclusive)] {
        let stalls = (0..6).map(|second| stall(1_000 * second, lost_ms)).collect();
        assert_eq!(judged(&Recording { stalls, ..late.clone() }).outcome, outcome);
    }
}

#[test]
fn a_run_that_unconnected_nodes_would_pass_has_no_verdict() {
    let limit = LATE.replace("/min", "/d");
    let mut recording = answered(planned(&limit), &limit, 1);
    recording.cluster.sync_interval_ms = 3_000;
    let verdict = judged(&recording);
    assert_eq!(verdict.outcome, Outcome::Inconclusive, "{verdict}");
    assert!(verdict.problems[0].contains("unconnected nodes"), "{verdict}");
}

#[test]
fn an_own_bound_and_an_old_recording_are_judged_by_the_overshoot_alone() {
    let limit = LATE.replace("/min", "/d");
    let unconnected = answered(planned(&limit), &limit, 5);
    let own = Thresholds { overshoot: Some(OvershootBound::Units(400)), ..Thresholds::default() };
    let old = Recording { judges_lasting: false, ..unconnected.clone() };
    for verdict in [Verdict::of(&unconnected, &own).unwrap(), judged(&old)] {
        let limit = &verdict.limits[0];
        assert!(limit.exceeded.is_empty() && limit.not_shown.is_some(), "{verdict}");
    }
}

#[test]
fn attacks_add_no_needless_denial_and_no_latency() {
    let mut recording = answered(planned(LATE), LATE, 1);
    for check in recording.checks.iter_mut().filter(|it| it.is_attack) {
        let answer = check.answer.as_mut().unwrap();
        answer.denial = Some("share".into());
        answer.received_ns += NS_PER_S;
    }
    let verdict = judged(&recording);
    let figures = &verdict.limits[0].figures;
    assert!(figures.honest_denied == 0 && figures.p99_ms < 1.0, "{verdict}");
}

#[test]
fn attacks_that_are_too_large_are_listed_as_left_out() {
    let capped = |rate| format!("{LATE}[[limit]]\nname = 'cap'\nkey = '*'\nrate = '{rate}'");
    assert_eq!(planned(&capped("50000/s")).left_out, [""; 0]);
    let tight = planned(&capped("1000/s"));
    assert!(tight.left_out[0].contains("attacks on `a`"));
    assert!(tight.checks.iter().all(|it| !it.is_attack));
    assert!(planned(&LATE.replace("100/", "1601/")).left_out[0].contains("only 200 checks"));
}

#[test]
fn the_first_line_says_whether_a_whole_burst_went_untested() {
    let capped = |rate| format!("{LATE}[[limit]]\nname = 'cap'\nkey = '*'\nrate = '{rate}'");
    for (limits, is_untested) in [
        (capped("10000/min"), false),
        (capped("1000/s"), true),
        (LATE.replace("100/", "10000/"), true),
        (format!("{LATE}key = '*'"), true),
    ] {
        let recording = answered(planned(&limits), &limits, 1);
        assert!(is_untested || recording.checks.iter().any(|it| it.is_attack));
        let verdict = judged(&recording);
        let says_so = verdict.summary().contains("a whole burst went untested for `a`");
        assert_eq!((verdict.outcome, says_so), (Outcome::Holds, is_untested), "{verdict}");
    }
}

#[test]
fn a_split_cluster_does_not_show_that_nothing_lasts() {
    let mut recording = answered(planned(LATE), LATE, 5);
    for check in &mut recording.checks {
        check.answer.as_mut().unwrap().is_split = true;
    }
    let verdict = judged(&recording);
    assert_eq!(verdict.limits[0].figures.lasting_overshoot, None);
    let text = verdict.to_string();
    let overshoot = text.lines().find(|it| it.starts_with("  overshoot")).unwrap();
    assert!(!overshoot.contains("at once"), "{verdict}");
}

#[test]
fn a_limit_that_forgets_usage_before_it_settles_is_not_shown_to_hold() {
    let limit =
        "[[limit]]\nname = 'a'\nalgorithm = 'sliding-log'\nlimit = '5 per 1s'\noverdraft = 5";
    let mut recording = answered(planned(limit), limit, 1);
    recording.cluster.sync_interval_ms = 500;
    let verdict = judged(&recording);
    assert_eq!(verdict.outcome, Outcome::Inconclusive, "{verdict}");
    assert!(verdict.to_string().contains("that `overdraft` allows"), "{verdict}");
}

#[test]
fn the_waits_of_unconnected_nodes_fail_them_even_in_a_short_run() {
    let limit = LATE.replace("/min", "/h");
    for (limiters, outcome) in [(1, Outcome::Inconclusive), (5, Outcome::Fails)] {
        let mut recording = answered(planned(&limit), &limit, limiters);
        recording.cluster.sync_interval_ms = 2_000;
        assert_eq!(judged(&recording).outcome, outcome);
    }
}

#[test]
fn short_stalls_excuse_members_that_skip_each_other_but_no_lost_usage() {
    let login = local_test("[[limit]]\nname = 'a'\nrate = '5/15m'\noverdraft = 1");
    for (members, lost_ms, outcome) in [
        (Members::Sound, 1, Outcome::Fails),
        (Members::Sound, 3, Outcome::Inconclusive),
        (Members::Forgiving, 3, Outcome::Fails),
        (Members::DeafFrom(0), 40, Outcome::Fails),
    ] {
        let stalls = (0..120).map(|index| stall(50 * index, lost_ms)).collect();
        let verdict = judged(&Recording { stalls, ..replicated(login.clone(), members, 3) });
        assert!(verdict.limits[0].figures.overshoot > 9.0, "{verdict}");
        assert_eq!(verdict.outcome, outcome, "{members:?}: {verdict}");
    }
}

#[test]
fn the_brief_report_begins_with_both_errors_of_each_limit() {
    let text = judged(&replicated(planned(LATE), Members::Sound, SYNC_MS)).to_brief_text();
    let lines: Vec<_> = text.lines().collect();
    let errors = "an exact limiter admits 100 requests where 500 passed; 0 of ";
    assert!(lines[0].starts_with("`a` (") && lines[0].contains(errors), "{text}");
    assert!(lines[1].starts_with("HOLDS: ") && lines.len() == 4, "{text}");
}
