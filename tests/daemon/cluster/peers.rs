//! Membership under churn: restarts, address changes, mass joins and stalled handshakes.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use member::internals::transport::{CONNECTIONS_MAX, EVENTS_MAX, Endpoint, EndpointConfig, Event};
use member::tls::{Credentials, TlsFiles};
use rustix::process::Signal;
use testkit::config::PLENTY;
use testkit::fleet::{
    HUNDRED_PER_HOUR, await_all_reachable, await_cluster, await_connected, await_left,
    await_reachable, drain, left, spend,
};
use testkit::process::{self, memory_kib, open_files, threads};
use testkit::time::PATIENCE;
use testkit::{Fleet, Listener, Node, check, pause, wait_until};

/// Changes the last octet of a node's peer address in the configuration file.
fn move_node(fleet: &Fleet, node: &str, from: u8, to: u8) {
    let path = fleet.folder().join("cluster.toml");
    let text = fs::read_to_string(&path).expect("the file");
    let listen = |host| format!("[node.{node}.cluster]\nlisten = \"127.{host}:7401\"");
    let ip = fleet.at(0).ip().to_string();
    let network = ip.strip_prefix("127.").and_then(|it| it.rsplit_once('.')).expect("loopback").0;
    let (old, new) = (listen(format!("{network}.{from}")), listen(format!("{network}.{to}")));
    assert_eq!(text.matches(&old).count(), 1, "{text}");
    fs::write(path, text.replace(&old, &new)).expect("a writable file");
}

/// PE-13: a dead node stays forgotten. When it returns at a new address, it counts as one member.
#[test]
fn a_node_that_comes_back_elsewhere_is_the_same_member() {
    let lines = "name = \"test\"\nforget_after = \"2s\"";
    let fleet = Fleet::with(&["a", "b", "c"], lines, HUNDRED_PER_HOUR);
    let mut nodes = fleet.start();
    assert_eq!(spend(&nodes[0], "alice", 40), 40);
    nodes.pop().expect("c").crash();
    for node in &nodes {
        await_all_reachable(node, 2);
    }
    assert_eq!(drain(&[&nodes[0], &nodes[1]], "alice"), 60, "two have the limit of three");
    for host in 3..6 {
        assert!(nodes.iter().all(|node| node.cluster()["members"] == 2));
        move_node(&fleet, "c", host, host + 1);
        let c = fleet.spawn("c").await_ready();
        for node in nodes.iter().chain([&c]) {
            await_cluster(node, "reaches all three", |cluster| {
                assert!(cluster["members"].as_u64().is_some_and(|it| it <= 3), "{cluster}");
                cluster["members"] == 3 && cluster["reached"] == 3
            });
            await_left(node, "alice", 0);
        }
        // Stop cleanly, to avoid waiting for `forget_after`.
        c.stop();
        for node in &nodes {
            await_all_reachable(node, 2);
        }
    }
}

/// A limit that refills nothing during a test.
const EIGHTY: &str = "[[limit]]\nname = \"per-key\"\noverdraft = 0\nrate = \"80/30d\"\n";

/// PE-08: each half of a partition still counts the other's members, so their quotas sum to the
/// limit.
#[test]
fn both_halves_of_four_spend_one_limit() {
    let (fleet, relay) = Fleet::behind_relay(&["a", "b", "c", "d"], "name = \"test\"", EIGHTY, 8);
    let nodes = fleet.start();
    let between = || [0, 1].into_iter().flat_map(|one| [(one, 2), (one, 3), (2, one), (3, one)]);
    between().for_each(|(from, to)| relay.block(from, to));
    for node in &nodes {
        await_reachable(node, 2);
    }
    assert_eq!(drain(&[&nodes[0], &nodes[1]], "alice"), 40);
    assert_eq!(drain(&[&nodes[2], &nodes[3]], "alice"), 40);
    between().for_each(|(from, to)| relay.unblock(from, to));
    await_connected(&nodes);
    for node in &nodes {
        await_left(node, "alice", 0);
    }
}

/// PE-08: the two survivors have half the limit until they forget the crashed nodes.
#[test]
fn two_of_four_have_the_whole_limit_when_the_others_are_forgotten() {
    let lines = "name = \"test\"\nforget_after = \"3s\"";
    let fleet = Fleet::with(&["a", "b", "c", "d"], lines, EIGHTY);
    let mut nodes = fleet.start();
    nodes.drain(2..).for_each(Node::crash);
    for node in &nodes {
        await_reachable(node, 2);
        assert_eq!(left(node, "alice"), 40);
    }
    for node in &nodes {
        await_all_reachable(node, 2);
    }
    assert_eq!(drain(&[&nodes[0], &nodes[1]], "alice"), 80);
}

/// The node's open files and threads, which peer churn could leak.
fn resources(node: &Node) -> (usize, usize) {
    (open_files(node.id()), threads(node.id()))
}

