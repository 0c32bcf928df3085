//! The storage folder on the host's file system: the lock, and durable changes.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use persist::journal::{JournalDisk, JournalFolder};

/// The files contain a secret and banned keys, so only the node's user may read them.
const FILE_MODE: u32 = 0o600;
const FOLDER_MODE: u32 = 0o700;

/// The storage folder at `path`.
pub(super) fn folder_at(path: &Path) -> JournalFolder {
    JournalFolder::new(HostDisk { path: path.to_owned(), directory: None, file: None })
}

#[derive(Debug)]
struct HostDisk {
    path: PathBuf,
    /// The folder itself. Closing it releases the lock.
    directory: Option<File>,
    /// The file that was created last.
    file: Option<File>,
}

impl HostDisk {
    fn sync_directory(&self) -> io::Result<()> {
        self.directory.as_ref().expect("the folder is locked").sync_all()
    }
}

impl JournalDisk for HostDisk {
    fn path(&self) -> &Path {
        &self.path
    }

    fn lock(&mut self) -> io::Result<Vec<(String, u64)>> {
        (self.directory, self.file) = (None, None);
        DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(&self.path)?;
        let directory = File::open(&self.path)?;
        directory.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                io::Error::new(ErrorKind::WouldBlock, "another process uses it")
            }
            TryLockError::Error(error) => error,
        })?;
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            // Another program may remove its own files meanwhile.
            match (entry.file_name().into_string(), entry.metadata()) {
                (Ok(name), Ok(metadata)) => files.push((name, metadata.len())),
                (Ok(_), Err(error)) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        self.directory = Some(directory);
        Ok(files)
    }

    fn has_lost(&self, names: &[String]) -> bool {
        let is_gone = |kind| matches!(kind, ErrorKind::NotFound | ErrorKind::NotADirectory);
        let mut paths = names.iter().map(|name| self.path.join(name)).chain([self.path.clone()]);
        paths.any(|path| path.symlink_metadata().is_err_and(|error| is_gone(error.kind())))
    }

    fn read(&self, name: &str, offset: u64, bytes_max: u64, out: &mut Vec<u8>) -> io::Result<()> {
        let mut file = File::open(self.path.join(name))?;
        file.seek(SeekFrom::Start(offset))?;
        file.take(bytes_max).read_to_end(out).map(drop)
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(FILE_MODE);
        self.file = Some(options.open(self.path.join(name))?);
        Ok(())
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let file = self.file.as_ref().expect("a file was created");
        if let Err(error) = file.write_all_at(bytes, offset).and_then(|()| file.sync_data()) {
            // If this fails too, the next attempt overwrites the partial frame.
            let _ = file.set_len(offset);
            return Err(error);
        }
        if offset == 0 { self.sync_directory() } else { Ok(()) }
    }

    fn retire(&mut self, name: &str, new_name: Option<&str>) -> io::Result<()> {
        let path = self.path.join(name);
        let retired = match new_name {
            Some(new_name) => fs::rename(&path, self.path.join(new_name)),
            None => fs::remove_file(&path),
        };
        self.sync_directory().and(retired)
    }
}
