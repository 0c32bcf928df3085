//! Configuration reloads keep usage, and an invalid file changes nothing.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use limiter::Op;
use rustix::process::Signal;
use serde_json::Value;
use testkit::fleet::spend;
use testkit::resp::RespClient;
use testkit::time::{PATIENCE, Stopwatch};
use testkit::{
    Answer, Config, Fixture, HttpConnection, Listener, Node, check, pause, run, wait_until,
};

/// The deadline for a node to notice and apply a changed file.
const RELOAD_DEADLINE: Duration = Duration::from_secs(2);

fn per_key(rate: &str, burst: u64) -> String {
    format!("[[limit]]\nname = \"per-key\"\nrate = \"{rate}\"\nburst = {burst}\n")
}

fn decide(node: &Node, key: &str) -> Answer {
    node.client(Listener::Stream).decide(&check("GET /", key))
}

fn file_status(node: &Node) -> Value {
    node.status()["file"].clone()
}

/// The node's configuration file, with its limits replaced by `limits`.
fn with_limits(node: &Node, limits: &str) -> String {
    let written = fs::read_to_string(node.fixture().config_path()).expect("the file");
    let listen = written.split("[[limit]]").next().expect("the listeners");
    format!("{listen}{limits}")
}

/// Writes `text` to the file and sends SIGHUP. Returns whether the reload succeeded.
#[track_caller]
fn reload_with(node: &Node, text: &str) -> bool {
    fs::write(node.fixture().config_path(), text).expect("a writable file");
    let count = |file: &Value| {
        ["reloads", "failed_reloads"].map(|name| file[name].as_u64().expect("a number"))
    };
    let before = count(&file_status(node));
    node.signal(Signal::HUP);
    wait_until("the file was read", PATIENCE, || count(&file_status(node)) != before);
    count(&file_status(node))[0] > before[0]
}

/// LM-02: a hundred reloads of the same file refill nothing.
#[test]
fn the_same_file_again_fills_no_bucket() {
    let node = Node::start(&Config::new(&per_key("1/min", 10)));
    assert_eq!(spend(&node, "alice", 10), 10);
    let same = with_limits(&node, &per_key("1/min", 10));
    let mut last_ms = u64::MAX;
    for _ in 0..100 {
        assert!(reload_with(&node, &same));
        let answer = decide(&node, "alice");
        let wait_ms = answer.retry_after_ms.expect("a wait");
        assert!(!answer.allowed && wait_ms <= last_ms, "{answer:?} after {last_ms}");
        last_ms = wait_ms;
    }
    assert_eq!(file_status(&node)["reloads"], 100);
}

#[test]
fn a_reload_switches_the_header_style() {
    let node = Node::start(&Config::new(&per_key("1/min", 10)));
    let text = with_limits(&node, &per_key("1/min", 10));
    let named = || {
        let response = node.connection().get("/v1/auth?key=alice");
        let names = response.headers.into_iter().map(|(name, _)| name.to_lowercase());
        let mut names: Vec<_> = names.filter(|name| name.contains("ratelimit")).collect();
        names.sort();
        names.join(" ")
    };
    let x = "x-ratelimit-limit x-ratelimit-remaining x-ratelimit-reset";
    assert_eq!(named(), format!("ratelimit ratelimit-policy {x}"));
    assert!(reload_with(&node, &format!("headers = \"ratelimit-06\"\n{text}")));
    assert_eq!(named(), "ratelimit-limit ratelimit-policy ratelimit-remaining ratelimit-reset");
    assert!(reload_with(&node, &format!("headers = \"none\"\n{text}")));
    assert_eq!(named(), "");
    assert!(!reload_with(&node, &format!("headers = \"all\"\n{text}")));
    assert_eq!(named(), "", "a bad file changes nothing");
    assert!(reload_with(&node, &text));
    assert_eq!(named(), format!("ratelimit ratelimit-policy {x}"));
}

