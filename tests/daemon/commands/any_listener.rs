//! `--addr`: every listener leads to its own node, and a failure says whether anything changed.

use std::io::Read;
use std::net::{TcpListener, UdpSocket};
use std::os::unix::fs::{chown, symlink};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use testkit::fleet::{HUNDRED_PER_HOUR, left};
use testkit::network::command_on;
use testkit::process::{Background, finish, rlnode, rlnode_as, rlnode_path, skip};
use testkit::time::PATIENCE;
use testkit::{Config, Ended, Fixture, Fleet, Network, Node, pause, run, run_in, wait_until};

const CHECK: &[&str] = &["check", "GET /", "alice"];

fn with_all_listeners() -> Config {
    Config::of_rate("100/30d").listen("redis = \"127.0.0.1:0\"\nenvoy = \"127.0.0.1:0\"")
}

/// The kind and address of every listener.
fn listeners(status: &Value) -> Vec<(&str, &str)> {
    let kinds = status["doors"].as_array().expect("a list").iter();
    let pairs = kinds.flat_map(|kind| {
        let addresses = kind["addresses"].as_array().expect("a list").iter();
        addresses.filter_map(|address| kind["door"].as_str().zip(address.as_str()))
    });
    pairs.collect()
}

fn run_at(address: &str, arguments: &[&str]) -> Ended {
    run(&[arguments, &["--addr", address]].concat())
}

#[track_caller]
fn assert_says(ended: &Ended, code: i32, words: &str) {
    let output = if code == 0 { &ended.stdout } else { &ended.stderr };
    assert!(ended.code == Some(code) && output.contains(words), "`{words}`: {ended:?}");
}

#[test]
fn commands_accept_every_listener_and_a_check_spends_once() {
    let node = Node::start(&with_all_listeners());
    let status = node.status();
    let listeners = listeners(&status);
    assert_eq!(listeners.len(), 9);
    for ((_, address), left) in listeners.into_iter().zip((0..100).rev()) {
        assert_says(&run_at(address, CHECK), 0, &format!("{left} of 100 left"));
        assert_says(&run_at(address, &["status"]), 0, "node n1");
        assert_says(&run_at(address, &["why", "GET /", "alice"]), 0, "node n1");
        let reloaded = run_at(address, &["reload"]);
        if address == node.http().to_string() {
            assert_says(&reloaded, 1, "token_file");
        } else {
            assert_says(&reloaded, 0, "reloaded limits");
        }
    }
    assert_eq!(node.metrics().sum("rlnode_errors_total", &[]), 1, "only the refused reload");
    let mut by_environment = rlnode(&["key", "peek", "alice"]);
    by_environment.env("RLNODE_ADDR", format!("udp://{}", node.udp()));
    assert_says(&finish(by_environment), 0, "91 of 100");
    assert_says(&run_in(node.fixture().folder(), &["status", "--addr", "n.sock"]), 0, "node n1");
}

#[test]
fn a_check_prints_the_same_over_http_and_udp() {
    let limit = "[[limit]]\nname = \"l\"\nkey = \"{key}:{plan}\"\nunit = \"kb\"\nrate = \"10/h\"\n";
    let node = Node::start(&Config::new(limit).with_refunds());
    for (op, cost) in [("check", 4), ("check", 11), ("peek", 4), ("debit", 11), ("refund", 4)] {
        let [udp, http] = [format!("udp://{}", node.udp()), node.http().to_string()].map(|at| {
            let line = format!("check / {at}{op}{cost} --op {op} --cost {cost} --unit kb");
            let line = format!("{line} --attribute plan=pro --details");
            let ended = run_at(&at, &line.split(' ').collect::<Vec<_>>());
            (ended.code, ended.stdout)
        });
        assert!(udp.1.contains("by `l`"), "{udp:?}");
        assert_eq!(udp, http, "{op} {cost}");
    }
}

#[test]
fn a_port_leads_to_its_own_node_among_several_in_one_folder() {
    let fleet = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR);
    for node in &fleet.start() {
        let name = format!("node {} (", node.fixture().node());
        assert_says(&run_at(&node.udp().to_string(), &["status"]), 0, &name);
    }
}

#[test]
fn ports_lead_to_a_node_without_unix_sockets_or_without_an_http_port() {
    for setting in ["unix = false", "http = false"] {
        let fixture = Fixture::new(&with_all_listeners().listen(setting));
        let mut command = rlnode(&["--config", "cluster.toml", "--node", "n1"]);
        command.current_dir(fixture.folder());
        let node = Node::spawn_unready(fixture, command);
        assert!(node.is_ready());
        let log = node.log().text();
        let words = log.split([' ', '=', '"', '\n']);
        let ports: Vec<_> = words.filter(|word| word.starts_with("127.0.0.1:")).collect();
        assert!(ports.len() >= 3, "{log}");
        for port in ports {
            assert_says(&run_at(port, &["status"]), 0, "node n1");
        }
    }
}

