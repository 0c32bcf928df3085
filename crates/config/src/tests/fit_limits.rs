//! By default, each quota gets the settings that suit it.

use limiter::WhenLate;
use limiter::internals::{Leeway, Rule};

use super::diff::compare;
use super::*;

const UNFITTED: &str = "fit_limits = false\n";

/// A file for so many `peers`. In `cluster` and `limit`, `;` separates lines.
pub(super) fn file(peers: usize, cluster: &str, limit: &str) -> String {
    let [name, listen, _, tls] = CLUSTER_LINES;
    let peers: Vec<_> = (0..peers).map(|host| format!("edge-{host}:7401")).collect();
    format!(
        "[cluster];{name};{listen};{tls};peers = {peers:?};{cluster};[[limit]];name = 'a';{limit};"
    )
    .replace(';', "\n")
}

fn fitted(peers: usize, cluster: &str, limit: &str) -> Config {
    accepted(&file(peers, cluster, limit))
}

fn unfitted(peers: usize, limit: &str) -> Config {
    accepted(&format!("{UNFITTED}{}", file(peers, "", limit)))
}

/// The settings of each rule and then of each plan, such as `8 late, 0`.
#[track_caller]
fn settings(config: &Config) -> String {
    let copy = accepted(&write_limits(&config.plan));
    assert_eq!(copy.plan.fingerprint(), config.plan.fingerprint());
    let rules = config.plan.rules();
    let mut all: Vec<_> = rules.iter().map(Rule::leeway).collect();
    assert_eq!(Vec::from_iter(copy.plan.rules().iter().map(Rule::leeway)), all);
    let plans = config.customer_sources().flat_map(|(_, source)| source.plans());
    all.extend(plans.map(|plan| rules[0].leeway_of_plan(plan)));
    Vec::from_iter(all.into_iter().map(describe)).join(", ")
}

fn describe(leeway: Leeway) -> String {
    let late = if leeway.when_late == WhenLate::Allow { " late" } else { "" };
    format!("{}{late}", leeway.overdraft)
}

fn with_table(text: String, rows: &str) -> Config {
    let files = [("c.csv".into(), format!("key,plan,rate\n{rows}\n"))].into();
    Bundle { text, files }.parse(Path::new("c.toml"), &node("a")).unwrap()
}

#[test]
fn a_name_and_a_rate_get_what_suits_the_fleet() {
    for (hosts, limit, want) in [
        (5, "rate = '100/min'", "8 late"),
        (16, "rate = '100/min'", "6 late"),
        (64, "rate = '100/min'", "1 late"),
        (64, "rate = '30/min'", "0"),
        (5, "rate = '3/s'", "3 late"),
        (5, "rate = '100/min';burst = 101", "8"),
        (2, "rate = '5/15m'", "1"),
        (6, "rate = '5/15m'", "1"),
        (7, "rate = '5/15m'", "0"),
        (5, "rate = '1/30s'", "0"),
        (5, "algorithm = 'sliding-log';limit = '39 per 1m'", "0"),
        (5, "algorithm = 'sliding-window';limit = '100 per 1m'", "2"),
        (5, "algorithm = 'fixed-window';limit = '9000 per calendar-month'", "8"),
        (5, "deny = true", "0"),
        (5, "concurrency = 100", "0"),
    ] {
        assert_eq!(settings(&fitted(hosts, "", limit)), want, "{limit} on {hosts}");
        assert_eq!(settings(&unfitted(hosts, limit)), "0");
    }
}

#[test]
fn what_may_guard_a_login_or_names_its_own_settings_gets_less() {
    for (lines, want) in [
        ("endpoint = '/login'", "8"),
        ("endpoint = ['/login', '/*/login']", "8"),
        ("lockout = '1m'", "8"),
        ("count.status = 401", "8"),
        ("algorithm = 'leaky-bucket';queue = true", "8"),
        ("overdraft = 0", "0"),
        ("overdraft = 20", "20"),
        ("evict = false", "8 late"),
        ("when_late = 'deny'", "8"),
        ("endpoint = '/a';when_late = 'allow'", "8 late"),
    ] {
        assert_eq!(settings(&fitted(5, "", &format!("rate = '100/min';{lines}"))), want, "{lines}");
    }
    assert_eq!(settings(&accepted(&format!("{ONE_LIMIT}exact = true"))), "0");
}

