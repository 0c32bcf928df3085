//! Binds and unlinks unix socket files. It does not serve them.
//!
//! A file appears with its final mode and group. The node never replaces a live socket, and on exit
//! removes a file only if it is still its own.

use std::fmt;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use socket2::{Domain, SockAddr, Socket, Type};

const LOG_TARGET: &str = "rlnode::socket_file";

/// The length of the accept queue. The kernel caps it at `net.core.somaxconn`. A flooded gateway opens
/// thousands of connections at once, and each that does not fit waits a second.
pub const ACCEPT_QUEUE_LEN: i32 = 16_384;
/// Maximum attempts to take the lock. A retry is needed only when another process has just finished
/// binding and removed the lock file.
const LOCK_TRIES: usize = 16;

/// Who may use a socket file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    /// Permission bits of the file, such as 0o660.
    pub mode: u32,
    /// The group of the file. `None` means the group of the process.
    pub group_id: Option<u32>,
}

impl Access {
    fn apply(self, path: &Path) -> io::Result<()> {
        if let Some(group_id) = self.group_id {
            std::os::unix::fs::lchown(path, None, Some(group_id))?;
        }
        fs::set_permissions(path, Permissions::from_mode(self.mode))
    }
}

/// A socket file that this process created or inherited. Dropping it removes the file, unless it
/// was replaced.
#[derive(Debug)]
pub struct SocketFile {
    path: PathBuf,
    identity: (u64, u64),
    /// During a restart, the file belongs to the process that serves.
    pub(crate) is_owned: bool,
    /// What an inherited file gets once this process serves.
    new_access: Option<Access>,
}

impl SocketFile {
    /// Binds a listening socket of `kind` at `path`. The caller must hold the path's lock.
    ///
    /// The socket is bound in a private directory, gets its mode and group, and is then linked into
    /// place. No client can connect before the permissions are set.
    ///
    /// # Errors
    /// `path` exists and is not a stale socket of this user, in which case it stays untouched, or a
    /// system call fails.
    pub fn bind(
        path: &Path,
        kind: Type,
        access: Access,
        _lock: &PathLock,
    ) -> Result<(Socket, Self), SocketFileError> {
        let fail = |fault| SocketFileError { path: path.to_owned(), fault };
        remove_stale(path).map_err(fail)?;
        let staging = StagingDir::next_to(path).map_err(|error| fail(error.into()))?;
        let socket = staging.bind(kind, access).map_err(|error| fail(error.into()))?;
        // Unlike a rename, a link never replaces a file that appeared at `path` in the meantime.
        fs::hard_link(staging.socket_path(), path).map_err(|error| fail(error.into()))?;
        let identity = fs::symlink_metadata(staging.socket_path())
            .map(|metadata| identity(&metadata))
            .map_err(|error| fail(error.into()))?;
        Ok((socket, Self { path: path.to_owned(), identity, is_owned: true, new_access: None }))
    }

    /// The file of an inherited socket, which stays as it is until [`Self::take_over`].
    ///
    /// # Errors
    /// The file is gone.
    pub(crate) fn inherit(
        path: &Path,
        new_access: Option<Access>,
    ) -> Result<Self, SocketFileError> {
        let metadata = fs::symlink_metadata(path)
            .map_err(|error| SocketFileError { path: path.into(), fault: error.into() })?;
        Ok(Self {
            path: path.to_owned(),
            identity: identity(&metadata),
            is_owned: false,
            new_access,
        })
    }

    /// Becomes the owner of the file, and gives an inherited one its new mode and group.
    pub(crate) fn take_over(&mut self) {
        self.is_owned = true;
        if let Some(Err(error)) = self.new_access.take().map(|access| access.apply(&self.path)) {
            let path = self.path.display();
            tracing::error!(
                target: LOG_TARGET,
                %path,
                %error,
                "`unix_mode` and `unix_group` could not be applied"
            );
        }
    }

    /// The path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let is_ours =
            fs::symlink_metadata(&self.path).is_ok_and(|found| identity(&found) == self.identity);
        if self.is_owned
            && is_ours
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(
                target: LOG_TARGET,
                path = %self.path.display(),
                %error,
                "socket file was not removed"
            );
        }
    }
}

/// An exclusive lock for binding a path and its sibling sockets. A process holds it only while it
/// binds. After that, other processes detect the live socket.
#[derive(Debug)]
pub struct PathLock {
    path: PathBuf,
    /// Closing the file releases the lock.
    _file: File,
}