/// LM-03: a raised limit applies to existing keys at once, and keeps their usage.
#[test]
fn a_raised_limit_reaches_keys_in_use() {
    let window = |limit: u64| {
        format!(
            "[[limit]]\nname = \"w\"\nalgorithm = \"fixed-window\"\nlimit = \"{limit} per 1h\"\n"
        )
    };
    let node = Node::start(&Config::new(&(per_key("10/h", 10) + &window(20))));
    assert_eq!(spend(&node, "alice", 10), 10);
    assert!(reload_with(&node, &with_limits(&node, &(per_key("100/h", 100) + &window(500)))));
    let mut request = check("GET /", "alice");
    request.details = true;
    let details = node.client(Listener::Http).details(&request);
    assert_eq!(details, [("per-key".to_owned(), Some(89)), ("w".to_owned(), Some(489))]);
    assert!(reload_with(&node, &with_limits(&node, &(per_key("10/h", 10) + &window(20)))));
    assert!(!decide(&node, "alice").allowed, "11 of 10 are used");
}

/// LM-08, AR-13, CF-01: the previous limits stay active, and the error gives its position.
#[test]
fn a_bad_file_changes_nothing() {
    let node = Node::start(&Config::new(&per_key("10/h", 10)));
    let path = node.fixture().config_path();
    let good = fs::read_to_string(&path).expect("the file");
    assert_eq!(spend(&node, "alice", 4), 4);
    let is_active = || node.metrics().sum("rlnode_config_in_force", &[]);
    let raised = per_key("100/h", 100);
    for fault in [
        "[[limit]]\nname = \"b\"\nrate = \"0/s\"\n",
        "[[limit]]\nname = \"b\"\nrate = \"nan\"\n",
        "[[limit]]\nname = \"b\"\nrate = \"1/s\"\nlmit = 3\n",
        "[[limit]]\nname = \"per-key\"\nrate = \"1/s\"\n",
        "[[limit]\n",
    ] {
        assert!(!reload_with(&node, &with_limits(&node, &(raised.clone() + fault))), "{fault}");
        let file = file_status(&node);
        let error = file["error"].as_str().expect("an error");
        assert!(error.contains("cluster.toml:"), "no position in: {error}");
        assert_eq!((is_active(), decide(&node, "bob").limit), (0, Some(10)), "{fault}");
        assert!(reload_with(&node, &good), "a valid file clears the error");
        assert!(file_status(&node)["error"].is_null());
        assert_eq!((is_active(), decide(&node, "bob").limit), (1, Some(10)), "{fault}");
    }
    assert_eq!(node.log().count("reload failed"), 5, "one line for each");
    let spoil: [fn(&Path); 3] = [
        |path| fs::write(path, "").expect("file I/O"),
        |path| fs::remove_file(path).expect("file I/O"),
        |path| fs::create_dir(path).expect("file I/O"),
    ];
    for spoil in spoil {
        let failed = || file_status(&node)["failed_reloads"].as_u64().expect("a number");
        let before = failed();
        spoil(&path);
        node.signal(Signal::HUP);
        wait_until("it is refused", PATIENCE, || failed() > before);
        assert_eq!((is_active(), decide(&node, "bob").limit), (0, Some(10)));
        let status = run(&["status", "--addr", &node.stream_path().display().to_string()]);
        assert!(status.stdout.contains("** reload has been failing"), "{}", status.stdout);
    }
    fs::remove_dir(&path).expect("file I/O");
    fs::write(&path, &good).expect("file I/O");
    wait_until("the node reloads the repaired file", PATIENCE, || is_active() == 1);
    let peek = check("GET /", "alice").with_op(Op::Peek);
    assert_eq!(node.client(Listener::Stream).decide(&peek).remaining, Some(6), "nothing was lost");
}

