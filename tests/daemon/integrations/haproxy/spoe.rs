//! The recipe for SPOE, with the shipped files and their own timeouts.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use markers::block;
use testkit::distant::DistantCluster;
use testkit::fleet::HUNDRED_PER_HOUR;
use testkit::time::{PATIENCE, pause};
use testkit::tls::{TLS_TABLE, TestAuthority};
use testkit::{Config, Fixture, HttpConnection, Node, Stopwatch, wait_until};

use super::{
    ABORT_ON_CLOSE, DENIAL, assert_hanging_up_gains_nothing, assert_limits_by_host, haproxy,
    logging,
};
use crate::integrations::flood::{LIMIT, assert_flood_is_limited, await_turn, flood_during};
use crate::integrations::proxy::{
    Proxy, assert_limits, assert_outage, config, installed, replaced,
};
use crate::integrations::site::{PER_HOST, assert_no_refusal_is_stored, assert_stall_is_brief};
use crate::integrations::{Application, free_port, local_mode};

pub(super) const PAGE: &str = include_str!("../../../../docs/connect/recipes/haproxy.md");
const BACKEND: &str = include_str!("../../../../contrib/haproxy/backend.cfg");
const INSTALLED: &str = "/usr/share/rlnode/haproxy";
const SHIPPED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/contrib/haproxy");
/// The start of the recipe's lines.
pub(super) const FIRST_RULE: &str = "    filter spoe engine rlnode ";
pub(super) const LAST_RULE: &str = "    default_backend";
const QUEUE: &str = "[[limit]]\nname = 'a'\nendpoint = 'GET /slow'\nalgorithm = 'leaky-bucket'\n\
    rate = '1/s'\nburst = 3000\nqueue = true\n";

/// The recipe's lines for a frontend, with those for statuses and headers.
pub(super) fn rules() -> String {
    let blocks = ["frontend", "statuses", "headers"].map(|name| block(PAGE, "haproxy", name));
    replaced(&blocks.concat(), &[(INSTALLED, SHIPPED)])
}

pub(super) fn backend(node: SocketAddr) -> String {
    replaced(BACKEND, &[("127.0.0.1:7482", &node.to_string())])
}

/// A fixture whose agent keeps its address across restarts.
pub(super) fn fixture(config: &Config) -> Arc<Fixture> {
    Fixture::new(&config.clone().listen(&format!("spoe = \"127.0.0.1:{}\"", free_port())))
}

/// Starts HAProxy with the recipe, after the replacements in `edits`.
#[track_caller]
pub(super) fn start(
    program: &Path,
    node: SocketAddr,
    to: &Application,
    edits: &[(&str, &str)],
) -> Proxy {
    let port = free_port();
    let conf = format!(
        "defaults\n    mode http\n    timeout connect 5s\n    timeout client 50s\n    \
         timeout server 50s\nfrontend web\n    bind 127.0.0.1:{port}\n{}    \
         default_backend application\nbackend application\n    server one {}\n{}",
        rules(),
        to.address,
        backend(node)
    );
    haproxy(program, port, &replaced(&conf, edits))
}

/// Starts a node, an application and HAProxy.
#[track_caller]
pub(super) fn start_all(
    config: &Config,
    edits: &[(&str, &str)],
) -> Option<(Proxy, Node, Application)> {
    let program = installed("haproxy")?;
    let node = fixture(config).start();
    let application = Application::start();
    Some((start(&program, node.address("spoe"), &application, edits), node, application))
}

