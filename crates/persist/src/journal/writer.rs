//! Decides what to write: each step appends what has changed, and a slice of all the rest.
//!
//! Once the slices have covered the whole store, a *round* is complete and all earlier files are
//! obsolete. The journal thus rewrites itself without a snapshot file or a burst of writes.
//!
//! A member's buckets and its history must fit each other exactly. So its step ends with a
//! *commit*, and a start ignores the usage that follows the last one.

use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;

use limiter::Limiter;
use limiter::internals::{LedgerReader, ReservationRecord, SaveScope, StorePart};

use super::folder::{JournalFile, JournalFolder};
use super::frame::{FrameContent, FrameHead, HEAD_BYTES, UsageIdentity, frames, times_of};
use super::pending::{JournalBuffer, JournalInput};

/// Operators filter their logs by this released name.
const LOG_TARGET: &str = "rlnode::storage::journal";
/// The buckets that are read in one go. They share a reading of the clocks.
const PART_BUCKETS: usize = 2_048;
/// A step appends once it has this much. It also bounds what waits in memory after an error.
const APPEND_BYTES: usize = 4 << 20;
/// A round begins when the files have twice the size of the last round, and at least this size.
const ROUND_AFTER_BYTES: u64 = 1 << 20;
/// A slice has at least this size, and twice the size of the changes in its step.
const SLICE_BYTES_MIN: u64 = 4 << 20;
/// Each start adds a file, so a start with more files than this begins a round.
const FILES_AT_START_MAX: usize = 8;
/// An idle journal notes the clocks this often. After a reboot, only a step of the wall clock
/// within that time can distort how long the node was down.
const IDLE_NS_MAX: u64 = 60_000_000_000;
/// A member copies its changes at most this often before it starts to slow replication down.
const FREE_PASSES_MAX: usize = 3;
/// Replication waits for about this many changes at a time, so that no peer takes it for a stall.
const PAUSE_CHANGES: usize = 16_384;
/// After this many further passes, it waits for all that are left.
const THROTTLED_PASSES_MAX: usize = 8;

/// Makes `limiter` remember the changes that the journal must save.
pub fn track(limiter: &Limiter, now_ns: u64) {
    limiter.saver().track(now_ns, SaveScope::Lasting, false);
    limiter.ledger().track(LedgerReader::Storage);
}

/// Writes the journal of one process. Dropping it releases the folder.
#[derive(Debug)]
pub struct JournalWriter {
    folder: JournalFolder,
    /// Whether the files of another node that the folder has at its next opening are set aside.
    is_taking_over: bool,
    /// Whether another process has had the folder meanwhile. Its files are never set aside.
    was_locked: bool,
    /// The files that made the last opening fail. They are not read again while they stay the same.
    unloaded: Vec<JournalFile>,
    /// The journal times of each file whose usage the limiter has, apart from this process's own.
    loaded: Vec<RangeInclusive<u64>>,
    pending: JournalBuffer,
    /// The cursor of the bans and key overrides.
    commands: u64,
    /// Reservations that are written once the usage of their buckets is.
    new_reservations: Vec<ReservationRecord>,
    plan_number: u64,
    round: Option<JournalRound>,
    needs_round: bool,
    /// The files may lack buckets that have not changed, until a round is complete.
    is_partial: bool,
    /// The size of the last round's slices.
    live_bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct JournalRound {
    first_file: u64,
    /// Where the next slice starts. `None` means that only the old files remain to be removed.
    from: Option<StorePart>,
    bytes: u64,
}

/// Where a pass over the changed buckets, and then over the rows of a member's tail, resumes.
#[derive(Clone, Copy, Debug)]
struct ChangesCursor {
    buckets: Option<StorePart>,
    rows: Option<u16>,
}

impl ChangesCursor {
    const START: Self = Self { buckets: Some(StorePart::START), rows: Some(0) };

    fn is_done(self) -> bool {
        self.buckets.is_none() && self.rows.is_none()
    }
}

impl JournalWriter {
    /// Like [`Self::new`], for a process that has its usage from the previous one. It sets aside
    /// the files of any other node that it finds first.
    pub fn taking_over(folder: JournalFolder, identity: UsageIdentity) -> Self {
        Self { is_taking_over: true, ..Self::new(folder, identity) }
    }

