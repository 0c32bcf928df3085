//! What a test has sent, and what came back. Several hosts can each save a part of one test.
//!
//! The file is this module's structs as JSON. This crate's `method.md` describes it.

use compact::{SortedMap, SortedSet};
use serde::{Deserialize, Serialize};

use super::limits::Call;
use super::stalls::Stall;
use crate::clock::{NS_PER_MS, NS_PER_S};
use crate::error::BenchError;
use crate::local::{SLOW_STOP_NS, node_name};

pub(super) const FORMAT: &str = "rlnode-bench-recording-1";
/// No time of a run is later, and no cluster's clocks are further apart.
const TIME_NS_MAX: u64 = 86_400 * NS_PER_S;
/// A turn is at most this far ahead, which is over a century. It then fits into the times of a window.
pub(super) const DELAY_NS_MAX: u64 = 1 << 62;
/// A crash takes the deferred checks with it, and the next process needs time to join.
const OUTAGE_MARGIN_MS: u64 = 2_000;
/// The year 2200.
const UNIX_NS_MAX: u64 = 7_258_118_400 * NS_PER_S;

/// One run of a test, or one host's part of it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Recording {
    pub(super) format: String,
    /// The number from which the keys and addresses derive.
    pub(super) run: u64,
    /// The limits, as TOML.
    pub(super) limits: String,
    pub(super) cluster: TestedCluster,
    /// The start, by the clock of the nodes. All other times count from here.
    pub(super) unix_ns: u64,
    pub(super) length_ns: u64,
    /// How far a node's wall clock may be from the one that timed its checks.
    pub(super) clock_error_ns: u64,
    /// Whether several clocks timed the checks.
    pub(super) is_merged: bool,
    /// How long a node might defer a check. `None` means the wait that the cluster needs.
    pub(super) max_wait_us: Option<u32>,
    /// The numbers of the rules to judge.
    pub(super) rules: Vec<u16>,
    /// What was not tested and why, as sentences.
    pub(super) left_out: Vec<String>,
    /// The rules that got no attack with a whole burst. Release 0.9.0 has only the sentences.
    #[serde(default)]
    pub(super) untested_bursts: Vec<String>,
    /// When the machines of the test did not keep up. Release 0.3.0 records none.
    #[serde(default)]
    pub(super) stalls: Vec<Stall>,
    /// `None` for standalone nodes. Release 0.4.0 records none.
    #[serde(default)]
    pub(super) waits: Option<Waits>,
    /// Whether a lasting overshoot fails a limit. It does not in a trace, or up to release 0.5.0.
    #[serde(default)]
    pub(super) judges_lasting: bool,
    /// In the order of their due times.
    pub(super) checks: Vec<Check>,
}

/// What the loaded nodes have counted during the test. That includes the checks of any real callers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Waits {
    pub(super) checks: u64,
    /// Those that waited for the peers.
    pub(super) waited: u64,
}

impl Waits {
    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            checks: self.checks.saturating_add(other.checks),
            waited: self.waited.saturating_add(other.waited),
        }
    }
}

/// The nodes, as they described themselves before the run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct TestedCluster {
    /// Whether the test has started the nodes itself.
    pub(super) is_local: bool,
    pub(super) versions: Vec<String>,
    /// The names of the nodes that got checks.
    pub(super) loaded: Vec<String>,
    /// The names of all members, sorted.
    pub(super) members: Vec<String>,
    /// The members of the user's file, if the test has started fewer nodes.
    #[serde(default)]
    pub(super) file_members: Option<usize>,
    /// As the first of the nodes knows them. Release 0.3.0 records none.
    #[serde(default)]
    pub(super) incarnations: Incarnations,
    /// Whether the nodes are members of one cluster, or there is only one.
    pub(super) is_one_cluster: bool,
    pub(super) sync_interval_ms: u64,
    pub(super) round_trip_us: Option<u64>,
    /// The wait that a deferred check needs. Release 0.2.0 knows none.
    pub(super) wait_needed_ms: Option<u64>,
    pub(super) faults: Vec<Fault>,
    /// Whether the test has made all nodes short of CPU.
    #[serde(default)]
    pub(super) is_throttled: bool,
    /// Whether the file of a local test has `wait_for_late_peers`.
    #[serde(skip)]
    pub(super) waits_for_late_peers: bool,
}