impl PathLock {
    /// Locks the file `<path>.lock`.
    ///
    /// # Errors
    /// Another process holds the lock, or the file cannot be created.
    pub fn take(path: &Path) -> Result<Self, SocketFileError> {
        let fail = |fault| SocketFileError { path: path.to_owned(), fault };
        let lock_path = with_suffix(path, ".lock");
        for _ in 0..LOCK_TRIES {
            let file = OpenOptions::new()
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o600)
                .custom_flags(rustix::fs::OFlags::NOFOLLOW.bits().cast_signed())
                .open(&lock_path)
                .map_err(|error| fail(error.into()))?;
            match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => {}
                Err(rustix::io::Errno::WOULDBLOCK) => return Err(fail(SocketFileFault::Starting)),
                Err(error) => return Err(fail(io::Error::from(error).into())),
            }
            // The previous holder removes the file, and a lock on a removed file protects nothing.
            let locked = file.metadata().map_err(|error| fail(error.into()))?;
            let is_current =
                fs::symlink_metadata(&lock_path).is_ok_and(|found| same(&found, &locked));
            if is_current {
                return Ok(Self { path: lock_path, _file: file });
            }
        }
        Err(fail(SocketFileFault::Starting))
    }
}

impl Drop for PathLock {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(
                target: LOG_TARGET,
                path = %self.path.display(),
                %error,
                "lock file was not removed"
            );
        }
    }
}

/// A socket file could not be created. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub struct SocketFileError {
    path: PathBuf,
    fault: SocketFileFault,
}

#[derive(Debug)]
enum SocketFileFault {
    Live,
    Starting,
    NotASocket(&'static str),
    Owner { owner_id: u32, user_id: u32 },
    System(io::Error),
}

impl From<io::Error> for SocketFileFault {
    fn from(error: io::Error) -> Self {
        Self::System(error)
    }
}

impl fmt::Display for SocketFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.display();
        match &self.fault {
            SocketFileFault::Live => write!(
                f,
                "`{path}` is in use: a process is listening there; stop it, or set `unix` in \
                 [listen] to another path"
            ),
            SocketFileFault::Starting => write!(
                f,
                "`{path}` is in use: another process is starting there; stop one of the two, or \
                 set `unix` in [listen] to another path"
            ),
            SocketFileFault::NotASocket(what) => write!(
                f,
                "`{path}` is a {what}, not a socket, and was left alone; move it, or set `unix` \
                 in [listen] to another path"
            ),
            SocketFileFault::Owner { owner_id, user_id } => write!(
                f,
                "`{path}` belongs to user {owner_id}, but this process runs as user {user_id}; \
                 run as that user, or remove it"
            ),
            SocketFileFault::System(error) if error.kind() == ErrorKind::NotFound => write!(
                f,
                "`{path}` cannot be created: its directory does not exist; create it, or set \
                 `unix` in [listen] to another path"
            ),
            SocketFileFault::System(error) if error.kind() == ErrorKind::PermissionDenied => {
                write!(
                    f,
                    "`{path}` cannot be created: {error}; let this user write to its directory \
                     and be in the group of `unix_group`, or set `unix` in [listen] to another path"
                )
            }
            SocketFileFault::System(error) => write!(
                f,
                "`{path}` cannot be created: {error}; set `unix` in [listen] to another path"
            ),
        }
    }
}

/// `path` with `suffix` appended to its name.
pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut longer = path.as_os_str().to_owned();
    longer.push(suffix);
    longer.into()
}

/// A private directory next to a socket's final path, in which the socket is bound.
struct StagingDir {
    directory: PathBuf,
}

impl StagingDir {
    fn next_to(path: &Path) -> io::Result<Self> {
        let name = format!(".rl{}", std::process::id());
        let directory = path.parent().unwrap_or(Path::new("")).join(name);
        match fs::remove_dir_all(&directory) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        DirBuilder::new().mode(0o700).create(&directory)?;
        Ok(Self { directory })
    }

    fn socket_path(&self) -> PathBuf {
        self.directory.join("s")
    }

    fn bind(&self, kind: Type, access: Access) -> io::Result<Socket> {
        let path = self.socket_path();
        let socket = Socket::new(Domain::UNIX, kind, None)?;
        socket.set_nonblocking(true)?;
        socket.bind(&SockAddr::unix(&path)?)?;
        access.apply(&path)?;
        socket.listen(ACCEPT_QUEUE_LEN)?;
        Ok(socket)
    }
}