/// The recipe's last lines, which apply the local limit.
pub(super) fn local_rule() -> &'static str {
    let rules = block(PAGE, "haproxy", "frontend");
    &rules[rules.find("    # While the node is silent").expect("the comment")..]
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_local_limit_counts_an_ipv6_network_as_one_caller() {
    let first = format!("    http-request set-src req.hdr_ip(x-forwarded-for)\n{FIRST_RULE}");
    let last = format!("    http-request set-header X-Address %[src]\n{LAST_RULE}");
    let edits = [
        (FIRST_RULE, &*first),
        (LAST_RULE, &*last),
        ("lt 1000", "lt 3"),
        ("gpc1_rate(10s)", "gpc1_rate(1d)"),
    ];
    let Some((proxy, node, application)) = start_all(&config(), &edits) else { return };
    node.crash();
    assert!(proxy.log.wait_for("Server rlnode/node is DOWN", PATIENCE));
    local_mode::assert_callers_are_those_of_the_node(proxy.address);
    let received = application.take_requests().concat();
    assert!(received.contains("x-address: 2001:db8:0:1::2\r"), "the address stays: {received}");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn limits_and_has_each_failure_mode() {
    for (rule, statuses) in [
        (local_rule(), [10, 0, 0]),
        ("", [10, 0, 0]),
        (block(PAGE, "haproxy", "closed"), [0, 0, 10]),
    ] {
        let Some((proxy, node, application)) = start_all(&config(), &[(local_rule(), rule)]) else {
            return;
        };
        assert_limits(&proxy, &application);
        assert_outage(&proxy, &Arc::clone(node.fixture()), node, [statuses; 2]);
        assert!(proxy.log.wait_for("Server rlnode/node is DOWN", PATIENCE));
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_stalled_node_delays_requests_only_briefly() {
    let Some((proxy, node, _application)) = start_all(&config(), &[]) else { return };
    assert_stall_is_brief(&proxy, &node);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn limits_by_host_and_logs_the_limit() {
    let rules = format!("{}{DENIAL}", logging(PAGE));
    let edits = [(DENIAL, &*rules)];
    let Some((proxy, ..)) = &start_all(&Config::new(PER_HOST), &edits) else { return };
    assert_limits_by_host(proxy);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn more_queued_requests_than_the_backend_has_slots_hold_up_no_other() {
    assert_waiting_requests_hold_up_no_other(PAGE, 2_500);
}

/// A real deferral ends within a second, which is too short to gather the most that the node allows.
/// Waits that the node counts down stand in for them, because they too are acks that the node holds back.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_most_deferred_checks_hold_up_no_other() {
    let page = "```haproxy\n# queue\n    \
        filter spoe engine rlnode-queue config /usr/share/rlnode/haproxy/forward.conf\n    \
        http-request send-spoe-group rlnode-queue wait if { var(txn.rlnode.delay_ms) -m found }\n```\n";
    assert_waiting_requests_hold_up_no_other(page, 2_048);
}

#[track_caller]
fn assert_waiting_requests_hold_up_no_other(page: &str, count: u64) {
    let _turn = await_turn();
    let edits = [(LAST_RULE, &*queue(page))];
    let Some((proxy, node, _)) = &start_all(&Config::new(QUEUE), &edits) else { return };
    assert_queues(proxy);
    let _waiting = enqueue(proxy, node, count);
    assert_eq!(proxy.flood(10).0, [10, 0, 0]);
    assert_eq!(node.metrics().checks("spoe", "allowed"), 2 + count + 10);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_caller_who_hangs_up_does_not_skip_the_queue() {
    let edits = [(LAST_RULE, &*queue(PAGE)), ABORT_ON_CLOSE];
    let Some((proxy, node, application)) = &start_all(&Config::new(QUEUE), &edits) else { return };
    let stopwatch = Stopwatch::start();
    drop(enqueue(proxy, node, 30));
    pause(Duration::from_secs(1));
    let passed = application.take_request_count() as u64;
    assert!(passed <= 2 + stopwatch.elapsed_ms() / 1_000, "{passed}");
}

/// The lines of `page` for queues, and then [`LAST_RULE`].
fn queue(page: &str) -> String {
    replaced(block(page, "haproxy", "queue"), &[(INSTALLED, SHIPPED)]) + LAST_RULE
}

/// Asserts that the second request under [`QUEUE`] waits for its turn.
#[track_caller]
fn assert_queues(proxy: &Proxy) {
    let stopwatch = Stopwatch::start();
    assert_eq!([(); 2].map(|()| proxy.connection().get("/slow").status), [200; 2]);
    assert!(stopwatch.elapsed_ms() >= 990);
}

/// Sends `count` requests under [`QUEUE`], and waits until the node has given each its turn.
#[track_caller]
fn enqueue(proxy: &Proxy, node: &Node, count: u64) -> Vec<HttpConnection> {
    let allowed = || node.metrics().checks("spoe", "allowed");
    let before = allowed();
    let mut callers = Vec::new();
    for sent in 1..=count {
        let mut caller = proxy.connection();
        caller.send(b"GET /slow HTTP/1.1\r\nHost: a\r\n\r\n").expect("it is sent");
        callers.push(caller);
        // On a slow machine, a longer backlog would outlast HAProxy's timeout for a check.
        if sent % 256 == 0 || sent == count {
            wait_until("they are queued", PATIENCE, || allowed() == before + sent);
        }
    }
    callers
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn waits_for_distant_peers() {
    let Some(program) = installed("haproxy") else { return };
    let cluster = DistantCluster::with(150, "spoe = \"127.0.0.1:0\"", HUNDRED_PER_HOUR);
    let application = Application::start();
    let large = format!("    http-request set-var(txn.rlnode.cost) int(80)\n{FIRST_RULE}");
    let proxy =
        start(&program, cluster.nodes[0].address("spoe"), &application, &[(FIRST_RULE, &large)]);
    let response = proxy.connection().get("/");
    assert_eq!((response.status, response.number("X-RateLimit-Remaining")), (200, 20));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn shows_a_certificate_to_a_remote_node() {
    let Some(program) = installed("haproxy") else { return };
    let caller = "[[caller]]\nname = 'edge'\ncertificate = 'edge'\n";
    let config = Config::new(&format!(
        "{TLS_TABLE}{caller}{PER_HOST}[access]\nanonymous = ['read']\nopen_udp = true"
    ));
    let fixture = Fixture::new(&config.listen("spoe = \"tls://127.0.0.1:0\""));
    let folder = fixture.folder();
    TestAuthority::install(folder).issue_caller("edge", "edge");
    let parts = ["edge.crt", "edge.key"].map(|it| std::fs::read(folder.join(it)).expect("a file"));
    std::fs::write(folder.join("edge.pem"), parts.concat()).expect("a file");
    let (mut node, application) = (fixture.start(), Application::start());
    let address = node.tls_address("spoe");
    let remote = replaced(
        block(PAGE, "haproxy", "remote"),
        &[("192.0.2.7:7482", &address.to_string()), ("/etc/haproxy", &folder.to_string_lossy())],
    );
    let plain = format!("    server node {address}\n");
    let proxy = start(&program, address, &application, &[(&plain, &remote)]);
    assert_eq!(proxy.flood(3).0, [1, 2, 0], "{}", proxy.log.text());
    node.restart();
    wait_until("HAProxy connects again", PATIENCE, || proxy.flood(3).0 == [0, 3, 0]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_is_limited() {
    let Some(program) = installed("haproxy") else { return };
    assert_flood_is_limited(1_000, |node| {
        let proxy = start(&program, node.address("spoe"), &Application::start(), &[]);
        (proxy.address, proxy)
    });
}

/// A restart keeps the node's limit. After a kill or a freeze, the local limit of 1,000 requests in 10
/// seconds takes over.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_stays_limited_through_a_restart_a_kill_and_a_freeze() {
    let Some(wrk) = installed("wrk") else { return };
    let events = [
        (Node::restart as fn(&mut Node), 0),
        (|node| node.signal(rustix::process::Signal::KILL), 1_000),
        (|node| node.suspend(), 1_000),
    ];
    for (event, local) in events {
        let Some((proxy, mut node, _application)) = start_all(&Config::new(LIMIT), &[]) else {
            return;
        };
        let stopwatch = Stopwatch::start();
        let (flooded, honest) = flood_during(&wrk, proxy.address, 200, 6, || {
            event(&mut node);
            [(); 5].map(|()| {
                pause(Duration::from_millis(100));
                let connection = HttpConnection::tcp_from([127, 0, 0, 2].into(), proxy.address);
                connection.expect("it listens").get("/").status
            })
        });
        let most = (100 + stopwatch.elapsed_ms() / 600) * 3 / 2 + local;
        assert!(flooded.passed <= most && flooded.denied > 0, "{flooded:?}, but {most} may pass");
        assert_eq!((flooded.failed, honest), (0, [200; 5]), "{}", proxy.log.text());
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_local_limit_counts_only_the_requests_that_pass() {
    let short = [("gpc1_rate(10s)", "gpc1_rate(1s)"), ("lt 1000", "lt 5")];
    let Some((proxy, node, _application)) = start_all(&config(), &short) else { return };
    node.crash();
    wait_until("a local denial", PATIENCE, || proxy.flood(1).0 == [0, 1, 0]);
    wait_until("the same caller is served again", PATIENCE, || proxy.flood(10).0[0] > 0);
}

/// A reload makes the old process stop softly, as this signal does.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_stopping_process_still_asks_the_node() {
    let Some((proxy, _node, _application)) = start_all(&config(), &[]) else { return };
    let mut connection = proxy.connection();
    connection.send(b"GET / HTTP/1.1\r\n").expect("it is sent");
    assert_eq!(proxy.flood(6).0, [5, 1, 0]);
    proxy.signal(rustix::process::Signal::USR1);
    wait_until("it stops listening", PATIENCE, || HttpConnection::tcp(proxy.address).is_err());
    connection.send(b"Host: shop\r\n\r\n").expect("it is sent");
    assert_eq!(connection.receive().expect("an answer").status, 429);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_caller_who_hangs_up_gains_nothing() {
    let Some((proxy, _node, application)) = start_all(&config(), &[ABORT_ON_CLOSE]) else { return };
    assert_hanging_up_gains_nothing(&proxy, &application);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_cache_may_store_a_refusal() {
    for (rule, status) in [(local_rule(), 429), (block(PAGE, "haproxy", "closed"), 503)] {
        let Some((proxy, node, _application)) = start_all(&config(), &[(local_rule(), rule)])
        else {
            return;
        };
        assert_no_refusal_is_stored(&proxy, node, status);
    }
}
