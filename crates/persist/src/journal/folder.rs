//! The files of the journal: their names, the lock, durable appends, and their removal.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const PREFIX: &str = "counts-";
/// Ends the name of a file that was set aside. The node never reads or removes such a file.
pub(super) const KEPT_SUFFIX: &str = ".kept";
/// A file of this size gets no further frames. A start reads one file at a time.
const FILE_BYTES: u64 = 16 << 20;
/// A start reads this much of a file. The node writes no file of nearly that size.
const READ_BYTES_MAX: u64 = 4 * FILE_BYTES;
/// The files contain a secret and banned keys, so only the node's user may read them.
const FILE_MODE: u32 = 0o600;
const FOLDER_MODE: u32 = 0o700;

/// A storage folder that this process has locked.
#[derive(Debug)]
pub(super) struct JournalFolder {
    path: PathBuf,
    /// The folder itself. Closing it releases the lock.
    directory: File,
    /// Oldest first.
    pub(super) files: Vec<JournalFile>,
    /// The last of `files`, while it takes frames.
    open: Option<File>,
    next_number: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct JournalFile {
    pub(super) number: u64,
    pub(super) bytes: u64,
    /// The file has content that the node could not load, so it is set aside instead of removed.
    pub(super) must_keep: bool,
}

impl JournalFolder {
    /// Creates the folder if necessary, locks it and lists its files.
    ///
    /// # Errors
    /// [`ErrorKind::WouldBlock`] means that another process has the lock.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(path)?;
        let directory = File::open(path)?;
        directory.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                io::Error::new(ErrorKind::WouldBlock, "another process uses it")
            }
            TryLockError::Error(error) => error,
        })?;
        let (mut files, mut next_number) = (Vec::new(), 1);
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let Some((number, is_kept)) = entry.file_name().to_str().and_then(parse_name) else {
                continue;
            };
            next_number = number.saturating_add(1).max(next_number);
            if !is_kept {
                files.push(JournalFile {
                    number,
                    bytes: entry.metadata()?.len(),
                    must_keep: false,
                });
            }
        }
        files.sort_unstable_by_key(|file| file.number);
        Ok(Self { path: path.to_owned(), directory, files, open: None, next_number })
    }

    pub(super) fn path_of(&self, number: u64) -> PathBuf {
        self.path.join(format!("{PREFIX}{number:016x}"))
    }

    /// Reads a file, up to [`READ_BYTES_MAX`].
    pub(super) fn read(&self, number: u64, bytes: &mut Vec<u8>) -> io::Result<()> {
        bytes.clear();
        File::open(self.path_of(number))?.take(READ_BYTES_MAX).read_to_end(bytes).map(drop)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Whether another program has removed any file, or the whole folder.
    pub(super) fn has_vanished(&self) -> bool {
        let is_gone = |kind| matches!(kind, ErrorKind::NotFound | ErrorKind::NotADirectory);
        let mut paths =
            self.files.iter().map(|it| self.path_of(it.number)).chain([self.path.clone()]);
        paths.any(|path| path.symlink_metadata().is_err_and(|error| is_gone(error.kind())))
    }

    /// Appends `frames` and waits until they are on the disk.
    ///
    /// # Errors
    /// After an error, the caller must append all of `frames` again. A second sync alone could
    /// report success for pages that the kernel has discarded.
    pub(super) fn append(&mut self, frames: &[u8]) -> io::Result<()> {
        if self.open.is_none() {
            self.create()?;
        }
        let (file, last) = self.open.as_ref().zip(self.files.last_mut()).expect("a file is open");
        let written = file.write_all_at(frames, last.bytes).and_then(|()| file.sync_data());
        if written.is_err() {
            // If this fails too, the next attempt overwrites the partial frame.
            let _ = file.set_len(last.bytes);
            return written;
        }
        if last.bytes == 0 {
            self.directory.sync_all()?;
        }
        last.bytes += frames.len() as u64;
        self.open.take_if(|_| last.bytes >= FILE_BYTES);
        Ok(())
    }

    /// Makes the next frames begin a new file, and returns its number.
    pub(super) fn rotate(&mut self) -> u64 {
        self.open = None;
        self.next_number
    }

    /// Removes or sets aside the files before `number`. It starts with the oldest, so that a crash
    /// cannot leave a record without the later one that replaced it.
    pub(super) fn retire_before(&mut self, number: u64) -> io::Result<()> {
        while let Some(file) = self.files.first().filter(|file| file.number < number) {
            let path = self.path_of(file.number);
            let retired = if file.must_keep {
                fs::rename(&path, crate::socket_file::with_suffix(&path, KEPT_SUFFIX))
            } else {
                fs::remove_file(&path)
            };
            match retired {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => self.directory.sync_all()?,
            }
            self.files.remove(0);
        }
        Ok(())
    }

    fn create(&mut self) -> io::Result<()> {
        let (number, mut options) = (self.next_number, OpenOptions::new());
        options.write(true).create_new(true).mode(FILE_MODE);
        self.open = Some(options.open(self.path_of(number))?);
        self.next_number = number.saturating_add(1);
        self.files.push(JournalFile { number, bytes: 0, must_keep: false });
        Ok(())
    }
}

/// Returns the number of a journal file, and whether it was set aside.
fn parse_name(name: &str) -> Option<(u64, bool)> {
    let (digits, suffix) = name.strip_prefix(PREFIX)?.split_at_checked(16)?;
    let number = u64::from_str_radix(digits, 16).ok()?;
    let is_ours = digits == format!("{number:016x}") && ["", KEPT_SUFFIX].contains(&suffix);
    is_ours.then_some((number, !suffix.is_empty()))
}