    /// A journal that opens its folder at the first step, and loads nothing from it.
    ///
    /// It leaves a folder alone that has usage which the limiter lacks, such as a volume that is
    /// mounted late. Its steps then fail with [`ErrorKind::AlreadyExists`], and the next start
    /// loads that usage.
    pub fn new(folder: JournalFolder, identity: UsageIdentity) -> Self {
        Self {
            folder,
            is_taking_over: false,
            was_locked: false,
            unloaded: Vec::new(),
            loaded: Vec::new(),
            pending: JournalBuffer::new(identity),
            commands: 0,
            new_reservations: Vec::new(),
            plan_number: 0,
            round: None,
            needs_round: true,
            is_partial: true,
            live_bytes: 0,
        }
    }

    /// Continues in an open folder whose frames, up to `last`, are in `limiter`. `loaded` has the
    /// times of each file. With `has_leftovers`, the files also have records that must go.
    pub(super) fn continuing(
        mut self,
        last: Option<FrameHead>,
        loaded: Vec<RangeInclusive<u64>>,
        limiter: &Limiter,
        has_leftovers: bool,
    ) -> Self {
        let needs_round = has_leftovers
            || self.folder.files.len() > FILES_AT_START_MAX
            || !self.folder.is_regular();
        let commands = limiter.command_changes();
        self.pending.last = last;
        if let Some(last) = last.filter(|_| !self.folder.is_regular()) {
            self.pending.add_seam(last);
        }
        Self { commands, needs_round, is_partial: false, loaded, ..self }
    }

    /// The size of the files, and of all that this process has written.
    pub fn bytes(&self) -> (u64, u64) {
        (self.folder.bytes(), self.pending.made_bytes - self.pending.bytes.len() as u64)
    }

    /// Saves what has changed, and the next slice.
    ///
    /// # Errors
    /// Nothing is lost: the next step writes what this one could not.
    pub fn step(&mut self, input: JournalInput<'_>) -> io::Result<()> {
        let before = self.pending.made_bytes;
        self.begin_step(input)?;
        let slice_bytes = SLICE_BYTES_MIN.max(2 * (self.pending.made_bytes - before));
        let clocks = (input.read_clocks)();
        let is_stale = |last: FrameHead| {
            last.is_unshared != input.is_unshared
                || last.clocks.boot_id != clocks.boot_id
                || clocks.since(last.clocks) >= IDLE_NS_MAX
        };
        if self.pending.last.is_none_or(is_stale) {
            self.pending.add_mark(input);
        }
        self.advance_round(input, slice_bytes)?;
        self.end_step(input)
    }

    /// Saves everything that the files lack.
    ///
    /// # Errors
    /// The disk has failed, so the latest changes may be lost.
    pub fn finish(&mut self, input: JournalInput<'_>) -> io::Result<()> {
        self.begin_step(input)?;
        if self.is_partial {
            self.advance_round(input, u64::MAX)?;
        }
        self.end_step(input)
    }

    fn begin_step(&mut self, input: JournalInput<'_>) -> io::Result<()> {
        self.open_folder()?;
        // While the disk fails, the changes wait in the limiter, which bounds their memory.
        self.append()?;
        self.add_commands(input);
        self.new_reservations.extend(input.limiter.ledger().take_new(LedgerReader::Storage));
        self.add_pass(input, ChangesCursor { rows: None, ..ChangesCursor::START }).map(drop)
    }

    /// Commits a member's usage, and removes the files that a complete round has replaced.
    fn end_step(&mut self, input: JournalInput<'_>) -> io::Result<()> {
        let complete = self.round.filter(|round| round.from.is_none());
        if self.pending.is_member() && (complete.is_some() || self.pending.has_uncommitted()) {
            self.commit(input)?;
        }
        let new = std::mem::take(&mut self.new_reservations);
        self.pending.add_reservations(input, (input.read_clocks)(), &new);
        self.append()?;
        if let Some(JournalRound { first_file, bytes, .. }) = complete {
            self.folder.first_needed = first_file;
            self.pending.add_mark(input);
            self.append()?;
            // The newest file is the likeliest to be damaged, so the round must not depend on it.
            self.folder.rotate();
            self.pending.add_mark(input);
            self.append()?;
            self.folder.retire_before(first_file)?;
            (self.round, self.live_bytes) = (None, bytes);
        }
        Ok(())
    }

