//! `rlnode compare`: comparing algorithms, and replaying logs against a configuration.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use testkit::Ended;
use testkit::process::{finish_within, rlnode, rlnode_in};

/// The manual of the command.
const MANUAL: &str = include_str!("../../../docs/tools/compare.md");
const FORMATS: &str = include_str!("../../../crates/lab/formats.md");
/// A comparison computes for seconds, and gets a small part of a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

#[track_caller]
fn run(arguments: &[&str]) -> Ended {
    finish_within(rlnode(arguments), TIMEOUT)
}

#[track_caller]
fn run_in(folder: &Path, arguments: &[&str]) -> Ended {
    finish_within(rlnode_in(folder, arguments), TIMEOUT)
}

fn folder() -> tempfile::TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

#[track_caller]
fn printed(arguments: &[&str]) -> String {
    let Ended { code, stdout, stderr } = run(&[&["compare"], arguments].concat());
    assert_eq!((code, stderr.as_str()), (Some(0), ""), "{stdout}");
    stdout
}

#[track_caller]
fn refused(arguments: &[&str]) -> String {
    let Ended { code, stdout, stderr } = run(&[&["compare"], arguments].concat());
    assert_eq!((code, stdout.as_str()), (Some(2), ""), "{stderr}");
    stderr
}

/// In two seconds, the fixed window admits 200 calls and the sliding log admits 100.
#[test]
fn window_edge_shows_the_admissions_of_each_algorithm() {
    let text = printed(&["--traffic", "window-edge"]);
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].contains("200 calls") && lines[0].contains("limit 100/min"), "{text}");
    // Names, passed, denied, worst second, worst two seconds, worst minute.
    for (name, figures) in [
        ("token-bucket", "103 97 100 103 103"),
        ("leaky-bucket", "103 97 100 103 103"),
        ("leaky-queue", "103 97 2 4 100"),
        ("fixed-window", "200 0 100 200 200"),
        ("sliding-window", "102 98 100 102 102"),
        ("sliding-log", "100 100 100 100 100"),
    ] {
        let of_it: Vec<Vec<&str>> = lines
            .iter()
            .map(|line| line.split_whitespace().collect::<Vec<_>>())
            .filter(|words| words.first() == Some(&name))
            .collect();
        assert_eq!(of_it.len(), 1, "{name}:\n{text}");
        assert_eq!(of_it[0][1..6].join(" "), figures, "{name}:\n{text}");
    }
    assert_eq!(printed(&[]), text, "`window-edge` is the default");
    let session = format!("$ rlnode compare --traffic window-edge\n{text}");
    assert_eq!(markers::block(MANUAL, "console", "window-edge"), session);
}

#[test]
fn json_output_uses_documented_fields() {
    let text = printed(&[
        "--traffic",
        "window-edge",
        "--nodes",
        "2",
        "--limit",
        "20/s",
        "--format",
        "json",
    ]);
    let report: Value = serde_json::from_str(&text).expect("JSON");
    let algorithms = report["algorithms"].as_array().expect("a list");
    let worst = |name: &str| {
        let it = algorithms.iter().find(|it| it["algorithm"] == name).expect("the algorithm");
        it["alone"]["worst_two_seconds"].as_u64().expect("a number")
    };
    assert_eq!((worst("fixed-window"), worst("sliding-log")), (40, 20));
    assert_eq!(report["nodes"], 2);
    assert_documented(&report);
}

#[track_caller]
fn assert_documented(value: &Value) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                assert!(
                    FORMATS.contains(&format!("`{name}`")),
                    "`{name}` is not in crates/lab/formats.md"
                );
                assert_documented(value);
            }
        }
        Value::Array(values) => values.iter().for_each(assert_documented),
        _ => {}
    }
}

