//! A node that does not keep up with its checks says so, whichever listener brings them.
//!
//! The status once said "nothing needs attention" while half of the checks got no answer.

use std::io::{self, Write};
use std::net::{Shutdown, TcpStream, UdpSocket};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::scope;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use socket2::{Domain, SockAddr, Socket, Type};
use testkit::distant::DistantCluster;
use testkit::spop::{SpopClient, notify};
use testkit::time::PATIENCE;
use testkit::{Config, Ended, Listener, Node, Turn, check, frame_of, pause, resp, run, wait_until};

use crate::grpc::{Descriptor, RawGrpcClient, call};

const LISTENERS: &str = "redis = '127.0.0.1:0'\nenvoy = '127.0.0.1:0'\nspoe = '127.0.0.1:0'";

fn status(node: &Node, flags: &[&str]) -> Ended {
    run(&[&["status", "--addr", &node.stream_path().display().to_string()], flags].concat())
}

/// Runs `meanwhile` while `load` runs. The load ends when its argument turns false, which also
/// happens if the test fails.
fn under_load(load: impl FnOnce(&(dyn Fn() -> bool + Sync)) + Send, meanwhile: impl FnOnce()) {
    struct Running<'a>(&'a AtomicBool);
    impl Drop for Running<'_> {
        fn drop(&mut self) {
            self.0.store(false, Ordering::Relaxed);
        }
    }
    let is_running = AtomicBool::new(true);
    scope(|scope| {
        let _running = Running(&is_running);
        scope.spawn(|| load(&|| is_running.load(Ordering::Relaxed)));
        meanwhile();
    });
}

/// Keeps `socket` full of `requests`, and discards the replies.
fn flood(socket: impl Into<Socket>, requests: &[u8], goes_on: impl Fn() -> bool) {
    let socket: Socket = socket.into();
    scope(|scope| {
        scope.spawn(|| io::copy(&mut &socket, &mut io::sink()));
        while goes_on() && (&socket).write_all(requests).is_ok() {}
        socket.shutdown(Shutdown::Both).expect("it is connected");
    });
}

fn flood_listener(node: &Node, listener: &str, goes_on: impl Fn() -> bool) {
    let frame = frame_of(1, &vec![check("GET /", "flood"); 200]);
    let tcp = || TcpStream::connect(node.address(listener)).expect("the node listens");
    let unix = |path| UnixStream::connect(path).expect("the node listens");
    match listener {
        "udp" => {
            let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
            while goes_on() {
                (0..64).for_each(|_| drop(socket.send_to(&frame, node.udp())));
                pause(Duration::from_millis(1));
            }
        }
        "stream" => flood(unix(node.stream_path()), &frame.repeat(16), goes_on),
        "seqpacket" => {
            let socket = Socket::new(Domain::UNIX, Type::SEQPACKET, None).expect("a socket");
            let address = SockAddr::unix(node.seqpacket_path()).expect("a short path");
            socket.connect(&address).expect("the node listens");
            flood(socket, &frame, goes_on);
        }
        "http" => {
            let request = b"GET /v1/auth?endpoint=/&key=flood HTTP/1.1\r\nHost: localhost\r\n\r\n";
            flood(unix(node.http_path()), &request.repeat(1_000), goes_on);
        }
        "redis" => {
            let command = resp::command(&["RL.CHECK", "flood", "GET /"]);
            flood(tcp(), &command.repeat(1_000), goes_on);
        }
        "spoe" => {
            let message = notify(1, &[("target", "/"), ("key", "flood")]);
            flood(SpopClient::connect(node).0, &message.repeat(1_000), goes_on);
        }
        "envoy" => {
            let call = call("edge", &vec![Descriptor::of(&[("user", "flood")]); 50]);
            RawGrpcClient::connect(node).flood(&call, 200, goes_on);
        }
        _ => unreachable!("{listener}"),
    }
}

#[track_caller]
fn await_overload(node: &Node, is_expected: impl Fn(&Value) -> bool) {
    wait_until("the symptoms of the overload", 4 * PATIENCE, || {
        pause(Duration::from_millis(200));
        is_expected(&node.status()["overload"])
    });
}

