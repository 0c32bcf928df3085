//! The Lua action, in the configuration of the last release and in that of today's page.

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
    LUA, Proxy, RECIPES_0_5, assert_large_cost_passes, assert_limits, assert_outage, block, config,
    distant_cluster, fixture, installed, replaced,
};
use crate::clients::site::{PER_HOST, assert_stall_is_brief};
use crate::clients::{Application, free_port};
use crate::limits::odd_paths::{LOGIN_LIMIT, ODD};

const RELEASED: &str = include_str!("released.md");
const PAGE: &str = include_str!("../../../../docs/connect/recipes/haproxy-lua.md");

/// Assembles the released recipe. `silent` names the block that handles an unresponsive node, and `more` a
/// block of extra sections. Either may be empty.
fn conf(silent: &str, more: &str, port: u16, node: &Node, application: &Application) -> String {
    let lines = |name: &str| if name.is_empty() { "" } else { block(RELEASED, "haproxy", name) };
    let listen = format!("bind 127.0.0.1:{port}");
    let socket = format!("unix@{} ", node.stream_path().display());
    // The fallback rules go after the `return` for denials.
    let proxy = block(RELEASED, "haproxy", "frontend");
    let (head, rest) = proxy.split_once("\n\n    http-after-response").expect("the headers");
    let proxy = format!("{head}\n{}\n    http-after-response{rest}", lines(silent));
    let text = format!(
        "{}{proxy}{}\nbackend application\n    mode http\n    timeout connect 1s\n    \
         timeout server 10s\n    server application {}\n",
        block(RELEASED, "haproxy", "global"),
        lines(more),
        application.address
    );
    let pairs = [
        ("/etc/haproxy/lua", LUA),
        ("bind :8000", &listen),
        ("unix@/run/rlnode/rlnode.sock ", &socket),
    ];
    replaced(&text, &pairs)
}

/// Requests pass while the node is suspended or dead.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn haproxy_limits_and_fails_open() {
    let Some(program) = installed("haproxy") else { return };
    let ((fixture, _), application) = (fixture(&config()), Application::start());
    let (node, port) = (fixture.start(), free_port());
    let proxy = haproxy(&program, port, &conf("", "", port, &node, &application));
    assert_limits(&proxy, &application);
    assert_outage(&proxy, &fixture, node, [[10, 0, 0]; 2]);
    assert!(proxy.log.wait_for("rlnode: the node does not answer", PATIENCE));
}

/// Requests get 503 while the node is suspended or dead.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn haproxy_limits_and_fails_closed() {
    let Some(program) = installed("haproxy") else { return };
    let ((fixture, _), application) = (fixture(&config()), Application::start());
    let (node, port) = (fixture.start(), free_port());
    let proxy = haproxy(&program, port, &conf("closed", "", port, &node, &application));
    assert_limits(&proxy, &application);
    assert_outage(&proxy, &fixture, node, [[0, 0, 10]; 2]);
    assert_eq!(application.take_request_count(), 2 + 5, "only admitted requests arrive");
}

/// HAProxy's own table admits five requests while the node is suspended or dead.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn haproxy_falls_back_to_a_local_limit() {
    let Some(program) = installed("haproxy") else { return };
    let ((fixture, _), application) = (fixture(&config()), Application::start());
    let (node, port) = (fixture.start(), free_port());
    let proxy = haproxy(&program, port, &conf("local", "local-table", port, &node, &application));
    assert_limits(&proxy, &application);
    assert_outage(&proxy, &fixture, node, [[5, 5, 0], [0, 10, 0]]);
}

