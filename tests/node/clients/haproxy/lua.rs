//! The Lua action: `docs/connect/recipes/haproxy-lua.md`.

use std::path::Path;

use rustix::process::Signal;
use testkit::time::PATIENCE;
use testkit::{Config, Node, Stopwatch};

use super::{
    ABORT_ON_CLOSE, DENIAL, assert_hanging_up_gains_nothing, assert_limits_by_host, haproxy,
    logging, spoe,
};
use crate::clients::flood::assert_flood_is_limited;
use crate::clients::proxy::{
    LUA, Proxy, assert_large_cost_passes, assert_limits, assert_outage, block, config,
    distant_cluster, fixture, installed, replaced,
};
use crate::clients::site::{PER_HOST, assert_stall_is_brief};
use crate::clients::{Application, free_port};
use crate::limits::odd_paths::{LOGIN_LIMIT, ODD};

const PAGE: &str = include_str!("../../../../docs/connect/recipes/haproxy-lua.md");

/// Starts the recipe for SPOE with the action in its place, after the replacements in `edits`.
#[track_caller]
fn start(program: &Path, node: &Node, application: &Application, edits: &[(&str, &str)]) -> Proxy {
    let port = free_port();
    let rules = spoe::rules();
    let part = |name| block(PAGE, "haproxy", name);
    let line_with = |word| rules.lines().find(|it| it.contains(word)).expect("the line");
    let conf = format!(
        "{}defaults\n    mode http\nfrontend web\n    bind 127.0.0.1:{port}\n{rules}    \
         default_backend application\nbackend application\n    server one {}\n{}",
        part("global"),
        application.address,
        part("table")
    );
    let socket = node.stream_path();
    let pairs = [
        (line_with("filter spoe"), ""),
        (line_with("nbsrv"), part("action")),
        (line_with("ge 256"), ""),
        ("/usr/share/rlnode/lua", LUA),
        ("/run/rlnode/rlnode.sock", &socket.to_string_lossy()),
        ABORT_ON_CLOSE,
    ];
    haproxy(program, port, &replaced(&replaced(&conf, &pairs), edits))
}

/// The modes are open, closed and local, where HAProxy's own table admits five requests.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn limits_and_has_each_failure_mode() {
    let Some(program) = installed("haproxy") else { return };
    let closed = block(spoe::PAGE, "haproxy", "closed");
    for (edits, statuses) in [
        (vec![(spoe::local_rule(), "")], [[10, 0, 0]; 2]),
        (vec![(spoe::local_rule(), closed)], [[0, 0, 10]; 2]),
        (vec![("lt 1000", "lt 5"), ("gpc1_rate(10s)", "gpc1_rate(1d)")], [[5, 5, 0], [0, 10, 0]]),
    ] {
        let (fixture, _) = fixture(&config());
        let node = fixture.start();
        let application = Application::start();
        let proxy = start(&program, &node, &application, &edits);
        assert_limits(&proxy, &application);
        assert_outage(&proxy, &fixture, node, statuses);
        assert!(proxy.log.wait_for("rlnode: the node does not answer", PATIENCE));
    }
}

