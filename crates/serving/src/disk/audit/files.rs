//! Names and rotates the audit files of one node, and bounds their total size.

use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use compact::CompactSort;

use super::block::MAGIC;
use super::record::Removed;

/// The extension of audit files.
pub const EXTENSION: &str = "rlaudit";
/// Number of files that share the size bound, so a rotation discards an eighth of the records.
const FILES: u64 = 8;
/// The files reveal the activity of callers, so only the node's user may read them.
const FILE_MODE: u32 = 0o600;
const FOLDER_MODE: u32 = 0o700;

/// The incarnation that writes the files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditFileOwner {
    /// The node's name.
    pub node: String,
    /// Unix time of the start in seconds, so that names sort by age.
    pub started_s: u64,
    /// The random id of the incarnation.
    pub incarnation: u64,
}

/// A file that counts towards the size bound.
#[derive(Debug)]
struct RetainedFile {
    path: PathBuf,
    bytes: u64,
    removed: Removed,
}

/// The audit files of a node.
#[derive(Debug)]
pub struct AuditFileSet {
    dir: PathBuf,
    owner: AuditFileOwner,
    max_bytes: u64,
    /// The closed files, oldest first.
    kept: VecDeque<RetainedFile>,
    last: u64,
    open: Option<OpenAuditFile>,
}

#[derive(Debug)]
struct OpenAuditFile {
    file: File,
    kept: RetainedFile,
    has_blocks: bool,
}

impl AuditFileSet {
    /// Creates `dir` if necessary, and adopts the files that earlier incarnations left there.
    ///
    /// # Errors
    /// The folder cannot be created or listed.
    pub fn new(dir: &Path, owner: AuditFileOwner, max_bytes: u64) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(dir)?;
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            if let Some(name) = entry.file_name().to_str()
                && let Some((node, removed)) = parse_name(name)
                && node == owner.node
            {
                let bytes = entry.metadata().map_or(0, |metadata| metadata.len());
                names.push((name.to_owned(), RetainedFile { path: entry.path(), bytes, removed }));
            }
        }
        names.compact_sort_by(|(a, _), (b, _)| a.cmp(b));
        let kept = names.into_iter().map(|(_, kept)| kept).collect();
        Ok(Self { dir: dir.to_owned(), owner, max_bytes, kept, last: 0, open: None })
    }

    /// Whether a file is open and has space for another block.
    pub fn is_open(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.kept.bytes < self.file_bytes())
    }

    /// The total size of all files.
    pub fn bytes(&self) -> u64 {
        let open = self.open.as_ref().map_or(0, |open| open.kept.bytes);
        self.kept.iter().map(|kept| kept.bytes).sum::<u64>().saturating_add(open)
    }

    /// Closes the current file and opens the next, first removing the oldest files to make space.
    /// Returns the new file's number and the removed files.
    ///
    /// # Errors
    /// An I/O error. Files may have been removed, and none is open.
    pub fn open_next(&mut self) -> io::Result<(u64, Vec<Removed>)> {
        self.close();
        let mut removed = Vec::new();
        while self.bytes().saturating_add(self.file_bytes()) > self.max_bytes
            && let Some(oldest) = self.kept.front()
        {
            match fs::remove_file(&oldest.path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => removed.push(oldest.removed),
            }
            self.kept.pop_front();
        }
        let file = self.last + 1;
        let path = self.dir.join(file_name(&self.owner, file));
        let mut opened =
            OpenOptions::new().write(true).create_new(true).mode(FILE_MODE).open(&path)?;
        // The name is taken now, even if the write below fails.
        self.last = file;
        let removed_later = Removed { incarnation: self.owner.incarnation, file };
        let written = opened.write_all(&MAGIC);
        let kept = RetainedFile { path, bytes: MAGIC.len() as u64, removed: removed_later };
        self.open = Some(OpenAuditFile { file: opened, kept, has_blocks: false });
        written.inspect_err(|_| self.close())?;
        Ok((file, removed))
    }

    /// Appends a block to the current file.
    ///
    /// # Errors
    /// No file is open, or the write fails. A failed write closes the file, because a reader cannot
    /// continue past a partial block.
    pub fn write(&mut self, block: &[u8]) -> io::Result<()> {
        let Some(open) = &mut self.open else { return Err(io::ErrorKind::NotFound.into()) };
        if let Err(error) = open.file.write_all(block) {
            // If the truncation fails too, the reader detects the partial block.
            let _ = open.file.set_len(open.kept.bytes);
            self.close();
            return Err(error);
        }
        open.kept.bytes = open.kept.bytes.saturating_add(block.len() as u64);
        open.has_blocks = true;
        Ok(())
    }

    /// Closes the current file, and removes it if it has no blocks. A full disk would otherwise
    /// collect one empty file per second.
    fn close(&mut self) {
        if let Some(OpenAuditFile { file, mut kept, has_blocks }) = self.open.take() {
            kept.bytes = file.metadata().map_or(kept.bytes, |metadata| metadata.len());
            if has_blocks || fs::remove_file(&kept.path).is_err() {
                self.kept.push_back(kept);
            }
        }
    }

    /// The size at which a file is rotated. Its last block may exceed this slightly.
    fn file_bytes(&self) -> u64 {
        self.max_bytes / FILES
    }
}

