//! TLS, callers and their rights.

mod browsers;
mod callers;
mod files;
mod handshakes;
pub(crate) mod manual;
mod metrics;
mod refunds;
mod rotation;
mod strangers;
mod table;
mod table_clients;
mod values;

use std::io::Write;
use std::os::unix::net::UnixStream;
use std::process::Command;

use testkit::client::read_frame;
use testkit::tls::{TLS_TABLE, TestAuthority, tunnel, write_private};
use testkit::{Config, Fixture, HttpConnection, Node};

const LISTEN: &str = r#"
tcp = ["127.0.0.1:0", "tls://127.0.0.1:0"]
http = ["127.0.0.1:0", "tls://127.0.0.1:0"]
redis = ["127.0.0.1:0", "tls://127.0.0.1:0"]
envoy = ["127.0.0.1:0", "tls://127.0.0.1:0"]
spoe = ["127.0.0.1:0", "tls://127.0.0.1:0"]
metrics = ["127.0.0.1:0", "tls://127.0.0.1:0"]
unix_mode = 0o666
"#;

const CALLERS: &str = r#"
[[caller]]
name = "shop"
token_file = "shop"
certificate = "Shop.example"

[[caller]]
name = "billing"
token_file = "billing"
rights = ["check", "refund"]

[[caller]]
name = "monitor"
token_file = "monitor"
rights = ["read"]
"#;

const PLACES: u64 = 128;

/// All tokens begin with this.
const SECRET: &str = "0123456789abcdef";

fn token(owner: &str) -> String {
    format!("{SECRET}{owner}")
}

/// Starts a node with every listener, an admin token and `tables`. It logs all that it can.
fn start(tables: &str) -> (Node, TestAuthority) {
    start_with(tables, |fixture| {
        let mut command = fixture.command();
        command.env("RLNODE_LOG", "trace");
        command
    })
}

/// Starts a node that has so few file descriptors that strangers get only [`PLACES`].
fn start_small(tables: &str) -> Node {
    start_with(tables, |fixture| fixture.command_after(&format!("ulimit -n {}", 4 * PLACES))).0
}

fn start_with(tables: &str, command: fn(&Fixture) -> Command) -> (Node, TestAuthority) {
    let rest = "[admin]\ntoken_file = \"admin\"\n[[limit]]\nname = \"a\"\nrate = \"100000/h\"";
    let udp = if tables.contains("[access]") { "" } else { "access.open_udp = true" };
    let config = Config::new(&format!("{TLS_TABLE}{tables}\n{rest}")).top(udp).listen(LISTEN);
    let fixture = Fixture::new(&config);
    let authority = TestAuthority::install(fixture.folder());
    authority.issue_caller("shop", "shop.example");
    authority.issue_caller("stranger", "stranger.example");
    for owner in ["admin", "shop", "billing", "monitor"] {
        write_private(&fixture.folder().join(owner), &token(owner));
    }
    let command = command(&fixture);
    (Node::spawn(fixture, command), authority)
}

fn connect(node: &Node, listener: &str, certificate: Option<&str>) -> UnixStream {
    tunnel(node.tls_address(listener), node.fixture().folder(), certificate).0
}

fn https(node: &Node, certificate: Option<&str>) -> HttpConnection {
    HttpConnection::over(connect(node, "http", certificate)).expect("a connection")
}

/// The status of a check with the token of `owner`.
fn status(connection: &mut HttpConnection, owner: &str) -> u16 {
    connection.request("GET", "/v1/auth?key=k", &[("Rlnode-Token", &token(owner))], b"").status
}

/// Returns the faults of the credential files, as a JSON list.
fn reload(node: &Node) -> String {
    node.connection().request("POST", "/v1/reload", &[], b"").json()["not_renewed"].to_string()
}

/// Sends a hello. Returns the code of the error frame, if there is one.
fn greet(stream: &mut UnixStream, token: &str) -> Option<u8> {
    let mut hello = Vec::new();
    wire::write_hello(&mut hello, 1, token.as_bytes());
    stream.write_all(&hello).expect("it is sent");
    read_frame(stream).expect("an answer").get(wire::HEADER_BYTES).copied()
}
