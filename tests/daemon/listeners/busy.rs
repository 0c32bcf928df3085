//! A busy socket gets a thread of its own. Its client must not notice.

use std::io::Write;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use testkit::client::read_frame;
use testkit::config::PLENTY;
use testkit::time::{PATIENCE, pause};
use testkit::{Config, Fleet, Listener, Node, NodeClient, check, frame_of};

/// Several times the streak that makes a socket busy.
const CHECKS: u64 = 400;

/// Sends checks of `key` back to back. Each must leave one unit less, starting below `left`.
#[track_caller]
fn count_down(client: &mut NodeClient, key: &str, left: u64) {
    for spent in 1..=CHECKS {
        assert_eq!(client.decide(&check("GET /", key)).remaining, Some(left - spent));
    }
}

#[test]
fn a_busy_socket_is_served_after_a_pause_of_its_client_and_of_the_node() {
    let node = Node::start(&Config::with_plenty());
    for listener in Listener::FRAMES {
        let (mut client, key) = (node.client(listener), listener.label());
        count_down(&mut client, key, PLENTY);
        pause(std::time::Duration::from_millis(60));
        count_down(&mut client, key, PLENTY - CHECKS);
        node.suspend();
        node.signal(rustix::process::Signal::CONT);
        count_down(&mut client, key, PLENTY - 2 * CHECKS);
    }
}

#[test]
fn more_busy_sockets_than_threads_are_all_served() {
    let node = Node::start(&Config::with_plenty());
    std::thread::scope(|scope| {
        for (number, listener) in (0..9).zip(Listener::ALL.into_iter().cycle()) {
            let mut client = node.client(listener);
            scope.spawn(move || count_down(&mut client, &number.to_string(), PLENTY));
        }
    });
}

#[test]
fn a_busy_stream_takes_a_split_frame_and_its_end() {
    let node = Node::start(&Config::with_plenty());
    let mut stream = UnixStream::connect(node.stream_path()).expect("the node listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let frame = frame_of(1, &[check("GET /", "alice")]);
    for split in (1..frame.len()).cycle().take(400) {
        stream.write_all(&frame[..split]).expect("it is sent");
        stream.write_all(&frame[split..]).expect("it is sent");
        read_frame(&mut stream).expect("a reply");
    }
    stream.write_all(&frame).expect("it is sent");
    stream.shutdown(Shutdown::Write).expect("it is connected");
    read_frame(&mut stream).expect("the last reply");
    assert_eq!(
        read_frame(&mut stream).expect_err("the end").kind(),
        std::io::ErrorKind::UnexpectedEof
    );
}

#[test]
fn a_busy_socket_defers_a_check_and_goes_on() {
    let nodes = Fleet::new(&["a", "b", "c"], "[[limit]]\nname = 'a'\nrate = '9000/h'").start();
    for listener in Listener::FRAMES {
        let mut client = nodes[0].client(listener);
        // This cost is above the node's share.
        let large = check("GET /", listener.label()).with_cost(8_000);
        let mut frame = Vec::new();
        let mut writer = wire::RequestWriter::new(&mut frame, 1);
        writer.check(&large, Some(1_000_000)).expect("it fits");
        writer.finish();
        (0..CHECKS).for_each(|_| assert!(client.decide(&check("GET /", "other")).allowed));
        client.send(&frame).expect("it is sent");
        let reply = client.receive().expect("a reply");
        let Ok(wire::ServerFrame::Reply(reply)) = wire::decode_reply(&reply) else {
            panic!("{reply:?}")
        };
        assert!(reply.answers().all(|it| it.is_ok_and(|it| it.allowed)));
        assert!(client.decide(&check("GET /", "other")).allowed);
    }
    assert!(nodes[0].metrics().sum("rlnode_cluster_held_total", &[]) >= 3);
}

#[test]
fn a_node_stops_while_its_sockets_are_busy() {
    let node = Node::start(&Config::with_plenty());
    let clients = Listener::FRAMES.map(|listener| (node.client(listener), listener.label()));
    std::thread::scope(|scope| {
        let (is_busy, busy) = std::sync::mpsc::channel();
        for (mut client, key) in clients {
            let (is_busy, frame) = (is_busy.clone(), frame_of(1, &[check("GET /", key)]));
            scope.spawn(move || {
                count_down(&mut client, key, PLENTY);
                is_busy.send(()).expect("the test waits");
                while client.send(&frame).and_then(|()| client.receive()).is_ok() {}
            });
        }
        drop(is_busy);
        assert_eq!(busy.iter().take(3).count(), 3);
        node.stop();
    });
}
