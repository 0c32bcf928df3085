//! Keeps the past denials in the file of [`persist::denials`], and decides when to write it anew.
//!
//! A fault is only logged. It costs no usage, and the next process reports the gap to each search.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use limiter::Limiter;
use limiter::internals::DenialScope;
use parking_lot::Mutex;
use persist::HostClocks;
use persist::denials::{FILE_HEAD, Roster, to_frames};

use super::LOG_TARGET;
use crate::disk::folder::FILE_MODE;

const FILE: &str = "denials";
/// Becomes [`FILE`] once it is whole.
const NEW_FILE: &str = "denials.new";
/// A crash loses the denials of this time. A flood changes one entry of each set in it.
const WRITE_INTERVAL_NS: u64 = 5_000_000_000;
/// The time after which a node without new denials notes that, and a failed write is tried again.
const IDLE_INTERVAL_NS: u64 = 60_000_000_000;
/// Appending ends at this size. All tables together take 26 MB at most.
const APPENDED_BYTES_MAX: u64 = 32 << 20;
/// Appending also ends at twice the size of the first write plus this.
const SLACK_BYTES: u64 = 1 << 20;
/// No node writes a larger file.
const READ_BYTES_MAX: u64 = 2 * APPENDED_BYTES_MAX;

/// The file of one process. Use it only while the journal has locked the folder.
#[derive(Debug)]
pub(super) struct DenialFile<'n> {
    folder: PathBuf,
    limiter: &'n Limiter,
    roster: &'n Mutex<Roster>,
    /// This process has taken over from a running one.
    is_successor: bool,
    is_loaded: bool,
    /// `None` means that the next write must make a new file.
    size: Option<Size>,
    /// On the boot clock.
    due_ns: u64,
    written_ns: u64,
    is_failing: bool,
}

#[derive(Clone, Copy, Debug)]
struct Size {
    bytes: u64,
    bytes_max: u64,
}

impl<'n> DenialFile<'n> {
    pub(super) fn new(
        folder: &Path,
        limiter: &'n Limiter,
        roster: &'n Mutex<Roster>,
        is_successor: bool,
    ) -> Self {
        Self {
            folder: folder.to_owned(),
            limiter,
            roster,
            is_successor,
            is_loaded: false,
            size: None,
            due_ns: 0,
            written_ns: 0,
            is_failing: false,
        }
    }

    /// Loads the file the first time, and writes if that is due.
    pub(super) fn step(&mut self, clocks: HostClocks) {
        if !std::mem::replace(&mut self.is_loaded, true)
            && let Err(error) = self.load(clocks)
        {
            tracing::warn!(
                target: LOG_TARGET,
                dir = %self.folder.display(),
                %error,
                "the file `denials` cannot be used, so `rlnode why` lacks the denials before this start"
            );
        }
        if clocks.boot_ns >= self.due_ns {
            self.write(clocks, false);
        }
    }

    /// Writes the last denials of this process.
    pub(super) fn finish(mut self, clocks: HostClocks) {
        if self.is_loaded {
            self.write(clocks, true);
        }
    }

