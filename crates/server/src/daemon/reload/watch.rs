//! Detects changes to the configuration file: an edit in place, a rename, or a retargeted link.
//!
//! The watcher polls the path twice a second. That also works on file systems without change
//! notifications, and is cheap for a small file.

use std::fs;
use std::hash::{DefaultHasher, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serving::host::clock;

/// How often the file is polled. A change counts once two polls see the same content. A
/// half-written file is therefore never loaded, unless its writer pauses for this long.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Timestamps are coarse: a file written this recently can change again and keep its timestamp.
const STABLE_AFTER_S: i64 = 2;

/// The metadata that reveals a change without reading the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileStamp {
    device: u64,
    inode: u64,
    /// It tells two files apart that got the same inode in turn.
    created: Option<SystemTime>,
    bytes: u64,
    mtime_s: i64,
    mtime_ns: i64,
    ctime_s: i64,
    ctime_ns: i64,
}

impl FileStamp {
    pub(super) fn of(metadata: &fs::Metadata) -> Self {
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            created: metadata.created().ok(),
            bytes: metadata.size(),
            mtime_s: metadata.mtime(),
            mtime_ns: metadata.mtime_nsec(),
            ctime_s: metadata.ctime(),
            ctime_ns: metadata.ctime_nsec(),
        }
    }

    /// Whether both belong to one file, which may have been written in between.
    pub(super) fn is_same_file(self, other: Self) -> bool {
        (self.device, self.inode, self.created) == (other.device, other.inode, other.created)
    }

    /// Whether nothing was written in between. The loss of its name changes only a file's `ctime`.
    pub(super) fn is_same_content(self, other: Self) -> bool {
        self == Self { ctime_s: self.ctime_s, ctime_ns: self.ctime_ns, ..other }
    }

    /// The time from the last write until `unix_ns`. A rename does not count as a write.
    pub(super) fn age_ns(self, unix_ns: u64) -> u64 {
        let written_ns = i128::from(self.mtime_s) * 1_000_000_000 + i128::from(self.mtime_ns);
        u64::try_from((i128::from(unix_ns) - written_ns).max(0)).unwrap_or(u64::MAX)
    }
}

/// Identifies the content of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileContent {
    /// The hash of the content.
    Hash(u64),
    /// The file is unreadable.
    Unreadable,
}

/// Polls one file for changes.
#[derive(Clone, Debug)]
pub struct Watcher {
    stamp: Option<FileStamp>,
    is_stable: bool,
    last: FileContent,
}

impl Watcher {
    /// Starts to watch `file`. Call this before reading it.
    pub fn new(file: &Path) -> Self {
        Self { stamp: None, is_stable: false, last: read_content(file) }
    }

    /// The content at the last poll.
    pub fn last(&self) -> FileContent {
        self.last
    }

    /// Polls the file. Returns its content if the previous poll saw the same.
    pub fn poll(&mut self, file: &Path) -> Option<FileContent> {
        let stamp = stamp(file);
        if stamp.is_none() || stamp != self.stamp || !self.is_stable {
            self.is_stable = stamp.is_some_and(is_stable);
            self.stamp = stamp;
            let before = std::mem::replace(&mut self.last, read_content(file));
            return (before == self.last).then_some(self.last);
        }
        Some(self.last)
    }
}

pub(super) fn stamp(file: &Path) -> Option<FileStamp> {
    fs::metadata(file).ok().as_ref().map(FileStamp::of)
}

fn is_stable(stamp: FileStamp) -> bool {
    clock::unix_s().saturating_sub(stamp.mtime_s.max(stamp.ctime_s)) > STABLE_AFTER_S
}

fn read_content(file: &Path) -> FileContent {
    hash_content(config::read(file).ok().as_deref())
}

/// Hashes a file's content. `None` means that the file is unreadable.
pub(super) fn hash_content(bytes: Option<&[u8]>) -> FileContent {
    bytes.map_or(FileContent::Unreadable, |bytes| {
        let mut hasher = DefaultHasher::new();
        hasher.write(bytes);
        FileContent::Hash(hasher.finish())
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    struct Scratch {
        folder: tempfile::TempDir,
    }

    impl Scratch {
        fn new() -> Self {
            Self { folder: tempfile::tempdir().expect("a folder") }
        }

        fn path(&self, name: &str) -> std::path::PathBuf {
            self.folder.path().join(name)
        }

        fn write(&self, name: &str, text: &str) {
            fs::write(self.path(name), text).expect("written");
        }
    }

    /// Polls `N` times. Returns which polls reported content other than `known`, and updates
    /// `known`.
    fn changes<const N: usize>(
        watcher: &mut Watcher,
        file: &Path,
        known: &mut FileContent,
    ) -> [bool; N] {
        std::array::from_fn(|_| match watcher.poll(file) {
            Some(content) if content != *known => {
                *known = content;
                true
            }
            _ => false,
        })
    }

    #[test]
    fn reports_a_change_after_two_equal_polls() {
        let scratch = Scratch::new();
        scratch.write("f", "one");
        let file = scratch.path("f");
        let mut watcher = Watcher::new(&file);
        let mut known = watcher.last();
        assert_eq!(changes(&mut watcher, &file, &mut known), [false, false]);
        scratch.write("f", "two");
        assert_eq!(changes(&mut watcher, &file, &mut known), [false, true, false]);
        scratch.write("f", "half");
        assert_eq!(changes(&mut watcher, &file, &mut known), [false]);
        scratch.write("f", "half and half");
        assert_eq!(changes(&mut watcher, &file, &mut known), [false, true, false]);
        scratch.write("f", "half and half");
        assert_eq!(changes(&mut watcher, &file, &mut known), [false; 3], "the same content");
    }

    #[test]
    fn detects_a_change_during_the_first_read() {
        let scratch = Scratch::new();
        scratch.write("f", "one");
        let file = scratch.path("f");
        let mut watcher = Watcher::new(&file);
        let mut known = watcher.last();
        scratch.write("f", "two");
        assert_eq!(changes(&mut watcher, &file, &mut known), [false, true]);
    }

    #[test]
    fn renames_and_links_are_changes() {
        let scratch = Scratch::new();
        scratch.write("a", "one");
        scratch.write("b", "two");
        symlink("a", scratch.path("data")).expect("a link");
        symlink("data", scratch.path("f")).expect("a link");
        let file = scratch.path("f");
        let mut watcher = Watcher::new(&file);
        let mut known = watcher.last();
        for target in ["b", "a", "b"] {
            symlink(target, scratch.path("new")).expect("a link");
            fs::rename(scratch.path("new"), scratch.path("data")).expect("swapped");
            assert_eq!(changes(&mut watcher, &file, &mut known), [false, true, false], "{target}");
        }
        for text in ["three", "four", "five"] {
            scratch.write("new", text);
            fs::rename(scratch.path("new"), scratch.path("f")).expect("replaced");
            assert_eq!(changes(&mut watcher, &file, &mut known), [false, true, false], "{text}");
        }
    }

    #[test]
    fn a_file_that_goes_and_comes_is_two_changes() {
        let scratch = Scratch::new();
        scratch.write("f", "one");
        let file = scratch.path("f");
        let mut watcher = Watcher::new(&file);
        let mut known = watcher.last();
        fs::remove_file(&file).expect("removed");
        assert_eq!(changes(&mut watcher, &file, &mut known), [false, true, false]);
        assert_eq!(known, FileContent::Unreadable);
        scratch.write("f", "one");
        assert_eq!(changes(&mut watcher, &file, &mut known), [false, true, false]);
    }
}
