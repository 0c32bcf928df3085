//! The leader makes the group's voters those of its settings, each with the folder that it has now.
//!
//! A new folder first joins as a learner. Once it has the usage, it replaces the former voter.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use openraft::{BasicNode, ChangeMembers};
use tokio::time::{sleep, timeout};

use super::running::{Metrics, Voter};
use crate::context::LOG_TARGET;

/// A learner has the usage once it lacks no more entries than this.
const LAG_ENTRIES_MAX: u64 = 256;
const STEP_TICKS: u32 = 4;
/// A change without a majority is tried again after this many ticks.
const CHANGE_TICKS: u32 = 40;

pub(super) async fn run(voter: &Voter) -> Infallible {
    loop {
        sleep(voter.context.ticks(STEP_TICKS)).await;
        let Some(change) = voter.leadership().and_then(|_| next_change(voter, &voter.metrics()))
        else {
            continue;
        };
        let is_final = matches!(change, ChangeMembers::ReplaceAllVoters(_));
        let changed =
            timeout(voter.context.ticks(CHANGE_TICKS), voter.raft.change_membership(change, false));
        if matches!(changed.await, Ok(Ok(_))) && is_final {
            let voters = voter.context.settings.borrow().voters.join(", ");
            tracing::info!(target: LOG_TARGET, voters, "the voters have changed, and the usage stays");
        }
    }
}

fn next_change(voter: &Voter, metrics: &Metrics) -> Option<ChangeMembers<u64, BasicNode>> {
    let (group, wanted) = (metrics.membership_config.membership(), wanted_voters(voter, metrics)?);
    let ids: BTreeSet<_> = wanted.keys().copied().collect();
    let strays: BTreeSet<_> = group.learner_ids().filter(|id| !ids.contains(id)).collect();
    let unknown: BTreeMap<_, _> =
        wanted.into_iter().filter(|(id, _)| group.get_node(id).is_none()).collect();
    let has_caught_up = |id: u64| {
        let matched = metrics.replication.as_ref().and_then(|it| *it.get(&id)?);
        matched.is_some_and(|it| Some(it.index + LAG_ENTRIES_MAX) >= metrics.last_log_index)
    };
    if !strays.is_empty() {
        Some(ChangeMembers::RemoveNodes(strays))
    } else if !unknown.is_empty() {
        Some(ChangeMembers::AddNodes(unknown))
    } else if *group.get_joint_config() != [ids.clone()] && group.learner_ids().all(has_caught_up) {
        Some(ChangeMembers::ReplaceAllVoters(ids))
    } else {
        None
    }
}

/// A voter that is not heard keeps its id. `None` means that one was never heard.
fn wanted_voters(voter: &Voter, metrics: &Metrics) -> Option<BTreeMap<u64, BasicNode>> {
    let (context, group) = (&voter.context, metrics.membership_config.membership());
    let names = context.settings.borrow().voters.clone();
    let (roster, now_ns) = (context.roster.lock(), context.host.now_ns());
    let id_of = |name: &str| {
        let heard =
            roster.find(now_ns, name).map(|it| &it.beacon).filter(|it| it.group == voter.group);
        let has_name = |id: &&u64| group.get_node(id).is_some_and(|node| node.addr == name);
        let known = || group.get_joint_config().iter().rev().flatten().find(has_name).copied();
        heard.map(|it| it.id).or_else(known)
    };
    names.into_iter().map(|addr| Some((id_of(&addr)?, BasicNode { addr }))).collect()
}
