//! `rlnode bench` on real nodes. The judge has its own tests on virtual time, in `crates/load-test`.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use testkit::fleet::{HUNDRED_PER_HOUR, left, spend};
use testkit::log::Log;
use testkit::process::{Background, finish_within, rlnode_in};
use testkit::stall::repeat_after_stall;
use testkit::time::{PATIENCE, unix_ms};
use testkit::{Config, Ended, Fleet, Node, Turn, wait_until};

use super::operations::node_with_token;

/// A short and light run. Its checks wait for the peers even if other tests fill the machine.
const LIGHT: &str = "--duration 1500ms --rate 50 --max-wait 1s";
/// A shorter stall causes no partition, which would spoil the figures of a run.
const STALL_MARGIN: Duration = Duration::from_millis(250);

const WITH_SHARED_BUCKETS: &str = r#"
[[limit]]
name = "per-key"
endpoint = "/api/*"
rate = "20/h"
override = [{ name = "acme", keys = ["acme"], rate = "50/h" }]

[[limit]]
name = "everyone"
endpoint = "GET /"
key = "*"
rate = "100/d"
"#;

fn folder() -> tempfile::TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

#[track_caller]
fn bench(folder: &Path, arguments: &str) -> Ended {
    let _turn = Turn::take();
    let arguments: Vec<_> = ["bench"].into_iter().chain(arguments.split(' ')).collect();
    finish_within(rlnode_in(folder, &arguments), 4 * PATIENCE)
}

/// Runs a test that must end with `code`. A busy machine may leave it without a verdict, but its
/// figures must still be those of that code, apart from an overshoot that does not last.
#[track_caller]
fn report(folder: &Path, arguments: &str, code: i32) -> Value {
    repeat_after_stall(arguments, STALL_MARGIN, |_| {
        let ended = bench(folder, &format!("{arguments} --json"));
        let mut report: Value = serde_json::from_str(&ended.stdout).expect(&ended.stderr);
        let mut is_exceeded = false;
        for limit in report["limits"].as_array_mut().expect("a list") {
            assert_eq!(limit["timeline"].take().as_array().map(Vec::len), Some(60));
            // Sound nodes that stall skip each other, and then count what they have admitted.
            let may_overshoot = code == 0 && limit["lasting_overshoot"] == 0.0;
            let exceeded = limit["exceeded"].as_array().expect("a list");
            is_exceeded |= exceeded.iter().any(|it| !may_overshoot || *it != "overshoot");
        }
        if ended.code == Some(code) {
            return Some(report);
        }
        assert!(ended.code == Some(2) && blames_the_machine(&report), "{report:#}");
        if i32::from(is_exceeded) == code && (code == 1 || report["run"]["unanswered"] == 0) {
            return Some(report);
        }
        testkit::process::report(&format!("wrong figures: {report}"));
        None
    })
}

fn blames_the_machine(report: &Value) -> bool {
    report["problems"].to_string().contains("this machine")
}

#[track_caller]
fn number(value: &Value) -> f64 {
    value.as_f64().expect("a number")
}

/// Starts a local test, and waits until its load has run for a second. Returns its nodes too.
fn under_way(folder: &Path, arguments: &str) -> (Background, Vec<Pid>) {
    let mut command = rlnode_in(folder, &["bench", "--json", "--rate", "10"]);
    fs::write(folder.join("cluster.toml"), HUNDRED_PER_HOUR).expect("a writable folder");
    let output = fs::File::create(folder.join("report.json")).expect("a writable folder");
    command.args(arguments.split(' ')).stdout(output).stderr(Stdio::piped());
    let mut bench = Background(command.spawn().expect("the program"));
    let log = Log::read(bench.0.stderr.take().expect("it is piped"));
    assert!(log.wait_for(" admitted, ", 4 * PATIENCE), "no progress: {}", log.text());
    let processes = fs::read_dir("/proc").expect("Linux").flatten();
    let pids = processes.filter_map(|it| Pid::from_raw(it.file_name().to_str()?.parse().ok()?));
    let nodes: Vec<_> =
        pids.filter(|it| status(*it, "PPid") == Some(bench.0.id().to_string())).collect();
    assert_eq!(nodes.len(), 3);
    (bench, nodes)
}