/// LM-08: the node loads the file once it has read permission again.
#[test]
fn an_unreadable_file_changes_nothing() {
    const UNPRIVILEGED_UID: u32 = 65_534;
    let fixture = Fixture::new(&Config::new(&per_key("10/h", 10)));
    let path = fixture.config_path();
    let mut command = fixture.command();
    if rustix::process::geteuid().is_root() {
        // Root may read everything.
        for ours in [fixture.folder(), &path] {
            std::os::unix::fs::chown(ours, Some(UNPRIVILEGED_UID), None).expect("root may");
        }
        command = testkit::process::rlnode_as(UNPRIVILEGED_UID, fixture.folder(), &[]);
        fixture.prepare(&mut command);
    }
    let node = Node::spawn(fixture, command);
    let allow =
        |mode| fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("file I/O");
    let raised = with_limits(&node, &per_key("100/h", 100));
    allow(0o000);
    node.signal(Signal::HUP);
    wait_until("it is refused", PATIENCE, || file_status(&node)["failed_reloads"] == 1);
    let error = file_status(&node)["error"].as_str().expect("an error").to_owned();
    assert!(error.contains("may not be read by the user that runs rlnode"), "{error}");
    assert_eq!(decide(&node, "alice").limit, Some(10));
    allow(0o600);
    fs::write(&path, raised).expect("file I/O");
    wait_until("it is active", PATIENCE, || decide(&node, "alice").limit == Some(100));
    // The limits apply before the status says so.
    wait_until("the error ends", PATIENCE, || file_status(&node)["error"].is_null());
}

/// LM-06: another length applies at once, with a count of its own. Removing the limit for a while keeps both.
#[test]
fn a_removed_and_restored_limit_has_its_usage() {
    let window = |length: &str| {
        let limit = format!("limit = \"5 per {length}\"\n");
        per_key("1000000/h", 1_000_000)
            + "[[limit]]\nname = \"w\"\nalgorithm = \"fixed-window\"\n"
            + &limit
    };
    let node = Node::start(&Config::new(&window("30d")));
    assert_eq!(spend(&node, "alice", 6), 5);
    assert!(reload_with(&node, &with_limits(&node, &window("10d"))));
    assert_eq!(spend(&node, "alice", 6), 5);
    let denied = decide(&node, "alice");
    let at_most_ms = 10 * 86_400_000;
    assert!(!denied.allowed && denied.limit_name == "w", "{denied:?}");
    assert!(denied.retry_after_ms.is_some_and(|wait_ms| wait_ms <= at_most_ms), "{denied:?}");
    assert!(reload_with(&node, &with_limits(&node, &per_key("1000000/h", 1_000_000))));
    assert_eq!(spend(&node, "alice", 20), 20);
    for length in ["10d", "30d"] {
        assert!(reload_with(&node, &with_limits(&node, &window(length))));
        assert!(!decide(&node, "alice").allowed, "{length}");
    }
}

#[test]
fn allow_and_ban_lists_reload_and_precede_limits() {
    let limits = per_key("2/h", 2);
    let node = Node::start(&Config::new(&limits));
    assert_eq!(spend(&node, "alice", 3), 2);
    let lists = "[allow]\nkeys = [\"alice\"]\n[ban]\nkeys = [\"bob\"]\nips = [\"10.6.0.0/16\"]\n";
    assert!(reload_with(&node, &with_limits(&node, &(limits.clone() + lists))));
    assert_eq!(spend(&node, "alice", 7), 7);
    let banned = decide(&node, "bob");
    assert_eq!((banned.allowed, banned.reason.as_str()), (false, "banned"));
    let reason = |ip: &str| {
        let peek = check("GET /", "carol").with_op(Op::Peek).with_attribute(b"ip", ip.as_bytes());
        node.client(Listener::Stream).decide(&peek).reason
    };
    assert_eq!([reason("10.6.7.8"), reason("10.7.7.8")], ["banned", "ok"]);
    let metrics = node.metrics();
    let counted = ["rlnode_listed_total", "rlnode_banned_total"].map(|it| metrics.sum(it, &[]));
    assert_eq!(counted, [7, 2]);
    assert!(reload_with(&node, &with_limits(&node, &limits)));
    assert!(!decide(&node, "alice").allowed && decide(&node, "bob").allowed);
}

