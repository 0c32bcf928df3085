//! What `rlnode restart` of a member means for callers of the limit that `rlnode init` writes.

use std::thread;
use std::time::Duration;

use relay::{LinkProfile, Relay};
use testkit::fleet::{await_connected, await_isolated};
use testkit::stall::repeat_after_stall;
use testkit::time::PATIENCE;
use testkit::{Fleet, Listener, Node, check, pause, wait_until};

use super::callers::{self, BURST, PER_MINUTE};

pub(super) const NAMES: [&str; 3] = ["a", "b", "c"];
/// More checks than the partition quota of two members covers.
const JOB: u32 = BURST * 7 / 10;
/// Shorter stalls cause no partition, and let a join end within the inherited view.
const STALL_MARGIN: Duration = Duration::from_millis(300);

/// The members are so far apart that jobs meet every step of a join.
fn distant_fleet() -> (Fleet, Relay) {
    let (fleet, relay) = Fleet::behind_relay(&NAMES, "name = \"test\"", &callers::limits(), 1);
    let delay = Duration::from_millis(15);
    for (from, to) in [(0, 2), (2, 0), (1, 2), (2, 1)] {
        relay.set_profile(from, to, LinkProfile { delay, ..LinkProfile::default() });
    }
    (fleet, relay)
}

/// Restarts the last of the nodes from `start`, while new keys send jobs to it and to a peer.
pub(super) fn assert_jobs_pass_a_restart(start: impl Fn(&Fleet) -> Vec<Node>) {
    repeat_after_stall("every job passes", STALL_MARGIN, |_| {
        let (fleet, _relay) = distant_fleet();
        let mut nodes = start(&fleet);
        await_connected(&nodes);
        let sockets = [nodes[0].stream_path(), nodes[2].stream_path()];
        thread::scope(|scope| {
            let restart = scope.spawn(|| nodes[2].restart());
            let mut jobs =
                sockets.iter().cycle().enumerate().take_while(|_| !restart.is_finished());
            let have_all_passed = jobs.all(|(job, socket)| {
                pause(Duration::from_millis(10));
                PER_MINUTE.spend_at(socket, &format!("job-{job}"), JOB) == JOB
            });
            have_all_passed.then_some(())
        })
    });
}

#[test]
fn no_member_denies_a_job_during_a_restart() {
    assert_jobs_pass_a_restart(Fleet::start);
}

#[test]
fn a_restart_gains_an_isolated_member_nothing() {
    let (fleet, relay) = distant_fleet();
    let mut nodes = fleet.start();
    relay.isolate(2);
    await_isolated(&nodes, 2);
    let mut client = nodes[2].client(Listener::Stream);
    let half = check("/init/minutely", "alice").with_cost((BURST / 2).into());
    thread::scope(|scope| {
        let restart = scope.spawn(|| nodes[2].restart());
        wait_until("the new process answers", PATIENCE, || {
            let answer = client.decide(&half);
            assert_eq!(answer.reason, "share");
            assert!(answer.remaining < Some((BURST / 2).into()), "{answer:?}");
            assert!(answer.retry_after_ms.is_some(), "{answer:?}");
            answer.freshness == "starting" || restart.is_finished()
        });
        relay.rejoin(2);
    });
}
