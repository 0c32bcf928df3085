//! Announces a voter's state, and decides when it stands for election.
//!
//! The engine has no pre-vote, so a voter that returns could depose a healthy leader. Here a voter
//! stands only if a majority hears no leader and agrees with its clock. The best log goes first.

use openraft::ServerState;
use tokio::time::timeout;
use wire::exact::Beacon;

use super::running::{Metrics, Voter, announce};
use crate::engine::{HEARTBEAT_TICKS, LEASE_TICKS};

/// The first voter stands this many ticks after the leader's last beacon. A later heartbeat may
/// have renewed the lease.
const STAND_TICKS: u32 = LEASE_TICKS + HEARTBEAT_TICKS;
/// Each further voter waits this much longer. It learns of a candidate only after both have synced
/// their votes. If it stood earlier, the two could depose each other forever.
const RANK_TICKS: u32 = 10;
/// The engine reports at least every nine ticks, unless it waits for the disk. After this many, the
/// beacon says so.
const STALL_TICKS: u32 = 40;
/// A snapshot is due once the log has grown by this fraction of the table. Both are in memory.
const GROWTH_PART: u64 = 4;
/// It must also have grown by this much.
const GROWTH_BYTES_MIN: u64 = if cfg!(test) { 32 << 10 } else { 16 << 20 };

/// Runs until the engine or the disk fails, and returns why. A trigger fails only if the engine has
/// stopped, which the next round finds.
pub(super) async fn run(voter: &Voter) -> String {
    let (context, mut changes) = (&voter.context, voter.raft.server_metrics());
    let (mut term, mut calm_ns) = (0, context.host.now_ns());
    let (mut announced, mut announced_ns) = ((false, false), 0);
    let (mut reports, mut stalled_ticks) = (voter.raft.metrics(), 0_u32);
    loop {
        // Counting rounds instead of time does not blame the disk for a pause of the process.
        stalled_ticks = match reports.borrow_and_update().has_changed() {
            true => 0,
            false => stalled_ticks.saturating_add(1),
        };
        let (metrics, now_ns) = (voter.metrics(), context.host.now_ns());
        if let Err(fault) = &metrics.running_state {
            return fault.to_string();
        }
        let leads = voter.leadership();
        voter.leads.send_if_modified(|it| std::mem::replace(it, leads) != leads);

        let led_ns = context.roster.lock().led_ns;
        let news = (leads.is_some(), now_ns.saturating_sub(led_ns) < context.ticks_ns(LEASE_TICKS));
        if news != announced || now_ns - announced_ns >= context.ticks_ns(HEARTBEAT_TICKS) {
            let is_stalled = stalled_ticks >= STALL_TICKS;
            let fault = if is_stalled { "its disk does not finish a write" } else { "" };
            announce(context, Beacon { fault: fault.into(), ..beacon(voter, &metrics, news) });
            (announced, announced_ns) = (news, now_ns);
            if !is_stalled && should_renew_lease(voter, &metrics) {
                let _ = voter.raft.trigger().heartbeat().await;
            }
        }
        // A new term means that some voter stands, and it gets its time.
        if std::mem::replace(&mut term, metrics.current_term) != term {
            calm_ns = now_ns;
        }
        if should_stand(voter, &metrics, now_ns.saturating_sub(led_ns.max(calm_ns))) {
            calm_ns = now_ns;
            let _ = voter.raft.trigger().elect().await;
        }
        let table_bytes = voter.state.lock().table.bytes;
        if voter.log.take_growth((table_bytes / GROWTH_PART).max(GROWTH_BYTES_MIN)) {
            let _ = voter.raft.trigger().snapshot().await;
        }
        if let Ok(Err(_)) = timeout(context.ticks(1), changes.changed()).await {
            return voter
                .metrics()
                .running_state
                .err()
                .map_or("the engine has ended".into(), |it| it.to_string());
        }
    }
}

fn beacon(voter: &Voter, metrics: &Metrics, (is_leading, hears_leader): (bool, bool)) -> Beacon {
    let bytes_max = voter.context.settings.borrow().table_bytes_max;
    let (state, group) = (voter.state.lock(), metrics.membership_config.membership());
    // During a change, the old voters still need their majority. So a new one cannot spare them yet.
    let is_in_all_quorums = |id: &u64| group.get_joint_config().iter().all(|ids| ids.contains(id));
    Beacon {
        id: voter.id,
        group: voter.group,
        started_ms: state.head.started_ms,
        term: metrics.current_term,
        last: voter.log.last(),
        is_leading,
        hears_leader,
        voters: group.voter_ids().filter(is_in_all_quorums).collect(),
        rows: state.table.rows,
        table_percent: (state.table.bytes * 100).checked_div(bytes_max).unwrap_or(100),
        keeps_vouchers: true,
        ..Beacon::default()
    }
}

/// Without heartbeats, the others can replace a leader whose clock has jumped, or whose disk is slow.
fn should_renew_lease(voter: &Voter, metrics: &Metrics) -> bool {
    metrics.state == ServerState::Leader
        && !voter.is_yielding()
        && voter.has_majority(&metrics.membership_config, |_| true)
}

fn should_stand(voter: &Voter, metrics: &Metrics, quiet_ns: u64) -> bool {
    let (context, voters) = (&voter.context, &metrics.membership_config);
    let votes = |id: u64| voters.voter_ids().any(|it| it == id);
    if quiet_ns < context.ticks_ns(STAND_TICKS)
        || metrics.state == ServerState::Leader
        || !votes(voter.id)
    {
        return false;
    }
    let (own, roster) = ((voter.log.last(), voter.id), context.roster.lock());
    let beacons = roster.voters(context.host.now_ns()).map(|(_, it)| &it.beacon);
    // The former leader, or a voter whose disk hangs, may still be heard, but will not stand.
    let has_led = |it: &Beacon| it.is_leading || Some(it.id) == metrics.current_leader;
    let may_stand = |it: &&Beacon| votes(it.id) && it.fault.is_empty() && !has_led(it);
    let rank = beacons.filter(may_stand).filter(|it| (it.last, it.id) > own).count();
    drop(roster);
    quiet_ns >= context.ticks_ns(STAND_TICKS) + rank as u64 * context.ticks_ns(RANK_TICKS)
        && voter.has_majority(voters, |it| !it.hears_leader)
}