/// The first word of a field in the status of a process, if that exists.
fn status(pid: Pid, field: &str) -> Option<String> {
    let text = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    text.lines().find(|it| it.starts_with(field))?.split_whitespace().nth(1).map(String::from)
}

fn names(report: &Value) -> Vec<&str> {
    report["limits"].as_array().into_iter().flatten().filter_map(|it| it["name"].as_str()).collect()
}

fn sockets(nodes: &[Node]) -> String {
    nodes.iter().map(|it| it.http_path().display().to_string()).collect::<Vec<_>>().join(",")
}

#[test]
fn the_shipped_file_holds_on_a_local_cluster() {
    let folder = folder();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster.toml");
    fs::copy(file, folder.path().join("cluster.toml")).expect("a writable folder");
    let report = report(folder.path(), &format!("{LIGHT} --html page.html"), 0);
    assert_eq!(names(&report).len(), 4);
    for limit in report["limits"].as_array().expect("a list") {
        assert_eq!(limit["thresholds"]["denied_percent"], 0.5);
        assert!(number(&limit["honest_checks"]) > 20.0, "{limit:#}");
        assert!(limit["burst"] == 0 || number(&limit["keys_above"]["keys"]) > 0.0, "{limit:#}");
    }
    let page = fs::read_to_string(folder.path().join("page.html")).expect("a page");
    assert!(page.contains("per-key/search") && page.contains("<svg") && !page.contains("http:"));
    assert_eq!(fs::read_dir(folder.path()).expect("our folder").count(), 2, "something is left");
}

#[test]
fn slots_and_shadow_limits_are_judged_on_real_answers() {
    let folder = folder();
    let limits = "[[limit]]\nname = 'slots'\nendpoint = '/a'\nconcurrency = 4\n\
                  [[limit]]\nname = 'shadow'\nendpoint = '/b'\nrate = '10/h'\nshadow = true";
    fs::write(folder.path().join("cluster.toml"), limits).expect("a writable folder");
    let report = report(folder.path(), &format!("{LIGHT} --members 1"), 0);
    assert_eq!(names(&report), ["slots", "shadow"]);
    for limit in report["limits"].as_array().expect("a list") {
        let units = |name: &str| limit["keys_above"][name].as_u64().expect("a number");
        assert!(units("asked") > units("admitted") && units("admitted") > 0, "{limit:#}");
        assert_eq!((&limit["overshoot"], &limit["honest_denied"]), (&0.0.into(), &0.into()));
    }
}

