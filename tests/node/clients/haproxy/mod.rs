//! Runs the configurations from `docs/connect/recipes/haproxy*.md` in real HAProxy.

mod lua;
mod site;
mod spoe;

use std::path::Path;
use std::process::Command;

use testkit::time::PATIENCE;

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

/// The start of the rule that denies a request.
const DENIAL: &str = "    http-request return status 429";

/// Lines to put before [`DENIAL`], which make a frontend log the verdicts as the page says.
fn logging() -> String {
    let capture = super::proxy::block(spoe::PAGE, "haproxy", "log");
    format!("    log stderr format raw local0\n    option httplog\n{capture}")
}