/// Restarts a peer `times` times, alternating stops and crashes. Asserts that the other node's
/// resource use does not grow after the first restart.
#[track_caller]
fn restart_peer(times: usize) {
    let fleet = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR);
    let mut nodes = fleet.start();
    let (mut before, mut grown_kib) = (None, 0);
    for time in 0..times {
        let end = if time % 2 == 0 { Node::stop } else { Node::crash };
        let again = fleet.spawn_after(nodes.pop().expect("b"), end);
        nodes.push(again.await_ready());
        await_connected(&nodes);
        let a = &nodes[0];
        let (before, memory_before_kib) = *before.get_or_insert((resources(a), memory_kib(a.id())));
        // The node releases the old connection's resources asynchronously.
        wait_until("files and threads to be released", PATIENCE, || {
            let now = resources(a);
            now.0 <= before.0 && now.1 <= before.1
        });
        grown_kib = memory_kib(a.id()).saturating_sub(memory_before_kib);
        assert!(grown_kib < 8 * 1024, "{grown_kib} KiB after {} restarts of a peer", time + 1);
        assert_eq!(a.cluster()["members"], 2);
    }
    process::report(&format!("{grown_kib} KiB more after {times} restarts than after one"));
}

/// PE-21: restarts of a peer leak no files, threads or memory.
#[test]
fn restarts_of_a_peer_leave_nothing_behind() {
    restart_peer(6);
}

#[test]
#[ignore = "some minutes: scripts/long restarts"]
fn fifty_restarts_of_a_peer_leave_nothing_behind() {
    restart_peer(50);
}

/// Stops a background thread, even if the test panics.
struct StopOnDrop<'t>(&'t AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// PE-16: each joining node loads one snapshot of many keys, while the seed node keeps answering.
#[test]
#[ignore = "slow: scripts/gate clusters"]
fn six_nodes_that_join_at_once_are_ready_with_all_usage() {
    const KEYS: usize = 20_000;
    let names = ["s", "a", "b", "c", "d", "e", "f"];
    // However slow the machine is, no unit refills, and a seed that is busy does not count as lost.
    let lines = "name = \"test\"\nfailure_timeout = \"3s\"";
    let fleet = Fleet::with(&names, lines, &HUNDRED_PER_HOUR.replace("100/h", "100/30d"));
    // The seed waits three seconds for its peers, and then starts with its partition quota.
    let seed = fleet.spawn("s").await_ready();
    let keys: Vec<_> = (0..KEYS).map(|number| format!("key-{number}")).collect();
    let mut client = seed.client(Listener::Stream);
    for keys in keys.chunks(250) {
        let checks: Vec<_> = keys.iter().map(|key| check("GET /", key)).collect();
        assert!(client.decide_all(&checks).iter().all(|it| it.as_ref().is_ok_and(|it| it.allowed)));
    }
    // A snapshot leaves out usage that the next sync round will carry.
    wait_until("the seed has published its usage", PATIENCE, || {
        keys.iter().step_by(KEYS / 20).all(|key| {
            let why = seed.connection().get(&format!("/v1/why?endpoint=/&key={key}")).json();
            why["limits"][0]["applied"]["bucket"]["in_flight"] == 0
        })
    });
    let (should_stop, probed) = (AtomicBool::new(false), AtomicU64::new(0));
    let joined = std::thread::scope(|scope| {
        let _ends_the_probe = StopOnDrop(&should_stop);
        scope.spawn(|| {
            while !should_stop.load(Ordering::Relaxed) {
                client.decide(&check("GET /", "probe"));
                probed.fetch_add(1, Ordering::Relaxed);
                pause(Duration::from_millis(1));
            }
        });
        let starting: Vec<_> = names[1..].iter().map(|name| fleet.spawn(name)).collect();
        let joined: Vec<_> = starting.into_iter().map(Node::await_ready).collect();
        let each_key_on_each = |holds: &dyn Fn(u64) -> bool| {
            for node in &joined {
                for key in keys.iter().step_by(KEYS / 20) {
                    let left = left(node, key);
                    assert!(holds(left), "{left} of `{key}` on `{}`", node.fixture().node());
                }
            }
        };
        // Until a node reaches every member, it reports only its partition quota of the remaining
        // units.
        each_key_on_each(&|left| left <= 99);
        for node in joined.iter().chain([&seed]) {
            await_all_reachable(node, names.len());
        }
        each_key_on_each(&|left| left == 99);
        joined
    });
    assert!(probed.into_inner() > 100, "the seed answered while they joined");
    for node in &joined {
        let log = node.log();
        // On a starved host a new link can time out, and the node then rejoins.
        let rejoins = log.count("has usage that this node has missed");
        assert!(log.count("loaded a snapshot of") <= 1 + rejoins, "{}", log.text());
    }
    drop(joined);
}

