//! A queue is judged by the turns that it gives out.

use super::*;

const QUEUE: &str =
    "[[limit]]\nname = 'a'\nalgorithm = 'leaky-bucket'\nrate = '50/s'\nburst = 50\nqueue = true\n";

#[test]
fn an_exact_queue_holds_also_beside_a_slower_one() {
    let slower = "[[limit]]\nname = 'b'\nalgorithm = 'leaky-bucket'\nrate = '5/s'\nqueue = true\n";
    for limits in [QUEUE.to_owned(), format!("{QUEUE}{slower}")] {
        let verdict = judged(&answered(local_test(&limits), &limits, 1));
        for limit in &verdict.limits {
            assert!(limit.figures.is_by_turns && limit.exceeded.is_empty(), "{verdict}");
            assert_eq!(
                (limit.figures.overshoot, limit.figures.honest_denied),
                (0.0, 0),
                "{verdict}"
            );
        }
    }
}

#[test]
fn the_threshold_of_turns_does_not_grow_with_the_burst() {
    let verdict = judged(&answered(local_test(QUEUE), QUEUE, 1));
    assert_eq!(verdict.limits[0].thresholds.overshoot, Some(2.0), "{verdict}");
}

/// Such a queue admitted no more than its limit, and so had an overshoot of 0.
#[test]
fn a_queue_whose_calls_leave_at_once_fails() {
    let mut recording = answered(local_test(QUEUE), QUEUE, 1);
    let answers = recording.checks.iter_mut().filter_map(|it| it.answer.as_mut());
    answers.for_each(|it| it.delay_ns = it.delay_ns.and(Some(0)));
    let verdict = judged(&recording);
    assert_eq!(verdict.outcome, Outcome::Fails, "{verdict}");
    let text = verdict.to_brief_text();
    assert!(text.contains("were told to leave") && text.contains("set `exact = true`"), "{text}");

    // A recording of 0.9.0 has no turns.
    let answers = recording.checks.iter_mut().filter_map(|it| it.answer.as_mut());
    answers.for_each(|it| it.delay_ns = None);
    assert_eq!(judged(&recording).limits[0].figures.overshoot, 0.0);
}
