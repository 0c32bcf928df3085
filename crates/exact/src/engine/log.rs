//! The file `log`: a voter's identity, its vote and its entries.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{LogState, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::watch;
use wire::exact::{Ballot, LogEntry, LogPosition, VoterRecord};

use super::convert::{
    Entry, LogId, Stored, Types, Vote, disk_error, entry_bytes, from_entry, to_ballot, to_entry,
    to_log_id, to_position, to_vote,
};
use crate::file::{FileFault, append_frame, frames};
use crate::host::Folder;

/// The writer of the log. What it has in memory has reached the disk.
#[derive(Debug)]
pub(crate) struct Log {
    folder: Arc<dyn Folder>,
    /// The offset of the next frame.
    end: u64,
    view: LogView,
    /// The last entry of the snapshot on disk.
    snapshot: watch::Receiver<Option<LogPosition>>,
}

/// Reads the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogView {
    contents: Arc<Mutex<LogContents>>,
}

#[derive(Debug, Default)]
struct LogContents {
    node: String,
    id: u64,
    group: u64,
    vote: Option<Ballot>,
    purged: Option<LogPosition>,
    entries: VecDeque<LogEntry>,
    /// The memory of the entries that have come since [`LogView::take_growth`].
    growth_bytes: u64,
    open_write: Option<u64>,
}

impl Log {
    pub(crate) const FILE: &str = "log";

    /// Writes the contents of `view` as a new file, without any torn frame of the old one.
    pub(crate) async fn create(
        folder: Arc<dyn Folder>,
        view: LogView,
        snapshot: watch::Receiver<Option<LogPosition>>,
    ) -> io::Result<Self> {
        let mut log = Self { folder, end: 0, view, snapshot };
        log.rewrite().await.map(|()| log)
    }

    /// Appends `records`, all or none.
    pub(crate) async fn write(&mut self, records: Vec<VoterRecord>) -> io::Result<()> {
        let (mut frame, offset) = (Vec::new(), self.end);
        append_frame(&mut frame, &records);
        self.end += frame.len() as u64;
        self.view.contents.lock().open_write = Some(offset);
        let written = self.folder.write(Self::FILE, offset, frame.into()).await;
        self.view.contents.lock().open_write = None;
        written.and_then(|()| self.view.apply(records))
    }

    async fn rewrite(&mut self) -> io::Result<()> {
        let mut file = Vec::new();
        append_frame(&mut file, &self.view.contents.lock().to_records());
        // The empty frame makes damage to the first one differ from a torn write.
        append_frame(&mut file, []);
        self.end = file.len() as u64;
        self.folder.replace(Self::FILE, file.into()).await
    }
}

impl LogView {
    /// The log of a new voter.
    pub(crate) fn new(node: &str, id: u64) -> Self {
        Self::of(LogContents { node: node.to_owned(), id, ..LogContents::default() })
    }

    fn of(contents: LogContents) -> Self {
        Self { contents: Arc::new(Mutex::new(contents)) }
    }

    /// Reads a file that is not empty.
    pub(crate) fn read(file: &[u8]) -> Result<Self, FileFault> {
        let mut contents = LogContents::default();
        for records in frames(file) {
            records?.into_iter().try_for_each(|record| contents.apply(record))?;
        }
        if contents.id == 0 { Err(FileFault::Damaged) } else { Ok(Self::of(contents)) }
    }

    /// The name of the node, the id of the voter, and that of its group or 0.
    pub(crate) fn identity(&self) -> (String, u64, u64) {
        let contents = self.contents.lock();
        (contents.node.clone(), contents.id, contents.group)
    }

    pub(crate) fn purged(&self) -> Option<LogPosition> {
        self.contents.lock().purged
    }

    pub(crate) fn last(&self) -> Option<LogPosition> {
        self.contents.lock().last()
    }

    /// The offset of the write that waits for the disk, if any.
    pub(crate) fn open_write(&self) -> Option<u64> {
        self.contents.lock().open_write
    }

    /// Makes a former leader stand again. The engine would let it go on in its term.
    pub(crate) fn resign(&self) {
        let LogContents { id, vote, .. } = &mut *self.contents.lock();
        if let Some(vote) = vote.as_mut().filter(|it| it.candidate == *id) {
            vote.is_won = false;
        }
    }

