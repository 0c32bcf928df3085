//! The first minutes: a node without a file, `rlnode init`, and the search for the file.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use testkit::fleet::await_connected;
use testkit::process::{self, finish, rlnode, rlnode_path};
use testkit::time::PATIENCE;
use testkit::{Config, Ended, Fixture, Node, run, run_in};

fn folder() -> tempfile::TempDir {
    tempfile::tempdir().expect("a folder")
}

/// Runs a command line that the program has proposed.
#[track_caller]
fn run_proposed(folder: &Path, line: &str) -> Ended {
    let mut command = Command::new("/bin/sh");
    let programs = Path::new(rlnode_path()).parent().expect("a folder");
    command.args(["-c", line]).current_dir(folder).env_clear().env("PATH", programs);
    finish(command)
}

/// Runs `script` where `/etc` is an empty folder. Returns `None` without the right to mount.
fn run_with_own_etc(folder: &Path, script: &str) -> Option<Ended> {
    let mut command = Command::new("unshare");
    let script = format!("mount -t tmpfs none /etc && echo mounted && {script}");
    command.args(["--mount", "sh", "-c", &script, rlnode_path()]).current_dir(folder);
    let ended = finish(command);
    if !ended.stdout.starts_with("mounted") {
        process::skip("hiding /etc needs root");
        return None;
    }
    Some(ended)
}

#[test]
fn a_node_runs_without_a_file_and_proposes_a_command_that_works() {
    let node = Fixture::start_with_limit("100 per hour", &["--burst", "2"]);
    assert!(node.log().wait_for("try it: ", PATIENCE));
    let log = node.log().text();
    assert!(log.contains(&node.http().to_string()), "{log}");
    let line = log.split("try it: ").nth(1).and_then(|rest| rest.lines().next()).unwrap();
    let codes = [(); 3].map(|()| run_proposed(node.fixture().folder(), line).code);
    assert_eq!(codes, [Some(0), Some(0), Some(1)], "{line}");
}

#[test]
fn a_node_without_a_file_names_flags_in_its_errors() {
    let ports = ["--limit", "1/s", "--udp", "127.0.0.1:0", "--http", "127.0.0.1:0"];
    let ended = run_in(folder().path(), &[&ports[..], &["--unix", "missing/n.sock"]].concat());
    assert!(ended.code == Some(1) && ended.stderr.contains("set `--unix`"), "{ended:?}");
}

