//! The command line: what operators type and scripts run, with its exit code and what it prints.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use testkit::process::{finish_within, rlnode_in};
use testkit::run_in;
use testkit::time::PATIENCE;

use crate::issued::Issued;
use crate::node::{start_beside, write_private};
use crate::pattern;
use crate::promise::{Promises, data, text};

/// A file of `commands/`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Lines {
    /// What users lose if one of the commands does something else.
    loss: String,
    /// The configuration file of a node that runs beside; none: there is no node.
    file: Option<String>,
    /// Other files in the folder in which the commands run.
    #[serde(default)]
    beside: BTreeMap<String, String>,
    /// In their order.
    commands: Vec<Line>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    promise: String,
    /// Its words, in which `{udp}`, `{tcp}`, `{http}`, `{sock}` and `{seq}` stand for addresses of the node.
    line: Vec<String>,
    #[serde(default)]
    environment: BTreeMap<String, String>,
    exit: i32,
    /// Names and numbers on standard output, whatever stands around them.
    #[serde(default)]
    says: Vec<String>,
    /// Standard output as a pattern of JSON.
    json: Option<String>,
    /// Files that are there afterwards.
    #[serde(default)]
    makes: Vec<String>,
}

#[track_caller]
fn assert_run(file: &str) {
    let Lines { loss, file, beside, commands } = data(file);
    let mut promises = Promises::new(&loss);
    let node = file.map(|file| start_beside(&file, &beside));
    let own = tempfile::tempdir().expect("a folder");
    let folder = node.as_ref().map_or(own.path(), |node| node.fixture().folder());
    for (name, text) in &beside {
        write_private(&folder.join(name), text);
    }
    let fill_in = |text: &String| match &node {
        Some(node) if text.contains("{tcp}") => text.replace("{tcp}", &node.tcp().to_string()),
        Some(node) => node.fill_in(text),
        None => text.clone(),
    };
    let mut issued = Issued::default();
    for line in commands {
        let words: Vec<_> = line.line.iter().map(|word| issued.fill_in(&fill_in(word))).collect();
        let mut command = rlnode_in(folder, &words.iter().map(String::as_str).collect::<Vec<_>>());
        command.envs(line.environment.iter().map(|(name, value)| (name, fill_in(value))));
        // `compare` computes for seconds, and gets a small part of a busy machine.
        let ended = finish_within(command, 10 * PATIENCE);
        issued.note_text(&ended.stdout);
        let mut faults = Vec::new();
        if ended.code != Some(line.exit) {
            faults.push(format!("exit {:?}, not {}: {}", ended.code, line.exit, ended.stderr));
        }
        let unsaid = line.says.iter().filter(|fact| !ended.stdout.contains(fact.as_str()));
        faults.extend(unsaid.map(|fact| format!("it does not say `{fact}`: {}", ended.stdout)));
        if let Some(expected) = &line.json {
            faults.extend(pattern::faults_of_text(expected, &ended.stdout));
        }
        let absent = line.makes.iter().filter(|file| !folder.join(file).exists());
        faults.extend(absent.map(|file| format!("it does not make `{file}`")));
        promises.check(&format!("{} (`rlnode {}`)", line.promise, words.join(" ")), &faults);
    }
    promises.assert_kept();
}

#[test]
fn questions_to_a_node_are_put_as_they_were() {
    assert_run("commands/questions.toml");
}

#[test]
fn operators_act_as_they_did() {
    assert_run("commands/operators.toml");
}

#[test]
fn customers_are_read_and_listed_as_they_were() {
    assert_run("commands/customers.toml");
}

#[test]
fn lists_for_billing() {
    assert_run("commands/previous.toml");
}

#[test]
fn files_are_read_and_made_as_they_were() {
    assert_run("commands/files.toml");
}

#[test]
fn reservations_are_made_and_settled_as_they_were() {
    assert_run("commands/reservations.toml");
}

#[test]
fn first_files_certificates_and_traces_are_as_they_were() {
    assert_run("commands/setup.toml");
}

#[test]
fn saved_load_tests_are_judged_as_they_were() {
    assert_run("commands/bench.toml");
}

#[test]
fn the_commands_that_watch_a_fleet_work() {
    assert_run("commands/fleet.toml");
}

#[test]
fn a_protected_node_is_asked_as_it_was() {
    assert_run("commands/access.toml");
}

#[test]
fn billing_days_are_read_as_they_were() {
    assert_run("commands/billing.toml");
}

#[test]
fn logs_are_replayed_with_their_values() {
    assert_run("commands/replay.toml");
}

#[test]
fn limits_are_fitted_as_they_were() {
    assert_run("commands/fitting.toml");
}

#[test]
fn lists_are_read_and_shown_as_they_were() {
    assert_run("commands/lists.toml");
}

#[test]
fn addresses_and_blocks_are_reached_as_they_were() {
    assert_run("commands/addresses.toml");
}

/// Every option stands in the help of its command, every command in the manual and the completions.
#[test]
fn help_manual_and_completions_have_all_that_they_had() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut promises =
        Promises::new("people who look for a command or an option, and their shells");
    let printed = |arguments: &[&str]| run_in(folder.path(), arguments).stdout;
    let manual = printed(&["man"]).replace("\\-", "-");
    let scripts: Vec<_> = ["bash", "elvish", "fish", "powershell", "zsh"]
        .iter()
        .map(|shell| (*shell, printed(&["completions", shell])))
        .collect();
    for line in text("commands/options.txt").lines() {
        let words: Vec<_> = line.split(' ').skip(1).collect();
        let (command, options) = words.split_at(words.partition_point(|it| !it.starts_with('-')));
        let help = printed(&[command, &["--help"]].concat());
        let shown: BTreeSet<_> = help.split([' ', ',', '\n']).collect();
        let unknown = options.iter().filter(|option| !shown.contains(*option));
        let mut faults: Vec<_> = unknown.map(|it| format!("`{it}` is not in its help")).collect();
        if !manual.contains(["rlnode", &command.join("-")].join("-").trim_end_matches('-')) {
            faults.push("it has no page in the manual".to_owned());
        }
        let is_known = |script: &str| command.iter().all(|word| script.contains(word));
        let without = scripts.iter().filter(|(_, script)| !is_known(script));
        faults.extend(without.map(|(shell, _)| format!("the completions of {shell} lack it")));
        promises.check(&format!("rlnode {}", command.join(" ")), &faults);
    }
    promises.assert_kept();
}
