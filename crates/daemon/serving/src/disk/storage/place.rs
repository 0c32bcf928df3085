//! Chooses the storage folder of a node, and prepares one that the operator has not named.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use config::{Config, StorageConfig};

use super::Storage;
use crate::disk::folder::FILE_MODE;

/// Ends the name of the default folder.
const NAME: &str = "usage";
/// A "file" in one of these folders is the standard input or another open descriptor.
const DESCRIPTOR_FOLDERS: [&str; 3] = ["/dev", "/dev/fd", "/proc/self/fd"];
/// The bits of a folder such as `/tmp`: sticky, and writable for everybody.
const PUBLIC_MODE: u32 = 0o1002;

/// Where a node stores its usage.
#[derive(Clone, Debug)]
pub struct StoragePlace {
    /// The folder.
    pub path: PathBuf,
    /// Nobody has asked for this folder, so no fault of it may prevent a start or a restart.
    pub(super) is_default: bool,
}

impl StoragePlace {
    /// The place of a node that has read `config` from `file`. `None` means that it stores nothing.
    pub fn of(config: &Config, file: &Path, state_directory: Option<&Path>) -> Option<Self> {
        match &config.storage {
            StorageConfig::Off => None,
            StorageConfig::Dir(dir) => Some(Self::named(dir)),
            StorageConfig::Default => Self::default_of(config, file, state_directory),
        }
    }

    /// The place that such a node has unless its file says otherwise.
    pub fn default_of(
        config: &Config,
        file: &Path,
        state_directory: Option<&Path>,
    ) -> Option<Self> {
        let mut path = match state_directory {
            // The directory belongs to one service, and outlasts the name of a container or a host.
            Some(directory) => directory.join(NAME),
            None => beside(file, &config.node)?,
        };
        // A voter that finds its folder locked could not vote.
        if config.exact.as_ref().is_some_and(|exact| exact.dir == path) {
            path.add_extension("node");
        }
        Some(Self { path, is_default: true })
    }

    /// The folder that the operator has named.
    pub fn named(path: &Path) -> Self {
        Self { path: path.to_owned(), is_default: false }
    }

    /// Fails if another user has taken the name of a default folder in a public one. That user
    /// could plant bans there, or links to other files.
    pub(super) fn check_owner(&self) -> io::Result<()> {
        let is_public = || {
            let parent = self.path.with_file_name(".").metadata();
            parent.is_ok_and(|it| it.mode() & PUBLIC_MODE == PUBLIC_MODE)
        };
        let is_foreign = || {
            let found = self.path.symlink_metadata();
            found.is_ok_and(|it| it.uid() != rustix::process::geteuid().as_raw())
        };
        if self.is_default && is_public() && is_foreign() {
            return Err(io::Error::other("it belongs to another user"));
        }
        Ok(())
    }

    /// Keeps a default folder out of git, because it has a secret and may lie in a work tree.
    pub(super) fn hide_from_git(&self) -> io::Result<()> {
        if !self.is_default {
            return Ok(());
        }
        let path = self.path.join(".gitignore");
        // A full disk can have left the file empty.
        if path.metadata().is_ok_and(|it| it.len() > 0) {
            return Ok(());
        }
        OpenOptions::new().append(true).create(true).mode(FILE_MODE).open(path)?.write_all(b"*\n")
    }
}

impl Storage {
    /// The folder, unless the latest attempt to use it has failed.
    pub fn working_folder(&self) -> Option<&Path> {
        self.status().error.is_none().then_some(&self.place.path)
    }
}

/// For `cluster.toml` and `edge-1`, this is `cluster.edge-1.usage`. A pipe has no place beside it.
fn beside(file: &Path, node: &str) -> Option<PathBuf> {
    let is_descriptor = DESCRIPTOR_FOLDERS.iter().any(|it| file.parent() == Some(Path::new(it)));
    if is_descriptor || !file.is_file() {
        return None;
    }
    // A trial of `cluster.new` must not get the usage of `cluster.toml`.
    let is_toml = file.extension().is_some_and(|it| it == "toml");
    let name = if is_toml { file.with_extension("") } else { file.to_owned() };
    Some(name.with_added_extension(format!("{node}.{NAME}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: &str = "limit = [{ name = 'l', rate = '1/h' }]\n";

    /// The folder of the node `a` for a file with this `name` and `text`, relative to that file.
    fn place(name: &str, text: &str, state_directory: Option<&str>) -> Option<String> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(name);
        if !name.starts_with('/') {
            std::fs::write(&file, "").unwrap();
        }
        let host = config::HostContext { name: "a".into(), environment: Default::default() };
        let config = config::parse(format!("{LIMIT}{text}").as_bytes(), &file, &host).unwrap();
        let path = StoragePlace::of(&config, &file, state_directory.map(Path::new))?.path;
        Some(path.strip_prefix(folder.path()).unwrap_or(&path).display().to_string())
    }

    #[test]
    fn the_file_decides_and_then_the_state_directory() {
        let state = Some("/state");
        assert_eq!(place("c.toml", "storage = false", state), None);
        assert_eq!(place("c.toml", "storage.dir = 'own'", state).unwrap(), "own");
        assert_eq!(place("c.toml", "", state).unwrap(), "/state/usage");
        assert_eq!(place("c.toml", "", None).unwrap(), "c.a.usage");
        assert_eq!(place("c.new", "", None).unwrap(), "c.new.a.usage");
        assert_eq!(place("/dev/stdin", "", None), None);
    }

    #[test]
    fn the_default_leaves_a_voter_its_folder() {
        let text = "exact = { voters = ['a', 'b', 'c'], dir = '/state/usage/' }\n\
                    [cluster]\nname = 'c'\nlisten = '127.0.0.1:1'\npeers = ['127.0.0.1:1']\n\
                    tls = { ca = 'a', cert = 'b', key = 'c' }";
        assert_eq!(place("c.toml", text, Some("/state")).unwrap(), "/state/usage.node");
    }
}
