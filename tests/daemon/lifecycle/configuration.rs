//! Configuration files. The node and `validate` refuse an invalid one with the same message.

use std::fs;
use std::path::Path;
use std::time::Duration;

use testkit::{Config, Ended, Fixture, Listener, Node, check, run, run_in};

/// Asserts that the node and `validate` refuse the file identically, and returns the message.
#[track_caller]
fn refusal_of(fixture: &Fixture) -> String {
    let path = fixture.config_path();
    let path = path.to_str().expect("text");
    let started = fixture.start_failing();
    let validated = run_in(fixture.folder(), &["validate", path, "--node", "n1"]);
    for Ended { code, stdout, stderr } in [&started, &validated] {
        assert_eq!((*code, stdout.as_str()), (Some(1), ""), "{stderr}");
    }
    assert_eq!(started.stderr, validated.stderr);
    assert!(!fixture.socket_path().exists());
    started.stderr
}

/// Asserts a refusal that gives the position, quotes the line, and puts a caret under `word`.
#[track_caller]
fn assert_points_at(text: &str, word: &str, message: &str) {
    let fixture = Fixture::with_text(text);
    let output = refusal_of(&fixture);
    let faulty = text.lines().position(|line| line.contains(word)).expect("the word is there");
    let (number, line) = (faulty + 1, text.lines().nth(faulty).expect("a line"));
    let column = line.find(word).expect("the word is there") + 1;
    let expected = format!("{}:{number}:{column}: ", fixture.config_path().display());
    assert!(output.contains(&expected), "{output}\ndoes not contain: {expected}");
    assert!(output.contains(&format!("{number} | {line}")), "{output}");
    let caret_line = format!("| {}^", " ".repeat(column - 1));
    assert!(output.contains(&caret_line), "{output}");
    assert!(output.contains(message), "{output}\ndoes not contain: {message}");
}

const LIMIT: &str = "[[limit]]\nname = \"per-key\"\nrate = \"10/s\"\n";

const WEEK: &str =
    "[[limit]]\nname = \"a\"\nalgorithm = \"fixed-window\"\nlimit = \"5 per calendar-week\"\n";

/// CF-01: a misspelt or misplaced setting is never ignored.
#[test]
fn misspelt_names_are_refused_with_their_position() {
    let listen = "[listen]\nudp = \"127.0.0.1:0\"\n";
    let with_override = format!("{LIMIT}\n[[limit.override]]\nkeys = [\"a\"]\nrate = \"1/s\"\n");
    let cases = [
        (format!("unmatchd = \"deny\"\n{LIMIT}"), "unmatchd", "did you mean `unmatched`?"),
        (format!("{LIMIT}bursts = 3\n"), "bursts", "did you mean `burst`?"),
        (format!("{LIMIT}Burst = 3\n"), "Burst", "did you mean `burst`?"),
        (format!("{LIMIT}ipv6-prefix = 64\n"), "ipv6-prefix", "did you mean `ipv6_prefix`?"),
        (format!("{listen}unix-mode = 0o600\n{LIMIT}"), "unix-mode", "did you mean `unix_mode`?"),
        (format!("{with_override}brust = 3\n"), "brust", "did you mean `burst`?"),
        (format!("{with_override}unit = \"x\"\n"), "unit", "unit"),
        (format!("[memory]\nmax_entris = 3\n{LIMIT}"), "max_entris", "`max_entries`?"),
        (format!("[memroy]\nmax_entries = 3\n{LIMIT}"), "memroy", "did you mean `memory`?"),
        (format!("{LIMIT}[memory]\nwhen_full = \"drop\"\n"), "\"drop\"", "drop"),
        (format!("{LIMIT}unmatched = \"deny\"\n"), "unmatched", "unmatched"),
        (format!("{WEEK}timezone = \"UTC\"\n"), "timezone", "did you mean `time_zone`?"),
        (format!("{WEEK}week-start = \"monday\"\n"), "week-start", "`week_start`?"),
        (format!("{WEEK}Algorithm = \"x\"\n"), "Algorithm", "did you mean `algorithm`?"),
        (format!("{WEEK}limits = \"5 per 1m\"\n"), "limits", "did you mean `limit`?"),
        (format!("{LIMIT}queu = true\n"), "queu", "did you mean `queue`?"),
        (format!("{with_override}Queue = true\n"), "Queue", "did you mean `queue`?"),
        (format!("algorithm = \"fixed-window\"\n{LIMIT}"), "algorithm", "belongs in [[limit]]"),
    ];
    for (text, word, message) in cases {
        assert_points_at(&text, word, message);
    }
}

