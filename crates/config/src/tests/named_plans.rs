//! `plan_attribute`, with which checks name their plans.

use super::diff::compare;
use super::*;

const MONTHLY: &str = r#"[[limit]]
name = "monthly"
key = "{org}:{project}"
algorithm = "fixed-window"
limit = "100 per calendar-month"
plan_attribute = "plan"
[[limit.plan]]
name = "pro"
limit = "5000 per calendar-month"
[[limit.plan]]
name = "suspended"
deny = true
"#;

#[test]
fn each_error_points_at_its_line() {
    for (from, to, line, words) in [
        ("5000 per calendar-month", "5000 per calendar-day", 9, "the same period"),
        ("name = \"pro\"", "name = \"pro\"\ntime_zone = \"Asia/Tokyo\"", 10, "`time_zone`"),
        ("\"suspended\"", "\"PRO\"", 11, "two plans have this name"),
        ("{project}", "{plan}", 6, "drop it from `key`"),
        ("\"plan\"\n", "\"ip\"\n", 6, "cannot name a plan"),
        ("plan_attribute = \"plan\"\n", "", 6, "write `plan_attribute = \"plan\"`"),
    ] {
        let (at, message) = only_error(&MONTHLY.replace(from, to));
        assert!(at == Some(line) && message.contains(words), "{to}: line {at:?}: {message}");
    }
    let (line, message) = only_error(&format!("{ONE_LIMIT}plan_attribute = \"plan\"\n"));
    assert!(line == Some(4) && message.contains("`[[limit.plan]]`"), "{message}");
}

#[test]
fn a_plan_that_callers_choose_gets_a_warning() {
    let warnings = |source: &str| {
        let request =
            format!("[request.attributes]\norg = 'gateway'\nproject = 'gateway'\n{source}\n");
        accepted(&(request + MONTHLY)).warnings.join("\n")
    };
    assert_eq!(warnings("plan = 'gateway'"), "");
    for source in ["header:x-plan", "query:plan", "cookie:plan"] {
        let warning = warnings(&format!("plan = '{source}'"));
        assert!(warning.contains(&format!("`{source}`, so any caller can claim")), "{warning}");
    }
    assert!(warnings("").contains("the attribute `plan`, which has no source"));
}

#[test]
fn a_region_gets_its_share_of_each_plan() {
    let [name, listen, _, tls] = CLUSTER_LINES;
    let cluster =
        format!("[cluster]\n{name}\n{listen}\n{tls}\npeers = \"edge:7401\"\nshare = \"1 of 2\"");
    let config = accepted(&format!("{MONTHLY}{cluster}"));
    let (_, quota) = &config.plan.limits()[0].named_plans()[0];
    assert!(matches!(quota, Quota::FixedWindow { limit: 2_500, .. }), "{quota:?}");
}

#[test]
fn explain_lists_the_plans() {
    let text = explain(&accepted(MONTHLY), None).unwrap();
    for words in ["a check names one in the attribute `plan`", "`pro`: ", "5000", "`suspended`: "] {
        assert!(text.contains(words), "{words}: {text}");
    }
}

#[test]
fn diff_says_what_each_plan_gains_and_that_no_usage_is_lost() {
    for (from, to, words) in [
        ("5000", "9000", "monthly loosens: plan `pro` (5000 per calendar month"),
        ("\"pro\"", "\"business\"", "-> no such plan (100 per calendar month"),
        ("\"plan\"", "\"tier\"", "`plan_attribute`: \"plan\" -> \"tier\""),
    ] {
        let (changes, losses) = compare(&accepted(MONTHLY), &accepted(&MONTHLY.replace(from, to)));
        assert!(changes.len() == 1 && changes[0].contains(words), "{changes:?}");
        assert_eq!(losses, [""; 0]);
    }
}

#[test]
fn the_written_limits_have_the_plans_and_need_no_table() {
    let only_customers = MONTHLY.replace("limit = \"100 per calendar-month\"", "deny = true");
    let buckets = format!(
        "{ONE_LIMIT}plan_attribute = 'p'\nplan = [{{ name = 'Básico', rate = '50/s', overdraft = 3 }}]"
    );
    for text in [MONTHLY, &only_customers, &buckets] {
        let plan = accepted(text).plan;
        let written = write_limits(&plan);
        assert!(!written.contains("customers"), "{written}");
        assert_eq!(accepted(&written).plan.fingerprint(), plan.fingerprint(), "{written}");
    }
}