impl TestedCluster {
    /// Whether a fault may make the nodes lose a member. They must not lose a slow one.
    pub(super) fn has_outages(&self) -> bool {
        self.faults.iter().any(|it| it.kind != FaultKind::Slow)
    }

    /// Whether the test keeps some member from answering in time.
    pub(super) fn is_disturbed(&self) -> bool {
        self.is_throttled || !self.faults.is_empty()
    }

    /// Counts the members that the test has slowed down.
    pub(super) fn slow_members(&self) -> usize {
        let slow = self.faults.iter().filter(|it| it.kind == FaultKind::Slow);
        slow.map(|it| &it.node).collect::<SortedSet<_>>().len()
    }
}

/// The incarnation of each member, by its name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Incarnations(pub(super) SortedMap<String, String>);

impl Incarnations {
    /// Whether every name that both know stands for another process. If only some do, those members
    /// have restarted.
    pub(super) fn contradict(&self, other: &Self) -> bool {
        let common = self.0.iter().filter_map(|(name, own)| Some((own, other.0.get(name)?)));
        let mut common = common.peekable();
        common.peek().is_some() && common.all(|(own, other)| own != other)
    }
}

/// An injected fault.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    /// The name of the node.
    pub(super) node: String,
    pub(super) from_ms: u64,
    pub(super) to_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum FaultKind {
    Partition,
    Crash,
    Pause,
    Slow,
}

impl Fault {
    /// Whether `check` may get no answer because of the fault.
    pub(super) fn stops(&self, check: &Check) -> bool {
        let outage = self.from_ms.saturating_sub(OUTAGE_MARGIN_MS)
            ..self.to_ms.saturating_add(OUTAGE_MARGIN_MS);
        self.kind != FaultKind::Partition
            && self.node == node_name(check.node)
            && outage.contains(&(check.due_ns / NS_PER_MS))
    }

    /// Whether `check` was at a slow node, or at one that was catching up after its last stop.
    pub(super) fn slows(&self, check: &Check, answer: &Answer) -> bool {
        self.kind == FaultKind::Slow
            && self.node == node_name(check.node)
            && answer.received_ns / NS_PER_MS >= self.from_ms
            && check.due_ns.saturating_sub(SLOW_STOP_NS) / NS_PER_MS < self.to_ms
    }
}

/// One check, from its schedule to its answer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Check {
    pub(super) call: Call,
    /// The index of its node.
    pub(super) node: usize,
    pub(super) due_ns: u64,
    /// If set, the check reserves a slot and commits after this time.
    pub(super) hold_ns: Option<u64>,
    /// Whether it belongs to an [attack](super::attacks). It then counts only for the overshoot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_attack: bool,
    pub(super) sent_ns: Option<u64>,
    /// `None` means that no decision came.
    pub(super) answer: Option<Answer>,
    /// The last time at which it certainly had its slot.
    pub(super) slot_until_ns: Option<u64>,
    /// The receipt of the answer to its commit.
    pub(super) committed_ns: Option<u64>,
}

/// A node's decision.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Answer {
    pub(super) received_ns: u64,
    /// The reason of a denial, if it is one.
    pub(super) denial: Option<String>,
    /// The rule that denied, and the shadow rules that would have, each with its reason.
    pub(super) denied_by: Vec<(u16, String)>,
    /// The wait that a denial names. Release 0.3.0 records none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) retry_after_ns: Option<u64>,
    /// The time until the turn of an admitted call. Release 0.9.0 records none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) delay_ns: Option<u64>,
    /// Whether the node was missing members.
    pub(super) is_split: bool,
}

