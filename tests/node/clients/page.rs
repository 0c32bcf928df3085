//! Opens the live page of a troubled fleet in a real browser.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use serde_json::json;
use testkit::fleet::{STEADY_CLUSTER, await_connected};
use testkit::time::PATIENCE;
use testkit::{Browser, Fleet, Listener, Node, check, free_port, process, run_in, wait_until};

use super::folder;
use super::proxy::installed;
use crate::cluster::fleet_views::TroubledFleet;
use crate::commands::operations::TOKEN;
use crate::commands::protected::protected_node;

/// The script leaves its screenshots in `clients/page` of the target folder.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_page_answers_by_keyboard_at_every_width_and_runs_no_key() {
    let Some((chromium, node)) = installed("chromium").zip(installed("node")) else { return };
    let troubled = TroubledFleet::start();
    let mut command = Command::new(node);
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/node/clients/page.mjs")).arg(chromium);
    command.arg(troubled.fleet.folder().join("browser"));
    command.arg(format!("http://{}/", troubled.nodes[0].http())).arg(TOKEN);
    command.arg(folder().join("page"));
    let protected = protected_node();
    command.arg(format!("http://{}/", protected.http()));
    let ended = process::finish_within(command, 12 * PATIENCE);
    assert_eq!(ended.code, Some(0), "{}{}", ended.stdout, ended.stderr);
}

const LIMITS: &str = "[admin]\ntoken_file = 'token'\n[storage]\ndir = '{node}.data'\n\
    [request]\nattributes.session = 'cookie:sid'\n\
    [[limit]]\nname = 'plain'\nendpoint = '/plain'\nrate = '1/30d'\n\
    [[limit]]\nname = 'routes'\nendpoint = '/routes'\nkey = '{key}:{endpoint}'\nrate = '1/30d'\n\
    [[limit]]\nname = 'cart'\nendpoint = '/cart'\nkey = '{session}'\npresent = 'session'\nrate = '1/30d'\n";

/// Starts the members `names`, and opens the page of the first with its keys. That keeps its port.
fn watched(browser: &mut Browser, names: &[&str]) -> (Fleet, Vec<Node>) {
    let fleet = Fleet::with(names, STEADY_CLUSTER, LIMITS);
    let token = fleet.folder().join("token");
    fs::write(&token, TOKEN).expect("a file");
    fs::set_permissions(token, PermissionsExt::from_mode(0o600)).expect("a mode");
    let file = fleet.folder().join("cluster.toml");
    let text = fs::read_to_string(&file).expect("the file");
    let mut nodes: Vec<_> = names[1..].iter().map(|name| fleet.spawn(name)).collect();
    let own =
        text.replace("http = \"127.0.0.1:0\"", &format!("http = \"127.0.0.1:{}\"", free_port()));
    fs::write(fleet.folder().join("a.toml"), own).expect("a file");
    nodes.insert(0, spawn_a(&fleet));
    let nodes: Vec<_> = nodes.into_iter().map(Node::await_ready).collect();
    await_connected(&nodes);
    browser.open(&format!("http://{}/", nodes[0].http()));
    browser.shows("#who", "Needs the token");
    browser.run(&format!("await enter('token', '{TOKEN}')"));
    browser.shows("#who", "^Nobody$");
    (fleet, nodes)
}

fn spawn_a(fleet: &Fleet) -> Node {
    let command = process::rlnode_in(fleet.folder(), &["--config", "a.toml", "--node", "a"]);
    Node::spawn_unready(fleet.fixture("a"), command)
}