fn no_symptoms() -> Value {
    json!({"is_dropping": false, "is_starved": false, "backlogs": []})
}

#[track_caller]
fn await_recovery(node: &Node) {
    await_overload(node, |it| *it == no_symptoms());
    assert_eq!(status(node, &["--fleet"]).code, Some(0));
}

#[test]
#[ignore = "needs the whole machine: scripts/gate timers"]
fn a_flood_shows_at_each_listener_and_ends_with_the_flood_on_a_quiet_machine() {
    const FLOODED: [&str; 7] = ["udp", "stream", "seqpacket", "http", "redis", "envoy", "spoe"];
    let _turn = Turn::take();
    let node = Node::start(&Config::with_plenty().listen(LISTENERS));
    let floods = |goes_on: &(dyn Fn() -> bool + Sync)| {
        let node = &node;
        scope(|scope| {
            for listener in FLOODED {
                scope.spawn(move || flood_listener(node, listener, goes_on));
            }
        });
    };
    under_load(floods, || {
        await_overload(&node, |it| it["backlogs"] == json!(FLOODED) && it["is_dropping"] == true);
        let fleet = status(&node, &["--fleet"]);
        assert_eq!(fleet.code, Some(1), "{fleet:?}");
        for text in [fleet.stdout, status(&node, &[]).stdout] {
            assert!(text.contains("its UDP sockets drop datagrams, and the queue at"), "{text}");
            assert!(text.contains("give it more CPU"), "{text}");
        }
    });
    await_recovery(&node);
    assert!(node.log().wait_for("does not keep up with its checks", PATIENCE));
    let metrics = node.metrics();
    assert!(metrics.sum("rlnode_overloaded_seconds_total", &[]) >= 5);
    assert!(FLOODED.iter().all(|it| metrics.checks(it, "allowed") > 0), "{}", metrics.text());
}

#[test]
fn a_starved_node_says_so_although_no_queue_stands() {
    let node = Node::start(&Config::with_plenty());
    let starve = |goes_on: &(dyn Fn() -> bool + Sync)| {
        let mut client = node.client(Listener::Http);
        while goes_on() {
            node.suspend();
            pause(Duration::from_millis(300));
            node.signal(Signal::CONT);
            client.decide(&check("GET /", "alice"));
            pause(Duration::from_millis(50));
        }
    };
    under_load(starve, || {
        await_overload(&node, |it| {
            *it == json!({"is_dropping": false, "is_starved": true, "backlogs": []})
        });
    });
    await_recovery(&node);
}

#[test]
fn one_burst_is_no_problem_and_its_drops_stay_with_their_process() {
    // The largest receive buffer holds about a thousand of them.
    const SENT: u64 = 3_000;
    let mut node = Node::start(&Config::with_plenty());
    let key = "k".repeat(900);
    let frame = frame_of(1, &vec![check("GET /", &key); 8]);
    let mut client = node.client(Listener::Udp);
    for _process in 0..2 {
        node.suspend();
        (0..SENT).for_each(|_| client.send(&frame).expect("it is sent"));
        node.signal(Signal::CONT);
        wait_until("each datagram is answered or counted", PATIENCE, || {
            let metrics = node.metrics();
            let received = metrics.sum("rlnode_frames_total", &[("door", "udp")]);
            received < SENT && received + metrics.errors("udp", "dropped") == SENT
        });
        assert_eq!(status(&node, &["--fleet"]).code, Some(0));
        node.restart();
    }
}

#[test]
fn checks_that_wait_for_distant_peers_are_not_late() {
    /// Each waits for a round trip, so together they outlast the time that an overload needs to show.
    const CHECKS: u64 = 24;
    let cluster = DistantCluster::start(300);
    let node = &cluster.nodes[0];
    scope(|scope| {
        for listener in Listener::ALL {
            scope.spawn(move || {
                let mut client = node.client(listener).patient();
                for number in 0..CHECKS {
                    let key = format!("{listener:?}-{number}");
                    client.decide(&check("tokens", &key).with_cost(8_000));
                }
            });
        }
    });
    assert!(node.metrics().sum("rlnode_cluster_held_total", &[]) >= 4 * CHECKS);
    assert_eq!(node.status()["overload"], no_symptoms());
}
