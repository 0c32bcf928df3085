//! The storage folder on the host's file system: the lock, and durable changes.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::SystemTime;

use persist::journal::{JournalDisk, JournalFolder};
use rustix::fs::{Access, access};

use super::StoragePlace;
use crate::disk::folder::{FILE_MODE, lock_folder};

/// The storage folder at `path`.
#[cfg(test)]
pub(super) fn folder_at(path: &Path) -> JournalFolder {
    folder_of(&StoragePlace::named(path))
}

pub(super) fn folder_of(place: &StoragePlace) -> JournalFolder {
    JournalFolder::new(HostDisk {
        place: place.clone(),
        directory: None,
        file: None,
        modified: None,
    })
}

#[derive(Debug)]
struct HostDisk {
    place: StoragePlace,
    /// The folder itself. Closing it releases the lock.
    directory: Option<File>,
    /// The file that was created last, with its name.
    file: Option<(String, File)>,
    /// When this process last changed that file.
    modified: Option<SystemTime>,
}

impl HostDisk {
    fn read_modified(&self) -> Option<SystemTime> {
        self.file.as_ref().and_then(|(_, file)| file.metadata().ok()?.modified().ok())
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.directory.as_ref().expect("the folder is locked").sync_all()
    }
}

impl JournalDisk for HostDisk {
    fn path(&self) -> &Path {
        &self.place.path
    }

    fn lock(&mut self) -> io::Result<Vec<(String, u64)>> {
        self.unlock();
        let directory = lock_folder(&self.place.path)?;
        self.place.check_owner()?;
        // A folder that takes no files may still have usage to load, and the first write reports it.
        let _ = self.place.hide_from_git();
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.place.path)? {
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

    fn unlock(&mut self) {
        (self.directory, self.file, self.modified) = (None, None, None);
    }

    fn has_lost(&self, files: &[(String, u64)]) -> bool {
        let is_whole = |(name, bytes): &(String, u64)| {
            let open = self.file.as_ref().filter(|(own, _)| own == name).map(|(_, file)| file);
            size_at(&self.place.path.join(name), open).is_some_and(|size| size == *bytes)
        };
        size_at(&self.place.path, self.directory.as_ref()).is_none()
            || !files.iter().all(is_whole)
            || self.read_modified() != self.modified
    }

    fn read(&self, name: &str, offset: u64, bytes_max: u64, out: &mut Vec<u8>) -> io::Result<()> {
        let mut file = File::open(self.place.path.join(name))?;
        file.seek(SeekFrom::Start(offset))?;
        file.take(bytes_max).read_to_end(out).map(drop)
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(FILE_MODE);
        self.file = Some((name.to_owned(), options.open(self.place.path.join(name))?));
        self.modified = self.read_modified();
        Ok(())
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let (_, file) = self.file.as_ref().expect("a file was created");
        let written = file.write_all_at(bytes, offset).and_then(|()| file.sync_data());
        let written =
            written.and_then(|()| if offset == 0 { self.sync_directory() } else { Ok(()) });
        if written.is_err() {
            // If this fails too, the next attempt overwrites the partial frame.
            let _ = file.set_len(offset);
        }
        self.modified = self.read_modified();
        written
    }

    fn retire(&mut self, name: &str, new_name: Option<&str>) -> io::Result<()> {
        let path = self.place.path.join(name);
        let retired = match new_name {
            Some(new_name) => fs::rename(&path, self.place.path.join(new_name)),
            None => fs::remove_file(&path),
        };
        self.sync_directory().and(retired)
    }
}

/// The size of what a start would find at `path`. `None` if it could not read that, or if that is
/// not the `open` file.
fn size_at(path: &Path, open: Option<&File>) -> Option<u64> {
    access(path, Access::READ_OK).ok()?;
    let (found, identity) = (path.metadata().ok()?, |it: &Metadata| (it.dev(), it.ino()));
    let is_open = |file: &File| file.metadata().is_ok_and(|it| identity(&it) == identity(&found));
    open.is_none_or(is_open).then_some(found.len())
}
