//! The three answers with which `explain` begins each limit.

use compact::SortedSet;
use limiter::internals::{ShareConfig, View, ViewMember};
use limiter::{Limiter, Request, StoreConfig};

use super::fit_limits::file;
use super::*;
use crate::{StatedCluster, Verbosity, explain_measured};

const LATE: &str = "rate = '100/min';overdraft = 8;when_late = 'allow'";

/// The first three lines below the limit's name, with single spaces.
fn answers(config: &Config) -> String {
    let text = explain(config, Some("a")).unwrap();
    let lines = text.lines().skip_while(|line| !line.starts_with("limit `a`")).skip(1).take(3);
    lines.map(|line| Vec::from_iter(line.split_whitespace()).join(" ") + "\n").collect()
}

/// One limit took 573 words. The command adds up to 15 about a running node.
#[test]
fn a_plain_limit_is_explained_briefly() {
    for rate in ["1/s", "10/s", "1000/s", "100000/s", "100/min", "5/15m", "100/h", "7/30d"] {
        let limit = format!("rate = '{rate}'");
        let mut files = Vec::from([1, 2, 3, 5, 16, 64].map(|nodes| file(nodes, "", &limit)));
        files.push(format!("[[limit]]\nname = 'a'\n{limit}"));
        for file in files {
            let stated = StatedCluster::default();
            let text = explain_measured(&accepted(&file), None, None, stated, Verbosity::Brief);
            let text = text.unwrap();
            assert!(text.starts_with("limit `a`"), "{text}");
            assert!(text.split_whitespace().count() <= 105, "{text}");
        }
    }
}

#[test]
fn each_sampled_limit_has_a_line_with_its_price() {
    let line = |members, limit| {
        let text = explain(&accepted(&file(members, "", limit)), Some("a")).unwrap();
        let line = text.lines().map(str::trim).find(|line| line.starts_with("overload"))?;
        Some(Vec::from_iter(line.split_whitespace().take(8)).join(" "))
    };
    assert_eq!(line(5, LATE).as_deref(), Some("overload a flood can add up to 400"));
    assert_eq!(line(64, LATE).as_deref(), Some("overload a flood can add up to 800"));
    let odd = "rate = '100000007/365d';burst = 100;overdraft = 8;when_late = 'allow'";
    assert_eq!(
        line(8, odd).as_deref(),
        Some("overload a flood can add up to 96"),
        "its ticks are tiny"
    );
    let held = |units| Some(format!("overload a flood can add {units} on average"));
    assert_eq!(line(5, "rate = '100/h';overdraft = 8;when_late = 'allow'"), held(9));
    assert_eq!(line(5, "algorithm = 'fixed-window';limit = '9000 per calendar-month'"), held(255));
    assert_eq!(line(5, "rate = '100/min';overdraft = 8"), None);
    assert_eq!(line(5, "rate = '99/h'"), None);
    assert_eq!(line(5, "rate = '100/h';evict = false"), None);
    assert_eq!(line(5, "rate = '100/h';lockout = ['1m']"), None);
    let text = explain(&accepted(&file(5, "", "rate = '100/h'")), Some("a")).unwrap();
    assert!(text.contains(", or 45 if a key uses all nodes"), "{text}");
}

#[test]
fn the_most_and_the_worst_found_include_the_price() {
    let config = accepted(&file(5, "forget_isolated_after = '5m'", LATE));
    let want = "\
allows 100 at once, then 100/min, per key
worst case 500 at once, in an attack on all 5 connected nodes
partition an isolated node allows 20 at once, then 20/min; after 5 min, the whole limit
";
    assert_eq!(answers(&config), want);
    let text = explain(&config, None).unwrap();
    assert!(text.contains("worst found:  about 400 units above"), "{text}");
}

