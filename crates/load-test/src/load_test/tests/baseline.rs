//! No limit holds by a threshold that unconnected nodes would meet.

use super::*;

const LATE: &str = "[[limit]]\nname = 'a'\nrate = '100/min'\noverdraft = 8\nwhen_late = 'allow'\n";

fn throttled(limits: &str) -> Recording {
    let mut recording = answered(local_test(limits), limits, 1);
    recording.cluster.is_throttled = true;
    recording
}

fn within(units: u64, recording: &Recording) -> Verdict {
    let overshoot = Some(OvershootBound::Units(units));
    Verdict::of(recording, &Thresholds { overshoot, ..Thresholds::default() }).unwrap()
}

/// It said that no bound was proven, although that of `rlnode explain` allows for slow nodes.
#[test]
fn slow_nodes_leave_the_worst_case_as_it_is() {
    let healthy = answered(local_test(LATE), LATE, 1);
    for recording in [throttled(LATE), with_slow_node(healthy.clone(), "a", 6_000), healthy] {
        let text = judged(&recording).to_string();
        assert!(text.contains("a key gets at most 300 at once"), "{text}");
    }
}

/// Under `--throttle`, such a limit held with any overshoot that did not last.
#[test]
fn every_report_gives_the_reason_and_the_remedy() {
    let verdict = judged(&throttled(LATE));
    assert_eq!([verdict.outcome, verdict.limits[0].verdict], [Outcome::Inconclusive; 2]);
    for report in [verdict.to_string(), verdict.to_html(), verdict.to_json()] {
        for words in ["not shown", "allows for faults and --throttle", "set --max-overshoot to"] {
            assert!(report.contains(words), "{report}");
        }
    }
    assert_eq!(within(150, &throttled(LATE)).summary(), "1 of 1 limit held");
}

#[test]
fn a_limit_holds_only_if_unconnected_nodes_would_exceed_its_threshold() {
    let changes: [fn(&mut Recording); 5] = [
        |_| {},
        |it| it.max_wait_us = Some(0),
        |it| it.cluster.is_throttled = true,
        |it| *it = with_slow_node(it.clone(), "a", 6_000),
        |it| it.checks.retain(|check| check.node == 0),
    ];
    let mut verdicts = Vec::new();
    for limit in [
        LATE,
        "[[limit]]\nname = 'a'\nrate = '100/min'",
        "[[limit]]\nname = 'a'\nrate = '5/15m'\noverdraft = 5",
        "[[limit]]\nname = 'a'\nrate = '100/min'\nshadow = true",
    ] {
        let healthy = answered(local_test(limit), limit, 1);
        for change in changes {
            let mut recording = healthy.clone();
            change(&mut recording);
            let verdict = judged(&recording);
            let RuleVerdict { figures, thresholds, not_shown, .. } = &verdict.limits[0];
            let baseline = figures.unconnected_overshoot.unwrap();
            let is_shown = thresholds.overshoot.is_some_and(|most| baseline > most);
            assert_eq!(verdict.outcome == Outcome::Holds, is_shown, "{verdict}");
            assert_eq!(not_shown.is_none(), is_shown, "{verdict}");
            verdicts.push(is_shown);
        }
    }
    assert!(verdicts.contains(&true) && verdicts.contains(&false));
}

#[test]
fn a_limit_that_is_not_shown_leaves_the_others_their_verdict() {
    let limits =
        format!("{LATE}endpoint = '/a'\n[[limit]]\nname = 'b'\nendpoint = '/b'\nrate = '100/min'");
    let limits = limits.replacen("/min", "/d", 1);
    let verdict =
        judged(&Recording { max_wait_us: Some(0), ..answered(local_test(&limits), &limits, 1) });
    assert_eq!(verdict.outcome, Outcome::Holds, "{verdict}");
    assert_eq!(verdict.summary(), "1 of 2 limits held, but unconnected nodes would pass `a` too");
    assert!(verdict.to_string().contains("that `when_late` allows"), "{verdict}");
}

#[test]
fn a_lenient_bound_of_the_user_passes_the_run_but_not_the_limit() {
    let verdict = within(1_000, &throttled(LATE));
    assert_eq!(
        [verdict.outcome, verdict.limits[0].verdict],
        [Outcome::Holds, Outcome::Inconclusive]
    );
    assert!(verdict.summary().starts_with("no figure is above your thresholds, but "), "{verdict}");
}
