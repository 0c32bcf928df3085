//! Runs the configurations from `docs/connect/recipes/haproxy*.md` in real HAProxy.

mod forwarded;
mod http2;
mod site;
mod spoe;
mod tier;
mod visited;

use std::path::Path;
use std::process::Command;

use testkit::time::PATIENCE;

use super::proxy::Proxy;
use super::site::assert_hanging_up_gains_nothing;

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

/// The start of the rule that denies a request.
const DENIAL: &str = "    http-request return status 429 hdr Retry-After %";

/// Lines to put before [`DENIAL`], which make a frontend log the verdicts as `page` says.
fn logging(page: &str) -> String {
    let capture = markers::block(page, "haproxy", "log");
    format!("    log stderr format raw local0\n    option httplog\n{capture}")
}
