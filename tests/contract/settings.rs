//! Configuration files: what was accepted is accepted, and means what it meant.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

use serde::Deserialize;
use serde_json::{Value, json};
use testkit::network::{Network, command_on};
use testkit::process::rlnode_path;
use testkit::{Ended, run_in};

use crate::cluster::SECRET;
use crate::node::{folder_with, spawn_by, start, write_file, write_private};
use crate::pattern;
use crate::promise::{Promises, data, folder, text};

/// The node that reads the files.
const NAME: &str = "a";

/// What a command that must succeed said that is wrong; empty if it succeeded.
fn faults_of(ended: &Ended) -> Vec<String> {
    let is_right = ended.code == Some(0);
    if is_right { Vec::new() } else { vec![format!("exit {:?}: {}", ended.code, ended.stderr)] }
}

fn validate(folder: &Path, file: &Path) -> Vec<String> {
    let file = file.to_str().expect("text");
    faults_of(&run_in(folder, &["validate", file, "--node", NAME]))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Accepted {
    loss: String,
    above: Vec<String>,
    within: Vec<String>,
}

#[test]
fn every_file_that_was_accepted_is_accepted() {
    let place = tempfile::tempdir().expect("a folder");
    let Accepted { loss, above, within } = data("settings/accepted.toml");
    let mut promises = Promises::new(&loss);
    for file in fs::read_dir(folder().join("settings/files")).expect("files") {
        let path = file.expect("a file").path();
        promises.check(&path.display().to_string(), &validate(place.path(), &path));
    }
    let above = above.iter().map(|it| format!("{it}\n[[limit]]\nname = \"l\"\nrate = \"1/s\"\n"));
    let within = within.iter().map(|it| format!("[[limit]]\nname = \"l\"\n{it}\n"));
    let path = place.path().join("cluster.toml");
    for file in above.chain(within) {
        fs::write(&path, &file).expect("a file in our own folder");
        promises.check(&file, &validate(place.path(), &path));
    }
    promises.assert_kept();
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Values {
    loss: String,
    limits: Vec<Spelling>,
    sizes: Vec<Vec<String>>,
}

/// How a limit is written, and what it means.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Spelling {
    lines: String,
    limit: Value,
    full_after_ms: Value,
}

#[test]
fn every_spelling_of_a_value_means_what_it_meant() {
    let Values { loss, limits, sizes } = data("settings/values.toml");
    let mut promises = Promises::new(&loss);
    let named = |(index, spelling): (usize, &Spelling)| {
        format!("[[limit]]\nname = \"{index}\"\n{}\n", spelling.lines)
    };
    let tables: String = limits.iter().enumerate().map(named).collect();
    let node = start(&format!("{{listen}}\n{tables}"));
    let question = b"{\"key\":\"alice\",\"details\":true}";
    let answer = node.connection().request("POST", "/v1/check", &[], question).json();
    for (index, Spelling { lines, limit, full_after_ms }) in limits.iter().enumerate() {
        let expected = json!({ "limit": limit, "reset_after_ms": full_after_ms });
        promises.check(lines, &pattern::faults(&expected, &answer["details"][index]));
    }

    let entries_max = |size: &String| {
        let memory =
            format!("[memory]\nmax = \"{size}\"\n[[limit]]\nname = \"l\"\nrate = \"1/s\"\n");
        start(&format!("{{listen}}\n{memory}")).status()["entries_max"].as_u64()
    };
    let mut before = None;
    for same in sizes {
        let held: Vec<_> = same.iter().map(entries_max).collect();
        let is_right = held[0] > before && held.iter().all(|it| *it == held[0]);
        let fault = || format!("they hold {held:?} entries, and the size before {before:?}");
        promises.check(&format!("{same:?} are one size"), (!is_right).then(fault).as_slice());
        before = held[0];
    }
    promises.assert_kept();
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Defaults {
    loss: String,
    left_out: String,
    written: String,
}

/// The default ports are free in a network namespace, whatever else runs on the machine.
#[test]
fn what_a_file_leaves_out_has_the_default_that_it_had() {
    assert_defaults("settings/defaults.toml");
}

#[test]
fn the_settings_of_0_2_0_have_the_defaults_that_they_had() {
    assert_defaults("settings/defaults-0.2.0.toml");
}

#[test]
fn the_settings_of_0_3_0_have_the_defaults_that_they_had() {
    assert_defaults("settings/defaults-0.3.0.toml");
}

#[test]
fn the_settings_of_0_4_0_have_the_defaults_that_they_had() {
    assert_defaults("settings/defaults-0.4.0.toml");
    assert_defaults("settings/defaults-0.4.0-limits.toml");
}

#[test]
fn the_settings_of_0_5_0_have_the_defaults_that_they_had() {
    assert_defaults("settings/defaults-0.5.0.toml");
    assert_defaults("settings/defaults-0.5.0-addresses.toml");
}

#[test]
fn the_settings_of_0_6_0_have_the_defaults_that_they_had() {
    assert_defaults("settings/defaults-0.6.0.toml");
}

#[test]
fn the_settings_of_0_7_0_have_the_defaults_that_they_had() {
    assert_defaults("settings/defaults-0.7.0.toml");
}

#[track_caller]
fn assert_defaults(file: &str) {
    /// The name of the default socket, by which the node is found.
    const SOCKET: &str = "rlnode";
    let Some(network) = Network::open(1) else { return };
    let Defaults { loss, left_out, written } = data(file);
    let mut promises = Promises::new(&loss);
    let folder = folder_with(&left_out);
    write_private(&folder.path().join("secret.pem"), SECRET);
    for arguments in [&["cert", "init"][..], &["cert", "issue", "--node", SOCKET]] {
        assert_eq!(run_in(folder.path(), arguments).code, Some(0), "{arguments:?}");
    }
    let mut command = command_on(network.host_process(0), rlnode_path());
    command.env("RUNTIME_DIRECTORY", folder.path());
    let node = spawn_by(command, Stdio::null(), &folder, SOCKET).await_ready();
    let found = json!({ "udp": node.address("udp"), "http": node.address("http") });
    let expected = json!({ "udp": "127.0.0.1:7400", "http": "127.0.0.1:7480" });
    promises.check("the default addresses", &pattern::faults(&expected, &found));
    for extension in ["sock", "seq", "http"] {
        let socket = fs::metadata(node.path(extension)).expect("the node listens there");
        let mode = socket.permissions().mode() & 0o777;
        let fault = (mode != 0o666).then(|| format!("its mode is {mode:o}"));
        promises.check(&format!("`.{extension}` admits the users of the ports"), fault.as_slice());
    }

    write_file(folder.path(), &written);
    let answer = node.connection().request("POST", "/v1/reload", &[], b"").json();
    let unchanged = json!({
        "kept": 3, "changed": 0, "added": 0, "removed": 0, "also_changed": [], "needs_restart": [],
    });
    promises.check("every default", &pattern::faults(&unchanged, &answer));
    promises.assert_kept();
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Meanings {
    loss: String,
    explained: Vec<Explained>,
    decided: Vec<Decided>,
}

/// What `rlnode explain` says of limits of a file, in any words.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Explained {
    file: String,
    limits: std::collections::BTreeMap<String, Vec<String>>,
}

/// Which limit of a file decides requests.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Decided {
    file: String,
    asks: Vec<serde_json::Map<String, Value>>,
}

#[test]
fn every_limit_is_explained_and_matches_as_it_did() {
    let place = tempfile::tempdir().expect("a folder");
    let Meanings { loss, explained, decided } = data("settings/meanings.toml");
    let mut promises = Promises::new(&loss);
    for Explained { file, limits } in explained {
        let path = folder().join("settings/files").join(&file).display().to_string();
        for (limit, facts) in limits {
            let arguments = ["explain", &limit, "--config", &path, "--node", NAME];
            let ended = run_in(place.path(), &arguments);
            let missing = facts.iter().filter(|fact| !ended.stdout.contains(fact.as_str()));
            let missing =
                missing.map(|fact| format!("it does not say `{fact}`:\n{}", ended.stdout));
            let faults: Vec<_> = faults_of(&ended).into_iter().chain(missing).collect();
            promises.check(&format!("`rlnode explain {limit}` of {file}"), &faults);
        }
    }
    for Decided { file, asks } in decided {
        let node = start(&format!("{{listen}}\n{}", text(&format!("settings/files/{file}"))));
        for mut ask in asks {
            let expected = json!({ "limit": ask.remove("limit") });
            ask.entry("key").or_insert("alice".into());
            let body = Value::from(ask).to_string();
            let answer =
                node.connection().request("POST", "/v1/check", &[], body.as_bytes()).json();
            promises.check(&format!("{file}: {body}"), &pattern::faults(&expected, &answer));
        }
    }
    promises.assert_kept();
}

/// What `rlnode compare` says that a file does with the calls of `settings/calls.jsonl`.
fn replay(place: &Path, config: &Path) -> Result<Value, Vec<String>> {
    let calls = folder().join("settings/calls.jsonl").display().to_string();
    let config = config.to_str().expect("text");
    let file = ["compare", "--config", config, "--node", NAME];
    let ended = run_in(place, &[&file[..], &["--trace", &calls, "--format", "json"]].concat());
    let faults = faults_of(&ended);
    if faults.is_empty() {
        serde_json::from_str(&ended.stdout).map_err(|error| vec![format!("{error}: {ended:?}")])
    } else {
        Err(faults)
    }
}

#[test]
fn files_do_with_the_same_calls_what_they_did() {
    let place = tempfile::tempdir().expect("a folder");
    let mut promises = Promises::new("operators whose file lets through more or less than it did");
    let decided: serde_json::Map<String, Value> =
        serde_json::from_str(&text("settings/calls.json")).expect("JSON");
    for (file, expected) in decided {
        let path = folder().join("settings/files").join(&file);
        let found = replay(place.path(), &path);
        let faults = found.map_or_else(|faults| faults, |found| pattern::faults(&expected, &found));
        promises.check(&file, &faults);
    }

    let path = place.path().join("cluster.toml");
    for example in text("settings/examples.txt").split("\n## ").skip(1) {
        let (title, file) = example.split_once('\n').expect("a title and a file");
        fs::write(&path, file).expect("a file in our own folder");
        let faults = match replay(place.path(), &path) {
            Err(faults) => faults,
            Ok(found) => {
                let told = format!(": {} pass, {} denied", found["allowed"], found["denied"]);
                let is_right = title.ends_with(&told);
                if is_right { Vec::new() } else { vec![format!("now it is{told}")] }
            }
        };
        promises.check(title, &faults);
    }
    promises.assert_kept();
}