    /// The last pass over the changes must run while replication waits. As in the live migration of a
    /// virtual machine, earlier passes shorten it, and slow replication down if they do not converge.
    fn commit(&mut self, input: JournalInput<'_>) -> io::Result<()> {
        for _ in 0..FREE_PASSES_MAX {
            if self.add_pass(input, ChangesCursor::START)? <= PART_BUCKETS {
                break;
            }
        }
        for _ in 0..THROTTLED_PASSES_MAX {
            let Some(mut rest) = self.try_commit(input, PAUSE_CHANGES) else { return Ok(()) };
            while !rest.is_done() {
                self.add_changes(input, &mut rest, PAUSE_CHANGES);
                self.append_from(APPEND_BYTES)?;
                let _history = input.limiter.lock_history();
                self.add_changes(input, &mut rest, PAUSE_CHANGES);
            }
        }
        self.try_commit(input, usize::MAX);
        Ok(())
    }

    /// Commits, unless there are more than `changes_max` changes. It then returns the rest.
    fn try_commit(&mut self, input: JournalInput<'_>, changes_max: usize) -> Option<ChangesCursor> {
        // Replication waits from here on, so nothing may touch the disk.
        let (_history, mut cursor) = (input.limiter.lock_history(), ChangesCursor::START);
        self.add_changes(input, &mut cursor, changes_max);
        if !cursor.is_done() {
            return Some(cursor);
        }
        let mut origins = Vec::new();
        input.limiter.saver().save_origins(SaveScope::Lasting, &mut origins);
        self.pending.add_history(input, FrameContent::Origins, &mut origins);
        self.pending.add_commit(input);
        None
    }

    /// Adds all changes from `cursor` on, and returns their number. It appends as it goes.
    fn add_pass(
        &mut self,
        input: JournalInput<'_>,
        mut cursor: ChangesCursor,
    ) -> io::Result<usize> {
        let mut count = 0;
        while !cursor.is_done() {
            count += self.add_changes(input, &mut cursor, PART_BUCKETS);
            self.append_from(APPEND_BYTES)?;
        }
        Ok(count)
    }

    /// Adds about `max` changed buckets and rows, and returns their number.
    fn add_changes(
        &mut self,
        input: JournalInput<'_>,
        cursor: &mut ChangesCursor,
        max: usize,
    ) -> usize {
        let (mut buckets, mut rows, mut count) = (Vec::new(), Vec::new(), 0);
        while let Some(from) = cursor.buckets.filter(|_| count < max) {
            let clocks = (input.read_clocks)();
            cursor.buckets = input.limiter.saver().save_changes(
                clocks.node_ns(),
                SaveScope::Lasting,
                (from, PART_BUCKETS),
                &mut buckets,
            );
            count += buckets.len();
            self.pending.add_buckets(input, clocks, &mut buckets);
        }
        while let Some(from) = cursor.rows.filter(|_| count < max) {
            cursor.rows = input.limiter.saver().save_tail(
                SaveScope::Lasting,
                (from, PART_BUCKETS),
                &mut rows,
            );
            count += rows.len();
            let before = self.pending.made_bytes;
            self.pending.add_history(input, FrameContent::Rows, &mut rows);
            if let Some(round) = &mut self.round {
                round.bytes += self.pending.made_bytes - before;
            }
        }
        count
    }

    fn advance_round(&mut self, input: JournalInput<'_>, slice_bytes: u64) -> io::Result<()> {
        // If a reload has removed a limit, the files may lack its last resets.
        let plan_number = input.limiter.plan_number();
        self.needs_round |= std::mem::replace(&mut self.plan_number, plan_number) != plan_number;
        let bytes = self.folder.bytes() + self.pending.bytes.len() as u64;
        if self.round.is_none()
            && (self.needs_round || bytes >= ROUND_AFTER_BYTES.max(2 * self.live_bytes))
        {
            self.begin_round(input)?;
        }
        let (end, mut buckets) = (self.pending.made_bytes.saturating_add(slice_bytes), Vec::new());
        while let Some(round @ JournalRound { from: Some(part), .. }) = self.round
            && self.pending.made_bytes < end
        {
            let (clocks, before) = ((input.read_clocks)(), self.pending.made_bytes);
            let from = input.limiter.saver().save_lasting(
                clocks.node_ns(),
                (part, PART_BUCKETS),
                &mut buckets,
            );
            self.pending.add_buckets(input, clocks, &mut buckets);
            let bytes = round.bytes + self.pending.made_bytes - before;
            self.round = Some(JournalRound { from, bytes, ..round });
            self.is_partial &= from.is_some();
            self.append_from(APPEND_BYTES)?;
        }
        Ok(())
    }

    fn begin_round(&mut self, input: JournalInput<'_>) -> io::Result<()> {
        self.append()?;
        let (first_file, before) = (self.folder.rotate(), self.pending.made_bytes);
        (self.needs_round, self.commands) = (false, 0);
        self.add_commands(input);
        let records = input.limiter.ledger().records(LedgerReader::Storage);
        self.pending.add_reservations(input, (input.read_clocks)(), &records);
        input.limiter.saver().resave_history();
        let bytes = self.pending.made_bytes - before;
        self.round = Some(JournalRound { first_file, from: Some(StorePart::START), bytes });
        Ok(())
    }