/// The file watcher does not repeat a reload that the command did, so an error is logged only once.
#[test]
fn the_reload_command_reloads_once_and_reports_errors() {
    let node = Node::start(&Config::new(&per_key("10/h", 10)));
    let address = node.stream_path().display().to_string();
    let reload = |limits: &str| {
        fs::write(node.fixture().config_path(), with_limits(&node, limits)).expect("file I/O");
        run(&["reload", "--addr", &address])
    };
    let hash = || {
        let hash = file_status(&node)["limits_hash"].as_str().expect("text").to_owned();
        assert_eq!(node.metrics().get("rlnode_config_info", &[("hash", &hash)]), Some(1));
        hash
    };
    let before = hash();
    let done = reload(&(per_key("20/h", 20) + "[ban]\nkeys = \"eve\"\n"));
    assert_ne!(hash(), before);
    assert_eq!(done.code, Some(0), "{done:?}");
    assert_eq!(
        done.stdout,
        "reloaded limits and overrides: 0 kept, 1 changed, 0 added, 0 removed; also changed: ban\n"
    );
    pause(RELOAD_DEADLINE);
    let refused = reload("[[limit]]\nname = \"per-key\"\nrate = \"10/x\"\n");
    assert_eq!(refused.code, Some(1), "{refused:?}");
    for part in ["cluster.toml:", " | rate = \"10/x\"\n", " |        ^^^^^^"] {
        assert!(refused.stderr.contains(part), "{part}: {}", refused.stderr);
    }
    pause(RELOAD_DEADLINE);
    let file = file_status(&node);
    assert_eq!((&file["reloads"], &file["failed_reloads"]), (&1.into(), &1.into()), "{file}");
    assert_eq!(node.log().count("reload failed"), 1);
}

/// Removing a listener from the file takes effect only after a restart.
#[test]
fn the_redis_listener_keeps_its_limit_until_a_restart() {
    let limits = per_key("10/h", 10);
    let node = Node::start(&Config::new(&limits).listen("redis = \"127.0.0.1:0\""));
    let mut client = RespClient::connect(&node);
    let mut throttle = || client.line("CL.THROTTLE k 0 1 3600").array()[0].integer();
    assert_eq!(throttle(), 0);
    let closed = with_limits(&node, &limits).replace("redis = \"127.0.0.1:0\"\n", "");
    assert!(reload_with(&node, &closed));
    assert_eq!(file_status(&node)["needs_restart"], serde_json::json!(["listen.redis"]));
    assert_eq!(throttle(), 1, "its count is kept");
    let taken = closed + "[[limit]]\nname = \"cl.throttle\"\nrate = \"1/s\"\n";
    assert!(!reload_with(&node, &taken));
    let error = file_status(&node)["error"].as_str().expect("an error").to_owned();
    assert!(error.contains("needs the limit `cl.throttle`; rename"), "{error}");
    assert_eq!(throttle(), 1);
}

/// All other changes apply at once.
#[test]
fn settings_that_need_a_restart_are_listed() {
    let node = Node::start(&Config::new(&per_key("10/h", 10)));
    let more = "[memory]\nmax = \"64MiB\"\n[ban]\nkeys = \"mallory\"\n";
    let text = with_limits(&node, &(per_key("20/h", 20) + more));
    assert!(reload_with(&node, &text));
    assert_eq!(decide(&node, "alice").limit, Some(20));
    assert_eq!(file_status(&node)["needs_restart"], serde_json::json!(["memory.max"]));
    let address = node.stream_path().display().to_string();
    let output = run(&["reload", "--addr", &address]);
    assert_eq!(
        output.stdout,
        "reloaded limits and overrides: 1 kept, 0 changed, 0 added, 0 removed; needs a \
         restart: memory.max\n"
    );
    let status = run(&["status", "--addr", &address]);
    assert!(
        status.stdout.contains("** changed settings that need a restart: memory.max"),
        "{status:?}"
    );
    // Only operators may reload.
    let mut tcp = HttpConnection::tcp(node.http()).expect("a connection");
    assert_eq!(tcp.request("POST", "/v1/reload", &[], b"").status, 403);
}