#[test]
fn a_partition_fails_a_limit_that_an_isolated_node_does_not_enforce() {
    let folder = folder();
    let limit = "[[limit]]\nname = 'a'\nrate = '30/h'\nwhen_isolated = 'allow'";
    fs::write(folder.path().join("cluster.toml"), limit).expect("a writable folder");
    let faults =
        "--round-trip 10ms --partition a@0s..3s --pause b@100ms..200ms --crash c@2800ms..2900ms";
    let report =
        report(folder.path(), &format!("--duration 3s --rate 100 --max-overshoot 2 {faults}"), 1);
    assert!(report["run"]["split"].as_u64() > Some(0), "{report:#}");
    assert_eq!(report["cluster"]["faults"].as_array().map(Vec::len), Some(3));
    assert!(report["limits"][0]["advice"][0].to_string().contains("when_isolated"), "{report:#}");
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn a_slow_member_fails_a_cluster_that_waits_for_late_peers() {
    let settings = "name = 'test'\nwait_for_late_peers = true";
    let fleet = Fleet::with(&["a", "b", "c"], settings, "[[limit]]\nname = 'a'\nrate = '1/h'");
    let arguments = "--duration 1500ms --rate 50 --max-wait 20ms --slow c@0s..1500ms";
    let report = report(fleet.folder(), arguments, 1);
    assert_eq!(report["cluster"]["faults"][0]["kind"], "slow");
    let limit = &report["limits"][0];
    assert_eq!(limit["thresholds"]["denied_percent"], 0.5);
    assert!(limit["exceeded"].to_string().contains("denied"), "{report:#}");
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn throttled_members_deny_first_logins_unless_the_limit_has_an_overdraft() {
    let folder = folder();
    let login = |at: usize| format!("1767571200.{:03},user{at},POST /login,1\n", at * 3);
    // A test in which no key reaches the limit has no verdict.
    let guesses = "1767571200.999,guesser,POST /login,1\n".repeat(8);
    let trace = (0..300).map(login).collect::<String>() + &guesses;
    fs::write(folder.path().join("log.csv"), trace).expect("a writable folder");
    let run = |settings: &str, code| {
        let limit = format!("[[limit]]\nname = 'login'\nrate = '2/15m'\n{settings}");
        fs::write(folder.path().join("cluster.toml"), limit).expect("a writable folder");
        // Unconnected nodes would meet the default threshold, so it gives no verdict here.
        report(folder.path(), "--throttle --members 8 --trace log.csv --max-overshoot 6", code)
    };
    let balanced = run("", 1);
    assert_eq!(balanced["cluster"]["is_throttled"], true);
    // A check does not wait if the round trip exceeds its 8 ms, as on a slow machine. The node then
    // denies it at once, for the same reason.
    let limit = &balanced["limits"][0];
    let denied = number(&limit["honest_denied_by_reason"]["share"]) / number(&limit["checks"]);
    assert!(number(&balanced["run"]["waited_percent"]) + 100.0 * denied > 5.0, "{balanced:#}");
    assert!(limit["exceeded"].to_string().contains("denied"), "{balanced:#}");
    let local = run("overdraft = 1", 0);
    assert!(number(&local["run"]["waited_percent"]) < 5.0, "{local:#}");
}

#[test]
#[ignore = "a further variant: scripts/long variants"]
fn the_promise_is_for_all_members_of_the_file() {
    let fleet = Fleet::new(&["a", "b", "c"], "[[limit]]\nname = 'a'\nrate = '20/h'\noverdraft = 2");
    let report = report(fleet.folder(), &format!("{LIGHT} --members 1"), 0);
    assert_eq!(report["cluster"]["file_members"], 3);
    let limit = &report["limits"][0];
    let figures = [&limit["promised"]["price"], &limit["thresholds"]["overshoot"]];
    assert_eq!(figures.map(number), [4.0, 0.0]);
}

#[test]
fn it_starts_the_members_of_the_file_and_begins_with_a_line_for_each_limit() {
    let fleet = Fleet::new(&["a", "b"], "[[limit]]\nname = 'only'\nrate = '20/h'");
    let ended = bench(fleet.folder(), LIGHT);
    assert!(
        ended.stdout.starts_with("`only` (20/h burst 20): an exact limiter admits "),
        "{ended:?}"
    );
    assert!(
        ended.stdout.contains(" on 2 local nodes ") && !ended.stdout.contains("latency"),
        "{ended:?}"
    );
}

#[test]
fn standalone_nodes_that_pretend_to_be_a_cluster_fail() {
    let nodes = [(); 3].map(|()| Node::start(&Config::of_rate("20/h")));
    let report = report(folder().path(), &format!("{LIGHT} --yes --nodes {}", sockets(&nodes)), 1);
    assert!(report["limits"][0]["overshoot"].as_f64() > Some(30.0), "{report:#}");
    assert!(number(&report["limits"][0]["unconnected_overshoot"]) > 30.0, "{report:#}");
    assert!(report["problems"][0].to_string().contains("not members of one cluster"));
}

#[test]
#[ignore = "a further variant: scripts/long variants"]
fn separate_clusters_with_equal_names_fail() {
    let fleets = [(); 2].map(|()| Fleet::new(&["a", "b"], "[[limit]]\nname = 'a'\nrate = '5/h'"));
    let [first, second] = fleets.each_ref().map(Fleet::start);
    for other in second.chunks(1) {
        let nodes = format!("--yes --nodes {},{}", sockets(&first[..1]), sockets(other));
        let report = report(folder().path(), &format!("--duration 100ms {nodes}"), 1);
        assert!(report["problems"][0].to_string().contains("not members of one cluster"));
    }
}

#[test]
fn local_nodes_give_made_up_customers_their_plans() {
    let folder = folder();
    fs::write(folder.path().join("cluster.toml"), super::customers::LIMIT).expect("file I/O");
    super::customers::export(folder.path(), "ann,pro\n");
    let report = report(folder.path(), &format!("{LIGHT} --members 1 --limit api/plan:gold"), 0);
    assert_eq!(names(&report), ["api/plan:gold"]);
    let above = &report["limits"][0]["keys_above"];
    assert_eq!(number(&above["admitted"]) / number(&above["keys"]), 700.0);
}

#[test]
fn the_customers_of_a_table_keep_their_quota() {
    let fixture = testkit::Fixture::new(&Config::new(super::customers::LIMIT));
    super::customers::export(fixture.folder(), "ann,pro\nbob,\n");
    let nodes = [fixture.start()];
    let arguments = format!("{LIGHT} --yes --limit api --nodes {}", sockets(&nodes));
    let report = report(folder().path(), &arguments, 0);
    assert!(
        report["left_out"][0].to_string().contains("plans and customers of `api`"),
        "{report:#}"
    );
    assert!(nodes[0].metrics().sum("rlnode_decisions_total", &[("outcome", "denied")]) > 0);
    assert_eq!(["ann", "bob"].map(|key| left(&nodes[0], key)), [100, 10]);
}

#[test]
fn nodes_whose_limits_differ_get_no_check() {
    let (folder, nodes) = (folder(), ["20/h", "30/h"].map(|it| Node::start(&Config::of_rate(it))));
    fs::write(folder.path().join("mine.toml"), HUNDRED_PER_HOUR).expect("a writable folder");
    for (arguments, words) in [
        (
            format!("--config mine.toml --nodes {}", sockets(&nodes[..1])),
            "100/h burst 100 in the file",
        ),
        (format!("--nodes {}", sockets(&nodes)), "30/h burst 30 in node"),
    ] {
        let ended = bench(folder.path(), &format!("--yes {arguments}"));
        assert_eq!(ended.code, Some(1), "{ended:?}");
        assert!(ended.stdout.starts_with("FAILS: ") && ended.stdout.contains(words), "{ended:?}");
    }
    assert!(nodes.iter().all(|node| node.metrics().sum("rlnode_checks_total", &[]) == 0));
}

#[test]
fn a_running_node_gets_no_check_without_the_token_and_consent() {
    let node = node_with_token();
    let (folder, nodes) = (node.fixture().folder(), format!("{LIGHT} --nodes {}", node.http()));
    for (more, words) in [("--yes", "token"), ("--token-file token", "nothing was sent")] {
        let ended = bench(folder, &format!("{nodes} {more}"));
        assert!(ended.code == Some(2) && ended.stderr.contains(words), "{ended:?}");
    }
    assert_eq!(node.metrics().sum("rlnode_checks_total", &[]), 0);
    let report = report(folder, &format!("{nodes} --token-file token --yes"), 0);
    assert_eq!(names(&report), ["per-key", "log"]);
}

#[test]
fn real_callers_keep_their_units_under_the_default_load_and_under_their_own_trace() {
    let nodes = [Node::start(&Config::new(WITH_SHARED_BUCKETS))];
    let (folder, running) = (folder(), format!("--yes --nodes {}", sockets(&nodes)));
    let line = |at: usize| {
        format!(
            "1767571200.{at:03},{},{},1\n",
            ["acme", "bob"][at % 2],
            ["/api/x", "GET /"][at / 90]
        )
    };
    let trace = format!("time,key,endpoint,cost\n{}", (0..99).map(line).collect::<String>());
    fs::write(folder.path().join("log.csv"), trace).expect("a writable folder");
    assert_eq!(spend(&nodes[0], "bob", 1), 1);

    assert_eq!(names(&report(folder.path(), &format!("{LIGHT} {running}"), 0)), ["per-key"]);
    let replayed = report(folder.path(), &format!("--trace log.csv {running}"), 0);
    assert_eq!(replayed["limits"][0]["keys_above"]["admitted"], 40, "{replayed:#}");
    assert_eq!(left(&nodes[0], "bob"), 99);
    for (key, units) in [("acme", 50), ("bob", 20)] {
        let peek = testkit::check("/api/x", key).with_op(limiter::Op::Peek);
        assert_eq!(nodes[0].client(testkit::Listener::Udp).decide(&peek).remaining, Some(units));
    }

    report(folder.path(), &format!("{LIGHT} {running} --limit everyone"), 0);
    assert_eq!(left(&nodes[0], "bob"), 0);
}

#[test]
fn each_host_tests_its_own_node_and_the_parts_merge() {
    let fleet = Fleet::new(&["a", "b"], "[[limit]]\nname = 'per-key'\nrate = '20/h'");
    let (nodes, start) = (fleet.start(), unix_ms() / 1_000 + 5);
    std::thread::scope(|scope| {
        for (part, node) in nodes.chunks(1).enumerate() {
            let line = format!(
                "bench {LIGHT} --yes --start {start} --save {part}.json --nodes {}",
                sockets(node)
            );
            let command = rlnode_in(fleet.folder(), &line.split(' ').collect::<Vec<_>>());
            scope.spawn(move || {
                let ended = finish_within(command, 4 * PATIENCE);
                assert_eq!(ended.code, Some(0), "{ended:?}");
            });
        }
    });
    // The parts cannot be repeated, so this judges their figures even if they were late.
    let merge = |files: &[&str]| {
        testkit::run_in(fleet.folder(), &[&["bench", "--json", "--merge"], files].concat())
    };
    let report: Value = serde_json::from_str(&merge(&["0.json", "1.json"]).stdout).expect("JSON");
    let limit = &report["limits"][0];
    assert!(
        number(&limit["keys_above"]["keys"]) > 0.0 && number(&limit["overshoot"]) < 15.0,
        "{limit}"
    );
    assert_eq!(report["cluster"]["is_one_cluster"], true);
    assert!(number(&report["run"]["waited_percent"]) > 0.0, "{report}");
    assert!(merge(&["0.json"]).stderr.contains("no file has the checks of `b`"));
}

#[test]
fn a_reload_ends_a_test_that_waits_for_its_start() {
    let (nodes, start) = ([Node::start(&Config::of_rate("20/h"))], unix_ms() / 1_000 + 600);
    let line = format!("bench --yes --start {start} --save part.json --nodes {}", sockets(&nodes));
    let fixture = nodes[0].fixture();
    let mut command = rlnode_in(fixture.folder(), &line.split(' ').collect::<Vec<_>>());
    let mut bench = Background(command.stderr(Stdio::piped()).spawn().expect("the program"));
    let log = Log::read(bench.0.stderr.take().expect("it is piped"));
    assert!(log.wait_for("starting in", PATIENCE), "{}", log.text());
    fs::write(fixture.config_path(), Config::new(WITH_SHARED_BUCKETS).text()).expect("file I/O");
    nodes[0].signal(Signal::HUP);
    wait_until("the test to end", PATIENCE, || bench.has_ended());
    assert!(log.whole_text().contains("have changed"), "{}", log.text());
}

#[test]
fn mistakes_are_named_before_any_node_starts() {
    for (arguments, words) in [
        ("--config missing.toml", "missing.toml"),
        ("--html no/page.html", "cannot be written"),
        ("--crash d@1s..2s", "`d`"),
        ("--slow d@1s..2s", "`d`"),
        ("--members 1 --slow a@1s..2s", "no healthy node"),
        ("--throttle --pause a@1s..2s", "cannot be used with"),
        ("--nodes 127.0.0.1:1 --crash a@1s..2s", "cannot be used with"),
        ("--max-overshoot much", "write whole units"),
        ("--merge missing.json", "cannot be read"),
    ] {
        // It puts no load on the machine, and so needs no turn.
        let arguments: Vec<_> = ["bench"].into_iter().chain(arguments.split(' ')).collect();
        let ended = testkit::run_in(folder().path(), &arguments);
        assert!(ended.code == Some(2) && ended.stderr.contains(words), "{ended:?}");
    }
}

#[test]
fn a_trace_that_matches_no_limit_fails() {
    let folder = folder();
    fs::write(folder.path().join("cluster.toml"), WITH_SHARED_BUCKETS).expect("a writable folder");
    fs::write(folder.path().join("log.csv"), "time,key,endpoint,cost\n1767571200,bob,/other,1\n")
        .expect("file I/O");
    let ended = bench(folder.path(), "--members 1 --trace log.csv");
    assert!(ended.code == Some(2) && ended.stderr.contains("no request matches"), "{ended:?}");
}

#[test]
fn an_interrupted_test_leaves_nothing_behind() {
    let folder = folder();
    let mut command = rlnode_in(folder.path(), &["bench", "--duration", "1m", "--rate", "10"]);
    let mut bench = Background(command.stderr(Stdio::piped()).spawn().expect("the program"));
    let log = Log::read(bench.0.stderr.take().expect("it is piped"));
    let files = || fs::read_dir(folder.path()).expect("our folder").count();
    wait_until("the nodes' folder", PATIENCE, || files() > 0);
    kill_process(Pid::from_child(&bench.0), Signal::INT).expect("it runs");
    wait_until("the test to end", 4 * PATIENCE, || bench.has_ended());
    assert!(log.whole_text().contains("the test was stopped") && files() == 0, "{}", log.text());
}

#[test]
fn a_killed_test_leaves_no_node_even_if_that_is_paused() {
    let folder = folder();
    let (mut bench, nodes) = under_way(folder.path(), "--duration 10s --pause a@0s..10s");
    let is_paused = |node: &Pid| status(*node, "State").is_some_and(|it| it == "T");
    wait_until("the pause", PATIENCE, || nodes.iter().any(is_paused));
    bench.0.kill().expect("it runs");
    let has_ended = |node: &Pid| status(*node, "State").is_none_or(|it| it == "Z");
    wait_until("the nodes to end", PATIENCE, || nodes.iter().all(has_ended));
}

#[test]
fn a_machine_that_stops_the_nodes_gives_no_verdict() {
    let folder = folder();
    let (mut bench, nodes) = under_way(folder.path(), "--duration 4s --max-latency 100ms");
    let signal = |signal| nodes.iter().for_each(|it| kill_process(*it, signal).expect("it runs"));
    signal(Signal::STOP);
    let resumed_ms = unix_ms() + 700;
    wait_until("the end of the stall", PATIENCE, || unix_ms() > resumed_ms);
    signal(Signal::CONT);
    wait_until("the test to end", 4 * PATIENCE, || bench.has_ended());
    let text = fs::read(folder.path().join("report.json")).expect("a report");
    let report: Value = serde_json::from_slice(&text).expect("JSON");
    assert!(report["verdict"] == "inconclusive" && blames_the_machine(&report), "{report}");
    assert!(number(&report["run"]["stall_ms_max"]) > 500.0, "{report}");
}

#[test]
#[cfg(feature = "exact")]
#[ignore = "slow: scripts/gate clusters"]
fn an_exact_limit_has_a_threshold_of_zero_under_faults() {
    let folder = folder();
    let limit = "[[limit]]\nname = 'a'\nrate = '5/h'\nexact = true";
    fs::write(folder.path().join("cluster.toml"), limit).expect("a writable folder");
    let report = report(folder.path(), &format!("{LIGHT} --partition a@500ms..1s"), 0);
    let limit = &report["limits"][0];
    assert_eq!([&limit["overshoot"], &limit["thresholds"]["overshoot"]].map(number), [0.0; 2]);
}

const WITH_LOCKOUTS: &str = r#"
[[limit]]
name = "login"
endpoint = "POST /login"
key = "{ip}"
unit = "failures"
algorithm = "sliding-log"
limit = "5 per 15m"
lockout = ["1h", "12h"]
"#;

#[test]
fn a_lockout_holds_on_a_local_cluster() {
    let folder = folder();
    fs::write(folder.path().join("cluster.toml"), WITH_LOCKOUTS).expect("a writable folder");
    let report = report(folder.path(), LIGHT, 0);
    assert!(number(&report["limits"][0]["lockout"]["checks"]) > 0.0, "{report:#}");
}

#[test]
#[ignore = "a further variant: scripts/long variants"]
fn a_node_that_ignores_a_lockout_fails() {
    let exceeded = exceeded_by(&WITH_LOCKOUTS.replace("lockout", "# lockout"));
    assert_eq!(exceeded, serde_json::json!(["missed_blocks"]));
}

#[test]
#[ignore = "a further variant: scripts/long variants"]
fn a_node_that_blocks_honest_keys_fails() {
    let exceeded = exceeded_by(&WITH_LOCKOUTS.replace("5 per", "2 per"));
    assert_eq!(exceeded, serde_json::json!(["denied", "needless_blocks"]));
}

/// Records a node with the limits `enforced`, and judges it as if it had [`WITH_LOCKOUTS`].
fn exceeded_by(enforced: &str) -> Value {
    let folder = folder();
    let fixture = testkit::Fixture::new(&Config::new(enforced));
    let nodes = [fixture.start()];
    let start = unix_ms() / 1_000 + 5;
    let arguments =
        format!("{LIGHT} --yes --start {start} --save a.json --nodes {}", sockets(&nodes));
    // The start would pass while `bench` waits for its turn.
    let arguments: Vec<_> = ["bench"].into_iter().chain(arguments.split(' ')).collect();
    let ended = finish_within(rlnode_in(folder.path(), &arguments), 4 * PATIENCE);
    let file = folder.path().join("a.json");
    let saved = fs::read(&file).expect(&ended.stderr);
    let mut recording: Value = serde_json::from_slice(&saved).expect("a recording");
    recording["limits"] = WITH_LOCKOUTS.into();
    fs::write(file, recording.to_string()).expect("a writable folder");
    report(folder.path(), "--merge a.json", 1)["limits"][0]["exceeded"].take()
}

const WITH_BILLING_DAYS: &str = r#"
[[limit]]
name = "api"
algorithm = "fixed-window"
limit = "10 per calendar-month"
customers = "billed.csv"
columns = { billing_day = "started" }
deny_in_overrides = true
plan = [{ name = "pro", limit = "40 per calendar-year" }]
"#;

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn billing_days_are_tested_on_local_and_running_nodes() {
    let rows = "key,plan,started\nann,pro,2026-03-09\nbob,pro,2024-02-29\ncy,,31\n";
    let trace = "1798761600,ann,GET /\n".repeat(20);
    let folder = folder();
    for (name, text) in
        [("cluster.toml", WITH_BILLING_DAYS), ("billed.csv", rows), ("calls.csv", &trace)]
    {
        fs::write(folder.path().join(name), text).expect("a writable folder");
    }
    let fixture = testkit::Fixture::new(&Config::new(WITH_BILLING_DAYS));
    fs::write(fixture.folder().join("billed.csv"), rows).expect("a writable folder");

    let local = report(folder.path(), &format!("{LIGHT} --members 1"), 0);
    assert_eq!(names(&local), ["api", "api/plan:pro"]);
    assert_eq!(local["left_out"], serde_json::json!([]));
    assert_eq!(names(&report(folder.path(), "--members 1 --trace calls.csv", 0)), ["api"]);
    let nodes = [fixture.start()];
    for file in ["", " --config cluster.toml"] {
        let arguments = format!("{LIGHT} --yes --nodes {}{file}", sockets(&nodes));
        assert_eq!(names(&report(folder.path(), &arguments, 0)), ["api"]);
    }
}
