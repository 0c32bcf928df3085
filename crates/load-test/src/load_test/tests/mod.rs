//! Plans tests, lets limiters answer them on virtual time, and judges the answers.

mod baseline;
mod fleets;
mod queues;
mod sharing;

use std::time::Duration;

use compact::SortedMap;
use limiter::ReserveOptions;
use server::report::customers::CustomersStatus;
use server::report::status::NodeStatusJson;

use super::limits::Call;
use super::recording::{Answer, Check, Fault, FaultKind, Incarnations};
use super::stalls::Stall;
use super::verdict::{Measure, RuleVerdict};
use super::*;
use crate::clock::{NS_PER_MS, NS_PER_S};
use crate::error::BenchError;
use crate::generator::ServerAddress;

/// Two seconds before a midnight, so that every window ends during a run.
const START_UNIX_NS: u64 = (20_000 * 86_400 - 2) * NS_PER_S;
const REPLY_NS: u64 = 50_000;

const EVERY_KIND: &str = r#"
limit = [
  { name = "token", endpoint = "/token", rate = "100/s" },
  { name = "leaky", endpoint = "/leaky", algorithm = "leaky-bucket", rate = "50/s", burst = 20 },
  { name = "fixed", endpoint = "PUT /fixed/*", algorithm = "fixed-window", limit = "50 per 2s" },
  { name = "day", endpoint = "/day", algorithm = "fixed-window", limit = "1000 per day" },
  { name = "sliding", endpoint = "/sliding", algorithm = "sliding-window", limit = "50 per 2s" },
  { name = "log", endpoint = "/log/{id}", algorithm = "sliding-log", limit = "20 per 2s" },
  { name = "slots", endpoint = "/slots", concurrency = 6 },
  { name = "shadow", endpoint = "/shadow", rate = "30/min", shadow = true },
  { name = "login", endpoint = "POST /login", key = "{ip}", rate = "5/15m" },
  { name = "global", endpoint = "/global", key = "*", rate = "200/s" },
  { name = "chat", endpoint = "/chat", unit = "tokens", key = "{org}:{model}", rate = "90000/min" },
]
"#;

const WITH_CUSTOMERS: &str = r#"
[[limit]]
name = "per-key"
endpoint = "/api/*"
rate = "100/h"
override = [
  { name = "acme", keys = ["acme"], rate = "1000/h" },
  { name = "pro", attributes = { plan = "pro" }, rate = "500/h" },
]

[[limit]]
name = "search"
endpoint = "/search"
rate = "10/min"

[[limit]]
name = "all-searches"
endpoint = "/search"
key = "*"
rate = "1000/min"
"#;

/// Members of one cluster, each with room for `entries`. Only those in `loaded` get checks.
fn nodes(loaded: &[&str], entries: u64) -> TestedNodes {
    let listener = |name: &&str| {
        let mut status = NodeStatusJson { node: (*name).into(), ..NodeStatusJson::default() };
        (status.store.entries_free, status.reservations.max) = (entries, entries);
        FrameListener { address: ServerAddress::Unix(name.into()), status }
    };
    let mut nodes = TestedNodes::running(loaded.iter().map(listener).collect());
    nodes.description.members = ["a", "b", "c"].map(String::from).into();
    nodes.description.is_one_cluster = true;
    nodes
}

fn options(named: &[&str]) -> PlanOptions {
    PlanOptions {
        named: named.iter().map(|it| (*it).into()).collect(),
        length_ns: 6 * NS_PER_S,
        checks_per_s: 100,
        keys: 1_000,
        seed: 1,
        max_wait_us: None,
        start_unix_ns: None,
    }
}

fn local_test(limits: &str) -> Recording {
    let mut nodes = nodes(&["a", "b", "c"], 1 << 20);
    nodes.description.is_local = true;
    let limits = Limits::parse(limits).unwrap();
    TestPlan::draw(&limits, &nodes, &options(&[])).unwrap().recording
}

fn running_test<'l>(limits: &'l Limits, named: &[&str]) -> Result<TestPlan<'l>, BenchError> {
    TestPlan::draw(limits, &nodes(&["a", "b", "c"], 1 << 20), &options(named))
}