/// LM-09: covers a two-step write in place, a swapped symlink and a rename. The node applies each
/// in time, and is never without limits.
#[test]
fn every_way_to_change_the_file_is_seen() {
    let folder = tempfile::tempdir().expect("a folder");
    let node = linked_node(folder.path());
    let should_stop = AtomicBool::new(false);
    // On a busy machine, a partial file may last long enough for the node to read and refuse it.
    let mut slow_writes = 0;
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            let mut client = node.client(Listener::Stream);
            let mut sent = 0;
            while !should_stop.load(Ordering::Relaxed) {
                let answer = client.decide(&check("GET /", "steady").with_op(Op::Peek));
                assert_eq!(answer.limit_name, "per-key", "never without limits");
                sent += 1;
            }
            sent
        });
        let await_limit = |limit: u64, how: &str| {
            wait_until(&format!("{how}: {limit} is active"), RELOAD_DEADLINE, || {
                decide(&node, "probe").limit == Some(limit)
            });
        };
        let real = || fs::canonicalize(node.fixture().config_path()).expect("the file");
        let mut limit = 100;
        let mut next = || {
            limit += 1;
            (limit, with_limits(&node, &per_key("10/h", limit)))
        };
        for _ in 0..3 {
            let (limit, text) = next();
            let half = text.len() / 2;
            let since = Stopwatch::start();
            fs::write(real(), &text[..half]).expect("file I/O");
            pause(Duration::from_millis(100));
            fs::write(real(), &text).expect("file I/O");
            slow_writes += u64::from(since.elapsed() > Duration::from_millis(300));
            await_limit(limit, "in place");
        }
        for n in 0..3 {
            let (limit, text) = next();
            let version = folder.path().join(format!("v{n}"));
            fs::create_dir(&version).expect("file I/O");
            fs::write(version.join("cluster.toml"), text).expect("file I/O");
            let fresh = folder.path().join("..data_tmp");
            symlink(format!("v{n}"), &fresh).expect("a link");
            fs::rename(&fresh, folder.path().join("..data")).expect("swapped");
            await_limit(limit, "link");
        }
        for _ in 0..3 {
            let (limit, text) = next();
            let fresh = node.fixture().config_path().with_extension("new");
            fs::write(&fresh, text).expect("file I/O");
            fs::rename(&fresh, node.fixture().config_path()).expect("replaced");
            await_limit(limit, "rename");
        }
        should_stop.store(true, Ordering::Relaxed);
        assert!(thread.join().expect("no check failed") > 100);
    });
    let failed = file_status(&node)["failed_reloads"].as_u64().expect("a number");
    assert!(failed <= slow_writes, "{failed} failed, {slow_writes} writes were slow");
}

/// The first half of this file is a valid configuration with fewer limits.
#[test]
fn a_partial_write_is_never_applied() {
    /// The node may load a partial file that lasts this long. That happens only if the test stalls.
    const LONG: Duration = Duration::from_millis(300);
    let second = "[[limit]]\nname = \"second\"\nkey = \"*\"\nrate = \"1000000/h\"\n";
    let node = Node::start(&Config::new(&(per_key("10/h", 100) + second)));
    let (should_stop, partial) = (AtomicBool::new(false), AtomicUsize::new(0));
    let longest = std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut client = node.client(Listener::Http);
            let mut peek = check("GET /", "steady").with_op(Op::Peek);
            peek.details = true;
            while !should_stop.load(Ordering::Relaxed) {
                partial.fetch_add(usize::from(client.details(&peek).len() != 2), Ordering::Relaxed);
            }
        });
        let mut longest = Duration::ZERO;
        for limit in 101..106 {
            let half = with_limits(&node, &per_key("10/h", limit));
            let since = Stopwatch::start();
            fs::write(node.fixture().config_path(), &half).expect("file I/O");
            pause(Duration::from_millis(100));
            fs::write(node.fixture().config_path(), half + second).expect("file I/O");
            longest = longest.max(since.elapsed());
            wait_until("the complete file is active", RELOAD_DEADLINE, || {
                decide(&node, "probe").limit == Some(limit)
            });
        }
        should_stop.store(true, Ordering::Relaxed);
        longest
    });
    assert!(partial.into_inner() == 0 || longest > LONG, "the slowest write took {longest:?}");
}