/// A login of `30/min` with a burst of 5 got an overdraft of 5, and so 25 tries on five hosts.
#[test]
fn a_strict_bucket_in_a_small_fleet_gets_the_overdraft_of_a_large_one() {
    let quick = "rate = '30/min';burst = 5";
    for (hosts, limit, want) in [
        (5, quick.to_owned(), "5 late"),
        (5, format!("{quick};endpoint = '/login'"), "2"),
        (5, format!("{quick};algorithm = 'leaky-bucket';queue = true"), "2"),
        (2, "rate = '5/min';lockout = '1h'".into(), "1"),
        (2, "rate = '24/min'".into(), "2"),
        (3, "rate = '10/s';endpoint = '/a'".into(), "8"),
        (3, "rate = '100/min';endpoint = '/a'".into(), "8"),
        (3, "algorithm = 'sliding-log';limit = '100 per 1m';endpoint = '/a'".into(), "5"),
    ] {
        assert_eq!(settings(&fitted(hosts, "", &limit)), want, "{limit} on {hosts}");
    }
}

/// An overdraft of 8 on five hosts closed a shared bucket of `100/h` for twelve minutes.
#[test]
fn a_shared_bucket_repays_its_overdraft_within_a_minute() {
    for (lines, of_a_key, shared) in [
        ("rate = '100/h'", "8", "0"),
        ("rate = '1000/h'", "8", "1"),
        ("rate = '100/min';endpoint = '/a'", "8", "8"),
        ("rate = '10/s';endpoint = '/a'", "8", "8"),
    ] {
        let configs = ["{ip}", "*"].map(|key| fitted(5, "", &format!("key = '{key}';{lines}")));
        assert_eq!(configs.each_ref().map(settings), [of_a_key, shared], "{lines}");
        assert_eq!(configs[1].warnings, [""; 0]);
        assert!(explain(&configs[1], Some("a")).unwrap().contains("to wait less  raise `burst`\n"));
    }
    let [warning] =
        fitted(5, "", "key = '*';rate = '100/h';overdraft = 8").warnings.try_into().unwrap();
    assert!(warning.contains("all visitors wait 19.2 min"), "{warning}");
}

/// One burst at five hosts made all visitors of a bucket of `600/min` wait for four minutes.
#[test]
fn a_shared_bucket_passes_late_only_if_it_repays_that_within_ten_seconds() {
    let office = "[[limit.override]];name = 'o';ips = '192.0.2.0/24'";
    for (hosts, key, lines, want) in [
        (5, "*", "rate = '600/min'".to_owned(), "8"),
        (5, "{host}/{endpoint}", "rate = '600/min'".into(), "8"),
        (5, "{host}/{ip}", "rate = '600/min'".into(), "8 late"),
        (5, "*", "rate = '600/min';burst = 25".into(), "8 late"),
        (5, "*", "rate = '600/min';burst = 26".into(), "8"),
        (5, "*", "rate = '3000/s'".into(), "8 late"),
        (12, "*", "rate = '3000/s'".into(), "8"),
        (5, "*", format!("rate = '3000/s';{office};rate = '600/min'"), "8 late, 8"),
        (5, "*", format!("rate = '600/min';{office};rate = '3000/s'"), "8, 8 late"),
    ] {
        let config = fitted(hosts, "", &format!("key = '{key}';{lines}"));
        assert_eq!(settings(&config), want, "{key} {lines} on {hosts}");
        assert_eq!(config.warnings, [""; 0]);
    }
    let advises_more = |key: &str| {
        let config = fitted(5, "", &format!("key = '{key}';rate = '600/min'"));
        explain(&config, Some("a")).unwrap().contains("raise `burst` or `overdraft`")
    };
    assert_eq!(["{ip}", "*"].map(advises_more), [true, false]);
}

#[test]
fn each_override_and_plan_is_fitted_alone_and_no_strict_one_passes_late() {
    let listed = "[[limit.override]];name = 'o';keys = 'k'";
    let login = "[[limit.override]];endpoint = '/login'";
    let plan = "customers = 'c.csv';[[limit.plan]];name = 'p'";
    for (table, lines, want) in [
        (listed, "rate = '1000/min'", "6 late, 8 late"),
        (listed, "rate = '1000/min';overdraft = 50", "6 late, 50 late"),
        (listed, "rate = '100/h'", "6 late, 6"),
        (listed, "rate = '5/15m';overdraft = 1", "6 late, 1"),
        (listed, "algorithm = 'fixed-window';limit = '300 per 1h'", "6 late, 2"),
        (listed, "concurrency = 5", "6 late, 0"),
        (login, "rate = '60/min'", "6 late, 4"),
        (login, "unlimited = true", "6 late, 0"),
        (&format!("when_late = 'deny';{login}"), "rate = '60/min'", "6, 4"),
        (&format!("when_late = 'allow';{login}"), "rate = '60/min'", "6 late, 4"),
        (
            &format!("when_late = 'allow';{login}"),
            "rate = '60/min';overdraft = 2",
            "6 late, 2 late",
        ),
        (&format!("when_late = 'allow';{login}"), "rate = '20/min'", "6 late, 1"),
        (plan, "rate = '1000/min'", "6 late, 8 late"),
        (plan, "rate = '100/h'", "6 late, 6"),
    ] {
        let limit = format!("rate = '100/min';{table};{lines}");
        assert_eq!(settings(&fitted(16, "", &limit)), want, "{limit}");
    }
    let only_listed = fitted(16, "", &format!("unlimited = true;{listed};rate = '100/min'"));
    assert_eq!(settings(&only_listed), "0, 6 late");
}

