//! A folder that only the node's user may read, and that one process uses at a time.

use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use rustix::fs::{Access, access};

/// The files contain a secret and banned keys, so only the node's user may read them.
pub(super) const FILE_MODE: u32 = 0o600;
const FOLDER_MODE: u32 = 0o700;

fn create_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(path)
}

/// Creates the folder at `path` if it is missing, and fails unless this user may use it.
pub(super) fn check_access(path: &Path) -> io::Result<()> {
    create_folder(path)?;
    Ok(access(path, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK)?)
}

/// Creates the folder if it is missing, and locks it until the result is closed.
pub(super) fn lock_folder(path: &Path) -> io::Result<File> {
    create_folder(path)?;
    let directory = File::open(path)?;
    directory.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => {
            io::Error::new(ErrorKind::WouldBlock, "another process uses it")
        }
        TryLockError::Error(error) => error,
    })?;
    Ok(directory)
}