/// TM-04: a resumed node sends its pending usage once, not once per missed sync round.
#[test]
fn sync_rounds_missed_in_a_pause_are_skipped() {
    /// The sync interval is 200 ms.
    const ROUNDS_MAX: u64 = 1 + 1_000 / 200;
    let limit = format!("[[limit]]\nname = \"per-key\"\nrate = \"1/h\"\nburst = {PLENTY}\n");
    let fleet = Fleet::new(&["a", "b", "c"], &limit);
    let nodes = fleet.start();
    assert_eq!(spend(&nodes[2], "alice", 5), 5);
    await_left(&nodes[0], "alice", PLENTY - 5);
    nodes[2].suspend();
    pause(Duration::from_secs(3));
    let sent = || {
        let labels = [("direction", "sent")];
        nodes[2].metrics().sum("rlnode_cluster_batches_total", &labels)
    };
    nodes[2].signal(Signal::CONT);
    let before = sent();
    let mut client = nodes[2].client(Listener::Stream);
    for _ in 0..50 {
        assert!(client.decide(&check("GET /", "alice")).allowed);
        pause(Duration::from_millis(20));
    }
    let rounds = (sent() - before) / 2;
    // Allow one extra round on a busy machine.
    assert!(rounds <= ROUNDS_MAX + 1, "{rounds} rounds in a second");
    await_connected(&nodes);
    await_left(&nodes[0], "alice", PLENTY - 55);
}

/// PE-20: hundreds of stalled handshakes neither delay a joining node nor leak resources.
#[test]
fn stalled_handshakes_block_no_join() {
    let (fleet, relay) =
        Fleet::behind_relay(&["a", "b", "x"], "name = \"test\"", HUNDRED_PER_HOUR, 20);
    // Drop all packets to `x`, so that its handshakes stall.
    [0, 1].iter().for_each(|other| relay.block(*other, 2));
    let a = fleet.spawn("a").await_ready();
    // The journal opens its file at the first write.
    crate::lifecycle::storage::await_saved(&a);
    let files_before = open_files(a.id());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    let folder = fleet.folder();
    let files = TlsFiles::new(folder.join("ca.pem"), folder.join("x.pem"), folder.join("x.key"));
    let credentials = Credentials::load(&files).expect("files of the fleet");
    let mut gone = 0;
    let entered = runtime.enter();
    let (sender, mut events) = tokio::sync::mpsc::channel(EVENTS_MAX);
    let config = EndpointConfig {
        listen: fleet.at(2),
        credentials: &credentials,
        connections_max: CONNECTIONS_MAX,
        now: serving::host::clock::boot_ns,
    };
    let x = Endpoint::bind(&config, sender).expect("a free address");
    let begin = |count: usize| (0..count).filter(|_| x.dial(relay.front(0))).count();
    assert_eq!(begin(200), 200);
    wait_until("handshakes arrive", PATIENCE, || relay.counts(2, 0).forwarded >= 200);
    let b = fleet.spawn("b").await_ready();
    for node in [&a, &b] {
        await_cluster(node, "reaches the other", |cluster| cluster["reached"] == 2);
    }
    assert_eq!(spend(&b, "alice", 10), 10);
    // Two more waves triple the number of handshakes.
    for _ in 0..2 {
        while let Ok(event) = events.try_recv() {
            assert!(matches!(event, Event::NotDialed { .. }), "{event:?}");
            gone += 1;
        }
        begin(200);
        pause(Duration::from_millis(1_100));
        assert_eq!(spend(&a, "alice", 1), 1);
    }
    assert!(gone > 0);
    wait_until("`a` reports the crowd", PATIENCE, || {
        while events.try_recv().is_ok() {}
        begin(200);
        a.log().wait_for("unfinished handshakes crowd", Duration::from_secs(1))
            && a.metrics().sum("rlnode_cluster_crowded_total", &[("outcome", "retried")]) > 0
    });
    drop(x);
    drop(entered);
    assert!(a.cluster()["peers"].as_array().expect("a list").iter().all(|it| it["name"] != "x"));
    wait_until("file descriptors to be released", PATIENCE, || open_files(a.id()) <= files_before);
    runtime.shutdown_background();
}

/// PE-03: a node that gets all the load may use the whole limit, not a third. Its usage counts on
/// the other nodes.
#[test]
fn a_healthy_fleet_does_not_divide_by_its_size() {
    let limit = "[[limit]]\nname = \"per-key\"\noverdraft = 0\nrate = \"1/60s\"\nburst = 90\n";
    let fleet = Fleet::new(&["a", "b", "c"], limit);
    let nodes = fleet.start();
    let alone = spend(&nodes[0], "alice", 100);
    // The last units, fewer than the members, pass only at the member whose turn it is.
    assert!((88..=90).contains(&alone), "{alone}");
    assert_eq!(alone + drain(&[&nodes[1], &nodes[2], &nodes[0]], "alice"), 90);
    for (node, passed, rest) in [(0, 34, 56), (1, 34, 22)] {
        assert_eq!(spend(&nodes[node], "bob", 34), passed);
        for node in &nodes {
            await_left(node, "bob", rest);
        }
    }
    let last = spend(&nodes[2], "bob", 34);
    assert!((20..=22).contains(&last), "{last}");
    assert_eq!(last + drain(&[&nodes[0], &nodes[1], &nodes[2]], "bob"), 22);
}
