//! Opens the live page of a troubled fleet in a real browser.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use serde_json::json;
use testkit::fleet::{STEADY_CLUSTER, await_all_reachable, await_connected};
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
    command
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/daemon/integrations/page.mjs"))
        .arg(chromium);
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
    [[limit]]\nname = 'other'\nendpoint = '/other'\nrate = '1/30d'\n\
    [[limit]]\nname = 'routes'\nendpoint = '/routes'\nkey = '{key}:{endpoint}'\nrate = '1/30d'\n\
    [[limit]]\nname = 'cart'\nendpoint = '/cart'\nkey = '{session}'\npresent = 'session'\nrate = '1/30d'\n";

/// Starts the members `names`, and opens the page of the first with its keys. That keeps its port.
fn watched(browser: &mut Browser, names: &[&str]) -> (Fleet, Vec<Node>) {
    let fleet = Fleet::with(names, STEADY_CLUSTER, LIMITS);
    write_token(&fleet);
    let file = fleet.folder().join("cluster.toml");
    let text = fs::read_to_string(&file).expect("the file");
    let mut nodes: Vec<_> = names[1..].iter().map(|name| fleet.spawn(name)).collect();
    let own =
        text.replace("http = \"127.0.0.1:0\"", &format!("http = \"127.0.0.1:{}\"", free_port()));
    fs::write(fleet.folder().join("a.toml"), own).expect("a file");
    nodes.insert(0, spawn_a(&fleet));
    let nodes: Vec<_> = nodes.into_iter().map(Node::await_ready).collect();
    await_connected(&nodes);
    open_with_keys(browser, &nodes[0]);
    browser.shows("#who", r"^Nobody in the last \d+ s$");
    (fleet, nodes)
}

fn write_token(fleet: &Fleet) {
    let token = fleet.folder().join("token");
    fs::write(&token, TOKEN).expect("a file");
    fs::set_permissions(token, PermissionsExt::from_mode(0o600)).expect("a mode");
}

fn open_with_keys(browser: &mut Browser, node: &Node) {
    browser.open(&format!("http://{}/", node.http()));
    browser.shows("#who", "Needs the token");
    browser.run(&format!("await enter('token', '{TOKEN}')"));
    browser.shows("#history", "Key or address");
}

/// Waits until the command `words` prints `part` at the node `a`. A peer may reply too late once.
#[track_caller]
fn await_output(fleet: &Fleet, words: &[&str], part: &str) {
    let words = [words, &["--addr", "./a.sock"]].concat();
    wait_until(part, PATIENCE, || run_in(fleet.folder(), &words).stdout.contains(part));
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
        r"No denials were found\. The list is incomplete\..*Gap on c until [^\n]* UTC: it has left",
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
    browser.shows("#stale", "does not answer.*another node: b");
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
    browser.shows("#keys", r"tab\\u\{9\}bed.*masked-.*acme:\/routes.*masked-");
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

const UNSTORED: &str = "[admin]\ntoken_file = 'token'\n[[limit]]\nname = 'plain'\nrate = '1/30d'\n";

/// The lists were once called complete as soon as the others had stopped waiting for the host.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_listed_host_that_never_had_a_link_makes_every_list_incomplete() {
    let Some(mut browser) = Browser::start() else { return };
    let lines = format!("{STEADY_CLUSTER}\nforget_after = '3s'");
    let (fleet, relay) = Fleet::behind_relay(&["a", "b", "c"], &lines, UNSTORED, 1);
    write_token(&fleet);
    relay.isolate(2);
    let [a, _b, c] = ["a", "b", "c"].map(|name| fleet.spawn(name)).map(Node::await_ready);
    await_all_reachable(&a, 2);
    deny(&c, "/", "cy", 20);

    let host = relay.front(2);
    open_with_keys(&mut browser, &a);
    browser.shows("#strictest.warning", &format!("^None, but unknown for {host}$"));
    browser.shows("#who.warning", &format!("^Nobody, but unknown for {host}$"));
    browser.run("await enter('search-key', 'cy')");
    browser.shows("#search-note.warning", &format!(r"incomplete\..*Gap on {host}: no answer"));
    await_output(&fleet, &["top"], &format!("** without the counts of {host}\n"));
    let gap = format!("** the list is incomplete:\n  {host} does not answer");
    await_output(&fleet, &["why", "--key", "cy"], &gap);

    // No peer has seen the process that this one replaces.
    c.crash();
    relay.rejoin(2);
    let _c = fleet.spawn("c").await_ready();
    browser.shows("#who.warning", "^Nobody, but unknown for c$");
    await_output(&fleet, &["top"], "** without the counts from before these starts: c ");
}

/// A restart within 30 seconds of the fleet's start once passed for a part of that start.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn an_early_restart_without_storage_is_a_warning() {
    let Some(mut browser) = Browser::start() else { return };
    let fleet = Fleet::with(&["a", "b", "c"], STEADY_CLUSTER, UNSTORED);
    write_token(&fleet);
    let file = fleet.folder().join("cluster.toml");
    let text = fs::read_to_string(&file).expect("the file");
    fs::write(file, format!("storage = false\n{text}")).expect("the file");
    let mut nodes = fleet.start();
    open_with_keys(&mut browser, &nodes[0]);
    browser.shows("#strictest.good", r"^None in the last \d+ s$");
    deny(&nodes[2], "/", "cy", 20);
    browser.shows("#strictest", "^plain: 20$");

    let _c = fleet.spawn_after(nodes.remove(2), Node::crash).await_ready();
    browser.shows("#strictest.warning", "^None, but unknown for c$");
    browser.shows("#who.warning", "^Nobody, but unknown for c$");
    await_output(&fleet, &["top"], "** without the counts from before these starts: c ");
    await_output(&fleet, &["why", "--key", "cy"], "** the list is complete only since");
    browser.run("await enter('search-key', 'cy')");
    browser.shows(
        "#search-note.warning",
        r"complete only since ([-\d :]+ UTC)\.\nGap on c until \1: it started.*\nGap on [ab] until",
    );
}