/// Lets `count` limiters with the limits `enforced` decide the checks. They share nothing.
fn answered(mut recording: Recording, enforced: &str, count: usize) -> Recording {
    let limits = Limits::parse(enforced).unwrap();
    let limiters: Vec<_> = (0..count).map(|_| limits.exact(START_UNIX_NS)).collect();
    let number = |name: &str| limits.rules().find(|it| it.rule.name() == name).unwrap().number();
    recording.unix_ns = START_UNIX_NS;
    for check in &mut recording.checks {
        let (limiter, now_ns) = (&limiters[check.node % count], check.due_ns);
        let request = check.call.to_request().with_details(true);
        let ttl = check.hold_ns.map(Duration::from_nanos);
        let options = ReserveOptions::default().with_ttl(ttl);
        let decision = match ttl {
            Some(_) => limiter.reserve(now_ns, &[request], &options).unwrap().decision,
            None => limiter.decide(now_ns, &{ request }).unwrap(),
        };
        let (verdict, denying) =
            (&decision.verdict, decision.details.iter().filter(|it| !it.allowed));
        check.answer = Some(Answer {
            received_ns: now_ns + REPLY_NS,
            denial: (!verdict.allowed).then(|| verdict.reason.as_str().into()),
            denied_by: denying
                .map(|it| (number(it.limit_name), it.reason.as_str().into()))
                .collect(),
            retry_after_ns: (!verdict.allowed).then(|| verdict.retry_after.to_ns()),
            delay_ns: verdict.allowed.then(|| verdict.delay.to_ns()),
            is_split: false,
        });
        check.sent_ns = Some(now_ns);
        check.slot_until_ns = check.hold_ns.filter(|_| verdict.allowed).map(|ns| now_ns + ns);
        check.committed_ns = check.slot_until_ns.map(|ns| ns + REPLY_NS);
    }
    recording
}

fn judged(recording: &Recording) -> Verdict {
    Verdict::of(recording, &Thresholds::default()).unwrap()
}

#[test]
fn an_exact_limiter_holds_every_kind_of_limit_under_floods() {
    let verdict = judged(&answered(local_test(EVERY_KIND), EVERY_KIND, 1));
    assert_eq!((verdict.outcome, verdict.limits.len()), (Outcome::Holds, 11), "{verdict}");
    assert!(verdict.to_string().contains("\nHOLDS: 10 of 11 limits held, but "), "{verdict}");
    for limit in &verdict.limits {
        let (figures, above) = (&limit.figures, limit.figures.keys_above);
        assert_eq!((figures.overshoot, figures.honest_denied), (0.0, 0), "{}", limit.name);
        assert!(figures.honest_checks > 0 && above.asked > above.admitted, "{verdict}");
    }
}

#[test]
fn limits_with_count_are_left_out_and_change_no_other_verdict() {
    let file = "limit = [
        { name = 'a', rate = '50/s' },
        { name = 'stubborn', rate = '20/h', count = { refusals = 'a' }, lockout = ['1h'] },
        { name = 'errors', key = '*', rate = '5/h', count = { status = 500 } }]";
    let limits = Limits::parse(file).unwrap();
    for (limiters, outcome) in [(1, Outcome::Holds), (3, Outcome::Fails)] {
        let recording = running_test(&limits, &[]).unwrap().recording;
        let verdict = judged(&answered(recording, file, limiters));
        assert_eq!((verdict.outcome, verdict.limits.len()), (outcome, 1), "{verdict}");
        assert_eq!(verdict.left_out.len(), 2, "{verdict}");
        let summary = match outcome {
            Outcome::Holds => "1 of 3 limits held, but `stubborn` and `errors` went untested",
            _ => "1 of 3 limits did not hold",
        };
        assert_eq!(verdict.summary(), summary);
    }
    let error = running_test(&limits, &["errors"]).unwrap_err().to_string();
    assert!(error.contains("`errors`: it counts responses"), "{error}");
}

#[test]
fn three_limiters_that_share_nothing_overshoot_every_kind_of_limit() {
    let thresholds =
        Thresholds { overshoot: Some(OvershootBound::Ppm(500_000)), ..Thresholds::default() };
    let verdict =
        Verdict::of(&answered(local_test(EVERY_KIND), EVERY_KIND, 3), &thresholds).unwrap();
    assert_eq!((verdict.outcome, verdict.limits.len()), (Outcome::Fails, 11));
    for limit in &verdict.limits {
        assert_eq!(limit.exceeded, [Measure::Overshoot], "{}: {verdict}", limit.name);
        assert!(!limit.advice.is_empty());
    }
}

/// The worst attack on a small limit exceeds what three separate limiters admit, so they held.
#[test]
fn the_default_threshold_fails_a_small_limit_that_nobody_shares() {
    let small = "[[limit]]\nname = 'login'\nrate = '5/15m'\n";
    let verdict = judged(&answered(local_test(small), small, 3));
    assert_eq!(
        verdict.limits[0].exceeded,
        [Measure::Overshoot, Measure::LastingOvershoot],
        "{verdict}"
    );
}

fn with_slow_node(mut recording: Recording, node: &str, to_ms: u64) -> Recording {
    let fault = Fault { kind: FaultKind::Slow, node: node.into(), from_ms: 0, to_ms };
    recording.cluster.faults.push(fault);
    recording
}

#[test]
fn a_slow_node_excuses_only_its_own_denials_and_only_while_it_is_slow() {
    let limit = "[[limit]]\nname = 'a'\nrate = '100/h'\n";
    let mut recording = answered(local_test(limit), limit, 1);
    for check in recording.checks.iter_mut().filter(|it| it.node == 0) {
        check.answer.as_mut().unwrap().denial = Some("share".into());
    }
    let outcome = |node, to_ms| judged(&with_slow_node(recording.clone(), node, to_ms)).outcome;
    assert_eq!(outcome("a", 6_000), Outcome::Holds);
    assert_eq!(outcome("a", 3_000), Outcome::Fails);
    assert_eq!(outcome("b", 6_000), Outcome::Fails);
}

