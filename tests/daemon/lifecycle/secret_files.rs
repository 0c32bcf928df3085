//! Token and key files as systemd, Kubernetes and Windows editors provide them.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;
use std::process::Command;

use rustix::fs::{XattrFlags, setxattr};
use testkit::fleet::{HUNDRED_PER_HOUR, await_all_reachable};
use testkit::process::{finish, rlnode_path, skip};
use testkit::{Fleet, Node, run_in};

use crate::commands::operations::TOKEN;

/// The user and group of the unprivileged node.
const USER_ID: u32 = 65_534;
/// A supplementary group of that node, like the `fsGroup` of a pod.
const GROUP_ID: u32 = 2_000;
/// The files of the node `a`.
const FILES: [&str; 4] = ["token", "a.key", "a.pem", "ca.pem"];

fn fleet_with_token() -> Fleet {
    let tables = format!("{HUNDRED_PER_HOUR}[admin]\ntoken_file = \"token\"\n");
    let fleet = Fleet::new(&["a", "b"], &tables);
    fs::write(fleet.folder().join("token"), TOKEN).expect("a writable folder");
    set_mode(&fleet.folder().join("token"), 0o600);
    fleet
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("a mode");
}

/// The command that starts `a` as another user. `None` means that the test must be skipped.
fn unprivileged(fleet: &Fleet) -> Option<Command> {
    if !rustix::process::geteuid().is_root() {
        skip("secret_files: only root can become another user");
        return None;
    }
    let fixture = fleet.fixture("a");
    chown(fleet.folder(), Some(USER_ID), None).expect("root may");
    set_mode(&fixture.config_path(), 0o644);
    let mut command = Command::new("setpriv");
    command.args([format!("--reuid={USER_ID}"), format!("--regid={USER_ID}")]);
    // The relative path works even if the user may not enter the parents of the build directory.
    command.current_dir(Path::new(rlnode_path()).parent().expect("a folder"));
    command.args([&format!("--groups={GROUP_ID}"), "./rlnode"]).args(fixture.command().get_args());
    Some(command)
}

/// Starts `a` with `command`, and asserts that its key and its token work without a warning.
#[track_caller]
fn assert_files_work(fleet: &Fleet, command: Command) {
    let _peer = fleet.spawn("b");
    let node = Node::spawn(fleet.fixture("a"), command);
    await_all_reachable(&node, 2);
    let http = node.http().to_string();
    let ended = run_in(fleet.folder(), &["reload", "--addr", &http, "--token-file", "token"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert!(!node.log().text().contains("chmod"), "{}", node.log().text());
}

#[test]
fn systemd_credentials_are_accepted() {
    let fleet = fleet_with_token();
    let Some(command) = unprivileged(&fleet) else { return };
    // This is the kernel's form of `user::r, user:USER_ID:r, group::-, mask::r, other::-`.
    let entries: [(u16, u16); 5] = [(0x01, 4), (0x02, 4), (0x04, 0), (0x10, 4), (0x20, 0)];
    let mut acl = 2_u32.to_le_bytes().to_vec();
    for (tag, permissions) in entries {
        acl.extend([tag, permissions].into_iter().flat_map(u16::to_le_bytes));
        acl.extend(USER_ID.to_le_bytes());
    }
    for file in FILES.map(|name| fleet.folder().join(name)) {
        if let Err(error) = setxattr(&file, "system.posix_acl_access", &acl, XattrFlags::empty()) {
            return skip(&format!("systemd_credentials_are_accepted: no ACLs: {error}"));
        }
        assert_eq!(fs::metadata(&file).expect("a file").mode() & 0o777, 0o440);
    }
    assert_files_work(&fleet, command);
}

#[test]
fn kubernetes_secrets_are_accepted() {
    let fleet = fleet_with_token();
    let Some(command) = unprivileged(&fleet) else { return };
    let version = fleet.folder().join("..2026_01_01");
    fs::create_dir(&version).expect("a writable folder");
    set_mode(&version, 0o755);
    symlink(&version, fleet.folder().join("..data")).expect("a link");
    for name in FILES {
        let (link, file) = (fleet.folder().join(name), version.join(name));
        fs::rename(&link, &file).expect("a file");
        chown(&file, None, Some(GROUP_ID)).expect("root may");
        set_mode(&file, 0o440);
        symlink(Path::new("..data").join(name), link).expect("a link");
    }
    assert_files_work(&fleet, command);
}

#[test]
fn a_key_of_another_user_is_refused_with_advice() {
    let fleet = fleet_with_token();
    let Some(command) = unprivileged(&fleet) else { return };
    chown(fleet.folder().join("token"), Some(USER_ID), None).expect("root may");
    let ended = finish(command);
    assert!(ended.stderr.contains("let the node's user or its group read it"), "{ended:?}");
}

#[test]
fn a_byte_order_mark_and_crlf_are_ignored() {
    let fleet = fleet_with_token();
    for file in FILES.iter().chain(&["ca.key"]).map(|name| fleet.folder().join(name)) {
        let text = fs::read_to_string(&file).expect("a file");
        fs::write(&file, format!("\u{feff}{text}\n").replace('\n', "\r\n")).expect("a file");
    }
    fleet.run_cert(&["cert", "issue", "--node", "b", "--force"]);
    assert_files_work(&fleet, fleet.fixture("a").command());
}
