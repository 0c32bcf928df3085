//! Runs the configurations from `docs/connect/recipes/haproxy*.md` in real HAProxy.

mod copied;
mod forwarded;
mod http2;
mod lua;
mod site;
mod spoe;
mod tier;
mod visited;

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::process::Command;

use socket2::SockRef;
use testkit::time::PATIENCE;

use super::Application;
use super::proxy::Proxy;

#[track_caller]
fn haproxy(program: &Path, port: u16, conf: &str) -> Proxy {
    Proxy::start(port, &[("haproxy.cfg", conf)], |_| {
        let mut command = Command::new(program);
        command.args(["-db", "-f", "haproxy.cfg"]);
        command
    })
}

/// Asserts that a gateway with [`logging`] limits by host, and logs the limit's name.
#[track_caller]
fn assert_limits_by_host(proxy: &Proxy) {
    super::site::assert_limits_by_host(proxy);
    for verdict in ["{allowed:}", "{denied:per-host}"] {
        assert!(proxy.log.wait_for(verdict, PATIENCE), "{}", proxy.log.text());
    }
}

/// Lets a caller interrupt its check, which is the default since HAProxy 3.3.
const ABORT_ON_CLOSE: (&str, &str) = ("defaults\n", "defaults\n    option abortonclose\n");

/// Asserts that a caller who has spent its five requests cannot reach the application by hanging up.
#[track_caller]
fn assert_hanging_up_gains_nothing(proxy: &Proxy, application: &Application) {
    assert_eq!(proxy.flood(6).0, [5, 1, 0], "{}", proxy.log.text());
    for _ in 0..100 {
        let mut caller = TcpStream::connect(proxy.address).expect("it listens");
        caller.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        // The request and its end then arrive in one packet.
        SockRef::from(&caller).set_tcp_cork(true).expect("a TCP socket");
        caller
            .write_all(b"POST / HTTP/1.1\r\nHost: shop\r\nContent-Length: 0\r\n\r\n")
            .expect("it is sent");
        caller.shutdown(Shutdown::Write).expect("it is connected");
        // HAProxy may answer, close or reset the connection.
        let _ = caller.read(&mut [0]);
    }
    assert_eq!(application.take_request_count(), 5);
}

/// The start of the rule that denies a request.
const DENIAL: &str = "    http-request return status 429 hdr Retry-After %";

/// Lines to put before [`DENIAL`], which make a frontend log the verdicts as `page` says.
fn logging(page: &str) -> String {
    let capture = super::proxy::block(page, "haproxy", "log");
    format!("    log stderr format raw local0\n    option httplog\n{capture}")
}
