//! `fit_limits` is a shorthand for the settings that suit each quota.

use limiter::WhenLate;
use limiter::internals::Leeway;

use super::diff::compare;
use super::*;

const LINE: &str = "fit_limits = true\n";

/// A file without the line, for so many `peers`. In `cluster` and `limit`, `;` separates lines.
pub(super) fn file(peers: usize, cluster: &str, limit: &str) -> String {
    let [name, listen, _, tls] = CLUSTER_LINES;
    let peers: Vec<_> = (0..peers).map(|host| format!("edge-{host}:7401")).collect();
    format!(
        "[cluster];{name};{listen};{tls};peers = {peers:?};{cluster};[[limit]];name = 'a';{limit};"
    )
    .replace(';', "\n")
}

fn fitted(peers: usize, cluster: &str, limit: &str) -> Config {
    accepted(&format!("{LINE}{}", file(peers, cluster, limit)))
}

/// The settings of each rule and then of each plan, such as `8 late evict, 0`.
#[track_caller]
fn settings(config: &Config) -> String {
    let spelled_out = accepted(&write_limits(&config.plan));
    assert_eq!(spelled_out.plan.fingerprint(), config.plan.fingerprint());
    let describe = |leeway: Leeway, evicts: bool| {
        let late = if leeway.when_late == WhenLate::Allow { " late" } else { "" };
        format!("{}{late}{}", leeway.overdraft, if evicts { " evict" } else { "" })
    };
    let rules = config.plan.rules();
    let mut all: Vec<_> = rules.iter().map(|it| describe(it.leeway(), it.evicts())).collect();
    let plans = config.customer_sources().flat_map(|(_, source)| source.plans());
    all.extend(plans.map(|plan| describe(rules[0].leeway_of_plan(plan), false)));
    all.join(", ")
}

#[test]
fn a_name_and_a_rate_get_what_suits_the_fleet() {
    for (hosts, limit, want) in [
        (5, "rate = '100/min'", "8 late evict"),
        (16, "rate = '100/min'", "6 late evict"),
        (64, "rate = '100/min'", "1 late evict"),
        (64, "rate = '30/min'", "0 evict"),
        (5, "rate = '3/s'", "3 late evict"),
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
        for top in ["", "fit_limits = false\n"] {
            assert_eq!(settings(&accepted(&format!("{top}{}", file(hosts, "", limit)))), "0");
        }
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
        ("when_late = 'deny'", "8 evict"),
        ("endpoint = '/a';evict = true", "8 evict"),
        ("endpoint = '/a';when_late = 'allow'", "8 late"),
    ] {
        assert_eq!(settings(&fitted(5, "", &format!("rate = '100/min';{lines}"))), want, "{lines}");
    }
    assert_eq!(settings(&accepted(&format!("{LINE}{ONE_LIMIT}exact = true"))), "0");
}

/// A login of `30/min` with a burst of 5 got an overdraft of 5, and so 25 tries on five hosts.
#[test]
fn a_strict_bucket_in_a_small_fleet_gets_the_overdraft_of_a_large_one() {
    let quick = "rate = '30/min';burst = 5";
    for (hosts, limit, want) in [
        (5, quick.to_owned(), "5 late evict"),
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
        (5, "*", "rate = '600/min'".to_owned(), "8 evict"),
        (5, "{host}/{endpoint}", "rate = '600/min'".into(), "8 evict"),
        (5, "{host}/{ip}", "rate = '600/min'".into(), "8 late evict"),
        (5, "*", "rate = '600/min';burst = 25".into(), "8 late evict"),
        (5, "*", "rate = '600/min';burst = 26".into(), "8 evict"),
        (5, "*", "rate = '3000/s'".into(), "8 late evict"),
        (12, "*", "rate = '3000/s'".into(), "8 evict"),
        (5, "*", format!("rate = '3000/s';{office};rate = '600/min'"), "8 late evict, 0 evict"),
        (5, "*", format!("rate = '600/min';{office};rate = '3000/s'"), "8 evict, 8 evict"),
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
        (listed, "rate = '1000/min'", "6 late evict, 8 late evict"),
        (listed, "rate = '1000/min';overdraft = 50", "6 late evict, 50 late evict"),
        (listed, "rate = '100/h'", "6 late, 0"),
        (listed, "rate = '5/15m';overdraft = 1", "6, 1"),
        (listed, "algorithm = 'fixed-window';limit = '300 per 1h'", "6 late, 2"),
        (listed, "concurrency = 5", "6 late, 0"),
        (login, "rate = '60/min'", "6 late, 0"),
        (login, "unlimited = true", "6 late evict, 0 evict"),
        (&format!("when_late = 'deny';{login}"), "rate = '60/min'", "6, 4"),
        (&format!("when_late = 'allow';{login}"), "rate = '60/min'", "6 late, 0"),
        (&format!("when_late = 'allow';{login}"), "rate = '20/min'", "6 late, 0"),
        (plan, "rate = '1000/min'", "6 late evict, 8 late"),
        (plan, "rate = '100/h'", "6 late evict, 0"),
    ] {
        let limit = format!("rate = '100/min';{table};{lines}");
        assert_eq!(settings(&fitted(16, "", &limit)), want, "{limit}");
    }
    let only_listed = fitted(16, "", &format!("unlimited = true;{listed};rate = '100/min'"));
    assert_eq!(settings(&only_listed), "0 evict, 6 late evict");
}

