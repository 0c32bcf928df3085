//! The engine's types, and their counterparts on the wire and on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use openraft::{BasicNode, CommittedLeaderId, EntryPayload, ErrorSubject, ErrorVerb};
use wire::exact::{Ballot, EntryContent, LogEntry, LogPosition, Proposal, VoterSet};

openraft::declare_raft_types!(
    /// The result of a proposal says whether it counts. A node's `addr` is its name.
    pub(crate) Types: D = Proposal, R = bool, Node = BasicNode, SnapshotData = Bytes
);

pub(crate) type Raft = openraft::Raft<Types>;
pub(super) type Entry = openraft::Entry<Types>;
pub(super) type LogId = openraft::LogId<u64>;
pub(super) type Vote = openraft::Vote<u64>;
pub(super) type Membership = openraft::Membership<u64, BasicNode>;
pub(super) type Stored<T> = Result<T, openraft::StorageError<u64>>;

/// The engine stops at any such error, and the voter then opens its folder again.
pub(super) fn disk_error(error: io::Error) -> openraft::StorageError<u64> {
    openraft::StorageError::from_io_error(ErrorSubject::Store, ErrorVerb::Write, error)
}

pub(super) fn to_position(id: LogId) -> LogPosition {
    LogPosition { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index }
}

pub(super) fn to_log_id(LogPosition { term, leader, index }: LogPosition) -> LogId {
    LogId::new(CommittedLeaderId::new(term, leader), index)
}

pub(super) fn to_ballot(vote: Vote) -> Ballot {
    Ballot { term: vote.leader_id.term, candidate: vote.leader_id.node_id, is_won: vote.committed }
}

pub(super) fn to_vote(Ballot { term, candidate, is_won }: Ballot) -> Vote {
    Vote { committed: is_won, ..Vote::new(term, candidate) }
}

pub(super) fn to_voter_set(membership: &Membership) -> VoterSet {
    VoterSet {
        quorums: membership
            .get_joint_config()
            .iter()
            .map(|ids| ids.iter().copied().collect())
            .collect(),
        nodes: membership.nodes().map(|(id, node)| (*id, node.addr.clone())).collect(),
    }
}

pub(super) fn to_membership(VoterSet { quorums, nodes }: VoterSet) -> Membership {
    let nodes: BTreeMap<_, _> =
        nodes.into_iter().map(|(id, addr)| (id, BasicNode { addr })).collect();
    Membership::new(quorums.into_iter().map(BTreeSet::from_iter).collect(), nodes)
}

pub(super) fn from_entry(entry: Entry) -> LogEntry {
    let content = match entry.payload {
        EntryPayload::Blank => EntryContent::Blank,
        EntryPayload::Membership(membership) => EntryContent::Voters(to_voter_set(&membership)),
        EntryPayload::Normal(proposal) => EntryContent::Proposal(proposal),
    };
    LogEntry { position: to_position(entry.log_id), content }
}

pub(super) fn to_entry(entry: LogEntry) -> Entry {
    let payload = match entry.content {
        EntryContent::Blank => EntryPayload::Blank,
        EntryContent::Voters(voters) => EntryPayload::Membership(to_membership(voters)),
        EntryContent::Proposal(proposal) => EntryPayload::Normal(proposal),
    };
    Entry { log_id: to_log_id(entry.position), payload }
}

/// The memory that `entry` takes in the log.
pub(super) fn entry_bytes(entry: &LogEntry) -> u64 {
    const ENTRY_BYTES: u64 = 128;
    let EntryContent::Proposal(Proposal::Rows(_, _, rows)) = &entry.content else {
        return ENTRY_BYTES;
    };
    ENTRY_BYTES + rows.iter().map(crate::table::bytes_of).sum::<u64>()
}
