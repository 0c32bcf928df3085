//! The set-ups of the pages whose sessions need only one node.

use std::ops::Range;
use std::sync::Arc;

use testkit::node::SOCKET_FILE;
use testkit::time::PATIENCE;
use testkit::{Config, Fixture, Listener, Node, check};

use super::nodes::{LOGIN, PER_KEY, fleet, send};
use super::reader::Reader;
use super::terminal::Terminal;
use crate::output::Leeway;

pub(super) fn customers(reader: &mut Reader) {
    let fixture = Fixture::new(&Config::new(reader.page.code("toml", "file")));
    Terminal::beside(&fixture).write("customers.csv", reader.page.code("csv", "table"));
    let node = fixture.start();
    let terminal = Terminal::at(&node);
    send(&node, &check("/", "ann").with_cost(900), 1, 0);
    reader.follow_with("customer", &terminal, Leeway::about(&["100"]));
    reader.follow_with("usage", &terminal, Leeway::about(&["900", "90", "100"]));
    reader.follow("suspended", &terminal);
    reader.follow_with("remembered", &terminal, Leeway::about(&["100"]));
}

pub(super) fn floods(reader: &mut Reader) {
    let limits = reader.page.code("toml", "file");
    let config = Config::new(&format!("{limits}{LOGIN}[memory]\nmax = \"1MiB\"\n"));
    let node = Node::start(&config);
    let terminal = Terminal::at(&node).alias("edge-1", node.fixture().node());
    flood(&node, 0..40_000, 1);
    reader.follow_with("eviction", &terminal, Leeway::about(&["17310"]));
    reader.follow_with("memory", &terminal, Leeway::about(&["92", "22690", "17310"]));
    flood(&node, 40_000..80_000, 90);
    reader.follow("warning", &terminal);

    // Only a member has this metric.
    let members = fleet("rlnode", &["edge-1"], PER_KEY).start();
    reader.follow("gaps", &Terminal::at(&members[0]));
}

/// Spends `cost` units of each of these keys.
fn flood(node: &Node, keys: Range<u32>, cost: u64) {
    let keys: Vec<_> = keys.map(|key| key.to_string()).collect();
    let mut client = node.client(Listener::Stream);
    for batch in keys.chunks(100) {
        client.decide_all(
            &batch.iter().map(|key| check("/", key).with_cost(cost)).collect::<Vec<_>>(),
        );
    }
}

pub(super) fn keys(reader: &mut Reader) {
    let api = "[[limit]]\nname = \"api\"\nrate = \"100/day\"\n";
    let node = Node::start(&Config::new(api));
    send(&node, &check("/", "alice"), 7, 0);
    reader.follow("http", &Terminal::at(&node));

    let node = Node::start(&Config::new(&format!("{api}{LOGIN}lockout = [\"1h\"]\n")));
    let terminal = Terminal::at(&node);
    send(&node, &check("POST /login", "bob"), 5, 1);
    reader.follow("end-blocks", &terminal);
    reader.follow("ban", &terminal);
    reader.follow("override", &terminal);
}

pub(super) fn recipes(reader: &mut Reader) {
    let node = Node::start(&Config::new(reader.page.code("toml", "example")));
    reader.follow("other-gateways", &Terminal::at(&node));
}

pub(super) fn running(reader: &mut Reader) {
    let members = fleet("rlnode", &["edge-1"], PER_KEY).start();
    reader.follow("tables", &Terminal::at(&members[0]));

    let fixture = Fixture::new(&Config::new(&format!("{PER_KEY}{LOGIN}")));
    let node = fixture.start();
    let terminal = Terminal::at(&node);
    // The page's single unit could refill before the command runs.
    send(&node, &check("/search", "alice"), 40, 0);
    reader.follow_with("readiness", &terminal, Leeway::any(&["99"]));

    terminal.prepare(r#"sed 's/"login"/"sign-in"/' cluster.toml > cluster.new"#);
    reader.follow_with("diff", &terminal, Leeway::NONE);
    terminal.prepare("sed 's|100/min|200/min|' cluster.toml > cluster.new");
    reader.follow("reload", &terminal);
    terminal.prepare(r#"printf '[memory]\nmax = "30MiB"\n' >> cluster.toml"#);
    reader.follow("needs-restart", &terminal);

    drop(node);
    reader.expect("logs", "rlnode --log", Leeway::LIVE, |line| {
        let mut command = fixture.command();
        command.args(line.split_whitespace().skip(1));
        let node = Node::spawn(Arc::clone(&fixture), command);
        send(&node, &check("POST /login", "alice"), 5, 1);
        assert!(node.log().wait_for("denied", PATIENCE));
        node.log().text()
    });
}

pub(super) fn security(reader: &mut Reader) {
    let mut file = reader.page.code("toml", "node").to_owned();
    for port in [7400, 7443, 6379, 7481] {
        file = file.replace(&format!("0.0.0.0:{port}"), "127.0.0.1:0");
    }
    let own_sockets = format!("[listen]\nunix = \"{SOCKET_FILE}\"");
    let fixture = Fixture::with_text(&file.replace("[listen]", &own_sockets));
    Terminal::beside(&fixture).prepare(reader.page.code("sh", "credentials"));
    let node = fixture.start();
    let address = format!("localhost:{}", node.tls_address("http").port());
    let terminal = Terminal::beside(&fixture).alias("localhost:7443", address);
    reader.follow("refusal", &terminal);
}

pub(super) fn storage(reader: &mut Reader) {
    let node = Node::start(&Config::new(PER_KEY));
    reader.follow_with("storage", &Terminal::at(&node), Leeway::any(&["190"]));
}
