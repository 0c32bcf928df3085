//! The files of the journal: their names, their sizes, and the order of their removal.
//!
//! A start needs a run of files with consecutive numbers. Each frame says where that run begins. No
//! frame can tell of a later file, so the name of an empty *marker* says where the run ends.

use std::fmt::Debug;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use compact::CompactSort;

use super::frame::{EARLIER_FILES_MAX, seal};

const PREFIX: &str = "counts-";
const MARKER_PREFIX: &str = "newest-";
const MARKER_SUFFIX: &str = ".marker";
/// Ends the name of a file that was set aside. The node never reads or removes such a file.
pub(super) const KEPT_SUFFIX: &str = ".kept";
/// A file of this size gets no further frames. A start reads one file at a time.
const FILE_BYTES: u64 = 16 << 20;
/// A start reads this much of a file. The node writes no file of nearly that size.
const READ_BYTES_MAX: u64 = 4 * FILE_BYTES;

/// One folder on a disk. A change that succeeds survives a crash of the host.
#[expect(clippy::missing_errors_doc, reason = "every call passes on the errors of the disk")]
pub trait JournalDisk: Debug + Send {
    /// The folder's name in messages.
    fn path(&self) -> &Path;

    /// Creates the folder if necessary, and locks it until this is dropped or called again. Returns
    /// the name and the size of each file. [`ErrorKind::WouldBlock`] means that another process has
    /// the lock.
    fn lock(&mut self) -> io::Result<Vec<(String, u64)>>;

    /// Releases the lock. A disk that only one process can reach has nothing to do.
    fn unlock(&mut self) {}

    /// Whether a start would miss what was written: the path leads to another folder than the locked
    /// one, or one of `files` is gone, replaced, unreadable or changed.
    fn has_lost(&self, files: &[(String, u64)]) -> bool;

    /// Appends up to `bytes_max` of a file to `out`, from `offset` on.
    fn read(&self, name: &str, offset: u64, bytes_max: u64, out: &mut Vec<u8>) -> io::Result<()>;

    /// Creates an empty file.
    fn create(&mut self, name: &str) -> io::Result<()>;

    /// Writes to the file that was created last. After an error, any part may be on the disk.
    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Gives a file its `new_name`, or removes it if there is none.
    fn retire(&mut self, name: &str, new_name: Option<&str>) -> io::Result<()>;
}

/// A storage folder.
#[derive(Debug)]
pub struct JournalFolder {
    disk: Box<dyn JournalDisk>,
    is_open: bool,
    /// Oldest first.
    pub(super) files: Vec<JournalFile>,
    /// Whether the last of `files` takes frames.
    is_appending: bool,
    next_number: u64,
    /// A start needs the files from this number on.
    pub(super) first_needed: u64,
    /// The number in the marker's name, if there is one. No file has the number 0.
    marker: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct JournalFile {
    pub(super) number: u64,
    pub(super) bytes: u64,
    /// The file has content that the node could not load, so it is set aside instead of removed.
    pub(super) must_keep: bool,
}

impl JournalFolder {
    /// The folder on `disk`, which is not open yet.
    pub fn new(disk: impl JournalDisk + 'static) -> Self {
        let (disk, files) = (Box::new(disk), Vec::new());
        Self {
            disk,
            is_open: false,
            files,
            is_appending: false,
            next_number: 1,
            first_needed: 1,
            marker: None,
        }
    }

    /// Locks the folder, and lists its files.
    pub(super) fn open(&mut self) -> io::Result<()> {
        self.close();
        for (name, bytes) in self.disk.lock()? {
            let file = parse_name(&name, PREFIX, "");
            let marker = parse_name(&name, MARKER_PREFIX, MARKER_SUFFIX);
            if let Some(number) = file.or(marker).or(parse_name(&name, PREFIX, KEPT_SUFFIX)) {
                self.next_number = number.saturating_add(1).max(self.next_number);
            }
            self.files.extend(file.map(|number| JournalFile { number, bytes, must_keep: false }));
            self.marker = self.marker.max(marker);
        }
        self.files.compact_sort_by_key(|file| file.number);
        self.first_needed = self.next_number;
        while self.first_needed > 1 && self.has_content(self.first_needed - 1) {
            self.first_needed -= 1;
        }
        self.is_open = true;
        Ok(())
    }

    /// Forgets the files and releases the lock, until the folder is opened again.
    pub(super) fn close(&mut self) {
        self.disk.unlock();
        self.files.clear();
        self.marker = None;
        (self.is_open, self.is_appending, self.next_number) = (false, false, 1);
    }