/// One pause of a host gave a key 1,333 units where the line said 1,151.
#[test]
fn the_most_allows_for_each_member_that_can_be_skipped() {
    let most = |peers, cluster, limit| {
        let text = answers(&accepted(&file(peers, cluster, limit)));
        text.lines().nth(1).unwrap().to_owned()
    };
    assert!(most(3, "", "rate = '1000/h';overdraft = 0").starts_with("worst case 2000 at once"));
    assert!(most(5, "", "rate = '1000/h'").starts_with("worst case 3000 at once"));
    assert!(most(5, "", "rate = '5/15m'").starts_with("worst case 9 at once"));
    // The ceiling is 3,427, and seven members can be late.
    assert!(
        most(16, "wait_for_late_peers = true", "rate = '1000/h';overdraft = 0")
            .starts_with("worst case 4427 ")
    );
    assert!(most(16, "", "rate = '1000/h';overdraft = 0").starts_with("worst case 7927 "));
    assert!(most(2, "", "rate = '1000/h';overdraft = 0").starts_with("worst case 1500 "));

    let log = "algorithm = 'sliding-log';limit = '1000 per 1h'";
    let estimates = ["wait_for_late_peers = true", ""].map(|cluster| {
        let line = most(3, cluster, log);
        assert!(line.ends_with("(an estimate, not a bound)"), "{line}");
        line.split(' ').nth(3).unwrap().parse::<u64>().unwrap()
    });
    assert_eq!(estimates[0] + 500, estimates[1]);
}

/// A limit of one unit was said to have been exceeded by six.
#[test]
fn a_small_limit_gets_no_figure_of_another() {
    for (limit, want) in [
        ("rate = '1/30s'", "a burst below 100"),
        ("rate = '5/15m';overdraft = 1", "a burst below 100"),
        ("concurrency = 2", "a limit below 100"),
    ] {
        let config = accepted(&file(2, "", limit));
        for name in [None, Some("a")] {
            let text = explain(&config, name).unwrap();
            let want = format!("worst found:  no figure for {want}; see `worst case`\n");
            assert!(text.contains(&want) && !text.contains("crashes"), "{text}");
        }
    }
}

#[test]
fn each_kind_of_limit_has_its_own_answers() {
    let window = "algorithm = 'fixed-window';limit = '100 per 1h'";
    let exact = "rate = '5/h';exact = true;[exact];voters = ['a', 'b', 'c'];dir = 'd'";
    for (peers, limit, want) in [
        (
            16,
            "rate = '100/min'",
            "allows 6 or 7 at once, then one per 9.6 s; after 5 min, the whole limit\n",
        ),
        (16, "rate = '5/15m'", "allows 1 or nothing, since only 5 of the 16 nodes keep a unit;"),
        (5, "rate = '9/s';key = '*'", "9 at once, then 9/s, in total"),
        (5, "rate = '9/s';when_isolated = 'deny'", "allows nothing\n"),
        (5, "rate = '9/s';count.status = 401", "worst case no bound"),
        (5, window, "next window begins\npartition an isolated node allows 20 of the 100;"),
        (
            5,
            exact,
            "5 at once, because the limit is exact\npartition a node without a Raft leader allows nothing\n",
        ),
        (2, "rate = '9/s'", "; after 10 s, the whole limit\n"),
        (2, "rate = '9/s';when_isolated = 'deny'", "by name allows half, and all after 10 s"),
        (1, "rate = '9/s'", "allows 1/N of the limit (give --members"),
    ] {
        let text = answers(&accepted(&file(peers, "", limit)));
        assert!(text.contains(want), "{text}");
    }
}

#[test]
fn a_lone_member_passes_what_the_answer_says() {
    for (size, limit) in
        [(5, LATE), (16, LATE), (16, "rate = '100/min'"), (16, "rate = '1000/min'")]
    {
        let config = accepted(&file(size.into(), "", limit));
        let text = answers(&config);
        let members = (0..size).map(|index: u8| ViewMember { index, id: Some(index.into()) });
        let view =
            View { members: members.collect(), me: 0, reachable: (0..1).collect(), isolated: true };
        let share = ShareConfig { sync_interval_ns: 200_000_000, view };
        let limiter = Limiter::new_member(config.plan, StoreConfig::new(1 << 24, [7; 16]), share);
        let passes =
            |key: u8| limiter.decide(5, &Request::check(b"", &[key])).unwrap().verdict.allowed;
        let counts: SortedSet<_> =
            (0..50).map(|key| (0..200).filter(|_| passes(key)).count()).collect();
        let counts = Vec::from_iter(counts.iter().map(usize::to_string)).join(" or ");
        assert!(
            text.contains(&format!("an isolated node allows {counts} at once")),
            "{counts}: {text}"
        );
    }
}
