//! Decides what to write: each step appends what has changed, and a slice of all the rest.
//!
//! Once the slices have covered the whole store, a *round* is complete and all earlier files are
//! obsolete. The journal thus rewrites itself without a snapshot file or a burst of writes.

use std::io;
use std::path::PathBuf;

use limiter::{LedgerReader, Limiter, ReservationRecord, SaveScope, SavedBucket, StorePart};
use wire::peer::{write_acts, write_reservations};
use wire::saved::write_saved;

use super::folder::JournalFolder;
use super::frame::{FrameContent, FrameHead, HostClocks, UsageIdentity, frames};
use crate::clock::HEAD_START_NS;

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

/// What a step reads.
#[derive(Clone, Copy)]
pub(super) struct JournalInput<'a> {
    pub(super) limiter: &'a Limiter,
    pub(super) is_unshared: bool,
    pub(super) read_clocks: &'a dyn Fn() -> HostClocks,
}

#[derive(Debug)]
pub(super) struct JournalWriter {
    path: PathBuf,
    identity: UsageIdentity,
    /// `None` until the folder can be opened.
    folder: Option<JournalFolder>,
    /// The files in a folder that is yet to open have usage that the limiter lacks.
    has_unread_files: bool,
    /// The newest frame, which may be of an earlier process.
    last: Option<FrameHead>,
    /// Frames that are not on the disk yet.
    pending: Vec<u8>,
    /// The size of all frames that this process has made.
    made_bytes: u64,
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

impl JournalWriter {
    /// A journal that opens its folder at the first step, and loads nothing from it.
    pub(super) fn new(path: PathBuf, identity: UsageIdentity, has_unread_files: bool) -> Self {
        Self {
            path,
            identity,
            folder: None,
            has_unread_files,
            last: None,
            pending: Vec::new(),
            made_bytes: 0,
            commands: 0,
            new_reservations: Vec::new(),
            plan_number: 0,
            round: None,
            needs_round: true,
            is_partial: true,
            live_bytes: 0,
        }
    }

    /// Continues in a folder whose frames, up to `last`, are in `limiter`. With `has_leftovers`,
    /// the files also have buckets that the limiter did not take.
    pub(super) fn continuing(
        self,
        (folder, last): (JournalFolder, Option<FrameHead>),
        limiter: &Limiter,
        has_leftovers: bool,
    ) -> Self {
        let needs_round = has_leftovers
            || folder.files.len() > FILES_AT_START_MAX
            || folder.files.iter().any(|file| file.must_keep);
        let commands = limiter.act_changes();
        Self { folder: Some(folder), last, commands, needs_round, is_partial: false, ..self }
    }

    /// The size of the files, and of all that this process has written.
    pub(super) fn bytes(&self) -> (u64, u64) {
        let files = self.folder.as_ref().map_or(0, JournalFolder::bytes);
        (files, self.made_bytes - self.pending.len() as u64)
    }

    /// Saves what has changed, and the next slice.
    ///
    /// # Errors
    /// Nothing is lost: the next step writes what this one could not.
    pub(super) fn step(&mut self, input: JournalInput<'_>) -> io::Result<()> {
        let before = self.made_bytes;
        self.save_changes(input)?;
        let slice_bytes = SLICE_BYTES_MIN.max(2 * (self.made_bytes - before));
        let clocks = (input.read_clocks)();
        let is_stale = |last: FrameHead| {
            last.is_unshared != input.is_unshared
                || last.clocks.boot_id != clocks.boot_id
                || clocks.since(last.clocks) >= IDLE_NS_MAX
        };
        if self.last.is_none_or(is_stale) {
            self.add_mark(input);
        }
        self.append()?;
        self.advance_round(input, slice_bytes)
    }

    /// Saves everything that the files lack.
    pub(super) fn finish(&mut self, input: JournalInput<'_>) -> io::Result<()> {
        self.save_changes(input)?;
        self.append()?;
        if self.is_partial { self.advance_round(input, u64::MAX) } else { Ok(()) }
    }