#[test]
fn init_quotes_the_path_in_the_command_that_it_proposes() {
    let ended = run_in(folder().path(), &["init", "--limit", "1/s", "--output", "it's new.toml"]);
    assert!(ended.stdout.contains(r#"rlnode --config "it's new.toml""#), "{ended:?}");
}

#[test]
fn a_node_without_a_file_survives_requests_to_reload() {
    let node = Fixture::start_with_limit("100/h", &[]);
    node.signal(Signal::HUP);
    let reload = run(&["reload", "--addr", node.stream_path().to_str().unwrap()]);
    assert!(reload.code == Some(1) && reload.stderr.contains("`rlnode init`"), "{reload:?}");
    node.stop();
}

#[test]
fn a_node_finds_the_file_in_its_folder_and_names_it() {
    let fixture = Fixture::new(&Config::of_rate("7/h"));
    let mut command = rlnode(&[]);
    command.current_dir(fixture.folder());
    let node = Node::spawn(fixture, command);
    assert!(node.log().text().contains("file=./cluster.toml"), "{}", node.log().text());
    fs::write(node.fixture().config_path(), Config::of_rate("9/h").text()).unwrap();
    assert!(node.log().wait_for("configuration reloaded", PATIENCE));
}

#[test]
fn the_own_folder_comes_before_etc() {
    let script = r#"mkdir /etc/rlnode && "$0" init -o /etc/rlnode/cluster.toml && "$0" validate &&
                    "$0" init && "$0" validate"#;
    let Some(ended) = run_with_own_etc(folder().path(), script) else { return };
    let valid = ended.stdout.lines().filter_map(|line| Some(line.split_once(": valid")?.0));
    assert!(valid.eq(["/etc/rlnode/cluster.toml", "./cluster.toml"]), "{ended:?}");
}

#[test]
fn without_any_file_the_error_names_the_ways_to_start() {
    let Some(ended) = run_with_own_etc(folder().path(), r#"exec "$0""#) else { return };
    assert_eq!(ended.code, Some(2));
    for words in ["./cluster.toml", "/etc/rlnode/cluster.toml", "rlnode init", "rlnode --limit"] {
        assert!(ended.stderr.contains(words), "{ended:?}");
    }
}

#[test]
fn a_broken_link_is_an_error_instead_of_a_reason_to_use_another_file() {
    let folder = folder();
    std::os::unix::fs::symlink("gone.toml", folder.path().join("cluster.toml")).unwrap();
    let ended = run_in(folder.path(), &[]);
    assert!(ended.code == Some(1) && ended.stderr.contains("./cluster.toml"), "{ended:?}");
}

#[test]
fn init_writes_a_short_file_whose_commented_settings_are_valid_too() {
    let folder = folder();
    let file = folder.path().join("cluster.toml");
    assert_eq!(run_in(folder.path(), &["init", "--redis", "127.0.0.1:6380"]).code, Some(0));
    let text = fs::read_to_string(&file).unwrap();
    assert!(text.lines().count() <= 25 && text.contains("rate = \"100/min\""), "{text}");
    let is_setting = |line: &&str| line.contains(" = ") || line.starts_with("[[");
    let enabled =
        text.lines().map(|line| line.strip_prefix("# ").filter(is_setting).unwrap_or(line));
    fs::write(&file, enabled.collect::<Vec<_>>().join("\n")).unwrap();
    let ended = run_in(folder.path(), &["validate"]);
    assert!(ended.stdout.contains("limits and overrides: 2"), "{ended:?}");
}

#[test]
fn init_fits_the_overdraft_to_the_burst_and_passes_late_only_with_a_quick_refill() {
    for (flags, overdraft, is_late) in [
        (&["100/min"][..], 8, true),
        (&["3/s"], 3, true),
        (&["100/min", "--burst", "101"], 8, false),
        (&["100/h"], 8, false),
        (&["5/15m", "--peer", "a,b,c"], 1, false),
    ] {
        let text =
            run_in(folder().path(), &[&["init", "-o", "-", "--limit"], flags].concat()).stdout;
        let text = crate::recommended::settings(&text);
        assert!(text.starts_with(&format!("overdraft = {overdraft}\n")), "{text}");
        assert_eq!(text.contains("\nwhen_late = \"allow\"\n"), is_late, "{text}");
    }
}

#[test]
fn init_replaces_a_file_only_with_force_and_writes_nothing_invalid() {
    let folder = folder();
    let init = |flags: &[&str]| run_in(folder.path(), &[&["init"], flags].concat()).code;
    let text = || fs::read_to_string(folder.path().join("cluster.toml")).unwrap_or_default();
    assert_eq!(init(&["--peer", "a\"]\nunmatched = \"deny"]), Some(1));
    assert_eq!((init(&["--output", "-"]), text()), (Some(0), String::new()));
    assert_eq!((init(&["--limit", "1/s"]), init(&["--limit", "2/s"])), (Some(0), Some(1)));
    assert!(text().contains("1/s"));
    assert_eq!(init(&["--limit", "2/s", "--force"]), Some(0));
    assert!(text().contains("2/s"));
}

#[test]
fn the_steps_that_init_proposes_start_a_cluster() {
    let folder = std::sync::Arc::new(folder());
    let peers = testkit::address::on_loopback(2);
    let list = format!("{},{}", peers[0].ip(), peers[1].ip());
    let flags = ["init", "--udp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--peer", &list];
    let ended = run_in(folder.path(), &flags);
    for line in ended.stdout.lines().filter(|line| line.starts_with("  rlnode cert")) {
        assert_eq!(run_proposed(folder.path(), line).code, Some(0), "{line}");
    }
    // Both nodes run on this host, so each needs its own addresses.
    let file = folder.path().join("cluster.toml");
    let mut text = fs::read_to_string(&file).unwrap();
    for (name, peer) in ["a", "b"].iter().zip(&peers) {
        text += &format!("[node.{name}]\nlisten.unix = '{name}.sock'\ncluster.listen = '{peer}'\n");
    }
    fs::write(file, text).unwrap();
    let spawn = |name| {
        let fixture = Fixture::shared(&folder, name);
        Node::spawn_unready(fixture.clone(), fixture.command())
    };
    await_connected(&["a", "b"].map(spawn).map(Node::await_ready));
}
