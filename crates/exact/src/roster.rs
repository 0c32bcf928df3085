//! The last beacon of each voter, and who leads according to them.

use std::sync::Arc;

use compact::SortedMap;
use wire::exact::Beacon;

use crate::progress::LogProgress;
use crate::status::{GroupStatus, VoterState, VoterStatus};

/// The voters that this node has heard within the failure timeout, itself included.
#[derive(Debug)]
pub(crate) struct Roster {
    heard: SortedMap<Arc<str>, HeardVoter>,
    failure_timeout_ns: u64,
    /// The group that this node follows, or 0 if it has heard of none.
    group: u64,
    /// When a voter of that group last said that it leads, or else when this node started.
    pub(crate) led_ns: u64,
    pub(crate) progress: LogProgress,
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
        let progress = LogProgress::default();
        Self { heard: SortedMap::new(), failure_timeout_ns, group: 0, led_ns: now_ns, progress }
    }

    /// `named` are the voters of the settings. The node follows the first group that it hears of from
    /// them, until most of them have another. Replaced voters that return thus have no say.
    pub(crate) fn handle_beacon(
        &mut self,
        now_ns: u64,
        from: Arc<str>,
        beacon: Beacon,
        named: &[String],
    ) {
        let Beacon { group, is_leading, last, .. } = beacon;
        self.heard.retain(|_, it| now_ns.saturating_sub(it.at_ns) < self.failure_timeout_ns);
        self.heard.insert(from, HeardVoter { beacon, at_ns: now_ns });
        let heard = named.iter().filter_map(|name| self.heard.get(name.as_str()));
        let backers = heard.filter(|it| it.beacon.group == group).count();
        if group != 0 && (backers > named.len() / 2 || (backers > 0 && self.group == 0)) {
            self.group = group;
        }
        if is_leading && group == self.group {
            self.led_ns = now_ns;
            self.progress.handle_leader_log(now_ns, last);
        }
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
        self.followed(now_ns).filter(|(_, it)| it.is_leading).max_by_key(|(_, it)| (it.term, it.id))
    }

    /// Whether some voter of the group leads, or hears one that does.
    pub(crate) fn is_led(&self, now_ns: u64) -> bool {
        self.followed(now_ns).any(|(_, it)| it.is_leading || it.hears_leader)
    }

    /// The beacon that knows most about the group.
    fn authority(&self, now_ns: u64) -> Option<&Beacon> {
        self.followed(now_ns).map(|(_, it)| it).max_by_key(|it| (it.is_leading, it.last))
    }

    /// The beacons of the group that this node follows.
    fn followed(&self, now_ns: u64) -> impl Iterator<Item = (&Arc<str>, &Beacon)> {
        let beacons = self.voters(now_ns).map(|(name, voter)| (name, &voter.beacon));
        beacons.filter(|(_, it)| it.group != 0 && it.group == self.group)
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
            (Some(Beacon { group: 0, .. }), _) => VoterState::Empty,
            (Some(own), _) if own.group != self.group => VoterState::Foreign,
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
