//! The messages and the records of exact limits, version 1. `crates/exact/design.md` specifies them.
//!
//! They name no type of the consensus engine, so the engine can change without them.

mod codec;
mod take;

use std::sync::Arc;

use limiter::internals::{ExactUsage, LeaderTime, OwedTakes, Take, TakenBucket};

use self::codec::{Codec, codec_enum, codec_struct};
use crate::cursor::ByteReader;

/// The first byte of every message.
pub const EXACT_VERSION: u8 = 1;

/// Appends `message`.
pub fn write_message(out: &mut Vec<u8>, message: &ExactMessage) {
    out.push(EXACT_VERSION);
    message.write(out);
}

/// Decodes a message, and ignores the bytes after it. Returns `None` for anything else, such as a
/// message of a later version.
pub fn read_message(bytes: &[u8]) -> Option<ExactMessage> {
    Codec::read(&mut ByteReader::new(bytes.strip_prefix(&[EXACT_VERSION])?))
}

/// Appends `record`.
pub fn write_record(out: &mut Vec<u8>, record: &VoterRecord) {
    record.write(out);
}

/// Decodes all records in `bytes`. Returns `None` if one is malformed.
pub fn read_records(bytes: &[u8]) -> Option<Vec<VoterRecord>> {
    let (mut cursor, mut records) = (ByteReader::new(bytes), Vec::new());
    while cursor.len() > 0 {
        records.push(Codec::read(&mut cursor)?);
    }
    Some(records)
}

/// Appends what a process leaves to the next one on its host.
pub fn write_owed(out: &mut Vec<u8>, owed: &OwedTakes) {
    out.push(EXACT_VERSION);
    owed.write(out);
}

/// Decodes that, like [`read_message`].
pub fn read_owed(bytes: &[u8]) -> Option<OwedTakes> {
    Codec::read(&mut ByteReader::new(bytes.strip_prefix(&[EXACT_VERSION])?))
}

/// What one member tells another about exact limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExactMessage {
    /// A voter's state.
    Beacon(Beacon),
    /// Requests that a process hands to its successor. No member sends them to another.
    Takes(Takes),
    /// The leader's answer to the [`Takes`] with this id.
    Taken(u64, TakesOutcome),
    /// A call of Raft.
    Call(RaftCall),
    /// The reply to the [`RaftCall`] with this id.
    Reply(u64, RaftReply),
    /// Requests to the leader, with the hash of the row for their voucher.
    /// The ids that a sender uses with one row ascend.
    RecordedTakes(u64, Takes),
    /// Asks what became of recorded takes, and makes them void if no leader has applied them.
    Inquiry {
        /// The row for their voucher.
        row: u64,
        /// Their id, which the answer has too.
        id: u64,
    },
}
codec_enum!(ExactMessage {
    0 Beacon(a),
    1 Takes(a),
    2 Taken(a, b),
    3 Call(a),
    4 Reply(a, b),
    5 RecordedTakes(a, b),
    6 Inquiry { row, id }
});

/// What a voter sends to every member, several times a second.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Beacon {
    /// The random id of its folder, or 0 if it cannot use that.
    pub id: u64,
    /// The id of its group, or 0 if it has none yet.
    pub group: u64,
    /// When that group started, in Unix milliseconds, or 0 if the voter does not know.
    pub started_ms: u64,
    /// Its wall clock, in nanoseconds.
    pub unix_ns: u64,
    /// Its Raft term.
    pub term: u64,
    /// The position of its last entry.
    pub last: Option<LogPosition>,
    /// Whether it decides takes.
    pub is_leading: bool,
    /// Whether it has lately heard a leader.
    pub hears_leader: bool,
    /// The ids that vote in its group.
    pub voters: Vec<u64>,
    /// The rows of its table.
    pub rows: u64,
    /// Why it does not work, or empty.
    pub fault: String,
    /// The part of its table's memory that is in use.
    pub table_percent: u64,
    /// Nodes send true, and ignore it.
    pub keeps_vouchers: bool,
}
codec_struct!(Beacon {
    id,
    group,
    started_ms,
    unix_ns,
    term,
    last,
    is_leading,
    hears_leader,
    voters,
    rows,
    fault,
    table_percent;
    keeps_vouchers
});

/// The takes that a member sends at once. It never sends one twice, unless it knows that no
/// leader has applied it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Takes {
    /// The sender chooses it.
    pub id: u64,
    /// The sender's monotonic clock, in nanoseconds.
    pub sender_ns: u64,
    /// In the order in which the leader decides them.
    pub takes: Vec<Take>,
}

/// What became of [`Takes`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TakesOutcome {
    /// The committed answer to each take. `None` means that the leader lacks one of its limits.
    Committed(Vec<Option<Vec<TakenBucket>>>),
    /// The receiver does not lead, and has decided nothing.
    Declined,
    /// They were decided, but may or may not be committed.
    Uncertain,
    /// Like [`Self::Committed`] for recorded takes, with the time of the decision.
    Recorded(LeaderTime, Vec<Option<Vec<TakenBucket>>>),
    /// The answer to an inquiry. `None` means that the row has the voucher of a later message.
    Voucher(Option<Voucher>),
}
codec_enum!(TakesOutcome { 0 Committed(a), 1 Declined, 2 Uncertain, 3 Recorded(a, b), 4 Voucher(a) });

/// What the leaders have applied of one message. They never apply any more of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voucher {
    /// When the message was decided, or made void.
    pub decided_at: LeaderTime,
    /// The position of each applied bucket among all buckets of the message, and its units. The
    /// positions ascend.
    pub applied: Vec<(u64, u64)>,
}
codec_struct!(Voucher { decided_at, applied });