impl Drop for StagingDir {
    fn drop(&mut self) {
        // A leftover directory is private, and the next start with this process id removes it.
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Removes a socket file that no process listens on. Fails if anything else is at `path`.
fn remove_stale(path: &Path) -> Result<(), SocketFileFault> {
    let found = match fs::symlink_metadata(path) {
        Ok(found) => found,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    let kind = found.file_type();
    if !kind.is_socket() {
        return Err(SocketFileFault::NotASocket(if kind.is_dir() {
            "directory"
        } else if kind.is_symlink() {
            "symbolic link"
        } else {
            "file"
        }));
    }
    let user_id = rustix::process::geteuid().as_raw();
    if found.uid() != user_id {
        return Err(SocketFileFault::Owner { owner_id: found.uid(), user_id });
    }
    if is_live(path)? {
        return Err(SocketFileFault::Live);
    }
    fs::remove_file(path)?;
    Ok(())
}

/// Whether a process listens at the socket file `path`. Only a refused connection proves that none
/// does.
///
/// # Errors
/// Fails if the path is too long for a socket, or no socket can be opened.
pub fn is_live(path: &Path) -> io::Result<bool> {
    let probe = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    probe.set_nonblocking(true)?;
    match probe.connect(&SockAddr::unix(path)?) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Ok(false),
        _ => Ok(true),
    }
}

fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

fn same(one: &Metadata, other: &Metadata) -> bool {
    identity(one) == identity(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACCESS: Access = Access { mode: 0o660, group_id: None };

    fn bind(path: &Path) -> Result<(Socket, SocketFile), SocketFileError> {
        let lock = PathLock::take(path)?;
        SocketFile::bind(path, Type::STREAM, ACCESS, &lock)
    }

    fn refusal(path: &Path) -> String {
        bind(path).expect_err("the path is taken").to_string()
    }

    #[test]
    fn makes_a_socket_with_its_mode_and_leaves_nothing_behind_when_dropped() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("n.sock");
        let (_socket, file) = bind(&path).expect("a free path");
        assert_eq!(file.path(), path);
        let metadata = fs::symlink_metadata(&path).expect("a socket file");
        assert!(metadata.file_type().is_socket());
        assert_eq!(metadata.mode() & 0o777, 0o660);
        assert!(is_live(&path).expect("a probe"));
        assert_eq!(fs::read_dir(directory.path()).expect("a listing").count(), 1);
        drop(file);
        assert_eq!(fs::read_dir(directory.path()).expect("a listing").count(), 0);
    }

    #[test]
    fn takes_over_the_file_of_a_process_that_died() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("n.sock");
        let (socket, file) = bind(&path).expect("a free path");
        // A killed process closes its socket and removes nothing.
        std::mem::forget(file);
        drop(socket);
        let (_socket, _file) = bind(&path).expect("a dead socket is no obstacle");
        assert!(is_live(&path).expect("a probe"));
    }

    #[test]
    fn refuses_a_live_socket_of_either_kind_and_leaves_it_alive() {
        let directory = tempfile::tempdir().expect("a directory");
        for kind in [Type::STREAM, Type::SEQPACKET] {
            let path = directory.path().join("n.sock");
            let lock = PathLock::take(&path).expect("a free lock");
            let (_socket, _file) =
                SocketFile::bind(&path, kind, ACCESS, &lock).expect("a free path");
            drop(lock);
            assert!(refusal(&path).contains("a process is listening there"));
            assert!(is_live(&path).expect("a probe"));
        }
    }

    #[test]
    fn refuses_files_directories_and_links_and_leaves_them_alone() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("file");
        fs::write(&file, "precious").expect("a file");
        assert!(refusal(&file).contains("is a file, not a socket"));
        assert_eq!(fs::read(&file).expect("a file"), b"precious");

        let link = directory.path().join("link");
        std::os::unix::fs::symlink(&file, &link).expect("a link");
        assert!(refusal(&link).contains("is a symbolic link"));
        assert!(link.is_symlink());

        let inner = directory.path().join("directory");
        fs::create_dir(&inner).expect("a directory");
        assert!(refusal(&inner).contains("is a directory"));
        assert!(inner.is_dir());
    }

    #[test]
    fn leaves_a_file_that_replaced_ours() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("n.sock");
        let (old_socket, old_file) = bind(&path).expect("a free path");
        fs::remove_file(&path).expect("removed by hand");
        let (_new_socket, _new_file) = bind(&path).expect("a free path");
        drop((old_socket, old_file));
        assert!(is_live(&path).expect("a probe"));
    }

    #[test]
    fn the_lock_is_exclusive() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("n.sock");
        let lock = PathLock::take(&path).expect("a free lock");
        let refusal = PathLock::take(&path).expect_err("a held lock").to_string();
        assert!(refusal.contains("another process is starting there"));
        drop(lock);
        assert!(PathLock::take(&path).is_ok());
        assert!(!with_suffix(&path, ".lock").exists());
    }

    #[test]
    fn a_missing_directory_is_named() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("missing/n.sock");
        assert!(refusal(&path).contains("its directory does not exist"));
    }
}