#[test]
fn svg_and_html_are_standalone_and_reproducible() {
    let folder = folder();
    let draw = |name: &str| {
        let (svg, html) = (format!("{name}.svg"), format!("{name}.html"));
        let ended = run_in(
            folder.path(),
            &["compare", "--traffic", "burst", "--limit", "10/s", "--svg", &svg, "--html", &html],
        );
        assert_eq!((ended.code, ended.stderr.as_str()), (Some(0), ""));
        [svg, html].map(|file| fs::read_to_string(folder.path().join(file)).expect("a file"))
    };
    let [svg, html] = draw("a");
    assert!(svg.starts_with("<svg ") && svg.ends_with("</svg>\n"));
    for name in ["token-bucket", "leaky-queue", "sliding-log"] {
        assert!(svg.contains(name) && html.contains(name), "{name}");
    }
    assert!(svg.contains("admits the same as token-bucket"));
    assert!(!svg.contains("the same as leaky"), "a row refers to the first of its kind");
    assert!(html.starts_with("<!doctype html>") && html.len() < 500_000, "{}", html.len());
    // Three limits times five traffic patterns. The requested one comes first.
    assert_eq!(html.matches("<section ").count(), 15);
    assert!(html.contains("<section data-limit=\"10/s\" data-traffic=\"burst\">"));
    assert_eq!(draw("b"), [svg, html]);
}

const FILE: &str = "[[limit]]\nname = \"per-client\"\nkey = \"{ip}\"\nrate = \"2/min\"\n\n\
                    [[limit]]\nname = \"logins\"\nendpoint = \"POST /login\"\nrate = \"1/h\"\n";

const LOG: &str = "\
192.0.2.1 - - [01/Dec/2026:10:59:58 +0100] \"GET /a?b=c HTTP/1.1\" 200 5 \"-\" \"curl\"
192.0.2.1 - - [01/Dec/2026:10:59:59 +0100] \"POST /login HTTP/1.1\" 200 5 \"-\" \"curl\"
nothing of the kind
192.0.2.1 - - [01/Dec/2026:11:00:00 +0100] \"POST /login HTTP/1.1\" 200 5 \"-\" \"curl\"
192.0.2.2 - - [01/Dec/2026:11:00:00 +0100] \"GET / HTTP/1.1\" 200 5 \"-\" \"curl\"
";

/// The totals alone said that nothing would have been denied.
#[test]
fn a_replay_sums_up_what_shadow_limits_would_deny() {
    let folder = folder();
    let file = "limit = [{ name = 'trial', rate = '1/h', shadow = true }]";
    fs::write(folder.path().join("cluster.toml"), file).expect("a file");
    fs::write(folder.path().join("access.log"), LOG).expect("a file");
    let arguments = ["compare", "--config", "cluster.toml", "--trace", "access.log"];
    let ended = run_in(folder.path(), &arguments);
    let totals = "4 would have passed, 0 would have been denied\n\
                  2 times a limit would have denied a call, but is in shadow mode\n";
    assert!(ended.stdout.contains(totals), "{ended:?}");
}

/// Shows which callers a new configuration would have denied.
#[test]
fn a_log_is_run_through_the_limits_of_a_file() {
    let folder = folder();
    fs::write(folder.path().join("cluster.toml"), FILE).expect("a file");
    fs::write(folder.path().join("access.log"), LOG).expect("a file");
    let arguments = ["compare", "--config", "cluster.toml", "--trace", "access.log"];
    let ended = run_in(folder.path(), &arguments);
    assert_eq!((ended.code, ended.stderr.as_str()), (Some(0), ""));
    for part in [
        "4 calls of access.log, 2026-12-01 09:59:58 to 2026-12-01 10:00:00 UTC, under cluster.toml",
        "1 of 5 lines could not be read:",
        "line 3: not an access log line: `nothing of the kind`",
        "3 would have passed, 1 would have been denied",
        "most denied by per-client:\n  192.0.2.1  1  first 2026-12-01 10:00:00",
        "most denied by logins:\n  192.0.2.1  1  first 2026-12-01 10:00:00",
    ] {
        assert!(ended.stdout.contains(part), "{part}:\n{}", ended.stdout);
    }
    let ended = run_in(folder.path(), &[&arguments[..], &["--format", "json"]].concat());
    let report: Value = serde_json::from_str(&ended.stdout).expect("JSON");
    assert_documented(&report);
    let limits = report["limits"].as_array().expect("a list");
    let of: Vec<_> = limits
        .iter()
        .map(|it| {
            (it["limit"].as_str().expect("a name"), it["allowed"].as_u64(), it["denied"].as_u64())
        })
        .collect();
    assert_eq!(of, [("per-client", Some(3), Some(1)), ("logins", Some(1), Some(1))]);
    let hours: Vec<_> =
        report["hours"].as_array().expect("a list").iter().map(|it| &it["calls"]).collect();
    assert_eq!(hours, [2, 2]);
}

