//! Overdrafts, throttled nodes, and runs that load fewer members than the fleet has.

use super::*;
use crate::load_test::recording::Waits;

const LOCAL: &str = "[[limit]]\nname = 'a'\nrate = '100/min'\noverdraft = 8\nwhen_late = 'allow'\n";

fn threshold(recording: &Recording) -> f64 {
    judged(recording).limits[0].thresholds.overshoot.unwrap()
}

#[test]
fn the_price_of_when_late_counts_only_if_peers_are_late_or_callers_do_not_wait() {
    let balanced = LOCAL.split("overdraft").next().unwrap();
    let found = threshold(&answered(local_test(balanced), balanced, 1));
    let healthy = answered(local_test(LOCAL), LOCAL, 1);
    assert_eq!(threshold(&healthy), found + 16.0);
    let report = judged(&healthy);
    assert!(report.to_string().contains("gain 16 through `overdraft`"), "{report}");
    for text in [report.to_string(), report.to_html()] {
        assert!(text.contains("is no result of this run, but the worst case"), "{text}");
    }
    let waiting = |us| threshold(&Recording { max_wait_us: Some(us), ..healthy.clone() });
    assert_eq!(waiting(50_000), found + 16.0);
    let late = waiting(8_000);
    assert_eq!(late, 200.0);
    let mut throttled = healthy;
    throttled.cluster.is_throttled = true;
    assert_eq!(threshold(&throttled), late + 51.0);
}

#[test]
fn limits_with_an_overdraft_fail_on_nodes_that_share_nothing() {
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    for quota in [
        "rate = '5/15m'\noverdraft = 1",
        "rate = '10/h'\noverdraft = 8",
        "rate = '10/s'\noverdraft = 8\nwhen_late = 'allow'",
        "algorithm = 'sliding-log'\nlimit = '20 per 1h'\noverdraft = 2",
    ] {
        for members in [3, 8] {
            let limit = format!("[[limit]]\nname = 'a'\n{quota}");
            let mut nodes = nodes(&names[..members], 1 << 20);
            nodes.description.members.clone_from(&nodes.description.loaded);
            let limits = Limits::parse(&limit).unwrap();
            let planned = TestPlan::draw(&limits, &nodes, &options(&[])).unwrap().recording;
            let verdict = judged(&answered(planned, &limit, members));
            assert_eq!(
                verdict.limits[0].exceeded,
                [Measure::Overshoot, Measure::LastingOvershoot],
                "{verdict}"
            );
        }
    }
}

#[test]
fn each_plan_has_the_price_of_its_own_overdraft() {
    let plans = "plan = [{ name = 'own', rate = '100/h', overdraft = 30 }, \
                 { name = 'half', rate = '50/h' }]";
    let file = format!("{LOCAL}customers = 'real.csv'\n{plans}");
    let limits = Limits::with_made_up_customers(&load(&file, "ann,own,\n"), &[]).unwrap();
    let verdict = judged(&answered(local_test(limits.text()), limits.text(), 1));
    let prices = verdict.limits.iter().map(|it| (&*it.name, it.promised.unwrap().price));
    let expected = [("a", 16), ("a/plan:own", 60), ("a/plan:half", 8)];
    assert_eq!(SortedMap::from_iter(prices), expected.into());
}

#[test]
fn the_promise_is_that_of_the_file_and_the_threshold_that_of_the_nodes() {
    let mut recording = answered(local_test(LOCAL), LOCAL, 1);
    let of_three = threshold(&recording);
    recording.cluster.file_members = Some(5);
    let verdict = judged(&recording);
    assert_eq!((verdict.limits[0].promised.unwrap().price, threshold(&recording)), (32, of_three));
    assert_eq!(verdict.summary(), "1 of 1 limit held, with load on only 3 of 5 members");
    assert!(verdict.to_string().contains("raise --members"), "{verdict}");
}

#[test]
fn a_report_says_that_only_one_running_node_got_load() {
    let limits = Limits::parse(LOCAL).unwrap();
    let planned = TestPlan::draw(&limits, &nodes(&["a"], 1 << 20), &options(&[])).unwrap();
    let text = judged(&answered(planned.recording, LOCAL, 1)).to_string();
    assert!(text.contains("\nINCONCLUSIVE") && text.contains("only one member got load"), "{text}");
}

#[test]
fn denials_of_throttled_nodes_count_unless_the_machine_stalls_for_longer_than_they_stop() {
    let mut recording = Recording { max_wait_us: Some(8_000), ..steady_caller(0) };
    recording.cluster.is_throttled = true;
    recording.cluster.wait_needed_ms = Some(50);
    starve(&mut recording, 0..6);
    for (lost_ms, outcome) in [(25, Outcome::Fails), (35, Outcome::Inconclusive)] {
        recording.stalls = (0..60).map(|at| stall(100 * at, lost_ms)).collect();
        let verdict = judged(&recording);
        assert_eq!(verdict.outcome, outcome, "{verdict}");
        assert!(verdict.limits[0].advice[0].contains("set an `overdraft`"), "{verdict}");
    }
}

#[test]
fn the_advice_names_only_settings_that_suit_the_limit() {
    for (quota, expected) in [
        ("rate = '100/min'", [true, false]),
        ("rate = '100/min'\noverdraft = 8", [true, true]),
        ("rate = '100/h'\noverdraft = 8", [true, false]),
        ("rate = '100/min'\noverdraft = 8\nlockout = ['1h']", [true, false]),
        ("rate = '100/min'\nexact = true", [false, false]),
        ("concurrency = 5", [false, false]),
    ] {
        let limits = Limits::parse(&format!("[[limit]]\nname = 'a'\n{quota}")).unwrap();
        let advice = advice::on_latency(limits.rule(0));
        assert_eq!(["overdraft", "when_late"].map(|it| advice.contains(it)), expected, "{advice}");
    }
}

#[test]
fn the_waits_of_all_parts_add_up() {
    let parts = [("a", 30), ("b", 0), ("c", 0)].map(|(node, waited)| {
        let (name, part) = part_of(node, 1);
        (name, Recording { waits: Some(Waits { checks: 100, waited }), ..part })
    });
    assert_eq!(judged(&Recording::merge(parts.into()).unwrap()).run.waited_percent, Some(10.0));
}

#[test]
fn honest_bursts_on_throttled_nodes_are_pages() {
    let limits = Limits::parse("[[limit]]\nname = 'a'\nrate = '10000/h'").unwrap();
    let largest = |is_throttled| {
        let mut nodes = nodes(&["a", "b", "c"], 1 << 20);
        nodes.description.is_throttled = is_throttled;
        let options = PlanOptions { length_ns: 30 * NS_PER_S, ..options(&[]) };
        let mut checks = TestPlan::draw(&limits, &nodes, &options).unwrap().recording.checks;
        // The greedy bursts begin after a third of the run.
        checks.retain(|it| it.due_ns < 10 * NS_PER_S && !it.is_attack);
        let at_once = checks.chunk_by(|a, b| a.due_ns == b.due_ns);
        at_once.max_by_key(|it| it.len()).map(|it| (it.len(), limits.met_by(&it[0].call)[0].cost))
    };
    assert_eq!([false, true].map(largest), [Some((50, 100)), Some((18, 1))]);
}
