//! Types the commands of `README.md` in their order, on a host whose default ports are free. It
//! also checks the output that "How it works" and "Before production" show.
//!
//! The verdict of `rlnode bench` has its own tests in `commands/bench.rs`.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use markers::{block, blocks_in, span};
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;
use testkit::log::Log;
use testkit::network::command_on;
use testkit::process::{Background, finish, report, rlnode_path, skip};
use testkit::time::PATIENCE;
use testkit::{Network, run_in, wait_until};

const README: &str = include_str!("../../README.md");
const HOW_IT_WORKS: &str = include_str!("../../docs/guide/how-it-works.md");
const BEFORE_PRODUCTION: &str = include_str!("../../docs/guide/before-production.md");
const ONE_NODE: &str = include_str!("../../cluster.toml");
const THREE_NODES: &str = include_str!("../../examples/three-nodes.toml");
/// How the README's first command begins.
const INSTALL: &str = "cargo install --locked --path . && ";

#[test]
fn the_commands_print_what_the_readme_shows() {
    let Some(host) = Host::open() else { return };
    let first_node = host.start_nodes("one-node", 1);
    host.follow(README, "one-node-checks");
    // Otherwise it would answer a later command that lacks an address.
    drop(first_node);

    let _cluster = host.start_nodes("three-nodes", 3);
    host.follow(README, "three-nodes-checks");
    let page = span(README, "live-page");
    let ended = finish(host.shell(&format!("curl --silent --fail {page}")));
    assert!(ended.stdout.contains("<title>"), "{page}: {ended:?}");
}

#[test]
fn each_key_has_its_bucket_as_how_it_works_shows() {
    let Some(host) = Host::open() else { return };
    let file = block(HOW_IT_WORKS, "toml", "file");
    fs::write(host.folder.path().join("cluster.toml"), file).unwrap();
    let _node = host.start_nodes("one-node", 1);
    host.follow(HOW_IT_WORKS, "keys");
}

#[test]
fn explain_prints_what_the_guides_show_for_the_file_of_init() {
    let folder = tempfile::tempdir().unwrap();
    let peers = "edge-1,edge-2,edge-3,edge-4,edge-5";
    let ended = run_in(folder.path(), &["init", "--limit", "100/min", "--peer", peers]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    for page in [HOW_IT_WORKS, BEFORE_PRODUCTION] {
        let steps: Vec<_> = blocks_in(page, "console")
            .filter_map(|block| block.text.strip_prefix("$ rlnode ").map(str::to_owned))
            .filter(|step| step.starts_with("explain "))
            .collect();
        assert!(!steps.is_empty(), "a page no longer shows `rlnode explain`");
        for step in steps {
            let (command, shown) = step.split_once('\n').expect("a whole line");
            let arguments: Vec<_> = command.split(' ').collect();
            let ended = run_in(folder.path(), &arguments);
            for line in shown.lines().filter(|line| *line != "...") {
                assert!(ended.stdout.lines().any(|it| it == line), "no `{line}` in {ended:?}");
            }
        }
    }
}

/// A network namespace, and a folder that stands for the clone.
struct Host {
    network: Network,
    folder: TempDir,
}

impl Host {
    fn open() -> Option<Self> {
        let network = Network::open(1)?;
        let folder = tempfile::tempdir().expect("a temporary directory");
        fs::write(folder.path().join("cluster.toml"), ONE_NODE).expect("a file");
        let examples = folder.path().join("examples");
        fs::create_dir(&examples).expect("a folder");
        fs::write(examples.join("three-nodes.toml"), THREE_NODES).expect("a file");
        let host = Self { network, folder };
        if finish(host.shell("command -v curl")).code != Some(0) {
            skip("the commands of the README: curl is not installed");
            return None;
        }
        Some(host)
    }

    fn shell(&self, script: &str) -> Command {
        let programs = Path::new(rlnode_path()).parent().expect("a folder");
        let mut command = command_on(self.network.host_process(0), "sh");
        command.args(["-ec", script]).current_dir(self.folder.path());
        command.env("PATH", format!("{}:/usr/bin:/bin", programs.display()));
        command.env("XDG_RUNTIME_DIR", self.folder.path());
        command
    }

    /// Runs the README's `sh` block `name`, and waits until `count` nodes are ready.
    fn start_nodes(&self, name: &str, count: usize) -> Terminal {
        // Cargo has built the program already.
        let script = block(README, "sh", name).replace(INSTALL, "");
        let mut command = self.shell(&format!("{script}wait"));
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut shell = Background(command.spawn().expect("a shell"));
        let log = Log::read(shell.0.stderr.take().expect("it is piped"));
        let mut terminal = Terminal(shell);
        wait_until("the nodes to log `ready`", PATIENCE, || {
            assert!(!terminal.0.has_ended(), "{name}: {}", log.text());
            log.count("ready node=") == count
        });
        terminal
    }

    /// Runs each command of the `console` block `name`, and expects what the block shows. A reader
    /// types more slowly than usage replicates, so a command that only reads may wait for that.
    fn follow(&self, page: &str, name: &str) {
        for step in block(page, "console", name).split("$ ").skip(1) {
            let (command, shown) = step.split_once('\n').expect("a whole line");
            let only_reads = command.contains("--op peek") || command.starts_with("rlnode status");
            wait_until(&format!("`{command}` to print:\n{shown}"), PATIENCE, || {
                let ended = finish(self.shell(command));
                report(&format!("{ended:?}"));
                let is_shown = shown.lines().all(|line| ended.stdout.contains(constant_part(line)));
                assert!(is_shown || only_reads, "`{command}` did not print:\n{shown}");
                is_shown
            });
        }
    }
}

/// A shell whose nodes are killed with it.
struct Terminal(Background);

impl Drop for Terminal {
    fn drop(&mut self) {
        // An error means that all of them have exited.
        let _ = kill_process_group(Pid::from_child(&self.0.0), Signal::KILL);
    }
}

/// Times follow the first semicolon of a line, and `...` stands for output that is left out.
fn constant_part(line: &str) -> &str {
    line.split_once(';').map_or(line, |(start, _)| start).trim_end_matches("...")
}
