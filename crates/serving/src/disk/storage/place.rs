//! Chooses the storage folder of a node, and prepares one that the operator has not named.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use config::{Config, StorageConfig};
use rustix::process::geteuid;

use super::secret::secret_file;
use super::{LOG_TARGET, Storage, standalone_usage};
use crate::disk::folder::{FILE_MODE, lock_folder};
use crate::host::credentials::secret_in;
use crate::host::environment;

/// Ends the name of the default folder.
const NAME: &str = "usage";
/// The folder of the packaged service's file, and its state directory.
const PACKAGED_CONFIG: &str = "/etc/rlnode";
const PACKAGED_STATE: &str = "/var/lib/rlnode";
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
    /// If its name has that of the node: the part before that, such as `cluster.`.
    name_prefix: Option<String>,
    /// The file with the cluster secret, if the node is a member.
    secret_file: Option<PathBuf>,
    /// The start has found the usage of a standalone node there, under another secret.
    pub(super) has_other_secret: bool,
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
        let name = path.file_name().and_then(|it| it.to_str());
        let name_prefix = name.and_then(|it| it.strip_suffix(&format!("{}.{NAME}", config.node)));
        let name_prefix = name_prefix.map(str::to_owned);
        let secret_file = config.cluster.as_ref().map(|it| secret_file(&it.member.tls).to_owned());
        Some(Self { path, is_default: true, name_prefix, secret_file, has_other_secret: false })
    }

    /// Like [`Self::of`], for a command. That lacks the environment of the packaged service.
    pub fn of_command(config: &Config, file: &Path) -> Option<Self> {
        let is_packaged = file.canonicalize().is_ok_and(|it| it.starts_with(PACKAGED_CONFIG));
        let packaged = Some(PathBuf::from(PACKAGED_STATE)).filter(|it| is_packaged && it.is_dir());
        Self::of(config, file, environment::state_directory().or(packaged).as_deref())
    }

    /// Gives a node that has no folder the one that it last had as a standalone node, under another name.
    pub(super) fn adopt_renamed(&self) {
        let Some(prefix) = self.name_prefix.as_ref().filter(|_| !self.path.exists()) else {
            return;
        };
        // A node takes its host's name up to the first dot, so the folder of a file with a longer name never fits.
        let fits = |name: &str| {
            let node = name.strip_prefix(prefix).and_then(|it| it.strip_suffix(NAME));
            node.and_then(|it| it.strip_suffix('.')).is_some_and(|it| !it.contains('.'))
        };
        // A member could not load it under another secret.
        let is_readable = |stored| {
            self.secret_file
                .as_ref()
                .is_none_or(|file| secret_in(file).is_some_and(|it| it.bytes() == stored))
        };
        let entries = fs::read_dir(self.path.with_file_name(".")).into_iter().flatten().flatten();
        let own = entries.filter(|entry| {
            entry.file_name().to_str().is_some_and(fits)
                && entry.metadata().is_ok_and(|it| it.is_dir() && it.uid() == geteuid().as_raw())
                && standalone_usage(&entry.path()).secret.is_some_and(is_readable)
        });
        let latest = own.max_by_key(|entry| entry.metadata().and_then(|it| it.modified()).ok());
        // A running node has locked its folder. After a failure, this node starts with an empty one.
        if let Some(former) = latest.map(|it| it.path())
            && let Ok(_lock) = lock_folder(&former)
            && fs::rename(&former, &self.path).is_ok()
        {
            let (from, dir) = (former.display(), self.path.display());
            tracing::info!(target: LOG_TARGET, %from, %dir, "the folder has got the node's new name");
        }
    }

    /// The folder that the operator has named.
    pub fn named(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            is_default: false,
            name_prefix: None,
            secret_file: None,
            has_other_secret: false,
        }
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
            found.is_ok_and(|it| it.uid() != geteuid().as_raw())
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
            fs::write(&file, "").unwrap();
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