/// CF-01: covers both a repeated setting and a repeated limit.
#[test]
fn duplicate_names_are_refused() {
    let output = refusal_of(&Fixture::with_text(&format!("{LIMIT}rate = \"20/s\"\n")));
    assert!(output.contains(":4:1: ") && output.contains("rate"), "{output}");
    let output = refusal_of(&Fixture::with_text(&format!("{LIMIT}{LIMIT}")));
    assert!(output.contains("the other one"), "{output}");
}

/// CF-03, AR-13: missing or unknown units, zero, and malformed numbers.
#[test]
fn invalid_rates_are_refused() {
    for rate in [
        "10",
        "\"10\"",
        "\"0/s\"",
        "\"10/0s\"",
        "\"-1/s\"",
        "\"1.5/s\"",
        "\".nan\"",
        "\"inf/s\"",
        "\"1e3/s\"",
        "\"10/month\"",
        "\"10/6 0s\"",
        "\"10/99999999999d\"",
        "\"\"",
        "nan",
        "-1",
    ] {
        let text = format!("[[limit]]\nname = \"a\"\nrate = {rate}\n");
        assert_points_at(&text, rate, "");
    }
}

/// CF-03, AR-13, LM-01, TM-11: a bare `month` is also refused, because it could mean a calendar
/// month or 30 days.
#[test]
fn invalid_window_limits_are_refused() {
    for limit in [
        "10",
        "\"10\"",
        "\"0 per 1m\"",
        "\"10 per 0s\"",
        "\"-1 per 1m\"",
        "\"1.5 per 1m\"",
        "\"inf per 1m\"",
        "\"1e3 per 1m\"",
        "\"10 per 1M\"",
        "\"10 per 6 0s\"",
        "\"10 per 1500us\"",
        "\"10 per 99999999999d\"",
        "\"10k/min\"",
        "\"\"",
        "nan",
        "-1",
    ] {
        for algorithm in ["fixed-window", "sliding-window", "sliding-log"] {
            let text =
                format!("[[limit]]\nname = \"a\"\nalgorithm = \"{algorithm}\"\nlimit = {limit}\n");
            assert_points_at(&text, limit, "");
        }
    }
    let fixed = "[[limit]]\nname = \"a\"\nalgorithm = \"fixed-window\"\n";
    for (line, word, message) in [
        ("limit = \"10 per month\"", "\"10 per month\"", "`limit = \"1000 per calendar-month\"`"),
        ("period = \"month\"", "period", "`limit = \"1000 per calendar-month\"`"),
        (
            "limit = \"10 per calendar-day\"\ntime_zone = \"Mars/Base\"",
            "\"Mars/Base\"",
            "there is no time zone `Mars/Base`",
        ),
    ] {
        // `period` is not a setting, so that case still needs a `limit`.
        let limit = if line.starts_with("period") { "limit = \"10 per 1m\"\n" } else { "" };
        assert_points_at(&format!("{fixed}{limit}{line}\n"), word, message);
    }
}

/// CF-06: a limit that cannot work is an error, not a warning.
#[test]
fn limits_that_cannot_work_are_refused() {
    let cases = [
        ("[[limit]]\nname = \"a\"\nrate = \"1/s\"\ndeny = true\n", "deny", "the other one"),
        ("[[limit]]\nname = \"a\"\nburst = 5\n", "burst", "no effect without `rate`"),
        ("[[limit]]\nname = \"a\"\nrate = \"1/s\"\nmissing = \"deny\"\n", "missing", "missing"),
        ("[[limit]]\nname = \"a/b\"\nrate = \"1/s\"\n", "\"a/b\"", "`a/b`"),
        (
            "[[limit]]\nname = \"a\"\nrate = \"1/s\"\nalgorithm = \"sliding-log\"\n",
            "rate",
            "rename it to `limit`, or write `algorithm = \"token-bucket\"`",
        ),
        (
            "[[limit]]\nname = \"a\"\nlimit = \"5 per 15m\"\n",
            "limit = ",
            "`algorithm = \"fixed-window\"`",
        ),
        (
            "[[limit]]\nname = \"a\"\nalgorithm = \"sliding-log\"\nlimit = \"10001 per 1m\"\n",
            "\"10001 per 1m\"",
            "10000 (`log_max`) at most, not 10001",
        ),
        (
            "[[limit]]\nname = \"a\"\nrate = \"1/s\"\nqueue = true\n",
            "queue",
            "write `algorithm = \"leaky-bucket\"`",
        ),
    ];
    for (text, word, message) in cases {
        assert_points_at(text, word, message);
    }
}