    fn save_changes(&mut self, input: JournalInput<'_>) -> io::Result<()> {
        self.open_folder()?;
        // While the disk fails, the changes wait in the limiter, which bounds their memory.
        self.append()?;
        self.add_commands(input);
        self.new_reservations.extend(input.limiter.ledger().take_new(LedgerReader::Storage));
        let (mut from, mut buckets) = (Some(StorePart::START), Vec::new());
        while let Some(part) = from {
            let (clocks, saver) = ((input.read_clocks)(), input.limiter.saver());
            let (now_ns, scope) = (clocks.boot_ns + HEAD_START_NS, SaveScope::Lasting);
            from = saver.save_changes(now_ns, scope, (part, PART_BUCKETS), &mut buckets);
            drop(saver);
            self.add_buckets(input, clocks, &mut buckets);
            self.append_if_full()?;
        }
        let new = std::mem::take(&mut self.new_reservations);
        if !new.is_empty() {
            self.add_reservations(input, (input.read_clocks)(), &new);
        }
        Ok(())
    }

    fn advance_round(&mut self, input: JournalInput<'_>, slice_bytes: u64) -> io::Result<()> {
        // A reload may have removed a limit, whose buckets must not return with it.
        let plan_number = input.limiter.plan_number();
        self.needs_round |= std::mem::replace(&mut self.plan_number, plan_number) != plan_number;
        let is_large = self.folder().bytes() >= ROUND_AFTER_BYTES.max(2 * self.live_bytes);
        if self.round.is_none() && (self.needs_round || is_large) {
            let (first_file, from) = (self.folder().rotate(), Some(StorePart::START));
            let before = self.made_bytes;
            (self.needs_round, self.commands) = (false, 0);
            self.add_commands(input);
            let records = input.limiter.ledger().records(LedgerReader::Storage);
            self.add_reservations(input, (input.read_clocks)(), &records);
            self.round = Some(JournalRound { first_file, from, bytes: self.made_bytes - before });
        }
        let (end, mut buckets) = (self.made_bytes.saturating_add(slice_bytes), Vec::new());
        while let Some(round @ JournalRound { from: Some(part), .. }) = self.round
            && self.made_bytes < end
        {
            let (clocks, before) = ((input.read_clocks)(), self.made_bytes);
            let now_ns = clocks.boot_ns + HEAD_START_NS;
            let from =
                input.limiter.saver().save_lasting(now_ns, (part, PART_BUCKETS), &mut buckets);
            self.add_buckets(input, clocks, &mut buckets);
            let bytes = round.bytes + self.made_bytes - before;
            self.round = Some(JournalRound { from, bytes, ..round });
            self.append_if_full()?;
        }
        self.append()?;
        if let Some(JournalRound { first_file, from: None, bytes }) = self.round {
            // The newest file is the likeliest to be damaged, so the round must not depend on it.
            self.folder().rotate();
            self.add_mark(input);
            self.append()?;
            self.folder().retire_before(first_file)?;
            (self.round, self.live_bytes, self.is_partial) = (None, bytes, false);
        }
        Ok(())
    }

    fn open_folder(&mut self) -> io::Result<()> {
        if self.folder.take_if(|folder| folder.has_vanished()).is_some() {
            tracing::warn!("files in `{}` were removed; writing them again", self.path.display());
            (self.round, self.needs_round, self.is_partial) = (None, true, true);
        }
        if self.folder.is_some() {
            return Ok(());
        }
        let (mut folder, mut bytes) = (JournalFolder::open(&self.path)?, Vec::new());
        let newest = folder.files.iter().rev().find_map(|file| {
            folder.read(file.number, &mut bytes).ok()?;
            frames(&bytes).map(|(_, _, head)| head).max_by_key(|head| head.journal_ns)
        });
        // All members share a secret, so only the folder's id shows that the limiter has this usage.
        let is_own = newest.is_some_and(|it| it.identity == self.identity);
        let must_keep = std::mem::take(&mut self.has_unread_files) || !is_own;
        if must_keep && !folder.files.is_empty() {
            tracing::warn!("the files in `{}` were not loaded, and are kept", self.path.display());
        }
        folder.files.iter_mut().for_each(|file| file.must_keep = must_keep);
        self.last = newest.into_iter().chain(self.last).max_by_key(|head| head.journal_ns);
        self.folder = Some(folder);
        Ok(())
    }