#[test]
fn a_slow_node_may_add_half_a_burst_and_one_unit() {
    let limit = "[[limit]]\nname = 'a'\nrate = '100/h'\n";
    let healthy = answered(local_test(limit), limit, 3);
    let allowed = judged(&healthy).limits[0].thresholds.overshoot.unwrap();
    let verdict = judged(&with_slow_node(healthy, "a", 6_000));
    assert_eq!(verdict.limits[0].thresholds.overshoot, Some(allowed + 51.0));
    assert_eq!(
        verdict.limits[0].exceeded,
        [Measure::Overshoot, Measure::LastingOvershoot],
        "{verdict}"
    );
}

#[test]
fn a_run_in_which_no_key_reaches_a_limit_has_no_verdict() {
    let [planned, wide] =
        ["20/min", "1000000/min"].map(|it| format!("[[limit]]\nname = 'a'\nrate = '{it}'\n"));
    let recording = Recording { limits: wide.clone(), ..local_test(&planned) };
    let verdict = judged(&answered(recording, &wide, 1));
    assert_eq!(verdict.outcome, Outcome::Inconclusive, "{verdict}");
    assert!(verdict.problems[0].starts_with("no key reached a limit"), "{verdict}");
}

#[test]
fn a_limiter_that_is_too_strict_denies_honest_checks() {
    let limit = |rate| format!("[[limit]]\nname = 'a'\nrate = '{rate}'");
    let verdict = judged(&answered(local_test(&limit("100/h")), &limit("33/h"), 1));
    assert_eq!(verdict.limits[0].exceeded, [Measure::Denied], "{verdict}");
    assert!(verdict.to_string().contains("\nFAILS: 1 of 1 limit did not hold"), "{verdict}");
}

#[test]
fn a_run_that_is_late_or_unanswered_has_no_verdict() {
    let good = answered(local_test(EVERY_KIND), EVERY_KIND, 1);
    let (mut late, mut silent) = (good.clone(), good);
    for check in late.checks.iter_mut().step_by(10) {
        check.due_ns = check.due_ns.saturating_sub(60 * NS_PER_MS);
    }
    silent.checks.iter_mut().step_by(50).for_each(|check| check.answer = None);
    for (recording, words) in [(late, "could not keep the schedule"), (silent, "no decision")] {
        let verdict = judged(&recording);
        assert_eq!(verdict.outcome, Outcome::Inconclusive);
        assert!(verdict.problems[0].contains(words), "{verdict}");
    }
}

#[test]
fn running_nodes_get_no_call_that_meets_a_bucket_of_real_callers() {
    let limits = Limits::parse(WITH_CUSTOMERS).unwrap();
    let met = |named: &[&str]| {
        let plan = running_test(&limits, named).unwrap();
        let met = plan.recording.checks.iter().flat_map(|check| limits.met_by(&check.call));
        let mut names: Vec<_> = met.map(|it| limits.rule(it.rule_number).name()).collect();
        names.sort_unstable();
        names.dedup();
        (names.join(" "), plan.to_string().contains("REAL CALLERS"))
    };
    assert_eq!(met(&[]), ("per-key per-key/pro".into(), false));
    assert_eq!(met(&["per-key"]), ("per-key per-key/pro".into(), false));
    assert_eq!(met(&["per-key/acme"]), ("per-key/acme".into(), true));
    assert_eq!(met(&["search", "all-searches"]), ("all-searches search".into(), true));
    let refusal = running_test(&limits, &["search"]).unwrap_err().to_string();
    assert!(refusal.contains("would spend from `all-searches`"), "{refusal}");
}

#[test]
fn a_limit_whose_key_is_a_fixed_attribute_counts_as_shared() {
    let text = "[[limit]]\nname = 'a'\nkey = '{plan}'\nattributes = { plan = 'pro' }\nrate = '9/s'";
    let refusal = running_test(&Limits::parse(text).unwrap(), &[]).unwrap_err().to_string();
    assert!(refusal.contains("real callers share its bucket"), "{refusal}");
}

#[test]
fn rules_for_networks_are_tested_but_on_running_nodes_only_by_name() {
    for key in ["key = '{key}'", "key = '{ip}'\nipv4_prefix = 24"] {
        let office = "{ name = 'office', ips = ['10.0.0.0/8', '192.0.2.7'], rate = '20/s' }";
        let text = format!("[[limit]]\nname = 'l'\n{key}\nrate = '10/s'\noverride = [{office}]");
        let verdict = judged(&answered(local_test(&text), &text, 1));
        assert!(verdict.to_string().contains("\nHOLDS: 2 of 2 limits held\n"), "{verdict}");
        let limits = Limits::parse(&text).unwrap();
        let plan = |name| running_test(&limits, &[name]).unwrap().to_string();
        assert_eq!(["l", "l/office"].map(|it| plan(it).contains("REAL CALLERS")), [false, true]);
    }
}