#[test]
fn a_written_when_late_reaches_a_slow_limit_only_if_it_can_mean_nothing_else() {
    let login = "rate = '5/15m';when_late = 'allow'";
    assert_eq!(settings(&fitted(16, "", login)), "1 late");
    let office = "[[limit.override]];keys = 'office';rate = '600/min';overdraft = 8";
    assert_eq!(settings(&fitted(3, "", &format!("{login};{office}"))), "1, 8 late");
}

/// A row of `5/15m` under `100/min` got its burst on every host, and a quick plan of a slow limit waited.
#[test]
fn a_plan_and_a_row_are_fitted_by_their_own_rates() {
    let table = "customers = 'c.csv';[[limit.plan]];name = 'pro';rate = '900/min'";
    let rows = "a,,5/15m\nb,pro,20/day\nc,pro,\nd,,50/s";
    for (lines, want) in [
        ("rate = '100/min'", ["1", "1", "8 late", "8 late"]),
        ("rate = '100/h'", ["1", "1", "8 late", "8 late"]),
        ("rate = '100/min';when_late = 'deny'", ["1", "1", "8", "8"]),
        ("rate = '100/min';overdraft = 8;when_late = 'allow'", ["1", "1", "8 late", "4 late"]),
    ] {
        let config = with_table(file(3, "", &format!("{lines};{table}")), rows);
        let rule = &config.plan.rules()[0];
        let table = rule.customers().unwrap();
        let plan_of = |key| &table.plans()[table.plan_index(key).unwrap()];
        let found = [b"a", b"b", b"c", b"d"].map(|key| rule.leeway_of_plan(plan_of(key)));
        assert_eq!(found.map(describe), want, "{lines}");
        assert_eq!(config.warnings, [""; 0]);
    }
}

/// Members compare these hashes during a rolling upgrade. The values are those of release 0.9.0.
#[test]
fn the_hash_of_a_file_is_the_same_under_other_defaults() {
    let login = "[[limit.override]];name = 'l';endpoint = '/login';rate = '5/15m'";
    let table = "customers = 'c.csv';[[limit.plan]];name = 'p';rate = '100/h'";
    for (limit, want) in [
        ("rate = '100/min'".to_owned(), "59c8168c5459ebfc"),
        ("rate = '5/15m';endpoint = '/login'".into(), "4fce38ba839cb186"),
        (format!("rate = '100/min';{login}"), "e584839b6edfbd23"),
        (format!("rate = '100/min';{table};{login}"), "e584839b6edfbd23"),
        (format!("rate = '100/min';overdraft = 8;when_late = 'allow';{login}"), "2e73862d5a3335e8"),
    ] {
        let plan = accepted(&file(5, "", &limit)).plan;
        assert_eq!(accepted(&write_limits(&plan)).plan.fingerprint(), plan.fingerprint());
        assert_eq!(format!("{:016x}", plan.fingerprint()), want, "{limit}");
    }
}

/// Release 0.9.0 has another hash for a file with this line, which a mixed fleet would report.
#[test]
fn a_file_may_not_state_the_default_but_a_released_copy_of_its_limits_may() {
    let (line, message) = only_error(&format!("fit_limits = true\n{ONE_LIMIT}"));
    assert_eq!(line, Some(1));
    assert!(message.contains("drop the line on all nodes"), "{message}");

    let copy = write_limits(&fitted(16, "", "rate = '100/min'").plan);
    let released = copy.replacen('\n', "\nfit_limits = true\n", 1);
    let read = parse_written(&released, Path::new("c.toml"), &node("a")).unwrap();
    assert_eq!(settings(&read), "6 late");
}

#[test]
fn the_limits_that_an_earlier_release_has_written_stay_unfitted() {
    let read = |text: &str| parse_written(text, Path::new("c.toml"), &node("a")).unwrap();
    assert_eq!(settings(&read(ONE_LIMIT)), "0");
    assert_eq!(settings(&read(&write_limits(&fitted(16, "", "rate = '100/min'").plan))), "6 late");
}