    fn load(&self, clocks: HostClocks) -> io::Result<()> {
        let path = self.folder.join(FILE);
        match path.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            // Reading a pipe would hold up the journal.
            Ok(found) if !found.is_file() || found.len() > READ_BYTES_MAX => {
                return Err(io::Error::other("no node has written it"));
            }
            found => found?,
        };
        let file = fs::read(path)?;
        // The folder is a copy, and its denials are still listed by the member that has made them.
        if let Some(writer) = persist::denials::writer_of(&file)
            && self.roster.lock().own.as_ref().is_some_and(|own| *own != writer)
        {
            return Ok(());
        }
        let members = persist::denials::load(&file, self.limiter, clocks, self.is_successor);
        for (name, seen_ns) in members.map_err(io::Error::other)? {
            self.roster.lock().add(&name, seen_ns);
        }
        Ok(())
    }

    fn write(&mut self, clocks: HostClocks, is_last: bool) {
        let appended = self.size.take().and_then(|size| self.append(size, clocks, is_last));
        let written = appended.map_or_else(|| self.replace(clocks, is_last), Ok);
        if let Err(error) = &written {
            // A part of a file would take room from the journal.
            let _ = fs::remove_file(self.folder.join(NEW_FILE));
            if !self.is_failing {
                tracing::warn!(target: LOG_TARGET, dir = %self.folder.display(), %error, "past denials cannot be stored");
            }
        }
        self.is_failing = written.is_err();
        self.size = written.ok();
        let pause_ns = if self.is_failing { IDLE_INTERVAL_NS } else { WRITE_INTERVAL_NS };
        self.due_ns = clocks.boot_ns + pause_ns;
    }

    /// `None` means that the file is full, changed or unwritable, so that a new one is needed.
    fn append(&mut self, mut size: Size, clocks: HostClocks, is_last: bool) -> Option<Size> {
        let path = self.folder.join(FILE);
        path.symlink_metadata().ok().filter(|it| it.is_file() && it.len() == size.bytes)?;
        let roster = self.roster.lock().clone();
        let (frames, commit) =
            to_frames(self.limiter, &roster, DenialScope::Unsaved, clocks, is_last);
        let mut frames = frames.peekable();
        let is_noted = clocks.boot_ns < self.written_ns + IDLE_INTERVAL_NS;
        if frames.peek().is_none() && is_noted && !is_last {
            return Some(size);
        }
        let mut file = OpenOptions::new().append(true).open(path).ok()?;
        for frame in frames.chain([commit]) {
            size.bytes += frame.len() as u64;
            (size.bytes <= size.bytes_max).then_some(())?;
            file.write_all(&frame).ok()?;
        }
        file.sync_data().ok()?;
        self.written_ns = clocks.boot_ns;
        Some(size)
    }

    fn replace(&mut self, clocks: HostClocks, is_last: bool) -> io::Result<Size> {
        let path = self.folder.join(NEW_FILE);
        // A crash can have left one. Any other fault shows in the next line.
        let _ = fs::remove_file(&path);
        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(FILE_MODE).open(&path)?;
        let roster = self.roster.lock().clone();
        let (frames, commit) = to_frames(self.limiter, &roster, DenialScope::All, clocks, is_last);
        let mut bytes = 0;
        for frame in [FILE_HEAD.to_vec()].into_iter().chain(frames).chain([commit]) {
            file.write_all(&frame)?;
            bytes += frame.len() as u64;
        }
        file.sync_data()?;
        fs::rename(path, self.folder.join(FILE))?;
        File::open(&self.folder)?.sync_all()?;
        self.written_ns = clocks.boot_ns;
        Ok(Size { bytes, bytes_max: (2 * bytes + SLACK_BYTES).min(APPENDED_BYTES_MAX) })
    }
}

#[cfg(test)]
mod tests {
    use limiter::{Limit, Plan, Rate, Request, StoreConfig, Unmatched};

    use super::*;

    fn at(seconds: u64) -> HostClocks {
        HostClocks { boot_id: 1, boot_ns: seconds * 1_000_000_000, unix_ns: 0 }
    }

    fn start(seconds: u64) -> Limiter {
        let limits = vec![Limit::new("api", Rate::per_minute(1).into())];
        let plan = Plan::compile(limits, Unmatched::Allow).unwrap();
        let limiter = Limiter::new(plan, StoreConfig::new(1 << 20, [7; 16]));
        limiter.enable_denials(at(seconds).node_ns());
        limiter
    }

    fn deny(limiter: &Limiter, seconds: u64, key: &str) {
        let request = Request::check(b"", key.as_bytes()).with_cost(2);
        assert!(!limiter.decide(at(seconds).node_ns(), &request).unwrap().verdict.allowed);
    }