/// A cluster needs peer addresses and certificates, even on loopback.
#[test]
fn invalid_cluster_settings_are_refused() {
    let text = |lines: &str| format!("{LIMIT}[cluster]\nname = \"edge\"\n{lines}\n");
    let peers = "peers = [\"127.0.0.1:7401\", \"127.0.0.1:7402\"]";
    let tls = "tls = { ca = \"ca.pem\", cert = \"{node}.pem\", key = \"{node}.key\" }";
    let listen = "listen = \"127.0.0.1:7401\"";
    let cases = [
        (text(&format!("{listen}\n{peers}")), "[cluster]", "on loopback too"),
        (text(&format!("{listen}\n{tls}")), "[cluster]", "has no `peers`"),
        (text(&format!("{peers}\n{tls}")), "[cluster]", "no peer address is set for the node `n1`"),
        (
            text(&format!("{listen}\n{peers}\ntls = {{ ca = \"ca.pem\", key = \"k\" }}")),
            "{ ca",
            "`tls` has no `cert`",
        ),
        (
            text(&format!("{listen}\npeers = [\"edge-1\"]\n{tls}")),
            "\"edge-1\"",
            "write `edge-1:7401`",
        ),
        (
            text(&format!("{listen}\n{peers}\n{tls}\nsync_interval = \"1ms\"")),
            "\"1ms\"",
            "write `10ms` to `10s`",
        ),
        (
            text(&format!("{listen}\n{peers}\n{tls}\n[node.x.cluster]\npeers = [\"a:1\"]")),
            "peers = [\"a",
            "the same on every node",
        ),
    ];
    for (text, word, message) in cases {
        assert_points_at(&text, word, message);
    }
}

/// CF-02: two overrides that could tie are refused, with both lines.
#[test]
fn overrides_that_could_tie_are_refused_with_both_lines() {
    let text = format!(
        "{LIMIT}[[limit.override]]\nname = \"one\"\nkeys = [\"vip\"]\nrate = \"1/s\"\n\
         [[limit.override]]\nname = \"two\"\nkeys = [\"vip\"]\nrate = \"2/s\"\n"
    );
    let output = refusal_of(&Fixture::with_text(&text));
    assert!(output.contains("4 | ") && output.contains("8 | "), "{output}");
    assert!(output.contains("the other one"), "{output}");
}

/// LM-08, at startup: the node applies nothing from the file, and reports every error.
#[test]
fn one_invalid_limit_fails_the_whole_file() {
    let text = format!("{LIMIT}[[limit]]\nname = \"b\"\nrate = \"0/s\"\nbursts = 1\n");
    let output = refusal_of(&Fixture::with_text(&text));
    assert!(output.contains(":6:8: ") && output.contains(":7:1: "), "{output}");
}

/// LM-08, at startup: also covers a directory in place of the file.
#[test]
fn missing_empty_and_malformed_files_are_refused() {
    let output = refusal_of(&Fixture::with_text(""));
    assert!(output.contains("cluster.toml: there is no limit in it"), "{output}");
    let output = refusal_of(&Fixture::with_text("# nothing\n"));
    assert!(output.contains("there is no limit in it"), "{output}");

    let fixture = Fixture::with_text("");
    fs::remove_file(fixture.config_path()).expect("it is there");
    let output = refusal_of(&fixture);
    assert!(output.contains("cluster.toml: there is no such file"), "{output}");
    fs::create_dir(fixture.config_path()).expect("a free name");
    let output = refusal_of(&fixture);
    assert!(output.contains("cluster.toml: this is a folder"), "{output}");

    let fixture = Fixture::with_text("");
    for bytes in [&b"\xff\xfe\0"[..], b"[[limit\n", b"limit = 3\n", b"{\"limit\":[]}"] {
        fs::write(fixture.config_path(), bytes).expect("the file is written");
        let output = refusal_of(&fixture);
        assert!(output.contains("cluster.toml"), "{output}");
    }
}

/// The message gives the number of omitted errors.
#[test]
fn a_long_list_of_errors_is_truncated() {
    let text = format!("{LIMIT}{}", "[[limit]]\nname = \"x\"\nrate = \"0/s\"\n".repeat(200));
    let output = refusal_of(&Fixture::with_text(&text));
    assert!(output.lines().count() < 200, "{output}");
    assert!(output.contains(" more"), "{output}");
}

#[test]
fn unmatched_decides_requests_without_a_limit() {
    let limit = "[[limit]]\nname = \"api\"\nendpoint = \"/api/*\"\nrate = \"1/h\"\n";
    for (unmatched, allowed, reason) in [("allow", true, "ok"), ("deny", false, "unmatched")] {
        let config = Config::new(limit).top(&format!("unmatched = \"{unmatched}\""));
        let node = Fixture::new(&config).start();
        for listener in Listener::ALL {
            let answer = node.client(listener).decide(&check("/other", "alice"));
            assert_eq!((answer.allowed, answer.reason.as_str()), (allowed, reason), "{listener:?}");
            assert_eq!((answer.limit_name.as_str(), answer.limit), ("", None), "{listener:?}");
        }
        let status = node.connection().get("/v1/auth?key=alice&endpoint=/other").status;
        assert_eq!(status, if allowed { 200 } else { 429 });
        assert_eq!(node.metrics().sum("rlnode_unmatched_total", &[]), 6);
    }
}

