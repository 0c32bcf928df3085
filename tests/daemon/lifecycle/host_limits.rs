//! The node fits the memory and the CPU time of its host. The control groups here are plain files.

use std::fs;
use std::process::Command;
use std::sync::Arc;

use testkit::fleet::HUNDRED_PER_HOUR;
use testkit::process::{rlnode_path, skip};
use testkit::time::PATIENCE;
use testkit::{Config, Fixture, Fleet, Node, run};

fn may_mount() -> bool {
    let probe = Command::new("unshare").args(["--mount", "true"]).output();
    let is_permitted = probe.is_ok_and(|it| it.status.success());
    if !is_permitted {
        skip("the files of a control group need `unshare`");
    }
    is_permitted
}

/// Starts a node that is in these `groups`, and sees the fixture's folder `cgroup` with these `files`.
fn start_in(fixture: Arc<Fixture>, groups: &str, files: &[(&str, &str)]) -> Node {
    fs::write(fixture.folder().join("groups"), groups).expect("a writable folder");
    for (name, text) in files {
        let path = fixture.folder().join("cgroup").join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a writable folder");
        fs::write(path, text).expect("a writable folder");
    }
    let script = r#"mount --bind cgroup /sys/fs/cgroup && mount --bind groups /proc/$$/cgroup && exec "$0" "$@""#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", script, rlnode_path()]);
    fixture.prepare(&mut command);
    Node::spawn(fixture, command)
}

fn entries_max(node: &Node) -> u64 {
    node.metrics().sum("rlnode_entries_max", &[])
}

#[test]
fn the_default_max_is_a_third_of_the_least_limit_of_the_control_groups() {
    if !may_mount() {
        return;
    }
    let bare = Config::of_rate("1/h");
    let third = entries_max(&Node::start(&bare.clone().top("memory.max = '32MiB'")));
    let limit = "100663296\n";
    for (groups, files) in [
        ("0::/pod/node\n", [("pod/memory.max", limit), ("pod/node/memory.max", "max\n")]),
        ("0::/\n", [("memory.high", limit), ("memory.max", "999999999\n")]),
        (
            "4:memory:/docker/a\n",
            [("memory/memory.limit_in_bytes", limit), ("cpu/memory.max", "1")],
        ),
    ] {
        let node = start_in(Fixture::new(&bare), groups, &files);
        assert_eq!(entries_max(&node), third, "{files:?}");
        let reloaded = run(&["reload", "--addr", &node.http_path().to_string_lossy()]).stdout;
        assert!(reloaded.starts_with("reloaded") && !reloaded.contains("restart"), "{reloaded}");
    }
}

#[test]
fn a_table_of_customers_is_measured_against_the_lowered_default() {
    if !may_mount() {
        return;
    }
    let limit = "customers = 'c.csv'\n[[limit.plan]]\nname = 'pro'\nrate = '9/h'\n";
    let fixture = Fixture::new(&Config::new(&format!("{HUNDRED_PER_HOUR}{limit}")));
    let rows: Vec<_> = (0..50_000).map(|row| format!("k{row},pro\n")).collect();
    fs::write(fixture.folder().join("c.csv"), format!("key,plan\n{}", rows.concat())).unwrap();
    let node = start_in(fixture, "0::/\n", &[("memory.max", "3000000\n")]);
    assert_eq!(node.log().count("the listed customers may not fit"), 1);
}

#[test]
fn a_member_notices_a_changed_cpu_quota() {
    if !may_mount() {
        return;
    }
    let fleet = Fleet::new(&["a"], HUNDRED_PER_HOUR);
    let node = start_in(fleet.fixture("a"), "0::/\n", &[("cpu.max", "25000 100000\n")]);
    assert!(node.log().wait_for("use 25 % of a CPU", PATIENCE));
    fs::write(fleet.folder().join("cgroup/cpu.max"), "max 100000\n").unwrap();
    assert!(node.log().wait_for("use 100 % of a CPU", PATIENCE));
}

/// With huge pages, each worker thread took 4 MiB.
#[test]
fn the_process_gets_no_huge_pages() {
    let node = Node::start(&Config::of_rate("1/h"));
    let status = fs::read_to_string(format!("/proc/{}/status", node.id())).unwrap();
    assert!(status.contains("THP_enabled:\t0"), "{status}");
}