    fn apply(&self, records: impl IntoIterator<Item = VoterRecord>) -> io::Result<()> {
        let mut contents = self.contents.lock();
        let applied = records.into_iter().try_for_each(|record| contents.apply(record));
        applied.map_err(|_| io::Error::other("the engine left a gap in the log"))
    }

    /// Returns whether the log has grown by `bytes`, and then counts from 0 again.
    pub(crate) fn take_growth(&self, bytes: u64) -> bool {
        let mut contents = self.contents.lock();
        let has_grown = contents.growth_bytes >= bytes;
        if has_grown {
            contents.growth_bytes = 0;
        }
        has_grown
    }
}

impl LogContents {
    fn last(&self) -> Option<LogPosition> {
        self.entries.back().map(|entry| entry.position).or(self.purged)
    }

    /// The place in `entries` of the first entry with at least `index`.
    fn place(&self, index: u64) -> usize {
        self.entries.partition_point(|entry| entry.position.index < index)
    }

    fn apply(&mut self, record: VoterRecord) -> Result<(), FileFault> {
        match record {
            VoterRecord::Identity(node, id) => (self.node, self.id) = (node, id),
            VoterRecord::Group(group) => self.group = group,
            VoterRecord::Vote(vote) => self.vote = Some(vote),
            VoterRecord::Entry(entry)
                if self.last().map_or(0, |it| it.index + 1) == entry.position.index =>
            {
                self.growth_bytes += entry_bytes(&entry);
                self.entries.push_back(entry);
            }
            VoterRecord::Truncate(index) => self.entries.truncate(self.place(index)),
            VoterRecord::Purged(last) => {
                self.entries.drain(..self.place(last.index.saturating_add(1)));
                self.purged = Some(last);
            }
            VoterRecord::Entry(_) | VoterRecord::Snapshot(_) | VoterRecord::Rows(_) => {
                return Err(FileFault::Damaged);
            }
        }
        Ok(())
    }

    fn to_records(&self) -> Vec<VoterRecord> {
        let head =
            [VoterRecord::Identity(self.node.clone(), self.id), VoterRecord::Group(self.group)];
        let head = head
            .into_iter()
            .chain(self.vote.map(VoterRecord::Vote))
            .chain(self.purged.map(VoterRecord::Purged));
        head.chain(self.entries.iter().cloned().map(VoterRecord::Entry)).collect()
    }
}

impl RaftLogReader<Types> for LogView {
    async fn try_get_log_entries<R>(&mut self, range: R) -> Stored<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let first = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let contents = self.contents.lock();
        let entries = contents.entries.range(contents.place(first)..);
        Ok(entries
            .take_while(|it| range.contains(&it.position.index))
            .cloned()
            .map(to_entry)
            .collect())
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R>(&mut self, range: R) -> Stored<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        self.view.try_get_log_entries(range).await
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = LogView;

    async fn get_log_state(&mut self) -> Stored<LogState<Types>> {
        let (purged, last) = (self.view.purged(), self.view.last());
        Ok(LogState { last_purged_log_id: purged.map(to_log_id), last_log_id: last.map(to_log_id) })
    }

    async fn get_log_reader(&mut self) -> LogView {
        self.view.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Stored<()> {
        self.write(vec![VoterRecord::Vote(to_ballot(*vote))]).await.map_err(disk_error)
    }

    async fn read_vote(&mut self) -> Stored<Option<Vote>> {
        Ok(self.view.contents.lock().vote.map(to_vote))
    }

    async fn append<I>(&mut self, entries: I, flushed: LogFlushed<Types>) -> Stored<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let records = entries.into_iter().map(from_entry).map(VoterRecord::Entry).collect();
        self.write(records).await.map_err(disk_error)?;
        flushed.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, first: LogId) -> Stored<()> {
        self.write(vec![VoterRecord::Truncate(first.index)]).await.map_err(disk_error)
    }

    async fn purge(&mut self, last: LogId) -> Stored<()> {
        // The engine purges while it installs a snapshot. A crash in between must not lose both.
        let saved = self
            .snapshot
            .wait_for(|it| it.is_some_and(|it| it.index >= last.index))
            .await
            .map(drop);
        saved.map_err(|_| disk_error(io::Error::other("the snapshot was not saved")))?;
        self.view.apply([VoterRecord::Purged(to_position(last))]).map_err(disk_error)?;
        self.rewrite().await.map_err(disk_error)
    }
}