/// Keys may be personal data, so only `show_keys` puts them in the log.
#[test]
fn logs_show_hashes_unless_the_file_says_otherwise() {
    for (line, shows) in [("show_keys = false", false), ("show_keys = true", true)] {
        let fixture = Fixture::new(&Config::of_rate("1/h").top(line));
        let mut command = fixture.command();
        command.args(["--log", "info,rlnode=debug"]);
        let node = Node::spawn(fixture, command);
        for _ in 0..2 {
            node.client(Listener::Udp).decide(&check("/", "alice@example.org"));
        }
        assert!(node.log().wait_for("denied", Duration::from_secs(5)));
        assert_eq!(node.log().count("alice@example.org") > 0, shows, "{}", node.log().text());
    }
}

#[test]
fn files_flags_and_operator_commands_accept_the_same_rates() {
    let node = Fixture::new(&Config::of_rate("7 per hour")).start();
    let limit = node.client(Listener::Udp).decide(&check("/", "alice"));
    assert_eq!(limit.limit, Some(7));
    let socket = node.stream_path().display().to_string();
    let compare = |rate| run(&["compare", "--limit", rate]);
    assert_eq!(compare("5 per minute").stdout, compare("5/min").stdout);
    assert_eq!(compare("5r/m").code, Some(0));
    for (rate, count) in [("100 per minute", 100), ("10/second", 10), ("5/day", 5), ("9r/m", 9)] {
        let command = ["key", "override", "alice", "--limit", &limit.limit_name, "--addr", &socket];
        let ended = run(&[&command[..], &["--rate", rate, "--for", "2 hours"]].concat());
        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
        assert_eq!(node.client(Listener::Udp).decide(&check("/", "alice")).limit, Some(count));
    }
}

#[test]
fn the_manual_spells_each_rate_and_limit_in_one_way() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let parts =
        ["", "guide", "connect", "connect/recipes", "operate", "reference", "tools", "internals"];
    let manual = parts.map(|part| root.join("docs").join(part));
    let folders = manual.into_iter().chain([root.to_owned(), root.join("examples")]);
    let entries = folders.flat_map(|folder| fs::read_dir(folder).expect("a folder"));
    let is_duration = |text: &str| {
        let unit = text.trim_start_matches(|c: char| c.is_ascii_digit());
        unit != text && ["ms", "s", "m", "h", "d"].contains(&unit)
    };
    let settings = [
        ("rate = \"", "/", ["s", "min", "h", "day"]),
        (
            "limit = \"",
            " per ",
            ["calendar-day", "calendar-week", "calendar-month", "calendar-year"],
        ),
    ];
    let paths = entries.map(|entry| entry.expect("an entry").path());
    for path in paths.filter(|path| path.extension().is_some_and(|it| it == "md" || it == "toml")) {
        let text = fs::read_to_string(&path).expect("text");
        for (start, separator, words) in settings {
            for rest in text.lines().filter_map(|line| line.trim_start().strip_prefix(start)) {
                let (value, _) = rest.split_once('"').expect("a closing quote");
                let is_usual = value.split_once(separator).is_some_and(|(count, period)| {
                    count.parse::<u64>().is_ok() && (words.contains(&period) || is_duration(period))
                });
                assert!(is_usual, "{}: `{value}`", path.display());
            }
        }
    }
}

#[test]
fn a_file_for_several_nodes_suggests_the_flag_that_selects_one() {
    let cluster = include_str!("../../../examples/three-nodes.toml");
    let standalone = format!("{LIMIT}[node.a.listen]\nudp = false\n[node.b.listen]\nhttp = false");
    for (text, code) in [(cluster, 1), (&standalone, 0)] {
        let fixture = Fixture::with_text(text);
        let unnamed = run_in(fixture.folder(), &["validate", "cluster.toml"]);
        assert_eq!(unnamed.code, Some(code), "{}", unnamed.stderr);
        assert!(unnamed.stderr.contains("`--node a`"), "{}", unnamed.stderr);
        for name in ["a", "c"] {
            let named = run_in(fixture.folder(), &["validate", "cluster.toml", "--node", name]);
            let other = named.stderr.lines().find(|line| !line.contains("certificates were not"));
            assert_eq!((named.code, other), (Some(0), None));
        }
    }
}
