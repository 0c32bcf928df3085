//! A voter's folder on the host's file system. Every change is synced before its call returns.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::body::Bytes;
use exact::Folder;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rustix::fs::{Access, AtFlags, accessat};

use super::folder::{FILE_MODE, lock_folder};

/// The log grows by this many zeros at a time. A sync that changes no size then needs no entry in
/// the file system's journal, which took 140 µs instead of 230 µs.
const GROWTH_BYTES: usize = 256 << 10;

/// A task that writes keeps the folder locked, even if its voter has stopped.
#[derive(Debug)]
struct VoterFolder(Arc<LockedFolder>);

#[derive(Debug)]
struct LockedFolder {
    path: PathBuf,
    directory: File,
    /// The file that gets writes, with its name.
    open: Mutex<Option<(&'static str, Arc<File>)>>,
}

/// See [`exact::Host::open_folder`].
pub fn open(path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn Folder>>> {
    let path = path.to_owned();
    blocking(move || {
        let directory = lock_folder(&path)?;
        // A new folder must survive a power cut too.
        unless_unsyncable(File::open(path.join("..")).and_then(|parent| parent.sync_all()))?;
        Ok(
            Arc::new(VoterFolder(Arc::new(LockedFolder {
                path,
                directory,
                open: Mutex::default(),
            }))) as _,
        )
    })
}

/// The parent may be one that this user cannot list, or lie on a file system without syncs. Somebody
/// else has then prepared the folder.
fn unless_unsyncable(synced: io::Result<()>) -> io::Result<()> {
    use ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
    synced.or_else(|error| match error.kind() {
        PermissionDenied | InvalidInput | ReadOnlyFilesystem => Ok(()),
        _ => Err(error),
    })
}

/// Fails if a voter could not use `path`. The previous process may still have its lock.
pub fn check_access(path: &Path) -> Result<(), String> {
    super::folder::check_access(path).map_err(|error| {
        format!("the voter cannot write to `{}`: {error}; correct `dir` in [exact]", path.display())
    })
}

impl Folder for VoterFolder {
    fn read(&self, name: &'static str) -> BoxFuture<'static, io::Result<Bytes>> {
        let path = self.0.path.join(name);
        blocking(move || match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Bytes::new()),
            read => read.map(Bytes::from),
        })
    }

    fn replace(&self, name: &'static str, content: Bytes) -> BoxFuture<'static, io::Result<()>> {
        let folder = Arc::clone(&self.0);
        blocking(move || folder.replace(name, &content))
    }

    fn write(
        &self,
        name: &'static str,
        offset: u64,
        bytes: Bytes,
    ) -> BoxFuture<'static, io::Result<()>> {
        let folder = Arc::clone(&self.0);
        blocking(move || folder.write(name, offset, &bytes))
    }
}

impl LockedFolder {
    fn replace(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let draft = self.path.join(format!("{name}.new"));
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(FILE_MODE)
            .open(&draft)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(draft, self.path.join(name))?;
        self.open.lock().take_if(|(open, _)| *open == name);
        self.directory.sync_all()
    }

    fn write(&self, name: &'static str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let known = self.open.lock().clone().filter(|(open, _)| *open == name);
        let file = match known {
            Some((_, file)) => file,
            None => Arc::new(OpenOptions::new().write(true).open(self.path.join(name))?),
        };
        *self.open.lock() = Some((name, Arc::clone(&file)));
        // After a `stat`, Linux gives each write a new time, and the sync takes a quarter longer.
        let is_there = accessat(&self.directory, name, Access::EXISTS, AtFlags::empty()).is_ok();
        let (length, end) = ((&*file).seek(SeekFrom::End(0))?, offset + bytes.len() as u64);
        if !is_there || length < offset {
            return Err(io::Error::other(format!("the file `{name}` was removed or cut")));
        }
        file.write_all_at(bytes, offset)?;
        if end > length {
            file.write_all_at(&vec![0; GROWTH_BYTES], end)?;
        }
        file.sync_data()
    }
}

fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> BoxFuture<'static, io::Result<T>> {
    Box::pin(async { tokio::task::spawn_blocking(work).await? })
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    /// A parent of mode 0711 used to keep every voter from voting.
    #[test]
    fn only_a_failing_disk_makes_the_parent_an_error() {
        let is_ok = |errno: Errno| unless_unsyncable(Err(errno.into())).is_ok();
        assert_eq!([Errno::ACCESS, Errno::INVAL, Errno::ROFS].map(is_ok), [true; 3]);
        assert_eq!([Errno::IO, Errno::NOSPC].map(is_ok), [false; 2]);
    }
}
