//! Runs the configuration from `docs/connect/recipes/caddy.md` in real Caddy.

use std::path::Path;
use std::process::Command;

use testkit::{Config, Node};

use super::proxy::{
    LARGE_COST, Proxy, assert_deferred_request_passes, assert_limits, assert_outage, block, config,
    distant_cluster, fixture, installed, replaced,
};
use super::{Application, free_port};

const PAGE: &str = include_str!("../../../docs/connect/recipes/caddy.md");
/// The documented timeout and its replacement. A busy test machine may stall the node for over 20
/// ms.
const TIMEOUT: (&str, &str) = ("_timeout 20ms", "_timeout 300ms");

fn caddyfile(failure_mode: &str, port: u16, node: &str, application: &Application) -> String {
    let site = block(PAGE, "caddyfile", "site");
    let text = format!("{{\n\tadmin off\n}}\n{}\n{site}", block(PAGE, "caddyfile", failure_mode));
    let (listen, at) = (format!(":{port} {{"), application.address.to_string());
    replaced(
        &text,
        &[(":8000 {", &listen), ("127.0.0.1:7480", node), ("127.0.0.1:8080", &at), TIMEOUT],
    )
}

#[track_caller]
fn caddy(program: &Path, port: u16, conf: &str) -> Proxy {
    Proxy::start(port, &[("Caddyfile", conf)], |_| {
        let mut command = Command::new(program);
        command.args(["run", "--config", "Caddyfile", "--adapter", "caddyfile"]);
        command
    })
}

/// Requests pass while the node is suspended or dead.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn caddy_limits_and_fails_open() {
    let Some(program) = installed("caddy") else { return };
    let ((fixture, address), application) = (fixture(&config()), Application::start());
    let (node, port) = (fixture.start(), free_port());
    let conf = caddyfile("open", port, &address.to_string(), &application);
    let proxy = caddy(&program, port, &conf);
    assert_limits(&proxy, &application);
    assert_outage(&proxy, &fixture, node, [[10, 0, 0]; 2]);
}

/// A dead application must not trigger the fallback or a second check.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn caddy_distinguishes_application_failures_from_node_failures() {
    let Some(program) = installed("caddy") else { return };
    let ((fixture, address), application) = (fixture(&config()), Application::start());
    let (node, port) = (fixture.start(), free_port());
    let conf = caddyfile("closed", port, &address.to_string(), &application);
    let conf = replaced(&conf, &[(&application.address.to_string(), "127.0.0.1:1")]);
    let proxy = caddy(&program, port, &conf);
    assert_eq!(proxy.flood(1).1.status, 502);
    assert_eq!(node.metrics().checks("http", "allowed"), 1);
}

/// Requests get 503 while the node is suspended or dead. This test uses the unix socket.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn caddy_limits_and_fails_closed() {
    let Some(program) = installed("caddy") else { return };
    let ((fixture, _), application) = (fixture(&config()), Application::start());
    let (node, port) = (fixture.start(), free_port());
    let address = format!("unix/{}", node.http_path().display());
    let conf = caddyfile("closed", port, &address, &application);
    let proxy = caddy(&program, port, &conf);
    assert_limits(&proxy, &application);
    application.take_request_count();
    node.suspend();
    let (_, last) = proxy.flood(1);
    assert_eq!((last.status, last.header("Retry-After")), (503, Some("1")), "{last:?}");
    assert_eq!(last.json()["status"], 503);
    node.signal(rustix::process::Signal::CONT);
    assert_outage(&proxy, &fixture, node, [[0, 0, 10]; 2]);
}

/// The fallback node is standalone, so it keeps its own count.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn caddy_falls_back_to_another_node() {
    let Some(program) = installed("caddy") else { return };
    let other = Node::start(&Config::new("[[limit]]\nname = \"per-key\"\nrate = \"7/h\"\n"));
    let ((fixture, address), application) = (fixture(&config()), Application::start());
    let (node, port) = (fixture.start(), free_port());
    let conf = caddyfile("closed", port, &address.to_string(), &application);
    let upstreams = block(PAGE, "caddyfile", "fallback-upstreams").trim_end();
    let upstreams = replaced(
        upstreams,
        &[("127.0.0.1:7480", &address.to_string()), ("10.0.0.2:7480", &other.http().to_string())],
    );
    let fallback = format!("{upstreams}\n{}", block(PAGE, "caddyfile", "fallback"));
    // It must exceed the timeouts, as in the recipe.
    let fallback = replaced(&fallback, &[("lb_try_duration 60ms", "lb_try_duration 900ms")]);
    let conf = replaced(&conf, &[(&format!("forward_auth {address} {{"), &fallback)]);
    let proxy = caddy(&program, port, &conf);
    assert_eq!(proxy.flood(8).0, [5, 3, 0], "{}", proxy.log.text());
    node.suspend();
    let (statuses, last) = proxy.flood(4);
    assert_eq!((statuses, last.number("X-RateLimit-Limit")), ([4, 0, 0], 7));
    node.crash();
    let (statuses, last) = proxy.flood(5);
    assert_eq!((statuses, last.status), ([3, 2, 0], 429));
    assert_eq!(application.take_request_count(), 12);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn caddy_adds_no_headers_to_an_unlimited_request() {
    let Some(program) = installed("caddy") else { return };
    let node = Node::start(&Config::new("[[limit]]\nname = \"open\"\nunlimited = true\n"));
    let (application, port) = (Application::start(), free_port());
    let conf = caddyfile("closed", port, &node.http().to_string(), &application);
    let (_, response) = caddy(&program, port, &conf).flood(1);
    assert_eq!((response.status, response.header("RateLimit")), (200, None));
    assert_eq!(response.header("X-RateLimit-Limit"), None);
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn caddy_waits_for_distant_peers() {
    let Some(program) = installed("caddy") else { return };
    let (cluster, application, port) = (distant_cluster(), Application::start(), free_port());
    let node = &cluster.nodes[0];
    let conf = caddyfile("closed", port, &node.http().to_string(), &application);
    let proxy = caddy(&program, port, &replaced(&conf, &[LARGE_COST]));
    assert_deferred_request_passes(&proxy, node);
}
