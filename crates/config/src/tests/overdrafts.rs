//! `overdraft` and `when_late`, and what `explain` and `validate` say about them.

use super::{accepted, only_error};

const API: &str = "[[limit]]\nname = \"api\"\nrate = \"100/min\"\n";
const WINDOW: &str =
    "[[limit]]\nname = \"day\"\nalgorithm = \"fixed-window\"\nlimit = \"100 per 1h\"\n";
const LATE: &str = "overdraft = 8\nwhen_late = \"allow\"\n";

#[test]
fn overrides_and_plans_have_their_own_overdraft_and_the_limits_can_be_written_again() {
    let text = format!(
        "{API}{LATE}customers = \"c.csv\"\n\
         [[limit.plan]]\nname = \"pro\"\nrate = \"900/min\"\noverdraft = 40\n\
         [[limit.override]]\nendpoint = \"/a\"\nrate = \"50/min\"\n\
         [[limit.override]]\nendpoint = \"/b\"\nrate = \"50/min\"\noverdraft = 0\n"
    );
    let config = accepted(&text);
    let units = config.plan.rules().iter().map(|it| it.leeway().overdraft);
    assert_eq!(units.collect::<Vec<_>>(), [8, 4, 0]);
    let plans = config.limit_settings[0].customers.as_ref().unwrap().plans();
    assert_eq!(config.plan.rules()[0].leeway_of_plan(&plans[0]).overdraft, 40);

    let table = |_: &limiter::internals::Rule| Some(("c.csv".into(), plans.iter().collect()));
    let again = accepted(&crate::write_limits_with_plans(&config.plan, table)).plan;
    assert_eq!(again.fingerprint(), config.plan.fingerprint());
    assert_eq!(again.rules()[0].leeway_of_plan(&plans[0]).overdraft, 40);
}

#[test]
fn the_defaults_leave_the_fingerprint_alone() {
    let defaults = accepted(&format!("{API}overdraft = 0\nwhen_late = \"deny\"\n"));
    assert_eq!(defaults.plan.fingerprint(), accepted(API).plan.fingerprint());
}

#[test]
fn a_refusal_points_at_the_setting() {
    let slots = "[[limit]]\nname = \"calls\"\nconcurrency = 5\n";
    let special = format!("{API}[[limit.override]]\nendpoint = \"/a\"\n");
    for (text, line, want) in [
        (format!("{API}exact = true\n{LATE}"), 5, "an exact limit never overshoots"),
        (format!("{API}exact = true\nwhen_late = \"allow\"\n"), 5, "an exact limit"),
        (format!("{slots}overdraft = 1\n"), 4, "a concurrency limit has no refill"),
        (format!("{slots}when_late = \"allow\"\n"), 4, "a concurrency limit has no refill"),
        (format!("{WINDOW}{LATE}"), 6, "a window or log never repays"),
        (format!("{API}{LATE}lockout = [\"1m\"]\n"), 5, "drop `when_late`, or the `lockout`"),
        (format!("fit_limits = false\n{API}when_late = \"allow\"\n"), 5, "write `overdraft = 8`"),
        (format!("{special}unlimited = true\noverdraft = 1\n"), 7, "no effect"),
        (format!("{API}overdraft = -1\n"), 4, "overdraft"),
    ] {
        let (at, message) = only_error(&text);
        assert!(at == Some(line) && message.contains(want), "{at:?}: {message}");
    }
}

#[test]
fn a_large_overdraft_of_a_window_gets_a_warning() {
    assert_eq!(accepted(&format!("{WINDOW}overdraft = 5\n")).warnings, [""; 0]);
    assert_eq!(accepted(&format!("{API}overdraft = 80\n")).warnings, [""; 0]);
    assert_eq!(
        accepted(&format!("{WINDOW}overdraft = 8\n")).warnings,
        [
            "the limit `day` has an overdraft of 8, which a window or log never repays: on 3 members, \
          a key can get 116 instead of 100 in every period; use a token bucket, or drop \
          `overdraft` wherever this limit has it"
        ]
    );
    let plan = "customers = \"c.csv\"\n[[limit.plan]]\nname = \"trial\"\nlimit = \"9 per 1h\"\n";
    let [warning] =
        accepted(&format!("{WINDOW}overdraft = 5\n{plan}")).warnings.try_into().unwrap();
    assert!(warning.starts_with("the limit `day` in its plan `trial`"), "{warning}");
}

#[test]
fn explain_states_the_price() {
    let explained = |text: &str, members| {
        let stated = crate::StatedCluster { members, round_trip_us: None };
        crate::explain_measured(&accepted(text), None, None, stated, crate::Verbosity::Verbose)
            .unwrap()
    };
    for (text, members, want) in [
        (
            format!("{API}{LATE}"),
            Some(6),
            "can get 40 units more than the limit, and then waits 24 s longer",
        ),
        (
            format!("{API}{LATE}"),
            Some(6),
            "such a key can get 500 units more than the limit, and then waits 5 min",
        ),
        (
            format!("{API}{LATE}"),
            None,
            "can get 8 units more than the limit for each node but the first",
        ),
        (format!("{API}{LATE}"), None, "proven:       on a single node, at most 100 + "),
        (
            format!("{WINDOW}overdraft = 2\n"),
            Some(3),
            "4 units more than the limit, and can do so again",
        ),
    ] {
        let text = explained(&text, members);
        assert!(text.contains(want), "{text}");
    }
    assert!(!explained(&format!("{API}overdraft = 0\n"), Some(6)).contains("overshoot"));
}