impl Recording {
    /// The bytes of its file.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("every key is text")
    }

    /// Reads a file.
    ///
    /// # Errors
    /// Says why the bytes are no recording.
    pub fn from_json(bytes: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Header {
            format: String,
        }
        let advice = "name a file that `rlnode bench --save` has written";
        let invalid = |error| format!("it is not a recording: {error}; {advice}");
        let Header { format } = serde_json::from_slice(bytes).map_err(invalid)?;
        if format != FORMAT {
            return Err(format!(
                "it has the format {format:?}; merge it with the version that wrote it"
            ));
        }
        let recording: Self = serde_json::from_slice(bytes).map_err(invalid)?;
        let is_sound = (1..=TIME_NS_MAX).contains(&recording.length_ns)
            && recording.clock_error_ns <= TIME_NS_MAX
            && recording.unix_ns <= UNIX_NS_MAX
            && (1..=config::MEMBERS_MAX).contains(&recording.cluster.members.len())
            && recording.cluster.file_members.is_none_or(|it| it <= config::MEMBERS_MAX)
            && recording
                .stalls
                .iter()
                .all(|it| it.from_ns <= it.to_ns && it.to_ns.max(it.lost_ns) <= TIME_NS_MAX)
            && recording.checks.iter().all(Check::is_sound);
        if is_sound { Ok(recording) } else { Err(format!("it has impossible values; {advice}")) }
    }

    /// Joins the parts of one run. Each comes with the name of its file.
    ///
    /// # Errors
    /// Fails unless the parts belong together and cover each member once.
    pub fn merge(parts: Vec<(String, Self)>) -> Result<Self, BenchError> {
        let mut parts = parts.into_iter();
        let (first, mut whole) =
            parts.next().ok_or(BenchError::new("there is nothing to merge"))?;
        for (name, part) in parts {
            whole.add(part).map_err(|why| {
                BenchError::because(format!("`{name}` does not go with `{first}`"), why)
            })?;
        }
        let TestedCluster { members, loaded, .. } = &whole.cluster;
        // The keys of a missing part would look more honest than they were.
        if let Some(missing) = members.iter().find(|it| !loaded.contains(it)) {
            return Err(BenchError::new(format!(
                "no file has the checks of `{missing}`; name the recordings of all members"
            )));
        }
        whole.checks.sort_by_key(|check| check.due_ns);
        Ok(whole)
    }

    fn add(&mut self, part: Self) -> Result<(), String> {
        if (self.run, self.unix_ns) != (part.run, part.unix_ns) {
            return Err(
                "it comes from another run; give every host the same --start and --seed".into()
            );
        }
        if (&self.limits, &self.rules) != (&part.limits, &part.rules) {
            return Err(
                "its limits differ; give all nodes one file, and every host the same --limit"
                    .into(),
            );
        }
        if let Some(twice) = part.cluster.loaded.iter().find(|it| self.cluster.loaded.contains(it))
        {
            return Err(format!("the checks of `{twice}` would count twice; name each file once"));
        }
        let cluster = &mut self.cluster;
        cluster.is_one_cluster &= part.cluster.is_one_cluster
            && cluster.members == part.cluster.members
            && !cluster.incarnations.contradict(&part.cluster.incarnations);
        cluster.round_trip_us = cluster.round_trip_us.max(part.cluster.round_trip_us);
        let first_node = cluster.loaded.len();
        cluster.loaded.extend(part.cluster.loaded);
        join(&mut cluster.members, part.cluster.members);
        join(&mut cluster.versions, part.cluster.versions);
        join(&mut self.left_out, part.left_out);
        join(&mut self.untested_bursts, part.untested_bursts);
        self.length_ns = self.length_ns.max(part.length_ns);
        self.clock_error_ns = self.clock_error_ns.max(part.clock_error_ns);
        self.is_merged = true;
        self.stalls.extend(part.stalls);
        self.waits = self.waits.zip(part.waits).map(|(own, other)| own.plus(other));
        self.judges_lasting &= part.judges_lasting;
        // Each part numbers its own nodes from 0.
        let renumber = |check: Check| Check { node: first_node + check.node, ..check };
        self.checks.extend(part.checks.into_iter().map(renumber));
        Ok(())
    }
}

impl Check {
    fn is_sound(&self) -> bool {
        let received_ns = self.answer.as_ref().map(|answer| answer.received_ns);
        let times = [Some(self.due_ns), self.sent_ns, received_ns, self.committed_ns];
        times.iter().flatten().is_sorted()
            && times
                .iter()
                .chain([&self.hold_ns, &self.slot_until_ns])
                .all(|ns| *ns <= Some(TIME_NS_MAX))
            && self.answer.as_ref().is_none_or(|it| it.delay_ns <= Some(DELAY_NS_MAX))
            && self.node < config::MEMBERS_MAX
            && (self.sent_ns.is_some() || self.answer.is_none())
    }
}

/// Adds those of `more` that `all` lacks.
pub(super) fn join(all: &mut Vec<String>, more: impl IntoIterator<Item = String>) {
    for text in more {
        if !all.contains(&text) {
            all.push(text);
        }
    }
}