/// Under another program name, a node looks to the commands like one on another host.
#[test]
fn a_port_that_cannot_be_looked_up_is_refused_with_advice() {
    let fixture = Fixture::new(&with_all_listeners());
    let program = fixture.folder().join("other");
    symlink(rlnode_path(), &program).expect("a link");
    let mut command = Command::new(program);
    command.args(fixture.command().get_args()).env_clear();
    let node = Node::spawn(fixture, command);
    for (kind, address) in listeners(&node.status()) {
        let has_http = kind == "http" || address.starts_with('/');
        for (arguments, works) in [(CHECK, has_http || kind == "udp"), (&["status"], has_http)] {
            let (code, words) = if works { (0, "per-key") } else { (2, "the node's HTTP port") };
            assert_says(&run_at(address, arguments), code, words);
        }
    }
    assert_says(&run_at(&format!("udp://{}", node.udp()), &["status"]), 2, "answers checks only");
    assert_eq!(left(&node, "alice"), 93);
}

#[test]
fn a_closed_address_says_that_no_node_listens_and_nothing_was_spent() {
    // No other test binds this IP address, so the ports stay closed.
    let listen = "udp = \"127.0.0.18:0\"\nhttp = \"127.0.0.18:0\"";
    let fixture = Fixture::new(&Config::of_rate("1/h").listen(listen));
    let node = fixture.start();
    let (status, udp) = (node.status(), format!("udp://{}", node.udp()));
    let absent = fixture.folder().join("absent.sock").display().to_string();
    node.crash();
    for (_, address) in listeners(&status).into_iter().chain([("stream", &*absent)]) {
        assert_says(&run_at(address, CHECK), 2, "no node listens here; nothing was spent");
        assert_says(&run_at(address, &["reload"]), 1, "no node listens here; nothing was changed");
    }
    assert_says(&run_at(&udp, CHECK), 2, "no node listens here; nothing was spent");
}

#[test]
fn an_unanswered_datagram_is_not_repeated_over_tcp() {
    let tcp = TcpListener::bind("127.0.0.19:0").expect("a port");
    let address = tcp.local_addr().expect("its address").to_string();
    let _silent = UdpSocket::bind(&address).expect("the same port");
    for (op, outcome) in [
        ("check", "may still have been spent"),
        ("refund", "may still have been refunded"),
        ("peek", "in time; nothing was spent"),
    ] {
        let arguments = [CHECK, &["--op", op, "--timeout", "50"]].concat();
        assert_says(&run_at(&address, &arguments), 2, outcome);
    }
    tcp.set_nonblocking(true).expect("a socket");
    assert!(tcp.accept().is_err());
}

#[test]
fn reload_waits_for_a_slow_node() {
    let node = Node::start(&Config::of_rate("1/h"));
    let socket = node.stream_path().display().to_string();
    node.suspend();
    let reload = std::thread::spawn(move || run_at(&socket, &["reload"]));
    pause(Duration::from_secs(3));
    node.signal(Signal::CONT);
    assert_says(&reload.join().expect("no panic"), 0, "reloaded");
}

#[test]
fn a_lost_response_leaves_the_outcome_unknown() {
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = format!("http://{}", server.local_addr().expect("its address"));
    let commands = [&["reload"][..], &["key", "refund", "alice"], &["node", "forget", "b"]];
    let server = std::thread::spawn(move || {
        // The refund peeks first, and a check follows the commands.
        for connection in server.incoming().take(commands.len() + 2) {
            connection.expect("a client").read_exact(&mut [0]).expect("a request");
        }
    });
    for arguments in commands {
        assert_says(&run_at(&address, arguments), 1, "the outcome is unknown");
    }
    assert_says(&run_at(&address, CHECK), 2, "the cost may still have been spent");
    server.join().expect("no panic");
}

#[test]
fn check_takes_an_address_and_a_time_as_other_commands_do() {
    let node = Node::start(&Config::new("[[limit]]\nname = 'a'\nkey = '{ip}'\nrate = '1/30d'\n"));
    let address = node.stream_path().display().to_string();
    let check = |flags: &[&str]| run_at(&address, &[CHECK, flags].concat());
    assert_eq!(check(&["--ip", "192.0.2.7", "--timeout", "30s"]).code, Some(0));
    assert_eq!(check(&["--attribute", "ip=192.0.2.7", "--timeout", "30000"]).code, Some(1));
    assert_says(&check(&["--ip", "alice"]), 2, "invalid IP address");
    assert_says(&check(&["--timeout", "soon"]), 2, "the duration `soon`");
}

/// The command used the HTTP port, and root was told that only root may do this.
#[test]
fn root_operates_the_node_of_another_user_without_an_address() {
    const UID: u32 = 65_534;
    if !rustix::process::geteuid().is_root() {
        return skip("the node of another user: only root can switch users");
    }
    let Some(network) = Network::open(1) else { return };
    let folder = tempfile::tempdir().expect("a folder");
    chown(folder.path(), Some(UID), None).expect("this is root");
    let mut node = command_on(network.host_process(0), "setpriv");
    node.arg(format!("--reuid={UID}")).arg(rlnode_as(UID, folder.path(), &[]).get_program());
    node.args(["--limit", "100/h"]).env("TMPDIR", folder.path());
    node.current_dir(folder.path()).stderr(Stdio::null());
    let _node = Background(node.spawn().expect("it starts"));
    wait_until("`top` to work", PATIENCE, || {
        // The mount hides the sockets of a service on this machine.
        let script = "mount -t tmpfs none /run && TMPDIR=/run exec \"$0\" top";
        let mut top = command_on(network.host_process(0), "unshare");
        top.args(["--mount", "sh", "-c", script, rlnode_path()]);
        finish(top).code == Some(0)
    });
}
