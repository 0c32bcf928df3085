//! The recipe for SPOE inside a site that has rules of its own, on top of Debian's stock file.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use testkit::time::PATIENCE;
use testkit::{Config, process};

use super::haproxy;
use super::spoe::{PAGE, backend, fixture, rules};
use crate::integrations::proxy::{Proxy, gateway_root, installed, replaced};
use crate::integrations::site::{
    NO_HEADER, RIGHT_PASSWORD, WRONG_PASSWORD, assert_site_is_unchanged,
};
use crate::integrations::{Application, free_port};

const STOCK_FILE: &str = "etc/haproxy/haproxy.cfg";

/// It uses all three sticky counters.
const SITE: &str = r#"
userlist staff
    user ann insecure-password secret

frontend web
    bind 127.0.0.1:{port}
{rlnode}
    stick-table type ip size 1k expire 1m store http_req_cnt
    http-request track-sc0 src
    http-request track-sc1 src table application
    http-request track-sc2 src table broken
    http-request deny if { path_beg /private }
    http-request auth realm staff if { path_beg /admin } !{ http_auth(staff) }
    http-request redirect location /new code 301 if { path /old }
    http-request wait-for-body time 10s at-least 8k if METH_POST
    http-response set-header X-Counted %[sc_http_req_cnt(0)],%[sc_http_req_cnt(1)],%[sc_http_req_cnt(2)]
    http-after-response set-header Strict-Transport-Security max-age=63072000
    compression algo gzip
    use_backend broken if { path /broken }
    default_backend application

backend application
    stick-table type ip size 1k expire 1m store http_req_cnt
    server one {application}

backend broken
    stick-table type ip size 1k expire 1m store http_req_cnt
"#;

/// HAProxy, and the folder of its admin socket.
struct Site {
    proxy: Proxy,
    folder: TempDir,
}

impl Site {
    fn start(program: &Path, application: &Application, rules: &str, backend: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let stock =
            std::fs::read_to_string(gateway_root().join(STOCK_FILE)).expect("Debian's file");
        let mut stock = replaced(&stock, &[("/run/haproxy", &folder.path().to_string_lossy())]);
        if !rustix::process::geteuid().is_root() {
            stock = replaced(&stock, &[("\tchroot ", "#"), ("\tuser ", "#"), ("\tgroup ", "#")]);
        }
        let port = free_port();
        let site = replaced(
            SITE,
            &[
                ("{port}", &port.to_string()),
                ("{rlnode}", rules),
                ("{application}", &application.address.to_string()),
            ],
        );
        Self { proxy: haproxy(program, port, &format!("{stock}{site}{backend}")), folder }
    }

    fn ask_admin(&self, command: &str) -> String {
        let path = self.folder.path().join("admin.sock");
        let mut socket = UnixStream::connect(path).expect("the admin socket");
        let mut answer = String::new();
        writeln!(socket, "{command}").expect("it is sent");
        socket.read_to_string(&mut answer).expect("an answer");
        answer
    }
}

fn debian_haproxy() -> Option<PathBuf> {
    let program = installed("haproxy")?;
    let is_stock = std::fs::read_to_string(gateway_root().join(STOCK_FILE))
        .is_ok_and(|it| it.contains("\tchroot /var/lib/haproxy") && !it.contains("frontend"));
    if !is_stock {
        process::skip("Debian's stock haproxy.cfg is not installed");
    }
    is_stock.then_some(program)
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_site_answers_as_before_and_each_request_counts_once() {
    let Some(program) = debian_haproxy() else { return };
    let application = Application::start();
    let node = fixture(&Config::of_rate("8/h")).start();
    let rules = format!("{}    filter compression", rules());
    let plain = Site::start(&program, &application, "", "");
    let site = Site::start(&program, &application, &rules, &backend(node.address("spoe")));
    let visits = [
        ("/", NO_HEADER, 200),
        ("/", ("Accept-Encoding", "gzip"), 200),
        ("/private", NO_HEADER, 403),
        ("/admin", WRONG_PASSWORD, 401),
        ("/admin", RIGHT_PASSWORD, 200),
        ("/old", NO_HEADER, 301),
        ("/broken", NO_HEADER, 503),
        ("/upload", NO_HEADER, 200),
    ];
    assert_site_is_unchanged([&plain.proxy, &site.proxy], &application, (node, "spoe"), &visits);
    assert!(!site.proxy.log.text().contains("config"), "{}", site.proxy.log.text());
    assert!(site.proxy.log.wait_for("Server rlnode/node is DOWN", PATIENCE));
    let table = site.ask_admin(markers::span(PAGE, "show-table"));
    assert!(table.contains("127.0.0.1") && table.contains(" gpc0=8 "), "{table}");
}