#[test]
fn the_fleet_is_the_largest_that_the_file_suggests() {
    for (peers, cluster, want) in [
        (3, "", "8"),
        (3, "expect = 21", "1"),
        (21, "expect = 3", "1"),
        (1, "", "2"),
        // The chart writes this for a DaemonSet of any size.
        (1, "expect = 2", "2"),
        (3, "share = '1 of 3'", "1"),
    ] {
        let all = settings(&fitted(peers, cluster, "rate = '30/min'"));
        assert_eq!(all.split(' ').next(), Some(want), "{peers} {cluster}");
    }
}

#[test]
fn no_size_of_the_fleet_causes_an_error_or_a_further_warning() {
    let buckets = ["1/h", "5/15m", "5/min", "8/min", "30/min", "100/min", "1/s", "1000000/s"];
    let mut limits = Vec::new();
    for size in [1, 5, 100, 10_000] {
        limits.extend(buckets.map(|rate| format!("rate = '{rate}';burst = {size}")));
        limits.push(format!("algorithm = 'sliding-log';limit = '{size} per 1h'"));
    }
    for hosts in 1..=MEMBERS_MAX {
        for limit in &limits {
            assert_eq!(fitted(hosts, "", limit).warnings, unfitted(hosts, limit).warnings);
        }
        let late = fitted(hosts, "", "rate = '30/min';when_late = 'allow'");
        assert!(settings(&late).contains("late"), "{hosts}");
    }
}

#[test]
fn explain_and_the_preview_show_the_values_with_their_price() {
    let with = fitted(16, "", "rate = '100/min'");
    let values = "`overdraft = 6`, `when_late = \"allow\"`";
    let price =
        "can get 1500 units more than the limit, and then waits 15 min longer to repay that";
    let text = explain(&with, None).unwrap();
    assert!(
        text.contains(&format!("{values} (defaults for 16 nodes)")) && text.contains(price),
        "{text}"
    );

    let (changes, losses) = compare(&unfitted(16, "rate = '100/min'"), &with);
    assert!(
        changes[0].contains("`overdraft`: 0 -> 6") && changes[0].ends_with(" -> 1600 at once"),
        "{changes:?}"
    );
    assert_eq!(losses, [""; 0]);

    let edited = fitted(16, "", "rate = '50/min';[[limit]];name = 'b';rate = '100/min'");
    let [lowered, added] = compare(&with, &edited).0.try_into().unwrap();
    assert!(lowered.starts_with("a tightens") && lowered.contains("6 -> 3"), "{lowered}");
    assert!(
        added.contains(values) && added.ends_with("worst case on 16 nodes: 1600 at once"),
        "{added}"
    );

    let (changes, _) = compare(&fitted(16, "", "rate = '100/min';burst = 101"), &with);
    assert!(changes[0].starts_with("a changes"), "a lower burst has brought `when_late`");
}

/// After a larger burst, the preview named only the 32 units of the overdraft.
#[test]
fn the_preview_shows_the_worst_case_of_explain() {
    let old = fitted(5, "", "rate = '100/min'");
    for (settings, worst) in [("burst = 200", 600), ("burst = 200;when_late = 'allow'", 1000)] {
        let new = fitted(5, "", &format!("rate = '100/min';{settings}"));
        let [change] = compare(&old, &new).0.try_into().unwrap();
        assert!(change.contains(&format!("on 5 nodes: 500 -> {worst} at once")), "{change}");
        let text = explain(&new, None).unwrap();
        assert!(text.contains(&format!("worst case    {worst} at once")), "{text}");
    }
}

/// The preview named the limit's price of 240, where a plan's was 4,000.
#[test]
fn the_preview_shows_the_largest_price_in_a_table() {
    let config = |top: &str, plan: &str, row: &str| {
        let limit = format!(
            "rate = '60/min';customers = 'c.csv';[[limit.plan]];name = 'pro';rate = '{plan}'"
        );
        let files = [("c.csv".into(), format!("key,plan,rate\nbob,pro,\n{row}"))].into();
        let bundle = Bundle { text: format!("{top}{}", file(5, "", &limit)), files };
        bundle.parse(Path::new("c.toml"), &node("a")).unwrap()
    };
    let with = config("", "1000/min", "");
    for (old, new, owner, worst) in [
        (&config(UNFITTED, "1000/min", ""), &with, "the plan `pro`", 5000),
        (&with, &config("", "2000/min", ""), "the plan `pro`", 10000),
        (&with, &config("", "1000/min", "ann,,50/s\ncy,,3000/min"), "burst 3000)", 15000),
    ] {
        let [change] = compare(old, new).0.try_into().unwrap();
        let want = format!("{owner}: {worst} at once");
        assert!(change.contains(&want), "{change}");
    }
    let [change] = compare(&with, &config("", "1000/min", "ann,pro,")).0.try_into().unwrap();
    assert!(!change.contains("worst case"), "{change}");
}
