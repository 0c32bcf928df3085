//! The folders and the nodes that the entries describe, with their placeholders filled in.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use tempfile::TempDir;
pub(crate) use testkit::run_in as run;
use testkit::tls::TestAuthority;
use testkit::{Fixture, Node};

/// The name of a node that is alone.
const NAME: &str = "n1";

/// What a file needs for a node that no other test meets. It stands for `{listen}` in a file.
const LISTEN: &str =
    "[listen]\nudp = \"127.0.0.1:0\"\nhttp = \"127.0.0.1:0\"\nunix = \"{node}.sock\"\n";

/// The content of `shop.token`.
pub(crate) const SHOP_TOKEN: &str = "shop-0123456789abcdef";

/// A new folder with a configuration file: see [`write_file`]. If that has callers, the folder also has
/// `shop.token`, `monitor.token`, and the certificates `access-ca`, `server` and `billing`.
#[track_caller]
pub(crate) fn folder_with(file: &str) -> Arc<TempDir> {
    let folder = tempfile::tempdir().expect("a folder for temporary files");
    write_file(folder.path(), file);
    if file.contains("[[caller]]") {
        TestAuthority::install(folder.path()).issue_caller("billing", "billing");
        write_private(&folder.path().join("shop.token"), SHOP_TOKEN);
        write_private(&folder.path().join("monitor.token"), "monitor-0123456789abcdef");
    }
    Arc::new(folder)
}

/// Writes the configuration file of `folder`, in which `{listen}` stands for addresses of its own.
#[track_caller]
pub(crate) fn write_file(folder: &Path, file: &str) {
    let text = file.replace("{listen}", LISTEN);
    fs::write(folder.join("cluster.toml"), text).expect("a file in our own folder");
}

/// Writes a file that only its owner may read.
pub(crate) fn write_private(path: &Path, text: &str) {
    fs::write(path, text).expect("a file in our own folder");
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).expect("it is ours");
}

/// Starts a node with this file, and waits until it is ready.
#[track_caller]
pub(crate) fn start(file: &str) -> Node {
    start_beside(file, &BTreeMap::new())
}

/// The same with other files in its folder, which the node's user alone may read.
#[track_caller]
pub(crate) fn start_beside(file: &str, beside: &BTreeMap<String, String>) -> Node {
    let folder = folder_with(file);
    for (name, text) in beside {
        write_private(&folder.path().join(name), text);
    }
    spawn(&folder, NAME).await_ready()
}

/// Starts the node `name` with the file in `folder`, and does not wait for it.
#[track_caller]
pub(crate) fn spawn(folder: &Arc<TempDir>, name: &str) -> Node {
    spawn_by(testkit::process::rlnode(&[]), Stdio::null(), folder, name)
}

/// The same by a command that becomes the program, and with a standard input.
#[track_caller]
pub(crate) fn spawn_by(
    mut command: Command,
    input: Stdio,
    folder: &Arc<TempDir>,
    name: &str,
) -> Node {
    // The entries expect the relative path in logs and answers.
    command.args(["--config", "cluster.toml", "--node", name]);
    command.current_dir(folder.path()).env("TMPDIR", folder.path());
    Node::spawn_with_input(Fixture::shared(folder, name), command, input)
}
