//! `rlnode restart` hands over sockets, usage and connections, and a failure changes nothing.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use rustix::process::{Pid, Signal, kill_process};
use testkit::fleet::{await_connected, left};
use testkit::http::request_bytes;
use testkit::process::rlnode_path;
use testkit::resp::{RespClient, Value, command};
use testkit::time::PATIENCE;
use testkit::{Config, Fixture, Fleet, Listener, Node, check, frame_of, wait_until};

use super::storage::{STORAGE, await_saved, debit_each, left_of_each, limits, operate};

fn with_redis(tables: &str) -> Config {
    Config::new(tables).listen("redis = \"127.0.0.1:0\"")
}

/// Starts a node through a link, which a test can point at another program.
fn start_through_link(fixture: &Arc<Fixture>) -> Node {
    let link = fixture.folder().join("rlnode");
    std::os::unix::fs::symlink(rlnode_path(), &link).expect("a link");
    let mut command = Command::new(link);
    command.args(["--node", "n1"]).current_dir(fixture.folder());
    Node::spawn(Arc::clone(fixture), command)
}

fn install(folder: &Path, script: &str) {
    // A child of another test could inherit a file that this process has open for writing, and the
    // program could then not be run.
    let write = "rm -f rlnode && printf %s \"$0\" > rlnode && chmod +x rlnode";
    let written = Command::new("sh").args(["-c", write, script]).current_dir(folder).status();
    assert!(written.expect("a shell").success());
}

#[test]
fn usage_of_every_length_and_commands_survive_without_storage() {
    let short = "[[limit]]\nname = \"short\"\nendpoint = \"short\"\nrate = \"1/min\"\n";
    let mut node =
        Node::start(&Config::new(&format!("{short}{}", limits())).top("storage = false"));
    debit_each(&node, 4_000);
    operate(&node, &["ban", "mallory"]);
    operate(&node, &["override", "bob", "--limit", "per-key", "--rate", "50/30d"]);
    let mut client = node.client(Listener::Udp);
    assert!(client.decide(&check("short", "bob")).allowed);
    for _ in 0..2 {
        node.restart();
        assert_eq!((left_of_each(&node), left(&node, "bob")), ([6_000; 6], 49));
        assert!(!client.decide(&check("short", "bob")).allowed);
        assert!(!client.decide(&check("", "mallory")).allowed);
    }
    let socket = node.stream_path();
    node.end(Signal::TERM);
    assert!(!socket.exists());
}

