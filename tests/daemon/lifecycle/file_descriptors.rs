//! The limit on open files: raising it, reaching it, and recovering.

use std::fs;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use testkit::fleet::await_connected;
use testkit::process::cpu_ms;
use testkit::{Config, Fixture, Fleet, Listener, Node, Stopwatch, check, pause, wait_until};

/// PR-10: with 64 descriptors and 500 connections, the node neither spins nor floods its log. It
/// answers UDP, stays linked to its peer, and accepts again soon after the connections close.
#[test]
fn the_node_survives_running_out_of_file_descriptors() {
    let limit = "[[limit]]\nname = \"per-key\"\nrate = \"1/h\"\nburst = 1000000\n";
    let fleet = Fleet::new(&["a", "b"], limit);
    let fixture = fleet.fixture("a");
    let command = fixture.command_after("ulimit -n 64");
    let pair = [Node::spawn_unready(fixture, command), fleet.spawn("b")].map(Node::await_ready);
    await_connected(&pair);
    let node = &pair[0];
    let lines_before = node.log().lines().len();
    let connections: Vec<_> = (0..250)
        .flat_map(|_| {
            let stream = UnixStream::connect(node.stream_path()).expect("a backlog slot");
            let http = std::net::TcpStream::connect(node.http()).expect("a backlog slot");
            [Box::new(stream) as Box<dyn Send>, Box::new(http)]
        })
        .collect();
    let mut udp = node.client(Listener::Udp);
    wait_until("the first connection that cannot be accepted", Duration::from_secs(5), || {
        node.log().count("cannot be accepted") > 0
    });

    let stopwatch = Stopwatch::start();
    let cpu_before_ms = cpu_ms(node.id());
    while stopwatch.elapsed() < Duration::from_secs(3) {
        assert!(udp.decide(&check("GET /", "alice")).allowed);
        pause(Duration::from_millis(100));
    }
    let cpu_share = (cpu_ms(node.id()) - cpu_before_ms) * 100 / stopwatch.elapsed_ms();
    assert!(cpu_share < 20, "{cpu_share} % of a core while nothing can be accepted");
    let lines = node.log().lines().len() - lines_before;
    assert!(lines < 20, "{lines} lines:\n{}", node.log().text());

    drop(connections);
    let stopwatch = Stopwatch::start();
    for listener in Listener::ALL {
        assert!(node.client(listener).decide(&check("GET /", "alice")).allowed, "{listener:?}");
    }
    assert!(stopwatch.elapsed() < Duration::from_secs(10), "{:?}", stopwatch.elapsed());
    assert!(node.metrics().sum("rlnode_errors_total", &[("kind", "accept")]) > 0);
    for node in &pair {
        let cluster = node.cluster();
        assert_eq!((&cluster["splits"], &cluster["reached"]), (&0.into(), &2.into()), "{cluster}");
    }
}

/// The log gives both the limit and the number that the listeners may need.
#[test]
fn the_soft_limit_is_raised_and_a_low_hard_limit_is_logged() {
    let fixture = Fixture::new(&Config::new("[[limit]]\nname = \"per-key\"\nrate = \"1/h\"\n"));
    let command = fixture.command_after("ulimit -Sn 256; ulimit -Hn 3000");
    let node = Node::spawn_unready(fixture, command).await_ready();
    let limits = fs::read_to_string(format!("/proc/{}/limits", node.id())).expect("it runs");
    let line = limits.lines().find(|line| line.starts_with("Max open files")).expect("a line");
    let numbers: Vec<_> = line.split_whitespace().filter_map(|it| it.parse::<u64>().ok()).collect();
    assert_eq!(numbers, [3000, 3000], "{line}");
    let log = node.log().text();
    // Stream, seqpacket, HTTP over TCP and over its unix socket.
    let needed = 4 * 16_384 + 1_024;
    assert!(log.contains("open_files_max=3000"), "{log}");
    assert!(log.contains(&format!("needed={needed}")), "{log}");
}

/// This is more connections than a proxy with many workers opens.
#[test]
fn a_listener_serves_despite_thousands_of_idle_connections() {
    const IDLE: usize = 6_000;
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    setrlimit(Resource::Nofile, raised).expect("the soft limit can be raised");
    assert!(
        limit.maximum.is_none_or(|maximum| maximum > 8_000),
        "raise the hard limit of open files"
    );
    let node =
        Node::start(&Config::new("[[limit]]\nname = \"per-key\"\nrate = \"1/h\"\nburst = 9\n"));
    let connections: Vec<_> =
        (0..IDLE).map(|_| UnixStream::connect(node.stream_path()).expect("it listens")).collect();
    assert!(node.client(Listener::Stream).decide(&check("GET /", "alice")).allowed);
    let open = || node.metrics().sum("rlnode_connections", &[("door", "stream")]);
    wait_until("all connections are open", Duration::from_secs(10), || open() >= IDLE as u64);
    assert_eq!(node.metrics().sum("rlnode_errors_total", &[("door", "stream")]), 0);
    drop(connections);
    wait_until("the connections are gone", Duration::from_secs(10), || open() == 0);
}
