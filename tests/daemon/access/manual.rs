//! The node of `docs/operate/security.md`, for tests with real clients.

use std::path::Path;
use std::process::Command;

use markers::block;
use testkit::Ended;
use testkit::process::{finish_within, rlnode_path};
use testkit::time::PATIENCE;

use super::*;

pub(crate) const PAGE: &str = include_str!("../../../docs/operate/security.md");
const PORTS: [(&str, &str); 4] =
    [("tcp", "7400"), ("http", "7443"), ("redis", "6379"), ("envoy", "7481")];

/// Follows the page, with free ports on loopback. Returns the node and the token of `shop`.
pub(crate) fn protected_node() -> (Node, String) {
    let text = block(PAGE, "toml", "node").replace("[listen]", "[listen]\nunix = \"n.sock\"");
    let text = PORTS
        .iter()
        .fold(text, |text, (_, port)| text.replace(&format!("0.0.0.0:{port}"), "127.0.0.1:0"));
    let fixture = Fixture::with_text(&text);
    let made = shell(fixture.folder(), block(PAGE, "sh", "credentials"));
    assert_eq!(made.code, Some(0), "{made:?}");
    let token = std::fs::read_to_string(fixture.folder().join("shop.token")).expect("a token");
    (fixture.start(), token.trim().to_owned())
}

/// Runs a `line` of the manual against `node`, and returns all of its output.
pub(crate) fn run_line(node: &Node, line: &str) -> String {
    let (listener, port) = PORTS.iter().find(|it| line.contains(it.1)).expect("a port of the page");
    let ended = shell(
        node.fixture().folder(),
        &line.replace(port, &node.tls_address(listener).port().to_string()),
    );
    ended.stdout + &ended.stderr
}

fn shell(folder: &Path, script: &str) -> Ended {
    let mut command = Command::new("/bin/sh");
    command.args(["-ec", &format!("rlnode() {{ \"$0\" \"$@\"; }}\n{script}"), rlnode_path()]);
    command.current_dir(folder).env("no_proxy", "*");
    finish_within(command, 3 * PATIENCE)
}