/// A node whose file is behind two symlinks, as in a Kubernetes volume.
fn linked_node(folder: &Path) -> Node {
    let fixture = Fixture::new(&Config::new(&per_key("10/h", 100)));
    let (path, first): (PathBuf, _) = (fixture.config_path(), folder.join("v"));
    fs::create_dir(&first).expect("file I/O");
    fs::rename(&path, first.join("cluster.toml")).expect("moved");
    symlink("v", folder.join("..data")).expect("a link");
    symlink(folder.join("..data/cluster.toml"), &path).expect("a link");
    fixture.start()
}

/// LM-11, MT-04: kept limits keep their counters, new limits start at 0, and removed limits lose
/// their series.
#[test]
fn counters_survive_a_reload() {
    let other =
        |rate: &str| format!("[[limit]]\nname = \"other\"\nkey = \"*\"\nrate = \"{rate}\"\n");
    let steady = per_key("1000000/h", 1_000_000);
    let node = Node::start(&Config::new(&(steady.clone() + &other("1000000/h"))));
    let allowed = |limit: &str| {
        node.metrics().get("rlnode_decisions_total", &[("limit", limit), ("outcome", "allowed")])
    };
    assert_eq!(spend(&node, "alice", 300), 300);
    assert_eq!((allowed("per-key"), allowed("other")), (Some(300), Some(300)));
    let fresh = "[[limit]]\nname = \"fresh\"\nrate = \"1000000/h\"\n";
    assert!(reload_with(
        &node,
        &with_limits(&node, &(fresh.to_owned() + &steady + &other("2000000/h")))
    ));
    assert_eq!(
        (allowed("per-key"), allowed("other"), allowed("fresh")),
        (Some(300), Some(300), Some(0))
    );
    assert_eq!(spend(&node, "alice", 300), 300);
    assert_eq!((allowed("per-key"), allowed("fresh")), (Some(600), Some(300)));
    assert!(reload_with(&node, &with_limits(&node, &steady)));
    assert_eq!((allowed("per-key"), allowed("other"), allowed("fresh")), (Some(600), None, None));
}

/// Each check sees exactly one configuration, and the metrics count every check.
#[test]
fn a_hundred_reloads_under_load_fail_no_check() {
    let limits = |prefix: &str| {
        format!(
            "[[limit]]\nname = \"{prefix}1\"\nrate = \"1000000/h\"\n\
             [[limit]]\nname = \"total\"\nkey = \"*\"\nrate = \"10000000/h\"\n\
             [[limit]]\nname = \"{prefix}2\"\nrate = \"1000000/h\"\n"
        )
    };
    let node = Node::start(&Config::new(&limits("a")));
    let (should_stop, allowed) = (AtomicBool::new(false), AtomicUsize::new(0));
    let decide = |listener: Listener, key: String| {
        let mut client = node.client(listener);
        let mut request = check("GET /", &key);
        request.details = true;
        while !should_stop.load(Ordering::Relaxed) {
            let names: Vec<_> =
                client.details(&request).into_iter().map(|(name, _)| name).collect();
            let is_a = names == ["a1", "total", "a2"];
            assert!(is_a || names == ["b1", "total", "b2"], "{names:?}");
            allowed.fetch_add(1, Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| {
        let decide = &decide;
        let threads: Vec<_> =
            [Listener::Stream, Listener::Http, Listener::Udp, Listener::Seqpacket]
                .into_iter()
                .map(|listener| scope.spawn(move || decide(listener, format!("{listener:?}"))))
                .collect();
        for n in 0..100 {
            let prefix = if n % 2 == 0 { "b" } else { "a" };
            assert!(reload_with(&node, &with_limits(&node, &limits(prefix))));
        }
        should_stop.store(true, Ordering::Relaxed);
        threads.into_iter().for_each(|thread| thread.join().expect("no check failed"));
    });
    let counted =
        node.metrics().sum("rlnode_decisions_total", &[("limit", "total"), ("outcome", "allowed")]);
    assert_eq!(counted, allowed.into_inner() as u64);
    assert_eq!(node.metrics().sum("rlnode_checks_total", &[("outcome", "error")]), 0);
}