    fn open_folder(&mut self) -> io::Result<()> {
        if self.folder.has_vanished() {
            let path = self.folder.path().display();
            tracing::warn!(target: LOG_TARGET, "files in `{path}` were removed or replaced");
            self.folder.close();
            (self.round, self.needs_round, self.is_partial) = (None, true, true);
        }
        if self.folder.is_open() {
            return Ok(());
        }
        self.folder
            .open()
            .inspect_err(|it| self.was_locked |= it.kind() == ErrorKind::WouldBlock)?;
        self.adopt_files().inspect_err(|_| self.folder.close())
    }

    /// Whether this process has loaded or written a file with frames of these `times`.
    fn has_frames(&self, times: &RangeInclusive<u64>) -> bool {
        let own = self.pending.first_ns.zip(self.pending.last);
        let mut loaded = self.loaded.iter().filter(|it| it.start() == times.start());
        loaded.any(|it| it.contains(times.end()))
            || own.is_some_and(|(ns, last)| ns <= *times.start() && *times.end() <= last.journal_ns)
    }

    /// Decides which of the files in a folder that has just been opened a round may replace.
    fn adopt_files(&mut self) -> io::Result<()> {
        let unloaded = || {
            io::Error::new(ErrorKind::AlreadyExists, "it has usage that the node has not loaded")
        };
        if !self.unloaded.is_empty() && self.unloaded == self.folder.files {
            return Err(unloaded());
        }
        let (mut files, mut bytes, mut last) =
            (self.folder.files.clone(), Vec::new(), self.pending.last);
        for file in &mut files {
            match self.folder.read(file.number, &mut bytes) {
                Err(error) if error.kind() == ErrorKind::PermissionDenied => return Err(error),
                _ => {}
            }
            let (lengths, heads): (Vec<_>, Vec<_>) =
                frames(&bytes).map(|(_, length, head)| (length as u64, head)).unzip();
            // All members share a secret, so only the folder's id tells their files apart.
            let owner = |it: UsageIdentity| (it.folder, it.fingerprint);
            let is_foreign =
                heads.iter().any(|it| owner(it.identity) != owner(self.pending.identity));
            // A copy of the folder has the same id, so only the times tell its files apart.
            let times = times_of(heads.iter().copied().filter(|it| Some(*it) != self.pending.seam));
            if self.is_taking_over && !(is_foreign && self.was_locked) {
                self.loaded.extend(times);
            } else if is_foreign || times.is_some_and(|it| !self.has_frames(&it)) {
                self.unloaded.clone_from(&self.folder.files);
                return Err(unloaded());
            }
            last = last.into_iter().chain(heads).max_by_key(|head| head.journal_ns);
            let has_content = lengths.iter().any(|length| *length > HEAD_BYTES as u64);
            file.must_keep =
                (is_foreign && has_content) || lengths.iter().sum::<u64>() < file.bytes;
        }
        if files.iter().any(|file| file.must_keep) {
            let path = self.folder.path().display();
            tracing::warn!(
                target: LOG_TARGET,
                "the files in `{path}` were not loaded, and are kept"
            );
        }
        (self.folder.files, self.pending.last) = (files, last);
        (self.is_taking_over, self.unloaded) = (false, Vec::new());
        Ok(())
    }

    fn add_commands(&mut self, input: JournalInput<'_>) {
        if self.commands == input.limiter.command_changes() {
            return;
        }
        let clocks = (input.read_clocks)();
        let (commands, cursor) =
            input.limiter.commands_since(clocks.node_ns(), self.commands, usize::MAX);
        // A command whose tombstone the limiter has already dropped cannot replace its predecessor
        // in the files.
        self.needs_round |= self.commands > 0 && cursor - self.commands > commands.len() as u64;
        self.pending.add_commands(input, clocks, &commands);
        self.commands = cursor;
    }

    fn append_from(&mut self, bytes: usize) -> io::Result<()> {
        if self.pending.bytes.len() >= bytes { self.append() } else { Ok(()) }
    }

    fn append(&mut self) -> io::Result<()> {
        if !self.pending.bytes.is_empty() {
            self.folder.append(&mut self.pending.bytes)?;
            self.pending.bytes = Vec::new();
        }
        Ok(())
    }
}