#[test]
fn each_plan_gets_its_own_suggestion_by_its_billing_days() {
    let folder = folder();
    let limits = "[[limit]]\nname = 'a'\nalgorithm = 'fixed-window'\ncustomers = 'keys.csv'
        limit = '1 per calendar-month'\ncolumns.billing_day = 'day'
        plan = [{ name = 'pro', limit = '9 per calendar-month' }]";
    let keys = "key,plan,limit,day\nann,pro,,15\nbob,,7 per calendar-month,\n";
    let calls = ["ann", "bob", "cy"]
        .map(|key| [13, 14, 15].map(|day| format!("2026-12-{day}T12:00:00Z,{key}\n")).concat());
    for (name, text) in [("c.toml", limits), ("keys.csv", keys), ("log", &calls.concat())] {
        fs::write(folder.path().join(name), text).expect("a file");
    }
    let replay = |flag| run_in(folder.path(), &["compare", "--config=c.toml", "--trace=log", flag]);
    let ended = replay("--svg=rates.svg");
    let text = Vec::from_iter(ended.stdout.split_whitespace()).join(" ");
    for part in [
        "a 1 1 per calendar-month 1 3 per calendar-month",
        "a (plan pro) 1 9 per calendar-month 0 2 per calendar-month",
        "left out: 1 customer",
    ] {
        assert!(text.contains(part), "{part}: {ended:?}");
    }
    let chart = fs::read_to_string(folder.path().join("rates.svg")).expect("a chart");
    assert!(chart.contains("a (plan pro): 1 caller"), "{chart}");
    let plain = replay("--no-suggestions").stdout;
    assert!(plain.contains("would have passed") && !plain.contains("spares"), "{plain}");
}

/// Each log is longer than any reorder buffer, and alone it stays within the limit.
#[test]
fn the_logs_of_a_fleet_are_merged_by_time() {
    let folder = folder();
    let log = |second: u64| -> String {
        (0..12_000).map(|hour| format!("{},client-{}\n", hour * 3_600 + second, hour % 2)).collect()
    };
    let limits = "[[limit]]\nname = \"per-key\"\nrate = \"1/min\"\n".to_owned();
    for (name, text) in [("limits", limits), ("a", log(1)), ("b", log(0)), ("ab", log(1) + &log(0))]
    {
        fs::write(folder.path().join(name), text).expect("a file");
    }
    let replay = |files: &[&str]| {
        run_in(folder.path(), &[&["compare", "--config", "limits", "--trace"], files].concat())
    };
    for files in [&["a", "--trace", "b"][..], &["b", "a"], &["ab"]] {
        let ended = replay(files);
        assert!(ended.stdout.contains("12,000 would have passed, 12,000 would"), "{ended:?}");
    }
    assert!(replay(&["a", "./a"]).stderr.contains("it would count twice"));
}

#[test]
fn a_misread_log_stops_the_command_until_its_fields_are_named() {
    let folder = folder();
    let line =
        r#"{"ts": "2026-12-01 09:00:00", "ip": "192.0.2.1", "http": {"m": "POST", "p": "/login"}}"#;
    fs::write(folder.path().join("cluster.toml"), FILE).expect("a file");
    fs::write(folder.path().join("log"), [line; 4].join("\n")).expect("a file");
    let replay = |options: &str| {
        let line = format!("compare --config cluster.toml --trace log {options}");
        run_in(folder.path(), &line.split_whitespace().collect::<Vec<_>>())
    };
    let ended = replay("");
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(2), ""));
    assert_eq!(ended.stderr.matches("key `192.0.2.1`, no endpoint").count(), 3, "{ended:?}");
    assert!(replay("--force").stdout.contains("log: calls without an endpoint"));
    let text = replay("--method http.m --path http.p --time-zone Asia/Tokyo").stdout;
    assert!(text.contains("log: times without a zone were read as Asia/Tokyo"), "{text}");
    assert!(
        text.contains("most denied by logins:\n  192.0.2.1  3  first 2026-12-01 00:00:00"),
        "{text}"
    );
}