#[test]
fn every_listed_key_is_checked_for_further_limits() {
    let text = "[[limit]]\nname = 'partners'\nkeys = ['p1', 'p2']\nrate = '9/s'\n\
                [[limit]]\nname = 'contract'\nkeys = ['p2']\nrate = '20/d'";
    let refusal = running_test(&Limits::parse(text).unwrap(), &["partners"]).unwrap_err();
    assert!(refusal.to_string().contains("would spend from `contract`"), "{refusal}");
}

#[test]
fn a_plan_counts_the_memory_of_windows_and_logs_as_a_node_does() {
    for quota in [
        "rate = '100/h'",
        "algorithm = 'fixed-window'\nlimit = '100 per 1d'",
        "algorithm = 'sliding-log'\nlimit = '100 per 1h'",
    ] {
        let limits = Limits::parse(&format!("[[limit]]\nname = 'a'\n{quota}")).unwrap();
        let (checks, node) =
            (running_test(&limits, &[]).unwrap().recording.checks, limits.exact(0));
        let free = node.entries_free();
        checks.iter().for_each(|it| drop(node.decide(it.due_ns, &it.call.to_request())));
        let used = free - node.entries_free();
        let fits =
            |room| TestPlan::draw(&limits, &nodes(&["a", "b", "c"], room), &options(&[])).is_ok();
        assert!(!fits(2 * used - 1) && fits(4 * used), "{quota}: {used}");
    }
}

#[test]
fn a_global_cap_and_a_limit_on_calls_leave_the_other_limits_tested() {
    let limits = "[[limit]]\nname = 'calls'\nrate = '20/min'\n\
                  [[limit]]\nname = 'tokens'\nunit = 'tokens'\nrate = '60000/min'\n\
                  [[limit]]\nname = 'cap'\nkey = '*'\nrate = '100/s'";
    let verdict = judged(&answered(local_test(limits), limits, 1));
    let is_tested =
        |it: &RuleVerdict| it.figures.honest_checks > 100 && it.figures.keys_above.keys > 0;
    assert!(verdict.outcome == Outcome::Holds && verdict.limits.iter().all(is_tested), "{verdict}");
}

#[test]
fn a_limit_that_another_has_crowded_out_has_no_verdict() {
    let own = "[[limit]]\nname = 'a'\nrate = '20/min'\n";
    let capped = format!("{own}[[limit]]\nname = 'cap'\nkey = '*'\nrate = '5/s'");
    let recording = Recording { limits: capped.clone(), ..local_test(own) };
    let verdict = judged(&answered(recording, &capped, 1));
    assert_eq!(verdict.outcome, Outcome::Inconclusive, "{verdict}");
}

#[test]
fn callers_have_names_and_addresses_that_nobody_else_has() {
    let limits = Limits::parse(EVERY_KIND).unwrap();
    for check in &running_test(&limits, &[]).unwrap().recording.checks {
        let Call { key, attributes, .. } = &check.call;
        assert!(key.starts_with("rlnode-bench-"), "{key}");
        for (name, value) in attributes {
            assert!(
                value.starts_with(if name == "ip" { "3fff:" } else { "rlnode-bench-" }),
                "{value}"
            );
        }
    }
}

#[test]
fn a_plan_is_refused_if_it_is_too_large_or_names_no_limit() {
    let limits = Limits::parse(WITH_CUSTOMERS).unwrap();
    let refusal = |entries, options| {
        TestPlan::draw(&limits, &nodes(&["a"], entries), &options).unwrap_err().to_string()
    };
    assert!(refusal(400, options(&[])).contains("more than half of the 400"));
    assert!(refusal(1 << 20, options(&["nobody"])).contains("no limit is named `nobody`"));
    let endless = PlanOptions { checks_per_s: CHECKS_MAX, ..options(&[]) };
    assert!(refusal(1 << 30, endless).contains("at most 2,000,000 checks"));
}

fn part_of(node: &str, seed: u64) -> (String, Recording) {
    let limits = Limits::parse(WITH_CUSTOMERS).unwrap();
    let options = PlanOptions { start_unix_ns: Some(START_UNIX_NS), seed, ..options(&[]) };
    let plan = TestPlan::draw(&limits, &nodes(&[node], 1 << 20), &options).unwrap();
    let saved = answered(plan.recording, WITH_CUSTOMERS, 1).to_json();
    (format!("{node}.json"), Recording::from_json(&saved).unwrap())
}

#[test]
fn the_parts_of_all_hosts_load_the_same_keys() {
    let whole = Recording::merge(["a", "b", "c"].map(|node| part_of(node, 1)).into()).unwrap();
    // Each part had a limiter of its own, so a key that floods all three gets three bursts.
    let overshoot = judged(&whole).limits[0].figures.overshoot;
    assert!((199.0..=200.0).contains(&overshoot), "{overshoot}");
    assert_eq!(judged(&whole).limits[0].figures.unconnected_overshoot, Some(overshoot));
}