#[test]
fn connections_continue_in_the_middle_of_a_request() {
    let mut node = Node::start(&with_redis(&limits()));
    let mut idle = Listener::ALL.map(|listener| node.client(listener));
    let (frame, mut stream) = (frame_of(9, &[check("", "alice")]), node.client(Listener::Stream));
    stream.send(&frame[..11]).expect("sent");
    let request = request_bytes("POST", "/v1/check", &[], br#"{"key":"alice"}"#);
    let mut http = node.connection();
    http.send(&[&request[..], &request[..20]].concat()).expect("sent");
    assert_eq!(http.receive().expect("a response").status, 200);
    let mut redis = RespClient::connect(&node);
    for line in ["HELLO 3", "CLIENT SETNAME web", "MULTI", "RL.CHECK alice x"] {
        redis.line(line);
    }
    let exec = command(&["EXEC"]);
    redis.send(&exec[..6]);

    node.restart();
    stream.send(&frame[11..]).expect("sent");
    assert!(wire::decode_reply(&stream.receive().expect("a reply")).is_ok());
    http.send(&request[20..]).expect("sent");
    assert_eq!(http.receive().expect("a response").json()["remaining"], 9_997);
    redis.send(&exec[6..]);
    assert!(matches!(redis.receive().array(), [Value::Map(_)]));
    assert_eq!(redis.line("CLIENT GETNAME").bulk(), b"web");
    let left = idle.each_mut().map(|client| client.decide(&check("", "alice")).remaining);
    assert_eq!(left, [9_995, 9_994, 9_993, 9_992, 9_991].map(Some));
}

#[test]
fn settings_that_need_a_restart_apply() {
    let mut node = Node::start(&with_redis(&limits()).listen("envoy = true"));
    let fixture = Arc::clone(node.fixture());
    debit_each(&node, 4_000);
    let (mut redis, envoy) =
        (RespClient::connect(&node), node.stream_path().with_extension("envoy"));
    assert!(envoy.exists());
    let config = Config::new(&format!("{STORAGE}[memory]\nmax = \"8MiB\"\n{}", limits()));
    fs::write(fixture.config_path(), config.listen("unix_mode = 0o660").text()).expect("a file");

    node.restart();
    assert!(redis.has_ended() && !envoy.exists());
    let mode = fs::metadata(node.stream_path()).expect("a socket").permissions().mode();
    assert_eq!(mode & 0o777, 0o660);
    assert!(node.status()["entries_max"].as_u64().unwrap() < 500_000);
    // The storage is new, so the journal must write buckets that this process has never changed.
    await_saved(&node);
    node.end(Signal::KILL);
    assert_eq!(left_of_each(&fixture.start()), [6_000; 6]);
}

#[test]
fn the_journal_continues_across_restarts() {
    let fixture = Fixture::new(&Config::new(&format!("{STORAGE}{}", limits())));
    let mut node = fixture.start();
    for _ in 0..3 {
        debit_each(&node, 1_000);
        node.restart();
    }
    debit_each(&node, 1_000);
    assert_eq!(node.status()["storage"]["failures"], 0);
    node.end(Signal::TERM);
    assert_eq!(left_of_each(&fixture.start()), [6_000; 6]);
}

#[test]
fn a_new_process_that_cannot_start_changes_nothing() {
    let fixture = Fixture::new(&Config::new(&limits()));
    let mut node = start_through_link(&fixture);
    debit_each(&node, 4_000);
    let mut clients = Listener::ALL.map(|listener| node.client(listener));
    let (id, valid) = (node.id(), fs::read_to_string(fixture.config_path()).expect("a file"));
    let mut assert_fails = |node: &mut Node, why: &str| {
        let ended = node.try_restart();
        assert!(ended.code == Some(1) && ended.stderr.contains(why), "{ended:?}");
        assert!(clients.iter_mut().all(|client| client.decide(&check("", "alice")).allowed));
        assert_eq!((&node.status()["process"]["id"], left_of_each(node)), (&id.into(), [6_000; 6]));
    };
    fs::write(fixture.config_path(), format!("unknown = 1\n{valid}")).expect("a file");
    assert_fails(&mut node, "`unknown`");
    fs::write(fixture.config_path(), format!("{valid}[admin]\ntoken_file = \"no\"\n"))
        .expect("a file");
    assert_fails(&mut node, "the token file");
    fs::write(fixture.config_path(), valid).expect("a file");
    install(fixture.folder(), "#!/bin/sh\nexit 3\n");
    assert_fails(&mut node, "the new process has ended");
    // This one agrees to everything until the old process has paused, and then hangs.
    let caught_up = r"printf '\013\0\0\0\0\042caught_up\042' >&0";
    install(
        fixture.folder(),
        &format!("#!/bin/sh\n{caught_up}; {caught_up}; exec cat >/dev/null\n"),
    );
    assert_fails(&mut node, "did not answer in time");
    fs::remove_file(fixture.folder().join("rlnode")).expect("a file");
    assert_fails(&mut node, "cannot be run");
    assert_eq!(node.metrics().sum("rlnode_restart_failures_total", &[]), 5);

    install(fixture.folder(), &format!("#!/bin/sh\nexec {} \"$@\"\n", rlnode_path()));
    node.restart();
    assert_eq!(left_of_each(&node), [6_000; 6]);
}

#[test]
fn a_restart_needs_an_operator() {
    let node = Node::start(&Config::with_plenty());
    let response = node.client(Listener::Http).http().request("POST", "/v1/restart", &[], b"");
    assert_eq!(response.status, 403);
}

#[test]
fn systemd_learns_of_each_new_process_or_the_restart_is_refused() {
    let fixture = Fixture::new(&Config::with_plenty());
    let service = "export INVOCATION_ID=1 SYSTEMD_EXEC_PID=$$";
    let mut node = Node::spawn(Arc::clone(&fixture), fixture.command_after(service));
    assert!(node.try_restart().stderr.contains("NotifyAccess=main"));
    node.stop();

    let systemd = UnixDatagram::bind(fixture.folder().join("notify")).expect("a socket");
    systemd.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let command = fixture.command_after(&format!("{service} NOTIFY_SOCKET=$PWD/notify"));
    let (mut node, mut message) = (Node::spawn(Arc::clone(&fixture), command), [0; 64]);
    let length = systemd.recv(&mut message).expect("a message");
    assert_eq!(message[..length], *b"READY=1");
    for _ in 0..2 {
        node.restart();
        let length = systemd.recv(&mut message).expect("a message");
        assert_eq!(message[..length], *format!("MAINPID={}", node.id()).as_bytes());
    }
}

#[test]
fn members_keep_their_usage_when_they_restart_one_by_one_or_all_at_once() {
    let fleet = Fleet::new(&["a", "b", "c"], &limits());
    let mut nodes = fleet.start();
    let await_left = |nodes: &[Node], want| {
        await_connected(nodes);
        for node in nodes {
            wait_until("the usage on every node", PATIENCE, || left_of_each(node) == [want; 6]);
        }
    };
    for (index, want) in [9_000, 8_000, 7_000].into_iter().enumerate() {
        debit_each(&nodes[index], 1_000);
        nodes[index].restart();
        await_left(&nodes, want);
    }
    std::thread::scope(|scope| {
        nodes.iter_mut().for_each(|node| drop(scope.spawn(|| node.restart())));
    });
    await_left(&nodes, 7_000);
}

#[test]
fn a_member_may_restart_right_after_its_only_peer() {
    let mut nodes = Fleet::new(&["a", "b"], &limits()).start();
    let formed = |nodes: &[Node]| -> usize {
        nodes.iter().map(|node| node.log().count("formed a new cluster")).sum()
    };
    let at_first = formed(&nodes);
    // A request for the other node's status between the restarts would refresh its cache.
    for index in [0, 1, 0, 1, 0, 1] {
        nodes[index].restart();
    }
    assert_eq!(formed(&nodes), at_first);
}

#[test]
fn a_script_that_systemd_has_started_refuses_the_restart_of_its_child() {
    for run in [
        "\"$0\" \"$@\"",
        "flock . \"$0\" \"$@\"",
        "export PIDFILE=pid SYSTEMD_EXEC_PID=$(sh -c 'echo $$'); \"$0\" \"$@\"",
        "sh -c '\"$0\" \"$@\"; true' \"$0\" \"$@\"",
    ] {
        let fixture = Fixture::new(&Config::with_plenty());
        let script = format!("export INVOCATION_ID=1 SYSTEMD_EXEC_PID=$$; {run}; true");
        let mut command = Command::new("setsid");
        command.args(["sh", "-c", &script, rlnode_path()]).args(fixture.command().get_args());
        let mut node = Node::spawn(Arc::clone(&fixture), command);
        let id = node.status()["process"]["id"].as_i64().and_then(|id| id.try_into().ok());
        let ended = node.try_restart();
        kill_process(id.and_then(Pid::from_raw).expect("an id"), Signal::TERM).expect("a signal");
        assert!(ended.code == Some(1) && ended.stderr.contains("`exec`"), "{ended:?}");
    }
}

#[test]
fn a_restart_follows_the_link_to_the_current_release() {
    let fixture = Fixture::new(&Config::with_plenty());
    let in_folder = |name: &str| fixture.folder().join(name);
    for release in ["first", "second"] {
        fs::create_dir(in_folder(release)).expect("a folder");
        install(
            &in_folder(release),
            &format!("#!/bin/bash\ntouch ran; exec -a ./rlnode {} \"$@\"\n", rlnode_path()),
        );
    }
    std::os::unix::fs::symlink("first", in_folder("current")).expect("a link");
    let mut command = Command::new("./rlnode");
    command.args(fixture.command().get_args());
    command.current_dir(in_folder("current")).env("PWD", in_folder("current"));
    let mut node = Node::spawn(Arc::clone(&fixture), command);
    fs::remove_file(in_folder("current")).expect("a link");
    std::os::unix::fs::symlink("second", in_folder("current")).expect("a link");
    node.restart();
    assert!(in_folder("second/ran").exists());
}

#[test]
fn a_process_with_too_little_memory_does_not_take_over() {
    let fixture = Fixture::new(&Config::of_rate("5/30d"));
    let mut node = fixture.start();
    let mut client = node.client(Listener::Stream);
    let keys: Vec<_> = (0..2_000).map(|key| key.to_string()).collect();
    assert!(keys.iter().all(|key| client.decide(&check("", key)).allowed));
    let smaller =
        format!("{}evict = false\n[memory]\nmax_entries = 1000\n", Config::of_rate("5/30d").text());
    fs::write(fixture.config_path(), smaller).expect("a file");
    let ended = node.try_restart();
    assert!(ended.code == Some(1) && ended.stderr.contains("do not fit"), "{ended:?}");
    assert!(keys.iter().step_by(50).all(|key| left(&node, key) == 4));
}

#[test]
fn a_process_that_its_peers_would_refuse_does_not_take_over() {
    let fleet = Fleet::new(&["a", "b"], &limits());
    let mut nodes = fleet.start();
    fleet.run_cert(&["cert", "init", "--dir", "other"]);
    fleet.run_cert(&["cert", "issue", "--dir", "other", "--node", "a"]);
    let (file, id) = (fleet.folder().join("cluster.toml"), nodes[0].id());
    let valid = fs::read_to_string(&file).expect("a file");
    let with_authority = valid.replace("\"ca.pem", "\"other/ca.pem");
    for (text, why) in [
        (valid.replace("\"test\"", "\"tset\""), "its cluster is `tset`"),
        (
            with_authority
                .replace("\"{node}.pem", "\"other/a.pem")
                .replace("\"{node}.key", "\"other/a.key"),
            "another authority",
        ),
        (with_authority, "no authority in"),
        (format!("{valid}\n[storage]\ndir = 'ca.pem/usage'\n"), "cannot be stored"),
        (valid.replace(".key\" }", ".key\" }\nsecret = \"other/a.key\""), "another cluster secret"),
    ] {
        fs::write(&file, text).expect("a file");
        let ended = nodes[0].try_restart();
        assert!(ended.code == Some(1) && ended.stderr.contains(why), "{ended:?}");
        assert_eq!(nodes[0].status()["process"]["id"], id);
    }
    fs::write(&file, valid).expect("a file");
    nodes[0].restart();
    await_connected(&nodes);
}

/// The open links survive the reload, but no peer would accept a new one.
#[test]
fn a_reload_does_not_make_another_authority_pass_for_accepted() {
    let fleet = Fleet::new(&["a", "b"], &limits());
    let (file, secret) = (fleet.folder().join("cluster.toml"), fleet.folder().join("secret.pem"));
    fs::copy(fleet.folder().join("a.key"), secret).expect("a file");
    let text = fs::read_to_string(&file).expect("a file");
    fs::write(&file, text.replace(".key\" }", ".key\" }\nsecret = \"secret.pem\""))
        .expect("a file");
    let mut nodes = fleet.start();
    fleet.run_cert(&["cert", "init", "--force", "--dir", "."]);
    fleet.run_cert(&["cert", "issue", "--force", "--dir", ".", "--node", "a"]);
    let socket = nodes[0].http_path();
    let reloaded = testkit::run(&["reload", "--addr", &socket.to_string_lossy()]);
    assert_eq!(reloaded.code, Some(0), "{reloaded:?}");
    let ended = nodes[0].try_restart();
    assert!(ended.code == Some(1) && ended.stderr.contains("another authority"), "{ended:?}");
}

#[test]
fn a_member_does_not_become_standalone_by_a_restart() {
    let fleet = Fleet::new(&["a", "b"], &limits());
    let mut nodes = fleet.start();
    let text = fs::read_to_string(fleet.folder().join("cluster.toml")).unwrap();
    let tables = text.split("\n[").filter(|it| !it.split(']').next().unwrap().ends_with("cluster"));
    fs::write(fleet.folder().join("cluster.toml"), tables.collect::<Vec<_>>().join("\n[")).unwrap();
    let ended = nodes[0].try_restart();
    assert!(ended.code == Some(1) && ended.stderr.contains("lacks [cluster]"), "{ended:?}");
}

/// No peer would refuse the new process, but its buckets would have other identities.
#[test]
fn an_only_member_does_not_lose_its_usage_to_another_secret() {
    let fleet = Fleet::new(&["a"], &limits());
    let mut nodes = fleet.start();
    fleet.run_cert(&["cert", "init", "--force", "--dir", "."]);
    fleet.run_cert(&["cert", "issue", "--force", "--dir", ".", "--node", "a"]);
    let ended = nodes[0].try_restart();
    assert!(ended.code == Some(1) && ended.stderr.contains("usage would be lost"), "{ended:?}");
}
