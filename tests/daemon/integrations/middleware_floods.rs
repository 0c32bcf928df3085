//! Every middleware, with its default options, under a flood and with a frozen or killed node.

use std::net::SocketAddr;
use std::process::Command;

use rustix::process::Signal;
use testkit::time::PATIENCE;
use testkit::{Config, HttpConnection, Node, Stopwatch, wait_until};

use super::downloaded;
use super::flood::{LIMIT, assert_flood_is_limited, assert_one_flood, await_turn};
use super::languages::{is_node_client_built, node_server, python_server};
use super::proxy::installed;
use crate::examples::{WebExample, example};

/// A middleware that fails open whenever its own process is late lets thousands of these pass.
const CONNECTIONS: u32 = 4_000;
const REQUESTS_IN_OUTAGE: u64 = 30;
/// The rate of [`LIMIT`] by a value that only the node reads, and a limit that needs reports.
const POLICY: &str = "
    [request.attributes]
    caller = 'header:X-Api-Key'
    [[limit]]
    name = 'per-caller'
    key = '{caller}'
    present = ['caller']
    rate = '100/min'
    [[limit]]
    name = 'responses'
    key = '{ip}'
    rate = '1000/1000d'
    count.status = [200, 404]
";

fn verify(command: impl Fn(SocketAddr) -> Command) {
    let start = |node: &Node| {
        let application = WebExample::start(|address| {
            let mut command = command(address);
            command.env("RLNODE_ADDR", node.udp().to_string());
            command
        });
        (application.address, application)
    };
    assert_flood_is_limited(CONNECTIONS, start);
    let node = Node::start(&Config::new(LIMIT));
    let (address, _application) = start(&node);
    an_outage_delays_only_its_first_requests(address, node, |_| ());

    let Some(wrk) = installed("wrk") else { return };
    let node = Node::start(&Config::new(POLICY));
    let (address, _application) = start(&node);
    let turn = await_turn();
    assert_one_flood(&wrk, address, CONNECTIONS, 150, "a policy");
    drop(turn);
    assert!(reported(&node) >= 50, "the flood has displaced its reports: {}", reported(&node));
    an_outage_delays_only_its_first_requests(address, node, |node| {
        let before = reported(node);
        HttpConnection::tcp(address).expect("the application listens").get("/");
        wait_until("the reports resume", PATIENCE, || reported(node) > before);
    });
}

/// The responses to 127.0.0.1 that [`POLICY`] has counted.
fn reported(node: &Node) -> u64 {
    1_000 - super::outcomes::left(node, "GET /", "responses", "127.0.0.1")
}

fn an_outage_delays_only_its_first_requests(
    address: SocketAddr,
    node: Node,
    after_freeze: impl Fn(&Node),
) {
    let is_counted = || {
        let mut connection = HttpConnection::tcp(address).expect("the application listens");
        let response = connection.request("GET", "/", &[("X-Api-Key", "honest")], b"");
        assert_eq!(response.status, 200);
        response.header("RateLimit").is_some()
    };
    let assert_policy_decides_soon = || {
        assert!(!is_counted());
        let stopwatch = Stopwatch::start();
        assert!((0..REQUESTS_IN_OUTAGE).all(|_| !is_counted()));
        // Before an outage, each would wait 420 ms.
        assert!(stopwatch.elapsed_ms() < REQUESTS_IN_OUTAGE * 300, "{}", stopwatch.elapsed_ms());
    };
    wait_until("a counted request", PATIENCE, is_counted);
    node.suspend();
    assert_policy_decides_soon();
    node.signal(Signal::CONT);
    wait_until("the end of the outage", PATIENCE, is_counted);
    after_freeze(&node);
    node.crash();
    assert_policy_decides_soon();
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn axum() {
    let Some(program) = example("axum_node") else { return };
    verify(|address| {
        let mut command = Command::new(program.get_program());
        command.arg(address.to_string());
        command
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn fastapi() {
    let Some(uvicorn) = downloaded("python/bin/uvicorn", "uvicorn") else { return };
    verify(|address| {
        let mut command = python_server(&uvicorn, false);
        command.args(["fastapi_rlnode:app", "--port", &address.port().to_string()]);
        command
    });
}

/// With threads, the calls of one client compete for the interpreter.
fn verify_wsgi(application: &str) {
    let Some(gunicorn) = downloaded("python/bin/gunicorn", "gunicorn") else { return };
    verify(|address| {
        let mut command = python_server(&gunicorn, false);
        command.args([application, "--no-control-socket", "--bind", &address.to_string()]);
        command.args(["--threads", "64", "--worker-connections", "8192"]);
        command
    });
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn django() {
    verify_wsgi("django_rlnode");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn flask() {
    verify_wsgi("flask_rlnode:app");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn express() {
    if is_node_client_built() {
        verify(|address| node_server("express-rlnode.mjs", address));
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn fastify() {
    if is_node_client_built() {
        verify(|address| node_server("fastify-rlnode.mjs", address));
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn net_http() {
    let Some(program) = downloaded("go-programs/nethttp", "the Go client") else { return };
    verify(|address| {
        let mut command = Command::new(&program);
        command.env("PORT", address.port().to_string());
        command
    });
}
