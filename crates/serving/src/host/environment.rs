//! The only module that reads environment variables and the identity of the host.

use std::ffi::OsString;
use std::path::PathBuf;

/// The node's name, unless `--node` is given.
pub const NODE: &str = "RLNODE_NODE";
/// The address that commands connect to, unless `--addr` is given.
pub const ADDRESS: &str = client::ADDRESS_VARIABLE;
/// The log filter, unless `--log` is given.
pub const LOG: &str = "RLNODE_LOG";
/// Set for a process that replaces another. Its standard input is then a socket to that one.
pub const HANDOVER: &str = "RLNODE_HANDOVER";
/// Where a service sends its notifications to systemd.
pub const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";
/// The id of the run of a systemd service.
pub const SERVICE_RUN: &str = "INVOCATION_ID";
/// The id of the process that systemd has started.
pub const SERVICE_PROCESS: &str = "SYSTEMD_EXEC_PID";
/// Set if systemd reads the id of the main process from a file.
pub const SERVICE_PID_FILE: &str = "PIDFILE";
/// The working folder, as the shell has named it.
pub const WORKING_FOLDER: &str = "PWD";
/// Disables colours if it is not empty.
pub const NO_COLOR: &str = "NO_COLOR";

/// Returns the value of the variable `name`, or `None` if it is unset, empty or not Unicode.
#[expect(clippy::disallowed_methods, reason = "the one place that reads the environment")]
pub fn text(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the host name up to its first dot, or `None` if that is empty or not UTF-8.
pub fn host_name() -> Option<String> {
    let uname = rustix::system::uname();
    let name = uname.nodename().to_str().ok()?;
    let short = name.split('.').next().expect("`split` yields at least one part");
    (!short.is_empty()).then(|| short.to_owned())
}

/// Returns the id of the machine's current boot, if the kernel provides it.
pub fn boot_id() -> Option<[u8; 16]> {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let digits: String = text.chars().filter(char::is_ascii_hexdigit).collect();
    u128::from_str_radix(&digits, 16).ok().map(u128::to_be_bytes)
}

/// Returns the folder that the service manager has made for lasting files. systemd separates several
/// with colons, and sorts them by name. So a new one may come first, and the one with a node's files wins.
pub fn state_directory() -> Option<PathBuf> {
    let all = raw("STATE_DIRECTORY")?;
    let named = std::env::split_paths(&all).filter(|it| !it.as_os_str().is_empty());
    named.min_by_key(|it| !it.join("usage").exists())
}

/// Collects the values from which the node and the commands derive the default socket paths.
pub fn of_process() -> client::internals::Environment {
    client::internals::Environment {
        address: text(ADDRESS),
        runtime_directory: raw("RUNTIME_DIRECTORY"),
        xdg_runtime_dir: raw("XDG_RUNTIME_DIR"),
        temporary_directory: std::env::temp_dir(),
        user_id: rustix::process::geteuid().as_raw(),
    }
}

#[expect(clippy::disallowed_methods, reason = "the one place that reads the environment")]
fn raw(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}
