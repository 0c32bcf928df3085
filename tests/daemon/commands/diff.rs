//! `rlnode diff` previews a reload, and its advice keeps the usage.

use std::fs;

use serde_json::{Value, json};
use testkit::fleet::{left, spend};
use testkit::time::PATIENCE;
use testkit::{Config, Ended, Fixture, Node, run_in};

const LIMITS: &str = "[[limit]]\nname = 'plan'\nrate = '1/h'\nburst = 10\n\
                      [[limit.override]]\nkeys = ['alice', 'bob']\nrate = '1/day'\nburst = 50\n";

fn rlnode(node: &Node, line: &str) -> Ended {
    let line = line.replace("ADDR", &format!("--addr {}", node.http_path().display()));
    run_in(node.fixture().folder(), &Vec::from_iter(line.split(' ')))
}

/// Writes an edited copy of the node's file to `next/new.toml`.
fn draft(node: &Node, from: &str, to: &str) {
    let text = fs::read_to_string(node.fixture().config_path()).expect("the node has a file");
    write_beside_draft(node, "new.toml", &text.replace(from, to));
}

fn write_beside_draft(node: &Node, name: &str, text: &str) {
    let folder = node.fixture().folder().join("next");
    fs::create_dir_all(&folder).expect("the folder is writable");
    fs::write(folder.join(name), text).expect("the folder is writable");
}

fn apply_draft(node: &Node) -> Ended {
    fs::rename(node.fixture().folder().join("next/new.toml"), node.fixture().config_path())
        .expect("there is a draft");
    rlnode(node, "reload ADDR")
}

#[track_caller]
fn assert_says(ended: &Ended, code: i32, words: &str) {
    let has_words = ended.stdout.contains(words) || ended.stderr.contains(words);
    assert!(ended.code == Some(code) && has_words, "`{words}`: {ended:?}");
}

#[test]
fn the_preview_and_the_log_name_the_same_loss_without_its_keys() {
    let node = Node::start(&Config::new(LIMITS));
    assert_eq!(spend(&node, "alice", 3), 3);
    draft(&node, "'bob'", "'bob', 'carol'");
    let preview = rlnode(&node, "diff next/new.toml --json ADDR");
    assert_says(&preview, 1, "2 listed keys of `plan/~1`");
    assert_eq!(rlnode(&node, "diff cluster.toml next/new.toml --json").stdout, preview.stdout);
    assert_says(&rlnode(&node, "diff next/new.toml --show-keys ADDR"), 1, "keys: carol\n");
    assert_eq!(left(&node, "alice"), 47);

    assert_says(&apply_draft(&node), 0, "reloaded");
    assert_eq!(left(&node, "alice"), 50);
    for loss in
        serde_json::from_str::<Value>(&preview.stdout).unwrap()["losses"].as_array().unwrap()
    {
        assert!(node.log().wait_for(loss["text"].as_str().unwrap(), PATIENCE), "{loss}");
    }
    let shown = preview.stdout + &node.log().text();
    assert!(!shown.contains("bob") && !shown.contains("carol"), "{shown}");
}

#[test]
fn following_the_advice_names_an_override_and_keeps_its_stored_usage() {
    let node = Node::start(&Config::new(&format!("[storage]\ndir = 'usage'\n{LIMITS}")));
    assert_eq!(spend(&node, "alice", 3), 3);
    assert_says(&rlnode(&node, "validate"), 0, "an override of `plan` without a `name`");
    draft(&node, "keys", "name = 'large'\nkeys");
    let advice = "original_name = \"key=alice,bob\"";
    assert_says(&rlnode(&node, "diff next/new.toml --show-keys ADDR"), 1, advice);
    draft(&node, "keys", &format!("name = 'large'\n{advice}\nkeys"));
    assert_says(&rlnode(&node, "diff next/new.toml ADDR"), 0, "all usage stays");

    let fixture = node.fixture().clone();
    node.stop();
    fs::rename(fixture.folder().join("next/new.toml"), fixture.config_path()).unwrap();
    let node = fixture.start();
    assert_eq!(left(&node, "alice"), 47);
    assert!(!rlnode(&node, "validate").stderr.contains("an override"));
    assert!(!node.status().to_string().contains("alice"));
}

