//! What the live page says of a key's rules, and which keys and values it hides, in a real browser.

use std::fs;

use testkit::fleet::{STEADY_CLUSTER, await_connected};
use testkit::tls::write_private;
use testkit::{Browser, Fleet, Listener, Node, check, run_in};

use crate::commands::operations::TOKEN;

/// The limits are per node, so that a late peer changes no count.
const LIMITS: &str = r#"
[admin]
token_file = "token"
[request]
attributes.session = "cookie:sid"
[[limit]]
name = "per-key"
absent = "session"
per_node = true
rate = "10/30d"
override = [
  { name = "search", endpoint = "/search", rate = "1/30d" },
  { name = "health", endpoint = "/health", unlimited = true },
]
[[limit]]
name = "cart"
present = "session"
per_node = true
key = "{session}"
rate = "10/30d"
override = [{ name = "search", endpoint = "/search", rate = "1/30d" }]
"#;

/// Starts two members, and opens the page of the first.
fn open(browser: &mut Browser) -> (Fleet, [Node; 2]) {
    let fleet = Fleet::with(&["a", "b"], STEADY_CLUSTER, LIMITS);
    write_private(&fleet.folder().join("token"), TOKEN);
    let nodes = ["a", "b"].map(|name| fleet.spawn(name)).map(Node::await_ready);
    await_connected(&nodes);
    browser.open(&format!("http://{}/", nodes[0].http()));
    browser.shows("#who", "Needs the token");
    (fleet, nodes)
}

fn enter_token(browser: &mut Browser) {
    browser.run(&format!("await enter('token', '{TOKEN}')"));
}

/// Gets 50 denials from a limit, and then one from its override `search`.
fn exceed(node: &Node, key: &str, session: Option<&str>) {
    let mut client = node.client(Listener::Stream);
    for endpoint in ["/"; 60].into_iter().chain(["/search", "/search", "/health"]) {
        let request = check(endpoint, key);
        match session {
            Some(_) if endpoint == "/health" => {}
            Some(it) => _ = client.decide(&request.with_attribute(b"session", it.as_bytes())),
            None => _ = client.decide(&request),
        }
    }
}

fn click_first_key(browser: &mut Browser) {
    browser.run("await evaluate(`document.querySelector('#keys button').click()`)");
}

/// The page once had one row with 51 denials, under the override that had decided last.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_key_has_a_row_for_each_rule_and_a_ban_has_its_own() {
    let Some(mut browser) = Browser::start() else { return };
    let (fleet, nodes) = open(&mut browser);
    enter_token(&mut browser);
    exceed(&nodes[1], "alice", None);
    browser.shows("#keys", r"alice\s+50\s+over the limit\s+per-key\s+50\s+alice\s+1\s+over the limit\s+per-key\/search\s+1\s*$");

    assert_eq!(run_in(fleet.folder(), &["key", "ban", "bob", "--addr", "./b.sock"]).code, Some(0));
    nodes[1].client(Listener::Stream).decide(&check("/", "bob"));
    browser.shows("#keys", r"bob\s+1\s+banned\s+\(bans and other refusals\)");

    browser.run("await evaluate(`ranking.value = 'checks'; ranking.dispatchEvent(new Event('change', { bubbles: true }))`)");
    browser.shows(
        "#keys",
        r"alice\s+60\s+per-key\s.*alice\s+2\s+per-key\/search\s.*alice\s+1\s+per-key\/health\s",
    );
}

/// A click once found only the override's denial, and asked for the key.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn a_click_on_a_mask_finds_the_denials_of_all_its_rules() {
    for (key, session, limit) in
        [("PLANTED-0123456789", None, "per-key"), ("ann", Some("PLANTED"), "cart")]
    {
        let Some(mut browser) = Browser::start() else { return };
        let (_fleet, nodes) = open(&mut browser);
        enter_token(&mut browser);
        exceed(&nodes[1], key, session);
        if session.is_none() {
            // The key itself must be searched for, or this ban's denial would leave the list incomplete.
            let address = nodes[1].http_path().display().to_string();
            run_in(nodes[1].fixture().folder(), &["key", "ban", "bob", "--addr", &address]);
            nodes[1].client(Listener::Stream).decide(&check("/", "bob"));
        }
        browser.shows("#keys", r"masked-\w{16}\s+50\s.*masked-\w{16}\s+1\s");
        click_first_key(&mut browser);
        browser.shows("#denials", &format!(r"{limit}\/search\s+1\s"));
        browser.shows("#denials", &format!(r"{limit}\s+50\s"));
        browser.shows("#search-note", "^The list is complete");
        browser.shows("body", "^(?!.*PLANTED)");
    }
}

/// The error once had `***` for its advice too, even with the admin token.
#[test]
#[ignore = "needs real clients: scripts/clients"]
fn an_error_of_a_reload_keeps_its_advice_and_shows_its_values_with_the_token() {
    let Some(mut browser) = Browser::start() else { return };
    let (fleet, _nodes) = open(&mut browser);
    let file = fleet.folder().join("cluster.toml");
    let text = fs::read_to_string(&file).expect("the file");
    fs::write(&file, text.replacen("10/30d", "100/hh", 1)).expect("the file");
    for socket in ["./a.sock", "./b.sock"] {
        assert_eq!(run_in(fleet.folder(), &["reload", "--addr", socket]).code, Some(1));
    }
    let advice = r"instead of one of ns, us, ms, s, m, h, d, w; write it like 10\/2s";
    browser.shows(
        "#attention",
        &format!(r"^(?!.*hh).*the rate \*\*\* has the unknown unit \*\*\* {advice}"),
    );
    enter_token(&mut browser);
    browser.shows(
        "#attention",
        &format!(r"^(?!.*\*\*\*).*the rate 100\/hh has the unknown unit hh {advice}"),
    );
}
