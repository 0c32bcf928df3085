//! The last beacon of each voter, and who leads according to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use wire::exact::Beacon;

use crate::status::{GroupStatus, VoterState, VoterStatus};

/// The voters that this node has heard within the failure timeout, itself included.
#[derive(Debug)]
pub(crate) struct Roster {
    heard: BTreeMap<Arc<str>, HeardVoter>,
    failure_timeout_ns: u64,
    /// When a voter last said that it leads, or else when this node started.
    pub(crate) led_ns: u64,
}

#[derive(Debug)]
pub(crate) struct HeardVoter {
    pub(crate) beacon: Beacon,
    at_ns: u64,
}

impl HeardVoter {
    /// How far its wall clock is ahead of `unix_ns` at `now_ns`. A step of the own clock shows at once.
    pub(crate) fn clock_offset_ns(&self, now_ns: u64, unix_ns: u64) -> i128 {
        i128::from(self.beacon.unix_ns) + i128::from(now_ns.saturating_sub(self.at_ns))
            - i128::from(unix_ns)
    }
}

impl Roster {
    pub(crate) fn new(now_ns: u64, failure_timeout_ns: u64) -> Self {
        Self { heard: BTreeMap::new(), failure_timeout_ns, led_ns: now_ns }
    }

    pub(crate) fn handle_beacon(&mut self, now_ns: u64, from: Arc<str>, beacon: Beacon) {
        if beacon.is_leading {
            self.led_ns = now_ns;
        }
        self.heard.retain(|_, it| now_ns.saturating_sub(it.at_ns) < self.failure_timeout_ns);
        self.heard.insert(from, HeardVoter { beacon, at_ns: now_ns });
    }

    /// Takes `name` for no leader until its next beacon.
    pub(crate) fn doubt(&mut self, name: &str) {
        if let Some(voter) = self.heard.get_mut(name) {
            voter.beacon.is_leading = false;
        }
    }

    pub(crate) fn voters(&self, now_ns: u64) -> impl Iterator<Item = (&Arc<str>, &HeardVoter)> {
        self.heard
            .iter()
            .filter(move |(_, it)| now_ns.saturating_sub(it.at_ns) < self.failure_timeout_ns)
    }

    pub(crate) fn find(&self, now_ns: u64, name: &str) -> Option<&HeardVoter> {
        self.voters(now_ns).find(|(heard, _)| ***heard == *name).map(|(_, voter)| voter)
    }

    /// A deposed leader may not know it yet, so the highest term counts.
    pub(crate) fn leader(&self, now_ns: u64) -> Option<(&Arc<str>, &Beacon)> {
        let beacons = self.voters(now_ns).map(|(name, voter)| (name, &voter.beacon));
        beacons.filter(|(_, it)| it.is_leading).max_by_key(|(_, it)| (it.term, it.id))
    }

    /// The beacon that knows most about the group.
    fn authority(&self, now_ns: u64) -> Option<&Beacon> {
        let beacons = self.voters(now_ns).map(|(_, it)| &it.beacon).filter(|it| it.group != 0);
        beacons.max_by_key(|it| (it.is_leading, it.last))
    }

    pub(crate) fn group(&self, now_ns: u64) -> Option<GroupStatus> {
        let &Beacon { group: id, started_ms, term, rows, table_percent, .. } =
            self.authority(now_ns)?;
        (started_ms > 0).then_some(GroupStatus { id, started_ms, term, rows, table_percent })
    }

    pub(crate) fn describe(&self, now_ns: u64, unix_ns: u64, name: &str) -> VoterStatus {
        let (heard, authority) = (self.find(now_ns, name), self.authority(now_ns));
        let is_leader = self.leader(now_ns).is_some_and(|(leader, _)| **leader == *name);
        let state = match (heard.map(|it| &it.beacon), authority) {
            (None, _) => VoterState::Silent,
            (Some(own), _) if !own.fault.is_empty() => VoterState::Failed,
            _ if is_leader => VoterState::Leader,
            (Some(Beacon { group: 0, .. }), _) | (_, None) => VoterState::Empty,
            (Some(own), Some(group)) if own.group != group.group => VoterState::Foreign,
            (Some(own), Some(group)) if group.voters.contains(&own.id) => VoterState::Follower,
            _ => VoterState::Joining,
        };
        VoterStatus {
            name: name.to_owned(),
            state,
            fault: heard.map(|it| it.beacon.fault.clone()).filter(|it| !it.is_empty()),
            clock_offset_ms: heard
                .and_then(|it| (it.clock_offset_ns(now_ns, unix_ns) / 1_000_000).try_into().ok()),
        }
    }
}
