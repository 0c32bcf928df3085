//! The voters of the exact limits, as the status, `why` and the fleet's report show them.

use exact::{CLOCK_SPREAD_NS_MAX, VoterFitness, VoterStatus};
use serde::{Deserialize, Serialize};
use serving::node::{Node, NodeReadiness};

/// The voters as one member sees them. Fields may be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExactJson {
    /// The name of the leader, if there is one.
    pub leader: Option<String>,
    /// Whether no leader is to be expected, so that `when_isolated` decides.
    pub isolated: bool,
    /// The id of the group in hexadecimal digits, if the member hears one.
    pub group: Option<String>,
    /// When that group started with fresh budgets, in Unix milliseconds.
    pub group_started_ms: Option<u64>,
    /// The Raft term, which grows with each election.
    pub term: u64,
    /// The buckets, and marks of reservations, that the group stores.
    pub rows: u64,
    /// The part of its table's memory that is in use.
    pub table_percent: u64,
    /// The moving average of the time from a request to the leader's answer, in microseconds.
    pub round_trip_us: u64,
    /// This member's requests that the leader answered.
    pub answered: u64,
    /// Its checks and peeks that were decided without the leader's answer.
    pub unanswered: u64,
    /// Its debits, refunds and settlements that may not have reached the leader.
    pub lost: u64,
    /// The voters of its file.
    pub voters: Vec<VoterJson>,
}

/// One voter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VoterJson {
    /// The name of its node.
    pub name: String,
    /// `leader`, `follower`, `joining`, `empty`, `foreign`, `failed` or `silent`.
    pub state: String,
    /// Why it has failed.
    pub fault: Option<String>,
    /// How far its wall clock is ahead of the member's, in milliseconds.
    pub clock_offset_ms: Option<i64>,
}

impl ExactJson {
    /// `None` means that the file of `node` has no voters.
    pub fn of(node: &Node) -> Option<Self> {
        let exact::Status { leader, is_isolated, group, voters, round_trip_ns, counts } =
            node.exact_status()?;
        let voter = |VoterStatus { name, state, fault, clock_offset_ms }| VoterJson {
            name,
            state: state.as_str().to_owned(),
            fault,
            clock_offset_ms,
        };
        Some(Self {
            leader,
            isolated: is_isolated,
            group: group.map(|it| format!("{:016x}", it.id)),
            group_started_ms: group.map(|it| it.started_ms),
            term: group.map_or(0, |it| it.term),
            rows: group.map_or(0, |it| it.rows),
            table_percent: group.map_or(0, |it| it.table_percent),
            round_trip_us: round_trip_ns / 1_000,
            answered: counts.answered,
            unanswered: counts.unanswered,
            lost: counts.lost,
            voters: voters.into_iter().map(voter).collect(),
        })
    }

    /// Whether the voters' wall clocks are too far apart for exactness.
    pub fn has_clock_fault(&self) -> bool {
        let offsets = || self.voters.iter().filter_map(|it| it.clock_offset_ms);
        offsets()
            .max()
            .zip(offsets().min())
            .is_some_and(|(a, b)| a.abs_diff(b) > CLOCK_SPREAD_NS_MAX / 1_000_000)
    }
}

impl VoterJson {
    /// Whether it counts towards a majority.
    pub fn votes(&self) -> bool {
        ["follower", "leader"].contains(&&*self.state)
    }
}

/// Succeeds if the other voters can count on `node`. Anyone may read the error, so it has no path.
///
/// A sound voter also passes while the group lacks a majority. Otherwise a rollout that repairs all
/// voters would wait for the first one forever.
pub(crate) fn voter_readiness(node: &Node) -> Result<(), String> {
    if node.readiness() != NodeReadiness::Ready {
        return Err(node.readiness().as_str().to_owned());
    }
    let why = match node.exact().service.get().and_then(|it| it.fitness()) {
        None => return Err("this node is no voter".to_owned()),
        Some(VoterFitness::Unfit(why)) => why,
        Some(VoterFitness::Waiting) if is_cut_off(node) => "it reaches too few members",
        Some(VoterFitness::Fit | VoterFitness::Waiting) => return Ok(()),
    };
    Err(format!("this voter is not ready: {why}"))
}

/// Whether the voters that `node` does not hear may well be running.
fn is_cut_off(node: &Node) -> bool {
    node.member().is_some_and(|member| {
        let cluster = &member.status().cluster;
        cluster.reached * 2 < cluster.members || cluster.indirect > 0
    })
}
