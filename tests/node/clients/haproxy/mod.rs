//! Runs the configurations from `docs/connect/recipes/haproxy*.md` in real HAProxy.

mod lua;
mod site;
mod spoe;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use testkit::time::{PATIENCE, pause};
use testkit::{HttpConnection, Node, Stopwatch};

use super::proxy::Proxy;

#[track_caller]
fn haproxy(program: &Path, port: u16, conf: &str) -> Proxy {
    Proxy::start(port, &[("haproxy.cfg", conf)], |_| {
        let mut command = Command::new(program);
        command.args(["-db", "-f", "haproxy.cfg"]);
        command
    })
}

/// Asserts that requests wait only at the start of a stall. A request that waited for the node would
/// take at least half a second.
#[track_caller]
fn assert_stall_is_brief(proxy: &Proxy, node: &Node) {
    assert_eq!(proxy.flood(1).0, [1, 0, 0]);
    node.suspend();
    let stopwatch = Stopwatch::start();
    assert_eq!(proxy.flood(1).0, [1, 0, 0]);
    assert!(stopwatch.elapsed_ms() < 6_000, "{}", proxy.log.text());
    let is_quick = |_: &u8| {
        pause(Duration::from_millis(100));
        let stopwatch = Stopwatch::start();
        proxy.flood(1).0 == [1, 0, 0] && stopwatch.elapsed_ms() < 400
    };
    assert!((0..20).filter(is_quick).count() >= 18, "{}", proxy.log.text());
}

/// A limit of one request for each host name.
const PER_HOST: &str = "[[limit]]\nname = 'per-host'\nkey = '{host}'\nrate = '1/h'\n";

/// Asserts that [`PER_HOST`] counts all spellings of a host together, and that the log names it.
#[track_caller]
fn assert_limits_by_host(proxy: &Proxy) {
    let statuses = ["shop.example", "Shop.Example.:8443", "[::1]", "[::1]:80"].map(|host| {
        let mut connection = HttpConnection::tcp(proxy.address).expect("it listens");
        let request = format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n");
        connection.send(request.as_bytes()).and_then(|()| connection.receive()).expect("an answer")
    });
    assert_eq!(statuses.map(|it| it.status), [200, 429, 200, 429]);
    for verdict in ["{allowed:}", "{denied:per-host}"] {
        assert!(proxy.log.wait_for(verdict, PATIENCE), "{}", proxy.log.text());
    }
}

/// The start of the rule that denies a request.
const DENIAL: &str = "    http-request return status 429";

/// Lines to put before [`DENIAL`], which make a frontend log the verdicts as the page says.
fn logging() -> String {
    let capture = super::proxy::block(spoe::PAGE, "haproxy", "log");
    format!("    log stderr format raw local0\n    option httplog\n{capture}")
}