/// A permanent denial has no `Retry-After`, and no header is empty.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn haproxy_omits_headers_without_a_value() {
    let Some(program) = installed("haproxy") else { return };
    let limits = "[[limit]]\nname = \"no\"\nendpoint = \"GET /no\"\ndeny = true\n";
    let (node, application, port) =
        (Node::start(&Config::new(limits)), Application::start(), free_port());
    let proxy = haproxy(&program, port, &conf("closed", "", port, &node, &application));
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
    let (cluster, application, port) = (distant_cluster(), Application::start(), free_port());
    let large = "(txn.rlnode.key) path\n    http-request set-var(txn.rlnode.cost) int(80)";
    let conf = conf("", "", port, &cluster.nodes[0], &application);
    let conf = replaced(&conf, &[("(txn.rlnode.key) src", large)]);
    assert_large_cost_passes(&haproxy(&program, port, &conf));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn haproxy_limits_an_address_under_every_spelling() {
    let Some(program) = installed("haproxy") else { return };
    let limits = "[[limit]]\nname = 'ip'\nendpoint = 'GET /a:b'\nkey = '{ip}'\nrate = '1/h'\n";
    let (node, application, port) =
        (Node::start(&Config::new(limits)), Application::start(), free_port());
    let proxy = haproxy(&program, port, &conf("closed", "", port, &node, &application));
    let statuses = [("GET", "/a:b"), ("GET", "/a%3Ab"), ("get", "/a:b")]
        .map(|(method, path)| proxy.connection().request(method, path, &[], b"").status);
    assert_eq!(statuses, [200, 429, 429]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_stalled_node_delays_requests_only_briefly() {
    let Some(program) = installed("haproxy") else { return };
    for timeout in [".sock auto", ".sock 300"] {
        let (node, application, port) = (Node::start(&config()), Application::start(), free_port());
        let conf = replaced(&conf("", "", port, &node, &application), &[(".sock auto", timeout)]);
        assert_stall_is_brief(&haproxy(&program, port, &conf), &node);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_flood_is_limited() {
    let Some(program) = installed("haproxy") else { return };
    assert_flood_is_limited(1_000, |node| {
        let port = free_port();
        let proxy = haproxy(&program, port, &conf("", "", port, node, &Application::start()));
        (proxy.address, proxy)
    });
}

/// Starts the recipe of today's page, with logs.
#[track_caller]
fn start_page(program: &Path, node: &Node, application: &Application) -> Proxy {
    let logged = logging(spoe::PAGE) + DENIAL;
    let rules = replaced(&spoe::rules(), &[(DENIAL, &logged)]);
    start_action(program, node, application, &rules, PAGE)
}

/// Starts the `rules` for SPOE, with the action of `page` in place of SPOE.
#[track_caller]
fn start_action(
    program: &Path,
    node: &Node,
    application: &Application,
    rules: &str,
    page: &str,
) -> Proxy {
    let port = free_port();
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
        (line_with("nbsrv"), block(page, "haproxy", "action")),
        (line_with("ge 256"), ""),
        ("/usr/share/rlnode/lua", LUA),
        ("/run/rlnode/rlnode.sock", &socket.to_string_lossy()),
        ABORT_ON_CLOSE,
    ];
    haproxy(program, port, &replaced(&conf, &pairs))
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_recipes_of_the_page_and_of_0_5_limit() {
    let Some(program) = installed("haproxy") else { return };
    let application = Application::start();
    let copied = block(RECIPES_0_5, "haproxy", "frontend");
    for (rules, page) in [(&*spoe::rules(), PAGE), (copied, RECIPES_0_5)] {
        let node = Node::start(&config());
        assert_limits(&start_action(&program, &node, &application, rules, page), &application);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn no_spelling_of_a_path_escapes_its_limit() {
    let Some(program) = installed("haproxy") else { return };
    let (node, application) = (Node::start(&Config::new(LOGIN_LIMIT)), Application::start());
    let proxy = start_page(&program, &node, &application);
    let statuses = || ODD.map(|path| proxy.connection().get(path).status);
    assert_eq!([statuses(), statuses()], [[200; 4], [429; 4]]);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_caller_who_hangs_up_gains_nothing() {
    let Some(program) = installed("haproxy") else { return };
    let node = Node::start(&config());
    let application = Application::start();
    assert_hanging_up_gains_nothing(&start_page(&program, &node, &application), &application);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_recipe_of_the_page_limits_by_host_and_logs_the_limit() {
    let Some(program) = installed("haproxy") else { return };
    let node = Node::start(&Config::new(PER_HOST));
    let proxy = start_page(&program, &node, &Application::start());
    assert_limits_by_host(&proxy);
    node.crash();
    assert_eq!(proxy.flood(1).0, [1, 0, 0]);
    assert!(proxy.log.wait_for("{silent:}", PATIENCE));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_burst_waits_for_no_socket_to_time_out() {
    let Some(program) = installed("haproxy") else { return };
    let (node, application, port) = (Node::start(&config()), Application::start(), free_port());
    let proxy = haproxy(&program, port, &conf("", "", port, &node, &application));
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
