//! `[exact]`, and `exact = true`.

use std::path::Path;

use limiter::WhenIsolated;

use super::{CLUSTER_LINES, accepted, only_error};

const VOTERS: &str = "voters = [\"edge-1\", \"edge-2\", \"edge-3\"]\ndir = \"{node}.exact\"";

fn file(limit: &str, exact: &str) -> String {
    let cluster = CLUSTER_LINES.join("\n");
    format!(
        "[[limit]]\nname = \"a\"\nexact = true\n{limit}\n[cluster]\n{cluster}\n[exact]\n{exact}\n"
    )
}

#[test]
fn an_exact_limit_fails_closed_unless_it_says_otherwise() {
    for (line, expected) in
        [("", WhenIsolated::Deny), ("when_isolated = \"split\"", WhenIsolated::Split)]
    {
        let config = accepted(&file(&format!("rate = \"5/h\"\n{line}"), VOTERS));
        assert_eq!(config.plan.limits()[0].when_isolated(), expected);
        assert!(config.plan.rules()[0].is_exact());
        assert_eq!(config.exact.expect("voters").dir, Path::new("etc/edge-1.exact"));
    }
}

/// A written `true` also makes a limit lenient, so the default must not become one.
#[test]
fn only_a_limit_that_is_not_exact_evicts_by_default() {
    let exact = file("rate = \"5/h\"", VOTERS);
    for (text, evicts) in [(exact.replace("exact = true", ""), true), (exact, false)] {
        let config = accepted(&text);
        let limit = &config.plan.limits()[0];
        assert_eq!((limit.evicts(), limit.written_eviction()), (evicts, None));
    }
}

#[test]
fn what_cannot_work_is_refused() {
    let (rate, long_log) = ("rate = \"5/h\"", "algorithm = \"sliding-log\"\nlimit = \"101 per h\"");
    let long_override = "algorithm = \"sliding-log\"\nlimit = \"5 per h\"\n\
                         [[limit.override]]\nname = \"o\"\nkeys = [\"k\"]\nlimit = \"101 per h\"";
    let whole = file(rate, VOTERS);
    for (text, expected) in [
        (file("concurrency = 5", VOTERS), "cannot be exact"),
        (file("rate = \"5/h\"\nevict = true", VOTERS), "cannot evict"),
        (file(long_log, VOTERS), "100 at most"),
        (file(long_override, VOTERS), "100 at most"),
        (file(rate, &VOTERS.replace(", \"edge-3\"", "")), "has 2 names"),
        (file(rate, &VOTERS.replace("edge-3", "edge-1")), "twice"),
        (file(rate, &VOTERS.replace("edge-3", "edge-3:7401")), "without an address"),
        (file(rate, VOTERS.lines().next().expect("a line")), "has no `dir`"),
        (format!("{whole}[storage]\ndir = \"./edge-1.exact/\""), "this folder too"),
        (whole.split("[exact]").next().expect("a part").into(), "needs voters"),
        (format!("[[limit]]\nname = \"a\"\n{rate}\n[exact]\n{VOTERS}"), "write `[cluster]` too"),
    ] {
        let (line, message) = only_error(&text);
        assert!(line.is_some() && message.contains(expected), "{message}\n{text}");
    }
}