fn deny(node: &Node, endpoint: &str, key: &str, count: usize) {
    let request = check(endpoint, key).with_attribute(b"session", key.as_bytes()).with_cost(2);
    let mut client = node.client(Listener::Stream);
    for frame in vec![request; count].chunks(20) {
        client.decide_all(frame);
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_page_names_a_member_that_has_left_or_restarted_wherever_it_is_missing() {
    let Some(mut browser) = Browser::start() else { return };
    let (fleet, mut nodes) = watched(&mut browser, &["a", "b", "c"]);
    deny(&nodes[0], "/plain", "ann", 3);
    deny(&nodes[2], "/plain", "ann", 4);
    deny(&nodes[2], "/plain", "cy", 1);
    browser.shows("#keys", r"ann\s+7\s+over the limit\s+plain\s+7\s");

    nodes.pop().expect("c").stop();
    browser.shows("#whole", r"^No: c left \d+ s ago$");
    browser.shows("#members", r"c\s+left \d+ s ago\s+still in peers");
    browser.shows("#attention", r"^Nothing\..*c: left \d+ s ago; start it again");
    browser.shows("#window", "Without the counts of c");
    browser.shows("#keys", r"ann\s+3\s+over the limit\s+plain\s+3 or more");
    browser.run("await enter('search-key', 'cy')");
    browser.shows(
        "#search-note",
        r"No denials were found\. The list is incomplete\..*Gap on c: the node has left",
    );
    let metrics = nodes[0].metrics();
    let gauges = ["members", "reachable", "absent_hosts", "isolated", "forgotten_total"];
    assert_eq!(gauges.map(|it| metrics.sum(&format!("rlnode_cluster_{it}"), &[])), [2, 2, 0, 0, 0]);

    nodes.push(fleet.spawn("c").await_ready());
    browser.shows("#whole", "^Yes, 3 members$");
    browser.shows("#keys-note", r"before these starts: c \d+ s ago");
    browser.shows("#keys", "3 or more");

    // The fleet scales down.
    let file = fleet.folder().join("a.toml");
    let text = fs::read_to_string(&file).expect("the file");
    let without_c = text.replacen(&format!(", \"{}\"]", fleet.at(2)), "]", 1);
    assert_ne!(without_c, text);
    fs::write(file, without_c).expect("the file");
    nodes.pop().expect("c").stop();
    browser.shows("#members", r"c\s+left \d+ s ago\s*$");
    browser.shows("#whole", "^Yes, 2 members$");
    assert_eq!(nodes[0].connection().get("/v1/fleet").json()["attention"], json!([]));
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_chart_keeps_its_past_and_a_dead_member_has_one_row_after_the_node_restarts() {
    let Some(mut browser) = Browser::start() else { return };
    let (fleet, mut nodes) = watched(&mut browser, &["a", "b", "c"]);
    deny(&nodes[0], "/plain", "ann", 500);
    // The steps last five seconds, and the checks may fall into two.
    let axis_is_high = "for (let n = 0; n < 300 && !/^0(30|40|50)/.test(await evaluate('chart.textContent')); n++) \
        await new Promise((it) => setTimeout(it, 100)); \
        assert.match(await evaluate('chart.textContent'), /^0(30|40|50)/)";
    browser.run(axis_is_high);

    nodes.pop().expect("c").crash();
    nodes.remove(0).crash();
    browser.shows("#stale", "does not answer");
    let restarted = spawn_a(&fleet).await_ready();
    browser.run("await shows('#window', /before these starts: a/)");
    browser.run(axis_is_high);
    browser.shows("#reading", "shaded: without the checks of");
    wait_until("the host of `c`", PATIENCE, || restarted.cluster()["absent"][0]["hosts"] == 1);
    browser.shows("#members", r"^(?!.*absent).*c\s+(missing|forgotten)");

    // A new page has no past of its own, and must mark the lack.
    let fleet_json = restarted.connection().get("/v1/fleet").json();
    assert_eq!(fleet_json["traffic"][0]["lacking"], 2, "{fleet_json}");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_click_finds_any_listed_key_and_a_held_part_says_so() {
    let Some(mut browser) = Browser::start() else { return };
    let (fleet, nodes) = watched(&mut browser, &["a", "b"]);
    let long = "k".repeat(300);
    let callers =
        [("/plain", "tab\tbed"), ("/plain", &long[..]), ("/routes", "acme"), ("/cart", "secret")];
    for (count, (endpoint, key)) in (1..5).rev().zip(callers) {
        deny(&nodes[1], endpoint, key, count);
    }
    browser.shows("#keys", r"tab\\u\{9\}bed.*k\.\.\..*acme:\/routes.*masked-");
    for (row, found) in [r"plain\s+4", r"plain\s+3", r"routes\s+2", r"cart\s+1"].iter().enumerate()
    {
        browser.run(&format!(
            "await evaluate(`document.querySelectorAll('#keys button')[{row}].click()`)"
        ));
        browser.shows("#denials", found);
    }
    // Other limits cannot be searched by a mask.
    browser.shows("#search-note", "incomplete");
    browser.run("await evaluate(`document.getElementById('search-key').value = ''`); await enter('search-key', 'acme ')");
    browser.shows("#denials", r"routes\s+2");

    let file = fleet.folder().join("a.toml");
    let text = fs::read_to_string(&file).expect("the file");
    fs::write(&file, "").expect("the file");
    run_in(fleet.folder(), &["reload", "--addr", "./a.sock"]);
    browser.shows("#attention", r"a file needs one at least\s+→.*--node NAME");
    browser
        .run("await evaluate(`getSelection().selectAllChildren(attention.querySelector('code'))`)");
    fs::write(&file, text).expect("the file");
    browser.shows("#attention", "is held while you select.*needs one at least");
    browser.run("await evaluate('getSelection().empty()')");
    browser.shows("#attention", r"^Nothing\.");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_report_of_compare_fits_a_phone_and_has_the_table_of_the_cluster() {
    let Some(mut browser) = Browser::start() else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let words =
        ["compare", "--nodes", "3", "--algorithms", "token-bucket,sliding-log", "--html", "c.html"];
    let ended = process::finish_within(process::rlnode_in(folder.path(), &words), 12 * PATIENCE);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    browser.run(
        "await send('Emulation.setDeviceMetricsOverride', { width: 390, height: 800, deviceScaleFactor: 1, mobile: false });
        await send('Emulation.setEmulatedMedia', { features: [{ name: 'prefers-color-scheme', value: 'dark' }] })",
    );
    browser.open(&format!("file://{}/c.html", folder.path().display()));
    browser.shows(
        "body",
        r"Within 1 min, .*on 3 randomly chosen nodes.*difference.*longest run of denials",
    );
    browser.run(
        "assert.ok(await evaluate('document.documentElement.scrollWidth <= innerWidth'));
        assert.ok(await evaluate(`document.querySelector('svg text:last-of-type').getBoundingClientRect().height >= 10`));
        assert.ok(await evaluate('parseInt(getComputedStyle(document.body).backgroundColor.slice(4)) < 128'))",
    );
}
