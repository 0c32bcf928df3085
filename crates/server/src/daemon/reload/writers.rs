//! Notices that a local process has written to a table or list, and has not closed it yet.
//!
//! The node usually may not look at that process or lease its file, but it may watch the folder. Where that
//! fails, as on a network file system, no file counts as open.

use std::ffi::OsString;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

const EVENTS: WatchFlags = WatchFlags::MODIFY
    .union(WatchFlags::OPEN)
    .union(WatchFlags::CLOSE)
    .union(WatchFlags::MOVED_TO)
    .union(WatchFlags::DELETE)
    .union(WatchFlags::EXCL_UNLINK);

#[derive(Debug, Default)]
pub(super) struct OpenWriters {
    /// `None` until a file is watched.
    inotify: Option<OwnedFd>,
    files: Vec<WatchedFile>,
}

#[derive(Debug)]
struct WatchedFile {
    path: PathBuf,
    /// The watch of the folder to which `path` leads, and the file's name there.
    folder: i32,
    name: OsString,
    /// The descriptors that processes have opened since the watch began, also for reading.
    opened: u32,
    is_open: bool,
}

impl WatchedFile {
    fn handle(&mut self, event: ReadFlags) {
        if event.contains(ReadFlags::OPEN) {
            self.opened = self.opened.saturating_add(1);
        } else if event.contains(ReadFlags::MODIFY) {
            // `touch -m` modifies a file without opening it, and no close follows.
            self.is_open |= self.opened > 0;
        } else if event.intersects(ReadFlags::CLOSE_WRITE | ReadFlags::CLOSE_NOWRITE) {
            self.opened = self.opened.saturating_sub(1);
            self.is_open &= event.contains(ReadFlags::CLOSE_NOWRITE);
        } else {
            (self.opened, self.is_open) = (0, false);
        }
    }
}

impl OpenWriters {
    /// Watches the file to which `path` leads now.
    pub(super) fn watch(&mut self, path: &Path) {
        if self.inotify.is_none() {
            self.inotify = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).ok();
        }
        let Some((folder, name)) = self.watch_folder(path) else { return };
        self.files.retain(|it| it.path != path || (it.folder == folder && it.name == name));
        if self.files.iter().all(|it| it.path != path) {
            self.files.push(WatchedFile {
                path: path.to_owned(),
                folder,
                name,
                opened: 0,
                is_open: false,
            });
        }
    }

    fn watch_folder(&self, path: &Path) -> Option<(i32, OsString)> {
        let target = path.canonicalize().ok()?;
        let folder = inotify::add_watch(self.inotify.as_ref()?, target.parent()?, EVENTS).ok()?;
        Some((folder, target.file_name()?.to_owned()))
    }

    pub(super) fn is_open(&mut self, path: &Path) -> bool {
        self.read_events();
        self.files.iter().any(|it| it.is_open && it.path == path)
    }

    fn read_events(&mut self) {
        let Some(inotify) = &self.inotify else { return };
        let mut buffer = [MaybeUninit::uninit(); 4_096];
        let mut reader = inotify::Reader::new(inotify, &mut buffer);
        while let Ok(event) = reader.next() {
            // A lost event may be the close, which a table would otherwise wait for in vain.
            let has_lost = event.events().contains(ReadFlags::QUEUE_OVERFLOW);
            let name = event.file_name().map(|it| it.to_bytes());
            for file in &mut self.files {
                if has_lost || (file.folder == event.wd() && name == Some(file.name.as_bytes())) {
                    file.handle(event.events());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::Write;
    use std::process::Command;

    use super::*;

    #[test]
    fn a_file_is_open_from_a_write_until_it_is_closed_or_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let [table, link, new] = ["table", "link", "new"].map(|it| folder.path().join(it));
        fs::write(&table, "old").unwrap();
        std::os::unix::fs::symlink(&table, &link).unwrap();
        let mut writers = OpenWriters::default();
        writers.watch(&link);
        assert!(!writers.is_open(&link));

        let mut export = File::create(&table).unwrap();
        export.write_all(b"half").unwrap();
        fs::read(&table).unwrap();
        assert!(writers.is_open(&link));
        drop(export);
        assert!(!writers.is_open(&link));
        assert!(Command::new("touch").args(["-c", "-m"]).arg(&table).status().unwrap().success());
        assert!(!writers.is_open(&link));

        fs::remove_file(&table).unwrap();
        let mut export = File::create(&table).unwrap();
        export.write_all(b"half").unwrap();
        assert!(writers.is_open(&link));
        fs::write(&new, "whole").unwrap();
        fs::rename(&new, &table).unwrap();
        export.write_all(b"rest").unwrap();
        assert!(!writers.is_open(&link));
    }
}
