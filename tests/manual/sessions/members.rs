//! The set-ups of the pages in docs/operate whose sessions need a cluster.

use testkit::fleet::await_connected;
use testkit::time::PATIENCE;
use testkit::{Config, Node, check, free_port, wait_until};

use super::nodes::{LOGIN, PER_KEY, THREE, crash_last, fleet, initialised, send};
use super::reader::Reader;
use super::terminal::Terminal;
use crate::output::Leeway;

pub(super) fn cluster(reader: &mut Reader) {
    let planned = initialised(&THREE);
    reader.follow_with("certificates", &planned, Leeway::NONE);
    reader.follow_step("sampling", "rlnode explain", &planned, Leeway::NONE);
    reader.follow_with("cost", &planned, Leeway::NONE);

    let fleet = fleet("rlnode", &THREE, PER_KEY);
    let mut nodes = fleet.start();
    let terminal = Terminal::at(&nodes[0]);
    reader.follow("freshness", &terminal);
    // A link is up before its first comparison of clocks has returned.
    let skews = || nodes[0].metrics().text().matches("peer_clock_skew_seconds{").count();
    wait_until("both clocks are compared", PATIENCE, || skews() == 2);
    // Both sessions show measurements, which a busy machine raises.
    reader.follow_with("clocks", &terminal, Leeway::any(&["0.0"]));
    reader.follow_with("traffic", &terminal, Leeway::any(&["0.0"]));

    crash_last(&mut nodes);
    // The hash of the key decides which member has the hundredth unit.
    reader.follow_with("partition", &terminal, Leeway::about(&["66"]));
    reader.follow("forget", &terminal);
}

pub(super) fn monitoring(reader: &mut Reader) {
    let per_session = r#"
        [request]
        attributes.session = "cookie:sid"

        [[limit]]
        name = "per-session"
        endpoint = "/account"
        key = "{session}"
        rate = "600/min"
    "#;
    let limits = format!("{PER_KEY}{per_session}");
    let fleet = fleet("laptop", &["a", "b", "c"], &limits);
    let mut nodes = fleet.start();
    let terminal = Terminal::at(&nodes[0]);
    send(&nodes[0], &check("/", "bob").with_cost(30), 3, 0);
    send(&nodes[1], &check("/", "alice").with_cost(10), 10, 0);
    send(&nodes[1], &check("/", "alice").with_cost(100), 0, 2);
    for marker in ["denied", "spenders", "secrets"] {
        reader.follow(marker, &terminal);
    }

    crash_last(&mut nodes);
    reader.follow("fleet", &terminal);
    reader.follow("fleet-json", &terminal);

    let node = Node::start(&Config::new(&limits));
    for key in 0..120 {
        send(&node, &check("/account", &key.to_string()), 1, 0);
    }
    let terminal = Terminal::at(&node).alias(" a:", format!(" {}:", node.fixture().node()));
    reader.follow("broken-rule", &terminal);
}

pub(super) fn procedures(reader: &mut Reader) {
    let fleet = fleet("rlnode", &THREE, PER_KEY);
    let mut nodes = fleet.start();
    let terminal = Terminal::at(&nodes[0]);
    terminal.prepare("sed 's|100/min|200/min|' cluster.toml > cluster.new");
    reader.follow_with("change", &terminal, Leeway::NONE);
    // The count depends on the order in which the members have started.
    reader.follow_with("status", &terminal, Leeway::any(&["1", "reconnection"]));
    follow_restart(reader, "restart", &mut nodes[0]);
}

pub(super) fn restart(reader: &mut Reader) {
    let fleet = fleet("rlnode", &THREE, PER_KEY);
    let mut nodes = fleet.start();
    follow_restart(reader, "restart", &mut nodes[0]);

    // This file has its rate in line 9, as the page's has.
    let mut node = Node::start(&Config::new(PER_KEY));
    Terminal::at(&node).prepare("sed -i 's|100/min|100/dya|' cluster.toml");
    follow_restart(reader, "failed-restart", &mut node);
}

/// The test kit runs this command, because it must learn of the new process to end it later.
#[track_caller]
fn follow_restart(reader: &mut Reader, marker: &str, node: &mut Node) {
    let folder = node.fixture().folder().display().to_string();
    reader.expect(marker, "rlnode restart\n", Leeway::any(&["5447"]), |_| {
        let ended = node.try_restart();
        (ended.stdout + &ended.stderr).replace(&folder, ".")
    });
}

pub(super) fn troubleshooting(reader: &mut Reader) {
    let fleet = fleet("rlnode", &THREE, &format!("{PER_KEY}{LOGIN}"));
    let mut nodes = vec![fleet.spawn("edge-1").await_ready()];
    let terminal = Terminal::at(&nodes[0]);
    reader.follow("alone", &terminal);

    nodes.extend([fleet.spawn("edge-2"), fleet.spawn("edge-3")].map(Node::await_ready));
    await_connected(&nodes);
    send(&nodes[0], &check("POST /login", "alice"), 5, 2);
    reader.follow("unexpected", &terminal);
    // The bucket must not fill up while the demand ebbs away.
    send(&nodes[0], &check("/", "alice"), 40, 0);
    reader.follow_with("decision", &terminal, Leeway::any(&["94", "32", "3"]));
    reader.follow("past-denial", &terminal);

    crash_last(&mut nodes);
    reader.follow("fleet", &terminal);

    // The third node returns with the certificates of another authority.
    terminal.prepare("rlnode cert init --force && rlnode cert issue --force --node edge-3");
    let stranger = fleet.spawn("edge-3");
    let at_stranger = Terminal::beside(stranger.fixture());
    reader.follow_with("starting", &at_stranger, Leeway::any(&["8"]));
    reader.follow_with("refused-peers", &terminal, Leeway::any(&["4"]));
    reader.follow("slow-clients", &terminal);

    let elsewhere = Terminal::without_node()
        .alias("127.0.0.1:7400", nodes[0].udp())
        .alias("127.0.0.1:7480", format!("127.0.0.1:{}", free_port()));
    let same_port = Config::new(PER_KEY).listen(&format!("udp = \"{}\"", nodes[0].udp()));
    elsewhere.write("cluster.toml", &same_port.text());
    reader.follow_with("no-start", &elsewhere, Leeway::any(&["5023"]));
    reader.follow("no-answer", &elsewhere);
}