    /// Returns the files that are missing or empty, given the `first` that the newest frame needs.
    /// They stay needed, so that every start reports them until a round has replaced them.
    pub(super) fn find_missing(&mut self, first: Option<u64>) -> Vec<u64> {
        // A crash can leave an empty file at the end, which the marker does not name yet.
        let written = self.files.iter().rfind(|file| file.bytes > 0).map(|file| file.number);
        let Some(last) = written.max(self.marker) else { return Vec::new() };
        let first = first.unwrap_or(last).max(last.saturating_sub(EARLIER_FILES_MAX.into())).max(1);
        let missing: Vec<_> = (first..=last).filter(|it| !self.has_content(*it)).collect();
        if !missing.is_empty() {
            self.first_needed = first;
        }
        missing
    }

    fn has_content(&self, number: u64) -> bool {
        self.files.iter().any(|file| file.number == number && file.bytes > 0)
    }

    /// Whether the folder has exactly the files that new frames name as needed, all of them sound.
    pub(super) fn is_regular(&self) -> bool {
        self.files.iter().map(|file| file.number).eq(self.first_needed..self.next_number)
            && self.files.iter().all(|file| file.bytes > 0 && !file.must_keep)
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn path(&self) -> &Path {
        self.disk.path()
    }

    pub(super) fn path_of(&self, number: u64) -> PathBuf {
        self.path().join(name_of(number))
    }

    /// Reads a file, up to [`READ_BYTES_MAX`].
    pub(super) fn read(&self, number: u64, bytes: &mut Vec<u8>) -> io::Result<()> {
        bytes.clear();
        self.disk.read(&name_of(number), 0, READ_BYTES_MAX, bytes)
    }

    /// Reads up to `length` bytes of a file, from `offset` on.
    pub(super) fn read_at(&self, number: u64, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(length);
        self.disk.read(&name_of(number), offset, length as u64, &mut bytes).map(|()| bytes)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// See [`JournalDisk::has_lost`].
    pub(super) fn has_vanished(&self) -> bool {
        let files: Vec<_> = self.files.iter().map(|it| (name_of(it.number), it.bytes)).collect();
        self.is_open && self.disk.has_lost(&files)
    }

    /// Seals and appends `frames`, and waits until they are on the disk.
    ///
    /// # Errors
    /// After an error, the caller must append all of `frames` again. A second sync alone could
    /// report success for pages that the kernel has discarded.
    pub(super) fn append(&mut self, frames: &mut [u8]) -> io::Result<()> {
        if !self.is_appending {
            // A marker that is absent or behind causes no false report, so its faults stop no write.
            self.marker = self.marker.or_else(|| self.disk.create(&marker_of(0)).ok().map(|()| 0));
            let number = self.next_number;
            self.disk.create(&name_of(number))?;
            (self.is_appending, self.next_number) = (true, number.saturating_add(1));
            self.files.push(JournalFile { number, bytes: 0, must_keep: false });
        }
        let last = self.files.last_mut().expect("a file takes frames");
        let number = last.number;
        seal(frames, number - self.first_needed);
        self.disk.write(last.bytes, frames)?;
        last.bytes += frames.len() as u64;
        self.is_appending = last.bytes < FILE_BYTES;
        if let Some(old) = self.marker.filter(|old| *old < number) {
            let renamed = self.disk.retire(&marker_of(old), Some(&marker_of(number)));
            self.marker = renamed.ok().map(|()| number);
        }
        Ok(())
    }

    /// Makes the next frames begin a new file, and returns its number.
    pub(super) fn rotate(&mut self) -> u64 {
        self.is_appending = false;
        self.next_number
    }

    /// Removes or sets aside the files before `number`. It starts with the oldest, so that a crash
    /// cannot leave a record without the later one that replaced it.
    pub(super) fn retire_before(&mut self, number: u64) -> io::Result<()> {
        while let Some(file) = self.files.first().filter(|file| file.number < number) {
            let name = name_of(file.number);
            let new_name = file.must_keep.then(|| format!("{name}{KEPT_SUFFIX}"));
            match self.disk.retire(&name, new_name.as_deref()) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => self.files.remove(0),
            };
        }
        Ok(())
    }
}

fn name_of(number: u64) -> String {
    format!("{PREFIX}{number:016x}")
}

fn marker_of(number: u64) -> String {
    format!("{MARKER_PREFIX}{number:016x}{MARKER_SUFFIX}")
}

/// Returns the number between `prefix` and `suffix`.
fn parse_name(name: &str, prefix: &str, suffix: &str) -> Option<u64> {
    let digits = name.strip_prefix(prefix)?.strip_suffix(suffix)?;
    u64::from_str_radix(digits, 16).ok().filter(|number| digits == format!("{number:016x}"))
}