#[test]
fn parts_that_do_not_make_one_run_are_refused() {
    for (parts, words) in [
        (&[("a", 1), ("b", 1)][..], "no file has the checks of `c`"),
        (&[("a", 1), ("a", 1)], "would count twice"),
        (&[("a", 1), ("b", 2)], "another run"),
    ] {
        let parts = parts.iter().map(|(node, seed)| part_of(node, *seed)).collect();
        let refusal = Recording::merge(parts).unwrap_err().to_string();
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn a_recording_with_any_number_changed_is_refused_or_judged() {
    let mut recording = answered(local_test(EVERY_KIND), EVERY_KIND, 1);
    let slot = recording.checks.iter().find(|it| it.committed_ns.is_some()).cloned();
    recording.checks.drain(..recording.checks.len() - 3);
    recording.checks.extend(slot);
    recording.stalls.push(stall(1_000, 30));
    let text = String::from_utf8(recording.to_json()).unwrap();
    let numbers = text.match_indices(['[', ':', ',']).map(|(at, _)| at + 1);
    let mut changed = 0;
    for from in numbers.filter(|at| text[*at..].starts_with(|it: char| it.is_ascii_digit())) {
        let rest = text[from..].trim_start_matches(|it: char| it.is_ascii_digit());
        for number in [0, 60_000, u64::MAX] {
            let damaged = format!("{}{number}{rest}", &text[..from]);
            if let Ok(recording) = Recording::from_json(damaged.as_bytes()) {
                changed += usize::from(judged(&recording).to_html().ends_with("</html>\n"));
            }
        }
    }
    assert!(changed > 30, "{changed}");
}

#[test]
fn text_from_a_node_stays_text() {
    let mut recording = answered(local_test(WITH_CUSTOMERS), WITH_CUSTOMERS, 1);
    recording.cluster.versions = vec!["<script>\u{1b}[2J".into()];
    let verdict = judged(&recording);
    assert!(!verdict.to_html().contains("<script") && !verdict.to_string().contains('\u{1b}'));
}

const SMALL_BURST: &str = "[[limit]]\nname = 'api'\nrate = '100/s'\nburst = 10";

/// An exact limiter has answered a greedy key, `crowd` new keys, and 80 checks a second of `steady`.
fn steady_caller(crowd: u64) -> Recording {
    let check = |key: String, due_ns| Check {
        call: Call { key, ..Call::default() },
        due_ns,
        ..Check::default()
    };
    let steady = (0..480).map(|at| check("steady".into(), at * NS_PER_S / 80));
    let greedy = (0..30).map(|at| Check { node: at % 3, ..check("greedy".into(), NS_PER_S) });
    let crowd = (0..crowd).map(|at| check(at.to_string(), at * 6 * NS_PER_S / crowd));
    let mut checks: Vec<_> = steady.chain(greedy).chain(crowd).collect();
    checks.sort_by_key(|it| it.due_ns);
    answered(Recording { checks, judges_lasting: false, ..local_test(SMALL_BURST) }, SMALL_BURST, 1)
}

/// Denies every fourth check that `steady` sent in these seconds.
fn starve(recording: &mut Recording, seconds: std::ops::Range<u64>) {
    let is_hit =
        |it: &&mut Check| it.call.key == "steady" && seconds.contains(&(it.due_ns / NS_PER_S));
    for check in recording.checks.iter_mut().filter(is_hit).step_by(4) {
        check.answer.as_mut().unwrap().denial = Some("share".into());
    }
}

fn delay_answers(recording: &mut Recording, delay_ms: u64) {
    for check in &mut recording.checks {
        check.answer.as_mut().unwrap().received_ns += delay_ms * NS_PER_MS;
        check.committed_ns = check.committed_ns.map(|ns| ns + delay_ms * NS_PER_MS);
    }
}

fn stall(from_ms: u64, lost_ms: u64) -> Stall {
    let lost_ns = lost_ms * NS_PER_MS;
    Stall { from_ns: from_ms * NS_PER_MS, to_ns: from_ms * NS_PER_MS + lost_ns, lost_ns }
}

#[test]
fn the_same_checks_are_honest_however_slowly_they_are_answered() {
    let honest = |it: &Recording| {
        Vec::from_iter(judged(it).limits.iter().map(|it| it.figures.honest_checks))
    };
    let mut recording = answered(local_test(EVERY_KIND), EVERY_KIND, 1);
    let quick = honest(&recording);
    delay_answers(&mut recording, 600);
    assert_eq!(honest(&recording), quick);
}

/// The cluster's own waits made a denial look possible, so the key did not count as honest.
#[test]
fn a_slow_cluster_that_starves_a_steady_caller_fails() {
    let mut recording = steady_caller(0);
    recording.cluster.round_trip_us = Some(150_000);
    recording.cluster.wait_needed_ms = Some(650);
    delay_answers(&mut recording, 300);
    assert_eq!(judged(&recording).limits[0].exceeded, []);
    starve(&mut recording, 0..6);
    let verdict = judged(&recording);
    let RuleVerdict { figures, advice, .. } = &verdict.limits[0];
    assert_eq!(
        (verdict.outcome, figures.honest_denied, figures.honest_checks),
        (Outcome::Fails, 120, 480)
    );
    assert!(advice[0].ends_with("raise it to about 60"), "{verdict}");
}

#[test]
fn a_crowd_does_not_hide_a_starved_key() {
    let mut recording = steady_caller(8_000);
    starve(&mut recording, 0..1);
    assert_eq!(judged(&recording).outcome, Outcome::Holds);
    starve(&mut recording, 1..2);
    let text = judged(&recording).to_string();
    for words in [
        "FAILS: ",
        "(0.47 %); threshold 0.5 %",
        "worst key  40 of 480 legitimate checks (8.33 %); ABOVE",
    ] {
        assert!(text.contains(words), "{text}");
    }
}

#[test]
fn the_default_load_has_honest_callers_that_stay_near_their_limit() {
    for quota in [
        "rate = '#0/s'\nburst = 10",
        "rate = '#00/s'\nburst = 20",
        "rate = '#000/s'\nburst = 100",
        "rate = '#0/s'\nburst = 10\nkey = '*'",
        "rate = '#00/h'",
        "algorithm = 'fixed-window'\nlimit = '#00 per 2s'",
        "algorithm = 'sliding-log'\nlimit = '#00 per 2s'",
        "concurrency = #0",
    ] {
        let limit = |tenths| format!("[[limit]]\nname = 'a'\n{}", quota.replace('#', tenths));
        let verdict = judged(&answered(local_test(&limit("10")), &limit("7"), 1));
        assert_eq!(verdict.limits[0].exceeded, [Measure::Denied], "{verdict}");
    }
}

/// The ordinary callers took the room under the cap, which kept the steady ones far from their limit.
#[test]
fn steady_callers_keep_their_rate_under_a_cap_or_are_listed_as_left_out() {
    let capped =
        |rate| format!("{SMALL_BURST}\n[[limit]]\nname = 'cap'\nkey = '*'\nrate = '{rate}'");
    let roomy = capped("200/s");
    let verdict = judged(&answered(local_test(&roomy), &roomy.replace("100/s", "65/s"), 1));
    let is_steady = |note: &String| note.starts_with("steady callers");
    assert!(
        verdict.outcome == Outcome::Fails && !verdict.left_out.iter().any(is_steady),
        "{verdict}"
    );

    let without_slack = SMALL_BURST.replace("burst = 10", "burst = 1");
    for (limits, words) in [(capped("50/s"), "has no room"), (without_slack, "so small a burst")] {
        let left_out: Vec<_> = local_test(&limits).left_out.into_iter().filter(is_steady).collect();
        assert!(left_out.len() == 1 && left_out[0].contains(words), "{left_out:?}");
    }
}

#[test]
fn no_stall_explains_the_overshoot_of_a_single_node() {
    let mut recording = answered(local_test(SMALL_BURST), SMALL_BURST, 3);
    recording.cluster.members.truncate(1);
    recording.stalls = (0..60).map(|at| stall(100 * at, 30)).collect();
    assert_eq!(judged(&recording).outcome, Outcome::Fails);
}

#[test]
fn denials_fail_a_limit_unless_a_stall_of_the_machine_explains_them() {
    let mut recording = steady_caller(0);
    let outcome = |recording: &Recording, stall| {
        let verdict = judged(&Recording { stalls: vec![stall], ..recording.clone() });
        assert_eq!(verdict.to_string().contains("FAILS"), verdict.outcome == Outcome::Fails);
        assert!(verdict.problems.iter().all(|it| it.starts_with("this machine")), "{verdict}");
        verdict.outcome
    };
    assert_eq!(outcome(&recording, stall(2_000, 100)), Outcome::Holds);
    assert_eq!(outcome(&recording, stall(2_000, 400)), Outcome::Inconclusive);
    starve(&mut recording, 2..3);
    assert_eq!(outcome(&recording, stall(2_000, 100)), Outcome::Inconclusive);
    assert_eq!(outcome(&recording, stall(2_000, 10)), Outcome::Fails);
    assert_eq!(outcome(&recording, stall(3_000, 100)), Outcome::Fails);
    assert_eq!(outcome(&recording, stall(3_000, 400)), Outcome::Fails);
}

#[test]
fn stalls_can_explain_an_overshoot_and_a_latency() {
    let unshared = answered(local_test(SMALL_BURST), SMALL_BURST, 3);
    let unshared = Recording { judges_lasting: false, ..unshared };
    let mut slow = steady_caller(0);
    delay_answers(&mut slow, 40);
    let thresholds =
        Thresholds { latency: Some(Duration::from_millis(10)), ..Thresholds::default() };
    for (mut recording, measure) in [(unshared, Measure::Overshoot), (slow, Measure::Latency)] {
        for (lost_ms, outcome) in [(5, Outcome::Fails), (30, Outcome::Inconclusive)] {
            recording.stalls = (0..60).map(|at| stall(100 * at, lost_ms)).collect();
            let verdict = Verdict::of(&recording, &thresholds).unwrap();
            assert_eq!(
                (verdict.outcome, &verdict.limits[0].exceeded[..]),
                (outcome, &[measure][..])
            );
        }
    }
}

#[test]
fn a_limit_does_not_hold_if_late_sending_made_its_steady_caller_greedy() {
    let mut recording = steady_caller(100);
    starve(&mut recording, 0..6);
    let resumed_ns = 150 * NS_PER_MS;
    for check in recording.checks.iter_mut().take_while(|it| it.due_ns < resumed_ns) {
        check.sent_ns = Some(resumed_ns);
        check.answer.as_mut().unwrap().received_ns = resumed_ns + REPLY_NS;
    }
    let verdict = judged(&recording);
    assert_eq!(verdict.outcome, Outcome::Inconclusive, "{verdict}");
    assert!(verdict.problems[0].contains("unevenly"), "{verdict}");
}

#[test]
fn the_parts_of_separate_clusters_with_equal_names_fail() {
    let merged = |lives: [[&str; 3]; 3]| {
        let parts = ["a", "b", "c"].into_iter().zip(lives).map(|(node, lives)| {
            let (name, mut part) = part_of(node, 1);
            let known = part.cluster.members.iter().cloned().zip(lives.map(String::from));
            part.cluster.incarnations = Incarnations(SortedMap::from_iter(known));
            (name, part)
        });
        let lenient = Thresholds {
            overshoot: Some(OvershootBound::Units(u64::MAX)),
            ..Thresholds::default()
        };
        Verdict::of(&Recording::merge(parts.collect()).unwrap(), &lenient).unwrap().outcome
    };
    let first = ["1", "2", "3"];
    assert_eq!(merged([first, first, ["1", "2", "restarted"]]), Outcome::Holds);
    assert_eq!(merged([first, first, ["4", "5", "6"]]), Outcome::Fails);
}

const WITH_PLANS: &str = r#"
[[limit]]
name = "api"
rate = "20/h"
customers = "real.csv"
plan = [
  { name = "gold, yearly", rate = "60/h" },
  { name = "staff", unlimited = true },
  { name = "suspended", deny = true },
]
"#;

/// Loads `text` beside a table with `rows`.
fn load(text: &str, rows: &str) -> limiter::Plan {
    let folder = crate::process::Folder::new().unwrap();
    folder.write("real.csv", &format!("key,plan,rate\n{rows}")).unwrap();
    let host = config::HostContext { name: "a".into(), environment: Default::default() };
    config::load(&folder.write("cluster.toml", text).unwrap(), &host).unwrap().plan
}

#[test]
fn a_local_test_judges_each_plan_with_made_up_customers() {
    for key in ["key = '{key}'", "key = '{ip}'\nipv6_prefix = 48"] {
        let file = WITH_PLANS.replace("customers =", &format!("{key}\ncustomers ="));
        let real = load(&file, "192.0.2.1,staff,\n192.0.2.2,,5/s\n");
        let limits = Limits::with_made_up_customers(&real, &[]).unwrap();
        assert!(limits.tables().all(|(_, rows)| !rows.contains("192.0.2.")));
        assert!(limits.left_out[0].starts_with("1 quota in the rows of `api`"));
        let planned = local_test(limits.text());
        let verdict = judged(&answered(planned.clone(), limits.text(), 1));
        assert!(verdict.to_string().contains("\nHOLDS: 4 of 4 limits held\n"), "{verdict}");

        let without_table = judged(&answered(planned, Limits::of(&real).unwrap().text(), 1));
        let exceeded = without_table.limits.iter().map(|it| (&*it.name, it.exceeded.first()));
        let exceeded = SortedMap::from_iter(exceeded);
        assert_eq!(exceeded["api"], None);
        assert_eq!(exceeded["api/plan:gold, yearly"], Some(&Measure::Denied));
        assert_eq!(exceeded["api/plan:suspended"], Some(&Measure::Overshoot));
    }
}

#[test]
fn plans_beyond_the_bound_are_left_out_unless_they_are_named() {
    let plans: String = (0..31).map(|it| format!("{{ name = 'p{it}', rate = '9/s' }},")).collect();
    let real = load(&WITH_PLANS.replace("plan = [", &format!("plan = [{plans}")), "ann,p0,\n");
    let (text, left_out) = customers::write_limits(&real, &[]);
    assert!(!text.contains("suspended") && left_out[0].starts_with("2 more plans"), "{left_out:?}");
    let (text, left_out) = customers::write_limits(&real, &["api/plan:suspended".into()]);
    assert!(text.contains("suspended") && left_out.is_empty(), "{left_out:?}");
}

#[test]
fn running_nodes_have_their_plans_listed_as_left_out() {
    let mut nodes = nodes(&["a"], 1 << 20);
    let table = CustomersStatus { limit_name: "api".into(), rows: 1, digest: String::new() };
    nodes.listeners[0].status.customers.push(table);
    let of_file = Limits::of(&load(WITH_PLANS, "ann,staff,\n")).unwrap();
    let of_node = Limits::parse(of_file.text()).unwrap();
    for (limits, words) in
        [(of_file, "`staff`, `suspended`)"), (of_node, "the plans and customers of `api`")]
    {
        let Recording { rules, left_out, .. } =
            TestPlan::draw(&limits, &nodes, &options(&[])).unwrap().recording;
        assert!(rules == [0] && left_out.len() == 1 && left_out[0].contains(words), "{left_out:?}");
    }
}

const LOGIN: &str = "unit = 'failures'\nalgorithm = 'sliding-log'\nlimit = '5 per 15m'";

fn with_lockout(quota: &str, step: &str) -> String {
    format!("[[limit]]\nname = 'a'\n{quota}\nlockout = ['{step}', '1h']")
}

/// The sync interval decides which denials must start a block.
fn lockout_test(limit: &str) -> Recording {
    let mut recording = local_test(limit);
    recording.cluster.sync_interval_ms = 200;
    recording
}

#[test]
fn a_lockout_holds_only_if_its_blocks_last() {
    let fixed = "algorithm = 'fixed-window'\nlimit = '50 per 2s'";
    let tight = "rate = '10/s'\nburst = 1";
    for quota in [LOGIN, "rate = '100/s'", "rate = '5/s'", "rate = '10/min'", fixed, tight] {
        let limit = with_lockout(quota, "15m");
        let verdict = judged(&answered(local_test(&limit), &limit, 1));
        assert!(verdict.to_string().contains("\nHOLDS: 1 of 1 limit held\n"), "{verdict}");
        assert_eq!(verdict.limits[0].figures.honest_denied, 0);
        for lax in [limit.replace("lockout", "# lockout"), with_lockout(quota, "1m")] {
            let verdict = judged(&answered(lockout_test(&limit), &lax, 1));
            assert_eq!(verdict.limits[0].exceeded, [Measure::MissedBlocks], "{verdict}");
        }
    }
}

#[test]
fn an_ignored_lockout_fails_while_admitted_checks_wait_for_distant_members() {
    let exact = "rate = '100/s'\nexact = true";
    for quota in ["rate = '10/s'", "rate = '100/s'", "rate = '10000/s'\nburst = 100", exact] {
        let limit = with_lockout(quota, "1m");
        let mut recording =
            answered(lockout_test(&limit), &limit.replace("lockout", "# lockout"), 1);
        recording.cluster.round_trip_us = Some(100_000);
        let answers = recording.checks.iter_mut().filter_map(|it| it.answer.as_mut());
        answers.filter(|it| it.denial.is_none()).for_each(|it| it.received_ns += 200 * NS_PER_MS);
        let verdict = judged(&recording);
        assert!(verdict.limits[0].exceeded.contains(&Measure::MissedBlocks), "{verdict}");
    }
}

/// A member cannot tell a key that lacks a moment's refill from its own lag, and does not block it.
#[test]
fn a_narrow_denial_needs_a_block_only_on_a_single_node() {
    for quota in ["rate = '20/s'", "rate = '2/s'", "rate = '10/min'"] {
        let limit = with_lockout(quota, "1m");
        let mut recording = lockout_test(&limit);
        recording.checks.truncate(6);
        let call = recording.checks[0].call.clone();
        for (index, check) in (0..).zip(&mut recording.checks) {
            (check.call, check.due_ns) = (call.clone(), index * NS_PER_S);
        }
        let mut recording = answered(recording, &limit, 1);
        let answer = recording.checks[1].answer.as_mut().unwrap();
        answer.denial = Some("limit".into());
        answer.retry_after_ns = Some(30 * NS_PER_MS);
        let missed = |it: &Recording| judged(it).limits[0].figures.lockout.unwrap().missed;
        assert_eq!(missed(&recording), 0, "{quota}");
        recording.cluster.members.truncate(1);
        assert_eq!(missed(&recording), 4, "{quota}");
    }
}

#[test]
fn a_block_must_reach_the_other_nodes_unless_there_is_an_outage() {
    let limit = with_lockout("rate = '100/s'", "1m");
    let mut recording = answered(local_test(&limit), &limit, 3);
    let misses = |it: &Recording| judged(it).limits[0].exceeded.contains(&Measure::MissedBlocks);
    assert!(misses(&recording));
    let fault = Fault { kind: FaultKind::Partition, node: "a".into(), from_ms: 0, to_ms: 6_000 };
    recording.cluster.faults.push(fault);
    assert!(!misses(&recording));
}

#[test]
fn a_lockout_that_the_limit_outlasts_is_reported_as_untested() {
    let limit = with_lockout(LOGIN, "1m");
    let verdict = judged(&answered(local_test(&limit), &limit, 1));
    assert_eq!(verdict.summary(), "1 of 1 limit held, but 1 lockout went untested");
}

#[test]
fn one_block_of_an_honest_key_fails_a_limit() {
    let limit = with_lockout("rate = '100/s'", "1m");
    let mut recording = answered(local_test(&limit), &limit, 1);
    let answer = recording.checks[0].answer.as_mut().unwrap();
    answer.denial = Some("limit".into());
    answer.retry_after_ns = Some(60 * NS_PER_S);
    assert_eq!(judged(&recording).limits[0].exceeded, [Measure::NeedlessBlocks]);
}