#[test]
fn the_node_compares_with_what_it_runs_and_not_with_its_disk() {
    let node = Node::start(&Config::new(LIMITS));
    draft(&node, "[[limit]]", "[memory]\nmax = '64MiB'\n[[limit]]");
    assert_says(&apply_draft(&node), 0, "memory.max");
    draft(&node, "burst = 10", "burst = 5\ncustomers = 'c.csv'");
    write_beside_draft(&node, "c.csv", "key,rate\ndave,1/day\n");
    fs::write(node.fixture().config_path(), "half written").unwrap();
    let preview = rlnode(&node, "diff next/new.toml ADDR");
    for words in ["`plan` tightens", "1 customer: no row", "needs a restart: memory.max\n"] {
        assert_says(&preview, 0, words);
    }
    assert_says(&preview, 0, "a stop and start may lose it");
    assert_says(&rlnode(&node, "diff cluster.toml ADDR"), 2, "this is not toml");

    let body = json!({ "toml": LIMITS.replace("burst = 10", "customers = 'next/c.csv'") });
    let answer = node.connection().request("POST", "/v1/diff", &[], body.to_string().as_bytes());
    assert!(answer.json()["detail"].as_str().unwrap().contains("was not sent"));
}

#[test]
fn keys_and_warnings_are_bounded_and_credentials_never_show() {
    let keys: Vec<_> = (0..101).map(|n| format!("caller-{n}")).collect();
    let overrides =
        (0..21).map(|n| format!("[[limit.override]]\nendpoint = '/{n}'\nrate = '1/h'\n"));
    let limits = LIMITS.replace("['alice', 'bob']", &format!("{keys:?}\nname = 'large'"));
    let node = Node::start(&Config::new(&(limits + &overrides.collect::<String>())));
    draft(&node, "burst = 10", "unit = 'tokens'");
    assert_says(&rlnode(&node, "diff next/new.toml --show-keys ADDR"), 1, "caller-99, ...\n");
    draft(
        &node,
        "[[limit]]",
        "[request]\nkey = 'cookie:id'\n[[limit]]\nmissing = 'deny'\nunit = 'tokens'",
    );
    let preview = rlnode(&node, "diff next/new.toml --show-keys ADDR");
    assert_says(&preview, 1, "101 listed keys");
    assert!(!preview.stdout.contains("caller-"), "{preview:?}");
    assert_says(&apply_draft(&node), 0, "reloaded");
    assert!(node.log().wait_for("further cases of usage that stops counting: 3", PATIENCE));
}

#[test]
fn another_cluster_secret_loses_all_usage_and_another_certificate_loses_none() {
    let address = testkit::address::on_loopback(1)[0];
    let fixture = Fixture::new(&Config::new(&format!(
        "{LIMITS}[cluster]\nname = 'c'\nlisten = '{address}'\npeers = '{address}'\n\
         tls = {{ ca = 'ours/ca.pem', cert = 'ours/fleet.pem', key = 'ours/fleet.key' }}\n"
    )));
    for dir in ["ours", "other"] {
        run_in(fixture.folder(), &["cert", "init", "--dir", dir]);
        run_in(fixture.folder(), &["cert", "issue", "--dir", dir, "--node", "*"]);
    }
    run_in(fixture.folder(), &["cert", "issue", "--dir", "ours", "--node", "second"]);
    let node = fixture.start();
    let text = fs::read_to_string(node.fixture().config_path()).unwrap();
    for (from, to, code, words) in [
        ("ours", "other", 1, "all callers of `plan`: the cluster secret differs"),
        ("fleet", "second", 0, "all usage stays"),
        ("ours", "missing", 0, "all usage stays"),
    ] {
        fs::write(node.fixture().folder().join("new.toml"), text.replace(from, to)).unwrap();
        assert_says(&rlnode(&node, "diff new.toml ADDR"), code, words);
        let of_files = rlnode(&node, "diff cluster.toml new.toml");
        assert_says(&of_files, code, words);
        assert_eq!(of_files.stderr.contains("could not be read"), to == "missing", "{of_files:?}");
    }
}
