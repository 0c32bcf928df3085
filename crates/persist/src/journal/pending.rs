//! Turns usage into frames, which wait here until they are on the disk.

use limiter::Limiter;
use limiter::internals::{
    LedgerReader, OperatorCommand, ReservationRecord, SavedBucket, SavedHistory,
};
use wire::history::write_history;
use wire::peer::{write_reservations, write_saved_commands};
use wire::saved::write_saved;

use super::frame::{FrameContent, FrameHead, UsageIdentity};
use crate::clocks::HostClocks;

/// What a step reads.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "a closure has no text")]
pub struct JournalInput<'a> {
    /// The limiter whose usage is saved.
    pub limiter: &'a Limiter,
    /// Whether the cluster may lack some of that usage.
    pub is_unshared: bool,
    /// Reads the clocks. A step may take long.
    pub read_clocks: &'a dyn Fn() -> HostClocks,
}

#[derive(Debug)]
pub(super) struct JournalBuffer {
    pub(super) identity: UsageIdentity,
    /// The newest frame, which may be of an earlier process.
    pub(super) last: Option<FrameHead>,
    pub(super) bytes: Vec<u8>,
    /// The size of all frames that this process has made.
    pub(super) made_bytes: u64,
    /// The journal time of this process's first frame, apart from the `seam`.
    pub(super) first_ns: Option<u64>,
    /// See [`Self::add_seam`].
    pub(super) seam: Option<FrameHead>,
    has_uncommitted: bool,
}

impl JournalBuffer {
    pub(super) fn new(identity: UsageIdentity) -> Self {
        Self {
            identity,
            last: None,
            bytes: Vec::new(),
            made_bytes: 0,
            first_ns: None,
            seam: None,
            has_uncommitted: false,
        }
    }

    /// Whether new buckets count only once a commit follows them. A member's secret is in its key
    /// file.
    pub(super) fn is_member(&self) -> bool {
        self.identity.secret.is_none()
    }

    /// Whether any buckets wait for a commit.
    pub(super) fn has_uncommitted(&self) -> bool {
        self.has_uncommitted
    }

    pub(super) fn add_commands(
        &mut self,
        input: JournalInput<'_>,
        clocks: HostClocks,
        commands: &[OperatorCommand],
    ) {
        let digest_key = input.limiter.digest_key();
        let write =
            |out: &mut Vec<u8>, commands: &[_]| write_saved_commands(out, commands, digest_key);
        self.add_list((input, clocks), FrameContent::Commands, commands, write);
    }

    pub(super) fn add_reservations(
        &mut self,
        input: JournalInput<'_>,
        clocks: HostClocks,
        records: &[ReservationRecord],
    ) {
        let write =
            |out: &mut Vec<u8>, records: &[_]| write_reservations(out, clocks.node_ns(), records);
        self.add_list((input, clocks), FrameContent::Reservations, records, write);
    }

    /// Empties `buckets`, which were saved at `clocks`, into frames. The reservations whose refunds
    /// they may have come first.
    pub(super) fn add_buckets(
        &mut self,
        input: JournalInput<'_>,
        clocks: HostClocks,
        buckets: &mut Vec<SavedBucket>,
    ) {
        let changed = input.limiter.ledger().take_changed(LedgerReader::Storage);
        self.add_reservations(input, clocks, &changed);
        self.add_list((input, clocks), FrameContent::Buckets, buckets, write_saved);
        self.has_uncommitted |= self.is_member() && !buckets.is_empty();
        buckets.clear();
    }

    /// Empties `pieces` into frames.
    pub(super) fn add_history(
        &mut self,
        input: JournalInput<'_>,
        content: FrameContent,
        pieces: &mut Vec<SavedHistory>,
    ) {
        let clocks = (input.read_clocks)();
        self.add_list((input, clocks), content, pieces, |out, pieces| {
            write_history(out, clocks.node_ns(), pieces)
        });
        pieces.clear();
    }

    /// Makes all frames of this process count.
    pub(super) fn add_commit(&mut self, input: JournalInput<'_>) {
        let head = self.next_head((input, (input.read_clocks)()), FrameContent::Commit);
        let first_ns = self.first_ns.unwrap_or(head.journal_ns);
        self.add_frame(head, |out| out.extend_from_slice(&first_ns.to_le_bytes()));
        self.has_uncommitted = false;
    }

    /// Adds a frame without buckets.
    pub(super) fn add_mark(&mut self, input: JournalInput<'_>) {
        let head = self.next_head((input, (input.read_clocks)()), FrameContent::Buckets);
        self.add_frame(head, |_| ());
    }

    /// Adds a frame without buckets one nanosecond after the last. It shows later starts that this
    /// process rests on nothing that a crash has cut off there.
    pub(super) fn add_seam(&mut self, last: FrameHead) {
        let head = FrameHead {
            content: FrameContent::Buckets,
            needs_commit: self.is_member(),
            journal_ns: last.journal_ns.saturating_add(1),
            identity: self.identity,
            ..last
        };
        self.add_frame(head, |_| ());
        // Other processes may have written since that time, and this one must not vouch for them.
        (self.seam, self.first_ns) = (Some(head), None);
    }

    fn add_list<T>(
        &mut self,
        at: (JournalInput<'_>, HostClocks),
        content: FrameContent,
        mut rest: &[T],
        write: impl Fn(&mut Vec<u8>, &[T]) -> usize,
    ) {
        while !rest.is_empty() {
            let head = self.next_head(at, content);
            rest = &rest[self.add_frame(head, |out| write(out, rest))..];
        }
    }

    fn next_head(
        &self,
        (input, clocks): (JournalInput<'_>, HostClocks),
        content: FrameContent,
    ) -> FrameHead {
        let after =
            |last: FrameHead| last.journal_ns.saturating_add(clocks.since(last.clocks).max(1));
        let is_usage =
            matches!(content, FrameContent::Buckets | FrameContent::Rows | FrameContent::Origins);
        FrameHead {
            content,
            is_unshared: input.is_unshared,
            needs_commit: self.is_member() && is_usage,
            journal_ns: self.last.map_or(0, after),
            clocks,
            identity: self.identity,
        }
    }

    fn add_frame<R>(&mut self, head: FrameHead, write: impl FnOnce(&mut Vec<u8>) -> R) -> R {
        let before = self.bytes.len();
        let result = head.append(&mut self.bytes, write);
        self.made_bytes += (self.bytes.len() - before) as u64;
        self.last = Some(head);
        self.first_ns.get_or_insert(head.journal_ns);
        result
    }
}
