//! What a member knows about the voters.

use limiter::internals::UplinkCounts;

/// A table that is this full takes no further marks, so reservations return no units.
pub const MARKS_PERCENT_MAX: u64 = 50;
/// A table that is this full takes only listed keys, and each limit's part of a margin.
pub const KEYS_PERCENT_MAX: u64 = 75;

/// The voters, as one member sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The name of the leader.
    pub leader: Option<String>,
    /// Whether no leader is to be expected, so that `when_isolated` applies.
    pub is_isolated: bool,
    /// The group, unless this member hears none of its voters, or it has yet to start.
    pub group: Option<GroupStatus>,
    /// The voters of the settings.
    pub voters: Vec<VoterStatus>,
    /// The moving average of the time from a take to its answer, in nanoseconds.
    pub round_trip_ns: u64,
    /// The counters of this member's calls.
    pub counts: UplinkCounts,
}

/// A group of voters. It keeps its id and its usage while voters come and go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// Its random id.
    pub id: u64,
    /// When it started with fresh budgets, in Unix milliseconds.
    pub started_ms: u64,
    /// The Raft term, which grows with each election.
    pub term: u64,
    /// The rows of its table.
    pub rows: u64,
    /// The part of the table's memory that is in use.
    pub table_percent: u64,
}

/// One voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterStatus {
    /// The name of its node.
    pub name: String,
    /// What it does.
    pub state: VoterState,
    /// Why it has failed.
    pub fault: Option<String>,
    /// How far its wall clock is ahead of this node's, in milliseconds.
    pub clock_offset_ms: Option<i64>,
}

/// Whether the group can count on this node while another voter is away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoterFitness {
    /// It votes, and keeps up with the leader.
    Fit,
    /// Its folder works, but it hears too few voters to found a group or to elect a leader.
    Waiting,
    /// It cannot vote, or lacks usage. The text says why.
    Unfit(&'static str),
}

/// What a voter does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoterState {
    /// It decides.
    Leader,
    /// It votes, and stores what the leader decides.
    Follower,
    /// It gets the group's usage, and then votes.
    Joining,
    /// Its folder is empty. It waits for a leader, or for all other voters to be empty too.
    Empty,
    /// Its folder belongs to another group.
    Foreign,
    /// It cannot use its folder.
    Failed,
    /// This member does not hear it.
    Silent,
}

impl VoterState {
    /// The word used in JSON and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Joining => "joining",
            Self::Empty => "empty",
            Self::Foreign => "foreign",
            Self::Failed => "failed",
            Self::Silent => "silent",
        }
    }
}