/// A call from one voter to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftCall {
    /// The caller chooses it.
    pub id: u64,
    /// The group of both.
    pub group: u64,
    /// The id of the voter that must answer.
    pub to: u64,
    /// The caller's vote.
    pub vote: Ballot,
    /// What it wants.
    pub request: RaftRequest,
}
codec_struct!(RaftCall { id, group, to, vote, request });

/// The three calls of Raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RaftRequest {
    /// The position before some entries, those entries, and the last committed position.
    Append(Option<LogPosition>, Vec<LogEntry>, Option<LogPosition>),
    /// The position of a candidate's last entry.
    Vote(Option<LogPosition>),
    /// The offset of a part of a snapshot file, the part, and whether it is the last.
    Snapshot(u64, RawBytes, bool),
}
codec_enum!(RaftRequest { 0 Append(a, b, c), 1 Vote(a), 2 Snapshot(a, b, c) });

/// The reply to a [`RaftCall`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RaftReply {
    /// The entries are on disk, or the part of the snapshot is accepted.
    Done,
    /// The log lacks the position before the entries.
    Conflict,
    /// The receiver has this vote. For entries, that is higher than the caller's.
    Voted(Ballot),
    /// The receiver's vote, whether it is for the candidate, and its last position.
    Polled(Ballot, bool, Option<LogPosition>),
    /// The receiver cannot handle the call.
    Failed,
}
codec_enum!(RaftReply { 0 Done, 1 Conflict, 2 Voted(a), 3 Polled(a, b, c), 4 Failed });

/// A vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ballot {
    /// The term.
    pub term: u64,
    /// The id of the voter that it is for.
    pub candidate: u64,
    /// Whether a majority has granted it.
    pub is_won: bool,
}
codec_struct!(Ballot { term, candidate, is_won });

/// The identity of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The term in which it was proposed.
    pub term: u64,
    /// The id of the leader that proposed it.
    pub leader: u64,
    /// Its index, from 0.
    pub index: u64,
}
codec_struct!(LogPosition { term, leader, index });

/// An entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// Its identity.
    pub position: LogPosition,
    /// What it says.
    pub content: EntryContent,
}
codec_struct!(LogEntry { position, content });

/// What an entry says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryContent {
    /// Nothing.
    Blank,
    /// The group has other voters from here on.
    Voters(VoterSet),
    /// The leader changes the table.
    Proposal(Proposal),
}
codec_enum!(EntryContent { 0 Blank, 1 Voters(a), 2 Proposal(a) });

/// The members of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterSet {
    /// The ids that vote. During a change there are two lists, and each needs its majority.
    pub quorums: Vec<Vec<u64>>,
    /// The id and the name of each voter and learner.
    pub nodes: Vec<(u64, String)>,
}
codec_struct!(VoterSet { quorums, nodes });

/// A leader's change to the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proposal {
    /// Starts an epoch at this Unix time in nanoseconds. The entry's index names the epoch.
    Barrier(u64),
    /// The epoch in which rows were decided, the Unix time of that, and the rows.
    Rows(u64, u64, Arc<[TableRow]>),
}
codec_enum!(Proposal { 0 Barrier(a), 1 Rows(a, b, c) });

/// The usage of one bucket, the mark of a reservation, or a voucher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableRow {
    /// The hash of the bucket.
    pub hash: u64,
    /// The leader's Unix time at the decision, in nanoseconds.
    pub unix_ns: u64,
    /// How long after that the row counts. With 0 it deletes the bucket's row.
    pub life_ns: u64,
    /// The usage at that time.
    pub usage: ExactUsage,
}
codec_struct!(TableRow { hash, unix_ns, life_ns, usage });

/// One record in a voter's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoterRecord {
    /// The name of the node, and the id of its folder.
    Identity(String, u64),
    /// The id of the voter's group.
    Group(u64),
    /// The voter's vote.
    Vote(Ballot),
    /// The next entry.
    Entry(LogEntry),
    /// The entries from this index on are void.
    Truncate(u64),
    /// The snapshot replaces the entries up to this one.
    Purged(LogPosition),
    /// The first record of a snapshot.
    Snapshot(SnapshotHead),
    /// Rows of a snapshot.
    Rows(Vec<TableRow>),
}
codec_enum!(VoterRecord { 0 Identity(a, b), 1 Group(a), 2 Vote(a), 3 Entry(a), 4 Truncate(a), 5 Purged(a), 6 Snapshot(a), 7 Rows(a) });

/// Everything in a snapshot but its rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotHead {
    /// The last entry that it contains.
    pub last: Option<LogPosition>,
    /// The entry that set `voters`.
    pub voters_at: Option<LogPosition>,
    /// The members of the group.
    pub voters: VoterSet,
    /// The index of the last barrier.
    pub epoch: u64,
    /// As [`Beacon::started_ms`].
    pub started_ms: u64,
    /// The number of rows that follow.
    pub rows: u64,
}
codec_struct!(SnapshotHead { last, voters_at, voters, epoch, started_ms, rows });

/// Bytes that travel as they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawBytes(pub Vec<u8>);

impl Codec for RawBytes {
    fn write(&self, out: &mut Vec<u8>) {
        codec::write_bytes(out, &self.0);
    }

    fn read(cursor: &mut ByteReader<'_>) -> Option<Self> {
        codec::read_bytes(cursor).map(|bytes| Self(bytes.to_vec()))
    }
}

#[cfg(test)]
mod tests;