/// Returns `NODE.STARTED-INCARNATION-NUMBER.rlaudit`, so that a node's files sort by age.
fn file_name(owner: &AuditFileOwner, file: u64) -> String {
    let AuditFileOwner { node, started_s, incarnation } = owner;
    format!("{node}.{started_s:010}-{incarnation:016x}-{file:08}.{EXTENSION}")
}

fn parse_name(name: &str) -> Option<(&str, Removed)> {
    let stem = name.strip_suffix(EXTENSION)?.strip_suffix('.')?;
    let (node, numbers) = stem.rsplit_once('.')?;
    let mut numbers = numbers.split('-');
    let _started_s: u64 = numbers.next()?.parse().ok()?;
    let incarnation = u64::from_str_radix(numbers.next()?, 16).ok()?;
    let file = numbers.next()?.parse().ok()?;
    numbers.next().is_none().then_some((node, Removed { incarnation, file }))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn owner(node: &str, started_s: u64) -> AuditFileOwner {
        AuditFileOwner { node: node.to_owned(), started_s, incarnation: 7 + started_s }
    }

    #[test]
    fn names_are_read_back_whatever_the_node_is_called() {
        for node in ["a", "edge-1", "a.b-3.rlaudit", "10.0.0.1"] {
            let name = file_name(&owner(node, 9), 12);
            assert_eq!(
                parse_name(&name),
                Some((node, Removed { incarnation: 16, file: 12 })),
                "{name}"
            );
        }
        for name in
            ["a.rlaudit", "a.1-2.rlaudit", "a.1-2-3.txt", "1-2-3.rlaudit", "a.1-x-3.rlaudit"]
        {
            assert_eq!(parse_name(name), None, "{name}");
        }
    }

    #[test]
    fn new_files_and_folders_are_private() {
        let place = tempfile::tempdir().unwrap();
        let dir = place.path().join("new/audit");
        let mut files = AuditFileSet::new(&dir, owner("a", 1), 1 << 20).unwrap();
        files.open_next().unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&dir), 0o700);
        assert_eq!(mode(&dir.join(file_name(&owner("a", 1), 1))), 0o600);
    }

    #[test]
    fn rotation_removes_only_the_oldest_files_of_this_node() {
        let place = tempfile::tempdir().unwrap();
        let dir = place.path();
        let fill = |node: &str, started_s: u64, count: usize| {
            let mut files = AuditFileSet::new(dir, owner(node, started_s), 8_000).unwrap();
            let mut removed = Vec::new();
            for _ in 0..count {
                removed.extend(files.open_next().unwrap().1);
                files.write(&[0; 992]).unwrap();
                assert!(!files.is_open() && files.bytes() <= 8_000, "{}", files.bytes());
            }
            removed
        };
        assert_eq!(fill("b", 1, 8), []);
        assert_eq!(fill("a", 1, 6), []);
        let oldest = [Removed { incarnation: 8, file: 1 }, Removed { incarnation: 8, file: 2 }];
        assert_eq!(fill("a", 2, 4), oldest);
        assert_eq!(fs::read_dir(dir).unwrap().count(), 16);
    }

    #[test]
    fn a_file_that_cannot_be_written_is_closed_and_the_next_has_another_name() {
        let place = tempfile::tempdir().unwrap();
        let mut files = AuditFileSet::new(place.path(), owner("a", 1), 1 << 20).unwrap();
        assert!(files.write(b"x").is_err());
        assert_eq!(files.open_next().unwrap().0, 1);
        files.write(b"x").unwrap();
        for file in 2..5 {
            assert_eq!(files.open_next().unwrap().0, file);
        }
        // The files without blocks were removed.
        assert_eq!(fs::read_dir(place.path()).unwrap().count(), 2);
        fs::remove_dir_all(place.path()).unwrap();
        assert!(files.open_next().is_err());
        assert!(!files.is_open());
    }
}
