//! An edit that is undone costs no usage, no block and no key override.

use std::fs;

use limiter::Op;
use testkit::fleet::{await_connected, await_left, left, spend};
use testkit::time::PATIENCE;
use testkit::{Config, Fixture, Fleet, Listener, Node, check, process, run, wait_until};

use super::storage::{STORAGE, await_saved, files, operate};

const RIGHT: &str = "[[limit]]\nname = 'api'\nrate = '1000/365d'\nlockout = '1h'\n";
/// Each takes the buckets or the blocks from the limit.
const EDITS: [&str; 9] = [
    "[[limit]]\nname = 'other'\nendpoint = '/other'\nrate = '1/s'\n",
    "[[limit]]\nname = 'renamed'\nrate = '1000/365d'\nlockout = '1h'\n",
    "[[limit]]\nname = 'api'\nunlimited = true\n",
    "[[limit]]\nname = 'api'\ndeny = true\n",
    "[[limit]]\nname = 'api'\nalgorithm = 'fixed-window'\nlimit = '1000/365d'\nlockout = '1h'\n",
    "[[limit]]\nname = 'api'\nrate = '1000/365d'\nper_node = true\n",
    "[[limit]]\nname = 'api'\nrate = '1000/365d'\nlockout = '1h'\nkey = '{endpoint}:{key}'\n",
    "[[limit]]\nname = 'api'\nrate = '1000/365d'\nlockout = '1h'\nshadow = true\n",
    "[[limit]]\nname = 'api'\nrate = '1000/365d'\n",
];

fn debit(node: &Node, key: &str, units: u64) {
    node.client(Listener::Stream).decide(&check("GET /", key).with_op(Op::Debit).with_cost(units));
}

/// Gives `ann` usage, `bob` an override with usage, and `eve` a block but a full bucket.
fn fill(node: &Node) {
    debit(node, "ann", 900);
    operate(node, &["override", "bob", "--limit", "api", "--rate", "50/365d"]);
    debit(node, "bob", 20);
    debit(node, "eve", 1_000);
    wait_until("a block", PATIENCE, || {
        spend(node, "eve", 1) == 0 && node.metrics().sum("rlnode_lockouts_total", &[]) > 0
    });
    operate(node, &["grant", "eve", "--units", "1000"]);
}

#[track_caller]
fn await_filled(node: &Node, ann_left: u64) {
    // A member that regains a limit waits two seconds before it sends its peers what they lack.
    wait_until("the usage of `ann`", PATIENCE, || left(node, "ann") == ann_left);
    await_left(node, "bob", 30);
    assert_eq!(spend(node, "eve", 1), 0);
}

fn reload(node: &Node) {
    let ended = run(&["reload", "--addr", &node.http_path().to_string_lossy()]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

fn write(fixture: &Fixture, limits: &str) {
    let text = Config::new(&format!("{STORAGE}{limits}")).text();
    fs::write(fixture.config_path(), text).expect("file I/O");
}

#[test]
fn a_node_keeps_all_through_each_edit_and_through_starts_with_it() {
    let fixture = Fixture::new(&Config::new(&format!("{STORAGE}{RIGHT}")));
    let mut node = fixture.start();
    fill(&node);
    for edit in EDITS {
        write(&fixture, edit);
        reload(&node);
        assert!(node.metrics().sum("rlnode_retired_buckets", &[]) > 0, "{edit}");
        write(&fixture, RIGHT);
        reload(&node);
        await_filled(&node, 100);

        node.stop();
        write(&fixture, edit);
        node = fixture.start();
        // A reload compacts the journal.
        let folder = fixture.folder().join("usage-n1");
        let journal =
            || files(&folder).into_iter().find(|it| it.to_string_lossy().contains("/counts-"));
        let oldest = journal();
        reload(&node);
        wait_until("the compaction", PATIENCE, || journal() != oldest);
        node.crash();
        write(&fixture, RIGHT);
        node = fixture.start();
        await_filled(&node, 100);
    }
}

#[test]
fn a_handover_passes_retired_usage_on_and_no_list_shows_it() {
    let fixture = Fixture::new(&Config::new(RIGHT));
    let mut node = fixture.start();
    fill(&node);
    fs::write(fixture.config_path(), Config::new(EDITS[2]).text()).expect("file I/O");
    reload(&node);
    assert!(node.log().wait_for("usage stops counting for all callers of `api`", PATIENCE));
    node.restart();
    assert_eq!(node.metrics().sum("rlnode_entries", &[]), 0);
    assert!(!operate(&node, &["overrides"]).contains("bob"));
    fs::write(fixture.config_path(), Config::new(RIGHT).text()).expect("file I/O");
    reload(&node);
    await_filled(&node, 100);
    assert!(operate(&node, &["overrides"]).contains("bob"));
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn members_keep_all_while_each_edit_comes_and_goes_host_by_host() {
    let names = ["a", "b", "c"];
    let fleet = Fleet::new(&names, &format!("{STORAGE}{RIGHT}"));
    let text = fs::read_to_string(fleet.fixture("a").config_path()).expect("file I/O");
    let write = |name: &str, limits: &str| {
        let file = fleet.folder().join(format!("{name}.toml"));
        fs::write(file, text.replace(RIGHT, limits)).expect("file I/O");
    };
    let start = |limits: &str| {
        let spawned = names.map(|name| {
            write(name, limits);
            let words = ["--config", &format!("{name}.toml"), "--node", name];
            Node::spawn_unready(fleet.fixture(name), process::rlnode_in(fleet.folder(), &words))
        });
        let nodes = spawned.map(Node::await_ready);
        await_connected(&nodes);
        nodes
    };
    let edit = |node: &Node, limits: &str| {
        write(node.fixture().node(), limits);
        reload(node);
    };
    let nodes = start(RIGHT);
    fill(&nodes[0]);
    let mut ann_left = 100;
    for limits in EDITS {
        nodes.iter().for_each(|node| await_filled(node, ann_left));
        edit(&nodes[0], limits);
        debit(&nodes[1], "ann", 5);
        ann_left -= 5;
        await_left(&nodes[2], "ann", ann_left);
        nodes[1..].iter().for_each(|node| edit(node, limits));
        nodes.iter().for_each(|node| edit(node, RIGHT));
    }
    nodes.iter().for_each(|node| await_filled(node, ann_left));

    nodes.iter().for_each(await_saved);
    nodes.into_iter().for_each(Node::stop);
    let nodes = start(EDITS[0]);
    nodes.iter().for_each(|node| edit(node, RIGHT));
    nodes.iter().for_each(|node| await_filled(node, ann_left));
    assert_eq!(left(&nodes[0], "cy"), 1_000);
}
