//! Gives one process a host name with several addresses. The machine's own files stay as they are.

use std::ffi::OsStr;
use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use testkit::process::{finish_within, report, skip};

pub(crate) const NAME: &str = "limiter.test";
/// Names the folder of the hosts file, in the second run of a test.
const HOSTS_VARIABLE: &str = "RLNODE_TEST_HOSTS";

/// Writes the files that give [`NAME`] these addresses. A running process sees the change.
pub(crate) fn write(folder: &Path, addresses: impl IntoIterator<Item = IpAddr>) {
    let lines: String = addresses.into_iter().map(|ip| format!("{ip} {NAME}\n")).collect();
    fs::write(folder.join("hosts"), lines).expect("a file");
}

/// Whether [`command`] works here. Reports a skip if not.
pub(crate) fn is_permitted() -> bool {
    let probe = Command::new("unshare").args(["--mount", "--net", "ip", "link"]).output();
    let is_permitted = probe.is_ok_and(|it| it.status.success());
    if !is_permitted {
        skip("a name with several addresses needs `unshare` and `ip`");
    }
    is_permitted
}

/// A command that runs `program` in its own mount namespace, with the hosts of `folder`.
pub(crate) fn command(folder: &Path, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#]);
    // Without this variable, glibc may stop at the first line of a name.
    command.arg(folder.join("hosts")).arg(program).env("RESOLV_MULTI", "on");
    command
}

/// Runs `test` again in its own namespaces. There, `body` gets the folder for [`write`].
#[expect(clippy::disallowed_methods, reason = "the test sets this variable for its second run")]
pub(crate) fn in_namespaces(test: &str, body: impl FnOnce(&Path)) {
    if let Some(folder) = std::env::var_os(HOSTS_VARIABLE) {
        return body(folder.as_ref());
    }
    if !is_permitted() {
        return;
    }
    // The second run has a limit of its own, which the other tests do not see.
    testkit::node_limit::make_room(3);
    let folder = tempfile::tempdir().expect("a folder");
    write(folder.path(), []);
    let mut command = command(folder.path(), "unshare");
    command.args(["--net", "sh", "-c", r#"ip link set lo up && exec "$0" "$@""#]);
    command.arg(std::env::current_exe().expect("the path of this test"));
    command.args([test, "--include-ignored", "--nocapture"]).env(HOSTS_VARIABLE, folder.path());
    let ended = finish_within(command, Duration::from_secs(300));
    report(&ended.stdout);
    assert!(ended.code == Some(0) && ended.stdout.contains(" 1 passed"), "{}", ended.stderr);
}
