//! The set-ups of the pages in docs/guide.

use testkit::fleet::await_reachable;
use testkit::{Config, Node, check};

use super::nodes::{FIVE, PER_KEY, THREE, crash_last, fleet, initialised, send};
use super::reader::Reader;
use super::terminal::Terminal;
use crate::output::Leeway;

pub(super) fn before_production(reader: &mut Reader) {
    let planned = initialised(&FIVE);
    reader.follow_with("checklist", &planned, Leeway::NONE);

    let guesses = r#"
        [[limit]]
        name = "guesses"
        endpoint = "POST /login"
        key = "{ip}"
        rate = "1/15m"
        lockout = ["15m"]
        overdraft = 1
    "#;
    let fleet = fleet("rlnode", &FIVE, &format!("{PER_KEY}{guesses}"));
    let mut nodes = fleet.start();
    let terminal = Terminal::at(&nodes[0]);
    send(&nodes[0], &check("POST /login", "KEY").with_attribute(b"ip", b"192.0.2.7"), 1, 1);
    reader.follow("visitor", &terminal);

    crash_last(&mut nodes);
    reader.follow("dead-node", &terminal);

    // A node cannot tell a cut from the death of all its peers.
    drop(nodes);
    let lone = fleet.spawn("edge-5").await_ready();
    reader.follow("partition", &Terminal::at(&lone));
}

pub(super) fn exact(reader: &mut Reader) {
    let tables = reader.page.code("toml", "file").replace("/var/lib/rlnode/", "{node}-");
    let fleet = fleet("rlnode", &THREE, &tables);
    let nodes = fleet.start();
    let terminal = Terminal::at(&nodes[0]);
    // Any voter may win the election, in any term.
    reader.follow_with("voters", &terminal, Leeway::any(&["leader", "follower", "1"]));
    reader.follow("full-table", &terminal);
    reader.follow("probe", &terminal);

    terminal.prepare(r#"sed 's/"login"/"sign-in"/' cluster.toml > new.toml"#);
    reader.follow_with("change", &terminal, Leeway::NONE);
}

pub(super) fn how_it_works(reader: &mut Reader) {
    let node = Node::start(&Config::new(reader.page.code("toml", "file")));
    reader.follow("keys", &Terminal::at(&node));

    let planned = initialised(&FIVE);
    for marker in ["overdraft", "partition", "overload"] {
        reader.follow_with(marker, &planned, Leeway::NONE);
    }

    let fleet = fleet("rlnode", &FIVE, PER_KEY);
    let mut nodes = fleet.start();
    let terminal = Terminal::at(&nodes[0]);
    crash_last(&mut nodes);
    nodes.iter().for_each(|node| await_reachable(node, 4));
    reader.follow_step("dead-node", "rlnode check", &terminal, Leeway::LIVE);
    // This saves the ten seconds of `forget_after`.
    terminal.prepare("rlnode node forget edge-5");
    reader.follow("dead-node", &terminal);
}

pub(super) fn lockouts(reader: &mut Reader) {
    let node = Node::start(&Config::new(reader.page.code("toml", "file")));
    send(&node, &check("POST /code", "ann"), 3, 1);
    reader.follow("blocked", &Terminal::at(&node));
}

pub(super) fn pacing(reader: &mut Reader) {
    let node = Node::start(&Config::new(reader.page.code("toml", "processes")));
    reader.follow("pause", &Terminal::at(&node));
}

pub(super) fn policies(reader: &mut Reader) {
    let terminal = Terminal::without_node();
    terminal.write("cluster.toml", reader.page.code("toml", "file"));
    reader.follow_with("request", &terminal, Leeway::NONE);
    reader.follow_with("ambiguous", &terminal, Leeway::NONE);
}