    /// The denials of `key` that a process would find after a crash.
    fn stored(folder: &Path, key: &str) -> u64 {
        let limiter = start(9_000);
        let _ = DenialFile::new(folder, &limiter, &Mutex::default(), false).load(at(9_000));
        let denials = limiter.denials(at(9_000).node_ns(), &[Request::check(b"", key.as_bytes())]);
        denials.found.iter().map(|it| it.run.count).sum()
    }

    #[test]
    fn a_denial_is_written_within_five_seconds_and_an_idle_node_writes_once_a_minute() {
        let folder = tempfile::tempdir().unwrap();
        let limiter = start(0);
        let roster = Mutex::default();
        let mut file = DenialFile::new(folder.path(), &limiter, &roster, false);
        file.step(at(0));
        deny(&limiter, 0, "ann");
        let mut writes = Vec::new();
        for seconds in 1..=125 {
            let before = fs::read(folder.path().join(FILE)).unwrap();
            file.step(at(seconds));
            writes
                .extend((fs::read(folder.path().join(FILE)).unwrap() != before).then_some(seconds));
        }
        assert_eq!(writes, [5, 65, 125]);
        assert_eq!(stored(folder.path(), "ann"), 1);
    }

    #[test]
    fn the_file_stays_within_twice_its_content_and_loses_no_count() {
        let folder = tempfile::tempdir().unwrap();
        let limiter = start(0);
        let roster = Mutex::default();
        let mut file = DenialFile::new(folder.path(), &limiter, &roster, false);
        let mut sizes = Vec::new();
        for step in 0..30 {
            (0..3_000).for_each(|key| deny(&limiter, 5 * step, &key.to_string()));
            file.step(at(5 * step));
            sizes.push(folder.path().join(FILE).metadata().unwrap().len());
        }
        assert!(sizes.iter().all(|it| *it <= 2 * sizes[0] + SLACK_BYTES), "{sizes:?}");
        assert!(!sizes.is_sorted(), "{sizes:?}");
        assert_eq!(stored(folder.path(), "7"), 30);
    }

    #[test]
    fn whatever_takes_the_place_of_the_file_costs_no_later_denial() {
        type Fault = fn(&Path);
        let faults: [Fault; 4] = [
            |path| fs::write(path, "not ours").unwrap(),
            |path| File::create(path).unwrap().set_len(READ_BYTES_MAX + 1).unwrap(),
            |path| std::os::unix::fs::symlink("nowhere", path).unwrap(),
            |path| rustix::fs::mkfifoat(rustix::fs::CWD, path, rustix::fs::Mode::RWXU).unwrap(),
        ];
        for fault in faults {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join(FILE);
            let limiter = start(0);
            let roster = Mutex::default();
            let mut file = DenialFile::new(folder.path(), &limiter, &roster, false);
            for round in 0..2 {
                let _ = fs::remove_file(&path);
                fault(&path);
                fault(&folder.path().join(NEW_FILE));
                deny(&limiter, 5 * round, "ann");
                file.step(at(5 * round));
                assert_eq!(stored(folder.path(), "ann"), round + 1);
            }
        }
    }

    #[test]
    fn a_failed_write_is_made_up_for_a_minute_later() {
        let folder = tempfile::tempdir().unwrap();
        let limiter = start(0);
        let roster = Mutex::default();
        let mut file = DenialFile::new(folder.path(), &limiter, &roster, false);
        fs::create_dir(folder.path().join(FILE)).unwrap();
        deny(&limiter, 0, "ann");
        file.step(at(0));
        assert!(!folder.path().join(NEW_FILE).exists());
        fs::remove_dir(folder.path().join(FILE)).unwrap();
        let stored_at = |seconds| {
            file.step(at(seconds));
            stored(folder.path(), "ann")
        };
        assert_eq!([59, 60].map(stored_at), [0, 1]);
    }
}
