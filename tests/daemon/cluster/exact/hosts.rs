//! Gives each node of a fleet its own files, and a disk that can be slow.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use testkit::{Fleet, Node, process};

/// Delays each sync by 700 ms while the file exists that `SLOW_WHILE` names.
const SLOW_SYNCS: &str = r#"
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
static int slowly(long call, int file) {
    if (access(getenv("SLOW_WHILE"), F_OK) == 0) usleep(700000);
    return syscall(call, file);
}
int fsync(int file) { return slowly(SYS_fsync, file); }
int fdatasync(int file) { return slowly(SYS_fdatasync, file); }
"#;

/// Lets [`set_slow`] affect the nodes that start from now on.
pub(super) fn prepare_slow_disks(fleet: &Fleet) {
    put(&fleet.folder().join("slow.c"), SLOW_SYNCS);
    let mut cc = Command::new("cc");
    cc.current_dir(fleet.folder()).args(["-shared", "-fPIC", "-o", "slow.so", "slow.c"]);
    assert!(cc.status().expect("the linker's compiler is installed").success());
}

pub(super) fn set_slow(fleet: &Fleet, name: &str, is_slow: bool) {
    let flag = fleet.folder().join(format!("{name}.slow"));
    if is_slow { fs::write(flag, "") } else { fs::remove_file(flag) }.expect("the folder exists");
}

/// Gives the host `name` the fleet's file, with `more` at its end.
pub(super) fn configure(fleet: &Fleet, name: &str, more: &str) {
    let common = fs::read_to_string(fleet.folder().join("cluster.toml")).expect("the file exists");
    put(&fleet.folder().join(format!("{name}.toml")), &(common + more));
}

/// Renames a file into place that is old enough to load at once.
pub(super) fn put(path: &Path, text: &str) {
    let new = path.with_extension("new");
    let written = SystemTime::UNIX_EPOCH + Duration::from_millis(testkit::time::unix_ms() - 10_000);
    fs::write(&new, text).expect("the folder exists");
    File::open(&new).and_then(|it| it.set_modified(written)).expect("the file is ours");
    fs::rename(new, path).expect("both are in one folder");
}

/// Starts the node `name` with its own file.
pub(super) fn spawn(fleet: &Fleet, name: &str) -> Node {
    let mut command =
        process::rlnode_in(fleet.folder(), &["--config", &format!("{name}.toml"), "--node", name]);
    let library = fleet.folder().join("slow.so");
    if library.exists() {
        command.env("LD_PRELOAD", library).env("SLOW_WHILE", format!("{name}.slow"));
    }
    Node::spawn_unready(fleet.fixture(name), command)
}

pub(super) fn start(fleet: &Fleet, names: &[&str]) -> Vec<Node> {
    let starting: Vec<_> = names.iter().map(|name| spawn(fleet, name)).collect();
    starting.into_iter().map(Node::await_ready).collect()
}