/// The chart once shaded only the ends of an outage.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_chart_shades_a_clean_stop_from_end_to_end() {
    let Some(mut browser) = Browser::start() else { return };
    let (fleet, mut nodes) = watched(&mut browser, &["a", "b"]);
    nodes.pop().expect("b").stop();
    // Each step has a rectangle of its own, and lasts five seconds.
    let count = "document.querySelectorAll('#chart rect').length";
    browser.run(&format!(
        "for (let n = 0; n < 600 && await evaluate(`{count}`) < 3; n++) await new Promise((it) => setTimeout(it, 100));
        assert.ok(await evaluate(`{count}`) >= 3)"
    ));
    nodes.push(fleet.spawn("b").await_ready());
    browser.shows("#whole", "^Yes, 2 members$");

    // Of a host that `peers` does not list, the node learns only at its return that it was expected.
    for (lacking, shown) in [(0, r"admitted[^:]*$"), (1, "checks of 1 host")] {
        browser.run(&format!(
            "await evaluate(`Response.prototype.json = async function () {{
                const traffic = [{{ at_s: 5, admitted: 1, denied: 0, lacking: {lacking} }}];
                return {{ ...JSON.parse(await this.text()), traffic }};
            }}`)"
        ));
        browser.shows("#reading", &format!("^00:00:05 UTC.*{shown}"));
    }
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_row_keeps_the_focus_a_blank_key_is_found_and_a_paused_page_is_not_green() {
    let Some(mut browser) = Browser::start() else { return };
    browser.run("await send('Emulation.setTimezoneOverride', { timezoneId: 'Asia/Tokyo' })");
    let (_fleet, nodes) = watched(&mut browser, &["a", "b"]);
    deny(&nodes[0], "/plain", "ann", 9);
    deny(&nodes[0], "/other", "ann", 5);
    deny(&nodes[0], "/plain", " ", 2);
    browser.shows("#keys", r"ann\s+9.*ann\s+5.*\\u\{20\}\s+2");
    browser.run("await evaluate(`document.querySelectorAll('#keys button')[1].focus()`)");
    deny(&nodes[0], "/plain", "ann", 1);
    browser.shows("#keys", r"ann\s+10");
    browser.shows("#keys tr:focus-within", r"ann\s+5");

    browser.run("await evaluate(`document.querySelectorAll('#keys button')[2].click()`)");
    browser.shows("#denials", r"plain\s+2");
    let why = run_in(nodes[0].fixture().folder(), &["why", "--key", " ", "--addr", "./a.sock"]);
    browser.run(&format!(
        r"const [, time] = (await text('#denials')).match(/([-\d]+ [\d:]+) UTC/);
        assert.ok({}.includes(time), time)",
        json!(why.stdout)
    ));

    let is_green =
        "await evaluate(`getComputedStyle(whole).color !== getComputedStyle(updated).color`)";
    browser.run(&format!("assert.ok({is_green}); await evaluate('pause.click()')"));
    browser.shows("#stale", "^Paused");
    browser.run(&format!("assert.ok(!{is_green}); await evaluate('pause.click()')"));
    browser.shows("#stale[hidden] ~ main #whole", "^Yes");
}

#[test]
#[ignore = "needs real clients: scripts/clients"]
fn the_report_of_compare_shows_each_column_once_and_has_a_dark_chart() {
    let Some(mut browser) = Browser::start() else { return };
    let folder = tempfile::tempdir().expect("a folder");
    browser.run(
        "await send('Emulation.setDeviceMetricsOverride', { width: 1280, height: 800, deviceScaleFactor: 1, mobile: false });
        await send('Emulation.setEmulatedMedia', { features: [{ name: 'prefers-color-scheme', value: 'dark' }] })",
    );
    let words = ["compare", "--limit", "20000/d", "--traffic", "poisson", "--html", "c.html"];
    let ended = process::finish_within(process::rlnode_in(folder.path(), &words), 12 * PATIENCE);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    browser.open(&format!("file://{}/c.html", folder.path().display()));
    browser.shows("section.chosen", "cannot: ");
    // The data of a PNG of one pixel is a filter byte, and then the red.
    browser.run(
        "const { x, y } = await evaluate(`document.querySelector('svg').getBoundingClientRect().toJSON()`);
        const { data } = await send('Page.captureScreenshot', { clip: { x: x + 6, y: y + 50, width: 1, height: 1, scale: 1 } });
        const chunks = atob(data).split('IDAT').slice(1).map((it, at, all) => at + 1 < all.length ? it.slice(0, -8) : it);
        assert.ok((await import('node:zlib')).inflateSync(Buffer.from(chunks.join(''), 'latin1'))[1] < 64);
        const tables = await evaluate(`[...document.querySelectorAll('table')].map((table) => {
            table.closest('section').classList.add('chosen');
            const heads = [...table.rows[0].cells].map((it) => it.textContent);
            return { heads, hidden: table.parentNode.scrollWidth - table.parentNode.clientWidth };
        })`);
        for (const { heads, hidden } of tables) assert.deepEqual([heads, hidden], [[...new Set(heads)], 0])",
    );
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