    fn folder(&mut self) -> &mut JournalFolder {
        self.folder.as_mut().expect("a step opens the folder first")
    }

    fn add_commands(&mut self, input: JournalInput<'_>) {
        if self.commands == input.limiter.act_changes() {
            return;
        }
        let clocks = (input.read_clocks)();
        let now_ns = clocks.boot_ns + HEAD_START_NS;
        let (commands, cursor) = input.limiter.acts_since(now_ns, self.commands, usize::MAX);
        // A command that came and expired within one step cannot replace its predecessor in the files.
        self.needs_round |= self.commands > 0 && cursor - self.commands > commands.len() as u64;
        let mut rest = &commands[..];
        while !rest.is_empty() {
            let head = self.next_head(input, clocks, FrameContent::Commands);
            rest = &rest[self.add_frame(head, |out| write_acts(out, rest))..];
        }
        self.commands = cursor;
    }

    fn add_reservations(
        &mut self,
        input: JournalInput<'_>,
        clocks: HostClocks,
        mut rest: &[ReservationRecord],
    ) {
        let now_ns = clocks.boot_ns + HEAD_START_NS;
        while !rest.is_empty() {
            let head = self.next_head(input, clocks, FrameContent::Reservations);
            rest = &rest[self.add_frame(head, |out| write_reservations(out, now_ns, rest))..];
        }
    }

    /// Empties `buckets`, which were saved at `clocks`, into frames. The reservations whose refunds
    /// they may have come first.
    fn add_buckets(
        &mut self,
        input: JournalInput<'_>,
        clocks: HostClocks,
        buckets: &mut Vec<SavedBucket>,
    ) {
        let changed = input.limiter.ledger().take_changed(LedgerReader::Storage);
        self.add_reservations(input, clocks, &changed);
        let mut rest = &buckets[..];
        while !rest.is_empty() {
            let head = self.next_head(input, clocks, FrameContent::Buckets);
            rest = &rest[self.add_frame(head, |out| write_saved(out, rest))..];
        }
        buckets.clear();
    }

    /// Adds a frame without buckets.
    fn add_mark(&mut self, input: JournalInput<'_>) {
        let head = self.next_head(input, (input.read_clocks)(), FrameContent::Buckets);
        self.add_frame(head, |_| 0);
    }

    fn next_head(
        &self,
        input: JournalInput<'_>,
        clocks: HostClocks,
        content: FrameContent,
    ) -> FrameHead {
        let after =
            |last: FrameHead| last.journal_ns.saturating_add(clocks.since(last.clocks).max(1));
        let (journal_ns, is_unshared) = (self.last.map_or(0, after), input.is_unshared);
        FrameHead { content, is_unshared, journal_ns, clocks, identity: self.identity }
    }

    fn add_frame(&mut self, head: FrameHead, write: impl FnOnce(&mut Vec<u8>) -> usize) -> usize {
        let before = self.pending.len();
        let written = head.append(&mut self.pending, write);
        self.made_bytes += (self.pending.len() - before) as u64;
        self.last = Some(head);
        written
    }

    fn append_if_full(&mut self) -> io::Result<()> {
        if self.pending.len() >= APPEND_BYTES { self.append() } else { Ok(()) }
    }

    fn append(&mut self) -> io::Result<()> {
        if let Some(folder) = self.folder.as_mut().filter(|_| !self.pending.is_empty()) {
            folder.append(&self.pending)?;
            self.pending = Vec::new();
        }
        Ok(())
    }
}
