//! Applies committed entries to the table, and keeps the file `snapshot`.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::storage::RaftStateMachine;
use openraft::{BasicNode, RaftSnapshotBuilder, Snapshot, SnapshotMeta, StoredMembership};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::yield_now;
use wire::exact::{EntryContent, LogEntry, LogPosition, Proposal, SnapshotHead, VoterRecord};

use super::convert::{
    Entry, LogId, Stored, Types, disk_error, from_entry, to_log_id, to_membership,
};
use crate::context::LOG_TARGET;
use crate::file::{FileFault, append_frame, frames, is_whole};
use crate::host::Folder;
use crate::rules::{Rule, Rules};
use crate::table::Table;

/// What the committed entries have produced.
#[derive(Clone, Debug, Default)]
pub(crate) struct MachineState {
    /// Its number of rows is set only in a file.
    pub(crate) head: SnapshotHead,
    pub(crate) table: Table,
}

#[derive(Clone, Debug)]
pub(crate) struct Machine {
    pub(crate) state: Arc<Mutex<MachineState>>,
    /// The last entry of the snapshot on disk.
    pub(crate) saved: watch::Sender<Option<LogPosition>>,
    /// The engine may build one snapshot while it installs another.
    turn_to_save: Arc<Semaphore>,
    folder: Arc<dyn Folder>,
    rules: Rules,
}

impl MachineState {
    /// Reads a snapshot. An empty file is the state before the first entry.
    pub(crate) async fn read(file: &[u8]) -> Result<Self, FileFault> {
        let mut state = Self::default();
        for records in frames(file) {
            for record in records? {
                match record {
                    VoterRecord::Snapshot(head) => state.head = head,
                    VoterRecord::Rows(rows) => {
                        rows.into_iter().for_each(|row| state.table.write(row, 0));
                    }
                    _ => return Err(FileFault::Damaged),
                }
            }
            yield_now().await;
        }
        if state.table.rows == state.head.rows { Ok(state) } else { Err(FileFault::Damaged) }
    }

    async fn into_file(self) -> Bytes {
        let mut file = Vec::new();
        append_frame(
            &mut file,
            &[VoterRecord::Snapshot(SnapshotHead { rows: self.table.rows, ..self.head })],
        );
        for rows in self.table.into_parts() {
            append_frame(&mut file, &[VoterRecord::Rows(rows)]);
            yield_now().await;
        }
        file.into()
    }

    /// Returns whether the entry counts.
    fn apply(&mut self, LogEntry { position, content }: LogEntry, rules: &Rules) -> bool {
        let Self { head, table } = self;
        head.last = Some(position);
        match content {
            EntryContent::Blank => {}
            EntryContent::Voters(voters) => {
                (head.voters_at, head.voters) = (Some(position), voters);
            }
            EntryContent::Proposal(Proposal::Barrier(unix_ns)) => {
                head.epoch = position.index;
                if head.started_ms == 0 {
                    head.started_ms = unix_ns / 1_000_000;
                }
            }
            EntryContent::Proposal(Proposal::Rows(epoch, ..))
                if epoch != head.epoch && rules.has(Rule::Fence) =>
            {
                return false;
            }
            EntryContent::Proposal(Proposal::Rows(epoch, unix_ns, rows)) => {
                rows.iter().for_each(|row| table.write(row.clone(), epoch));
                table.sweep(unix_ns);
            }
        }
        true
    }
}

impl Machine {
    pub(crate) const FILE: &str = "snapshot";

    /// A machine whose `state` comes from the snapshot in `folder`.
    pub(crate) fn new(state: MachineState, folder: Arc<dyn Folder>, rules: Rules) -> Self {
        let (saved, turn_to_save) =
            (watch::Sender::new(state.head.last), Arc::new(Semaphore::new(1)));
        Self { state: Arc::new(Mutex::new(state)), saved, turn_to_save, folder, rules }
    }

    /// Saves `file`, unless a later snapshot is on disk.
    async fn save(&self, last: Option<LogPosition>, file: Bytes) -> Stored<()> {
        let _turn = self.turn_to_save.acquire().await.expect("it is never closed");
        if last >= *self.saved.borrow() {
            self.folder.replace(Self::FILE, file).await.map_err(disk_error)?;
            self.saved.send_replace(last);
        }
        Ok(())
    }
}

/// Describes a snapshot `file` for the engine. `None` means that it has no head.
pub(super) fn to_snapshot(file: Bytes) -> Option<Snapshot<Types>> {
    let VoterRecord::Snapshot(head) = frames(&file).next()?.ok()?.pop()? else { return None };
    let snapshot_id = head.last.map_or(0, |it| it.index).to_string();
    let meta = SnapshotMeta {
        last_log_id: head.last.map(to_log_id),
        last_membership: voters_of(&head),
        snapshot_id,
    };
    Some(Snapshot { meta, snapshot: Box::new(file) })
}

fn voters_of(head: &SnapshotHead) -> StoredMembership<u64, BasicNode> {
    StoredMembership::new(head.voters_at.map(to_log_id), to_membership(head.voters.clone()))
}

impl RaftSnapshotBuilder<Types> for Machine {
    async fn build_snapshot(&mut self) -> Stored<Snapshot<Types>> {
        let state = self.state.lock().clone();
        let (last, file) = (state.head.last, state.into_file().await);
        self.save(last, file.clone()).await?;
        Ok(to_snapshot(file).expect("the file begins with its head"))
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Stored<(Option<LogId>, StoredMembership<u64, BasicNode>)> {
        let head = &self.state.lock().head;
        Ok((head.last.map(to_log_id), voters_of(head)))
    }

    async fn apply<I>(&mut self, entries: I) -> Stored<Vec<bool>>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut state = self.state.lock();
        Ok(entries.into_iter().map(|entry| state.apply(from_entry(entry), &self.rules)).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Stored<Box<Bytes>> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMeta<u64, BasicNode>,
        file: Box<Bytes>,
    ) -> Stored<()> {
        let damaged = |_| disk_error(io::Error::other("the leader's snapshot is damaged"));
        let state = MachineState::read(&file).await.map_err(damaged)?;
        self.save(state.head.last, *file).await?;
        *self.state.lock() = state;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Stored<Option<Snapshot<Types>>> {
        if self.saved.borrow().is_none() {
            return Ok(None);
        }
        let file = self.folder.read(Self::FILE).await.ok().filter(|file| is_whole(file));
        if let Some(snapshot) = file.and_then(to_snapshot) {
            return Ok(Some(snapshot));
        }
        tracing::error!(target: LOG_TARGET, "the snapshot is damaged, so this voter writes it again from memory; look at its disk");
        self.build_snapshot().await.map(Some)
    }
}
