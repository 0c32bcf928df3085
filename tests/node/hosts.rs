//! Gives one process a host name with several addresses. The machine's own files stay as they are.

use std::ffi::OsStr;
use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::process::Command;

use testkit::process::skip;

pub(crate) const NAME: &str = "limiter.test";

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