#[test]
fn a_written_when_late_reaches_a_slow_limit_only_if_it_can_mean_nothing_else() {
    let login = "rate = '5/15m';when_late = 'allow'";
    assert_eq!(settings(&fitted(16, "", login)), "1 late");
    let office = "[[limit.override]];keys = 'office';rate = '600/min';overdraft = 8";
    assert_eq!(settings(&fitted(3, "", &format!("{login};{office}"))), "0, 8 late");
}

#[test]
fn a_slow_row_gets_a_warning_whose_advice_ends_it() {
    let limit = "rate = '100/min';customers = 'c.csv';[[limit.plan]];name = 'slow';rate = '5/15m'";
    let with_row = |row: &str| {
        let files = [("c.csv".into(), format!("key,plan,rate\n{row}\n"))].into();
        let bundle = Bundle { text: format!("{LINE}{}", file(3, "", limit)), files };
        bundle.parse(Path::new("c.toml"), &node("a")).unwrap()
    };
    let [warning] = with_row("bob,,5/15m").warnings.try_into().unwrap();
    assert!(warning.contains("`5 per 15 min burst 5`, which inherits `when_late`"), "{warning}");
    let mended = with_row("bob,slow,\nann,,900/min");
    assert_eq!(mended.warnings, [""; 0]);
    assert!(explain(&mended, None).unwrap().contains("in the plan `slow`: `overdraft = 0`"));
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
            assert_eq!(
                fitted(hosts, "", limit).warnings,
                accepted(&file(hosts, "", limit)).warnings
            );
        }
        let late = fitted(hosts, "", "rate = '30/min';when_late = 'allow'");
        assert!(settings(&late).contains("late"), "{hosts}");
    }
}

#[test]
fn explain_and_the_preview_show_the_values_with_their_price() {
    let with = fitted(16, "", "rate = '100/min'");
    let values = "`overdraft = 6`, `when_late = \"allow\"`, `evict = true`";
    let price =
        "can get 1500 units more than the limit, and then waits 15 min longer to repay that";
    let text = explain(&with, None).unwrap();
    assert!(text.contains(&format!("to 16 hosts: {values}")) && text.contains(price), "{text}");

    let (changes, losses) = compare(&accepted(&file(16, "", "rate = '100/min'")), &with);
    assert!(
        changes[0].contains("`overdraft`: default -> 6") && changes[0].ends_with(price),
        "{changes:?}"
    );
    assert_eq!(losses, [""; 0]);

    let edited = fitted(16, "", "rate = '50/min';[[limit]];name = 'b';rate = '100/min'");
    let [lowered, added] = compare(&with, &edited).0.try_into().unwrap();
    assert!(lowered.starts_with("a tightens") && lowered.contains("6 -> 3"), "{lowered}");
    assert!(added.contains(values) && added.ends_with(price), "{added}");

    let (changes, _) = compare(&fitted(16, "", "rate = '100/min';burst = 101"), &with);
    assert!(changes[0].starts_with("a changes"), "a lower burst has brought `when_late`");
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
    let with = config(LINE, "1000/min", "");
    for (old, new, owner, price) in [
        (&config("", "1000/min", ""), &with, "of the plan `pro`", 4000),
        (&with, &config(LINE, "2000/min", ""), "of the plan `pro`", 8000),
        (&with, &config(LINE, "1000/min", "ann,,50/s\ncy,,3000/min"), "burst 3000)", 12000),
    ] {
        let [change] = compare(old, new).0.try_into().unwrap();
        let want = format!("{owner} that calls 5 members at once can get {price} units more");
        assert!(change.contains(&want), "{change}");
    }
    let [change] = compare(&with, &config(LINE, "1000/min", "ann,pro,")).0.try_into().unwrap();
    assert!(!change.contains("price"), "{change}");
}