/// A permanent denial has no `Retry-After`, and no header is empty.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn haproxy_omits_headers_without_a_value() {
    let Some(program) = installed("haproxy") else { return };
    let limits = "[[limit]]\nname = \"no\"\nendpoint = \"GET /no\"\ndeny = true\n";
    let (node, application) = (Node::start(&Config::new(limits)), Application::start());
    let proxy = start(&program, &node, &application, &[]);
    for (path, status) in [("/no", 429), ("/yes", 200)] {
        let response = proxy.connection().get(path);
        assert_eq!(response.status, status, "{}", proxy.log.text());
        let empty = response.headers.iter().filter(|(_, value)| value.is_empty()).count();
        assert_eq!((response.header("Retry-After"), empty), (None, 0), "{response:?}");
    }
    assert_eq!(application.take_request_count(), 1);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn haproxy_waits_for_distant_peers() {
    let Some(program) = installed("haproxy") else { return };
    let (cluster, application) = (distant_cluster(), Application::start());
    let large = "(txn.rlnode.key) path\n    http-request set-var(txn.rlnode.cost) int(80)";
    let edits = [("(txn.rlnode.key) src", large)];
    assert_large_cost_passes(&start(&program, &cluster.nodes[0], &application, &edits));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn haproxy_limits_an_address_under_every_spelling() {
    let Some(program) = installed("haproxy") else { return };
    let limits = "[[limit]]\nname = 'ip'\nendpoint = 'GET /a:b'\nkey = '{ip}'\nrate = '1/h'\n";
    let (node, application) = (Node::start(&Config::new(limits)), Application::start());
    let proxy = start(&program, &node, &application, &[]);
    let statuses = [("GET", "/a:b"), ("GET", "/a%3Ab"), ("get", "/a:b")]
        .map(|(method, path)| proxy.connection().request(method, path, &[], b"").status);
    assert_eq!(statuses, [200, 429, 429]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_stalled_node_delays_requests_only_briefly() {
    let Some(program) = installed("haproxy") else { return };
    for timeout in [".sock auto", ".sock 300"] {
        let (node, application) = (Node::start(&config()), Application::start());
        let proxy = start(&program, &node, &application, &[(".sock auto", timeout)]);
        assert_stall_is_brief(&proxy, &node);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_is_limited() {
    let Some(program) = installed("haproxy") else { return };
    assert_flood_is_limited(1_000, |node| {
        let proxy = start(&program, node, &Application::start(), &[(spoe::local_rule(), "")]);
        (proxy.address, proxy)
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_spelling_of_a_path_escapes_its_limit() {
    let Some(program) = installed("haproxy") else { return };
    let (node, application) = (Node::start(&Config::new(LOGIN_LIMIT)), Application::start());
    let proxy = start(&program, &node, &application, &[]);
    let statuses = || ODD.map(|path| proxy.connection().get(path).status);
    assert_eq!([statuses(), statuses()], [[200; 4], [429; 4]]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_caller_who_hangs_up_gains_nothing() {
    let Some(program) = installed("haproxy") else { return };
    let node = Node::start(&config());
    let application = Application::start();
    assert_hanging_up_gains_nothing(&start(&program, &node, &application, &[]), &application);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_recipe_of_the_page_limits_by_host_and_logs_the_limit() {
    let Some(program) = installed("haproxy") else { return };
    let node = Node::start(&Config::new(PER_HOST));
    let logged = logging(spoe::PAGE) + DENIAL;
    let proxy = start(&program, &node, &Application::start(), &[(DENIAL, &logged)]);
    assert_limits_by_host(&proxy);
    node.crash();
    assert_eq!(proxy.flood(1).0, [1, 0, 0]);
    assert!(proxy.log.wait_for("{silent:}", PATIENCE));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_burst_waits_for_no_socket_to_time_out() {
    let Some(program) = installed("haproxy") else { return };
    let (node, application) = (Node::start(&config()), Application::start());
    let proxy = start(&program, &node, &application, &[]);
    let mut connections: Vec<_> = (0..600).map(|_| proxy.connection()).collect();
    let stopwatch = Stopwatch::start();
    // HAProxy finds all the requests at once.
    proxy.signal(Signal::STOP);
    for connection in &mut connections {
        connection.send(b"GET / HTTP/1.1\r\nHost: shop\r\n\r\n").expect("it is sent");
    }
    proxy.signal(Signal::CONT);
    let statuses = connections.iter_mut().map(|it| it.receive().expect("an answer").status);
    assert_eq!(statuses.filter(|status| *status == 200).count(), 5);
    assert!(stopwatch.elapsed_ms() < 5_000, "{}", proxy.log.text());
}