/// The example is valid only for a node that has its own table in it.
#[test]
fn node_selects_the_settings_of_one_host() {
    const FILE: &str = include_str!("../../../examples/three-nodes.toml");
    let folder = folder();
    fs::write(folder.path().join("cluster.toml"), FILE).expect("a file");
    fs::write(folder.path().join("access.log"), LOG).expect("a file");
    let arguments = ["compare", "--config", "cluster.toml", "--trace", "access.log"];
    let ended = run_in(folder.path(), &[&arguments[..], &["--node", "a"]].concat());
    assert_eq!((ended.code, ended.stderr.as_str()), (Some(0), ""));
    assert!(ended.stdout.contains("4 would have passed, 0 would have been denied"), "{ended:?}");
    let ended = run_in(folder.path(), &arguments);
    assert_eq!(ended.code, Some(1), "{ended:?}");
}

/// `--key` selects the column that identifies the caller.
#[test]
fn a_log_is_run_through_every_algorithm() {
    let folder = folder();
    fs::write(folder.path().join("calls.csv"), "client,time\na,100\na,100\na,101\nb,101\n")
        .expect("a file");
    let arguments = [
        "compare",
        "--trace",
        "calls.csv",
        "--key",
        "client",
        "--limit",
        "2/min",
        "--format",
        "json",
    ];
    let ended = run_in(folder.path(), &arguments);
    assert_eq!((ended.code, ended.stderr.as_str()), (Some(0), ""));
    let report: Value = serde_json::from_str(&ended.stdout).expect("JSON");
    assert_eq!((&report["calls"], &report["trace"]["lines"]), (&4.into(), &5.into()));
    for algorithm in report["algorithms"].as_array().expect("a list") {
        let alone = &algorithm["alone"];
        assert_eq!((&alone["allowed"], &alone["denied"]), (&3.into(), &1.into()), "{algorithm}");
    }
    assert_documented(&report);
}

#[test]
fn invalid_arguments_are_refused_with_a_hint() {
    for (arguments, words) in [
        (&["--traffic", "rush-hour"][..], "`window-edge`"),
        (&["--algorithms", "gcra"], "`token-bucket`"),
        (&["--limit", "100"], "write it like `10/min`"),
        (&["--limit", "1000000/s"], "50000"),
        (&["--nodes", "11"], "from 2 to 10"),
        (&["--config", "cluster.toml"], "--trace"),
        (&["--trace", "a.log", "--traffic", "steady"], "--traffic"),
        (&["--trace", "there-is-none.log"], "there is no such file"),
        (&["--key", "user"], "--trace"),
        (&["--trace", "a.log", "--field", "plan"], "each side of `=`"),
        (&["--trace", "a.log", "--field", "plan=tier"], "no limit of `--config` reads `plan`"),
        (&["--trace", "a.log", "--attribute", "ip=::1"], "`--address FIELD`"),
        (&["--json", "--format", "text"], "--format"),
    ] {
        let why = refused(arguments);
        assert!(why.contains(words), "{arguments:?}: {why}");
    }
}

/// As in other commands, an invalid configuration exits with 1.
#[test]
fn a_file_that_is_not_valid_is_refused_with_its_line() {
    let folder = folder();
    fs::write(folder.path().join("bad.toml"), "[[limit]]\nname = \"x\"\nrates = \"1/s\"\n")
        .expect("a file");
    let ended =
        run_in(folder.path(), &["compare", "--config", "bad.toml", "--trace", "access.log"]);
    assert_eq!((ended.code, ended.stdout.as_str()), (Some(1), ""));
    assert!(ended.stderr.contains("bad.toml:3:1"), "{}", ended.stderr);
}
