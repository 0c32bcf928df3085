//! Random faults on real processes and disks, judged from the clients' answers alone.
//!
//! Attackers ask for more than the limits allow. Honest clients never do, so each of their denials
//! is needless.

use std::collections::BTreeMap;
use std::fs;
use std::iter::repeat;
use std::path::PathBuf;
use std::time::Duration;

use relay::Relay;
use rng::Rng;
use rustix::process::Signal;
use testkit::{Fleet, Node, Stopwatch, Traffic, check, pause, process};

use super::features::command;
use super::{CLUSTER, LOGIN, LOGINS, VOTERS, ask, await_voters, hosts};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const BURST: u64 = 20;
const REFILL_MS: u64 = 200;
const BUCKET: &str =
    "[[limit]]\nname = \"api\"\nendpoint = \"/api\"\nrate = \"5/s\"\nburst = 20\nexact = true\n";
/// A new user comes under attack this often, and the attack on each lasts for this many turns.
const TURN_MS: u64 = 250;
const TURNS: u64 = 16;
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    KillLeader,
    PauseLeader,
    CutLeader,
    LoseLeadersDisk,
    RestartLeader,
    KillFollower,
    KillAllVoters,
    SlowLeadersDisk,
    RollingReload,
}

/// One frame, with the times of its sending and its answer.
#[derive(Clone, Copy, Debug)]
struct Round {
    from_ms: u64,
    to_ms: u64,
    user: u64,
    is_login: bool,
    is_call: bool,
    is_honest_served: bool,
}

fn client(node: usize, socket: PathBuf, clock: Stopwatch) -> impl FnMut() -> Option<Round> {
    let mut rng = Rng::new(node as u64);
    move || {
        let from_ms = clock.elapsed_ms();
        let user = from_ms / TURN_MS + rng.below(TURNS);
        let attacked = user.to_string();
        let honest = format!("{node}-{from_ms}");
        let requests = [check(LOGIN, &attacked), check("/api", "shared"), check(LOGIN, &honest)];
        let answers = ask(&socket, &requests).unwrap_or_default();
        let [is_login, is_call, is_honest_served] =
            [0, 1, 2].map(|at| answers.get(at).is_some_and(|it| it.allowed));
        let to_ms = clock.elapsed_ms() + 1;
        Some(Round { from_ms, to_ms, user, is_login, is_call, is_honest_served })
    }
}

/// Causes `fault`, and repairs it after `lasts`.
fn strike(
    fleet: &Fleet,
    relay: &Relay,
    nodes: &mut [Node],
    (fault, leader): (Fault, usize),
    lasts: Duration,
) {
    let killed = match fault {
        Fault::KillLeader | Fault::LoseLeadersDisk => vec![leader],
        Fault::KillFollower => vec![(leader + 1) % 3],
        Fault::KillAllVoters => vec![0, 1, 2],
        _ => Vec::new(),
    };
    killed.iter().for_each(|voter| nodes[*voter].signal(Signal::KILL));
    match fault {
        Fault::PauseLeader => nodes[leader].suspend(),
        Fault::CutLeader => relay.isolate(leader),
        Fault::RestartLeader => nodes[leader].restart(),
        Fault::SlowLeadersDisk => hosts::set_slow(fleet, NAMES[leader], true),
        Fault::RollingReload => return roll(fleet, nodes, lasts),
        _ => {}
    }
    pause(lasts);
    match fault {
        Fault::PauseLeader => nodes[leader].signal(Signal::CONT),
        Fault::CutLeader => relay.rejoin(leader),
        Fault::SlowLeadersDisk => hosts::set_slow(fleet, NAMES[leader], false),
        Fault::LoseLeadersDisk => {
            fs::remove_dir_all(fleet.folder().join(format!("{}.exact", NAMES[leader])))
                .expect("the folder exists");
        }
        _ => {}
    }
    let starting: Vec<_> =
        killed.into_iter().map(|voter| (voter, hosts::spawn(fleet, NAMES[voter]))).collect();
    starting.into_iter().for_each(|(voter, node)| nodes[voter] = node.await_ready());
}

/// Replaces a further limit on all requests, host by host within `lasts`. It denies nobody.
fn roll(fleet: &Fleet, nodes: &[Node], lasts: Duration) {
    let mut rng = Rng::new(lasts.subsec_millis().into());
    let quota =
        rng.one_of(&["rate = '9000/s'", "algorithm = 'sliding-window'\nlimit = '9000 per 1s'"]);
    let limit = format!("[[limit]]\nname = 'all'\n{quota}\nexact = {}\n", rng.chance(700_000));
    for node in nodes.iter().cycle().skip(rng.index(nodes.len())).take(nodes.len()) {
        hosts::configure(fleet, node.fixture().node(), &limit);
        command(node, "reload");
        pause(lasts / 5);
    }
}

/// Any span must be able to pay for the calls that lie wholly within it.
fn assert_no_overshoot(rounds: &[Round]) -> (usize, usize) {
    let mut logins = BTreeMap::<_, u64>::new();
    rounds.iter().filter(|it| it.is_login).for_each(|it| *logins.entry(it.user).or_default() += 1);
    assert_eq!(logins.values().max(), Some(&5), "{logins:?}");
    let mut calls: Vec<_> = rounds.iter().filter(|it| it.is_call).collect();
    calls.sort_unstable_by_key(|it| it.to_ms);
    for first in &calls {
        for (count, last) in (1..).zip(calls.iter().filter(|it| it.from_ms >= first.from_ms)) {
            assert!(
                count <= BURST + (last.to_ms - first.from_ms) / REFILL_MS,
                "{count} from {first:?} to {last:?}"
            );
        }
    }
    (logins.len(), calls.len())
}

fn soak(time: Duration) {
    let (fleet, relay) =
        Fleet::behind_relay(&NAMES, CLUSTER, &format!("{VOTERS}{LOGINS}{BUCKET}"), 1);
    hosts::prepare_slow_disks(&fleet);
    NAMES.iter().for_each(|name| hosts::configure(&fleet, name, ""));
    let (mut nodes, mut rng) = (hosts::start(&fleet, &NAMES), Rng::new(testkit::time::unix_ms()));
    await_voters(&nodes);
    let clock = Stopwatch::start();
    let mut traffic = Traffic::new(clock);
    for (index, node) in nodes.iter().enumerate() {
        traffic.add_client(repeat(CHECK_INTERVAL), client(index, node.stream_path(), clock));
    }
    let mut faults = Vec::new();
    while clock.elapsed() < time {
        pause(Duration::from_millis(rng.between(1_000, 3_000)));
        let fault = rng.one_of(&[
            Fault::KillLeader,
            Fault::PauseLeader,
            Fault::CutLeader,
            Fault::LoseLeadersDisk,
            Fault::RestartLeader,
            Fault::KillFollower,
            Fault::KillAllVoters,
            Fault::SlowLeadersDisk,
            Fault::RollingReload,
        ]);
        let leader = await_voters(&nodes);
        faults.push((fault, clock.elapsed_ms()));
        strike(
            &fleet,
            &relay,
            &mut nodes,
            (fault, leader),
            Duration::from_millis(rng.between(1_500, 3_000)),
        );
        await_voters(&nodes);
    }
    let rounds: Vec<Vec<_>> =
        traffic.stop().iter().map(|client| client.iter().map(|it| it.result).collect()).collect();
    let (users, calls) = assert_no_overshoot(&rounds.concat());
    process::report(&format!(
        "no overshoot in {} faults: {users} users attacked; {calls} calls passed of {} that the bucket had",
        faults.len(),
        BURST + clock.elapsed_ms() / REFILL_MS
    ));
    report_outages(&faults, &rounds[4], clock.elapsed_ms());
}

/// `rounds` are those of a node that never fails. A fault's outage is its longest time without an
/// honest pass.
fn report_outages(faults: &[(Fault, u64)], rounds: &[Round], end_ms: u64) {
    let ends = faults.iter().skip(1).map(|(_, at_ms)| *at_ms).chain([end_ms]);
    let mut outages = BTreeMap::<_, (Vec<_>, usize)>::new();
    for (&(fault, at_ms), end_ms) in faults.iter().zip(ends) {
        let rounds = rounds.iter().filter(|it| (at_ms..end_ms).contains(&it.to_ms));
        let served = rounds.clone().filter(|it| it.is_honest_served).map(|it| it.to_ms);
        let times: Vec<_> = [at_ms].into_iter().chain(served).chain([end_ms]).collect();
        let (lengths, denied) = outages.entry(fault).or_default();
        lengths.extend(times.windows(2).map(|pair| pair[1] - pair[0]).max());
        *denied += rounds.filter(|it| !it.is_honest_served).count();
    }
    let mut total_ms = 0;
    for (fault, (mut lengths, denied)) in outages {
        lengths.sort_unstable();
        total_ms += lengths.iter().sum::<u64>();
        let (count, median, most) =
            (lengths.len(), lengths[lengths.len() / 2], lengths[lengths.len() - 1]);
        process::report(&format!(
            "{fault:?}: {count} times, outage {median} ms, at most {most} ms; {denied} honest checks denied"
        ));
    }
    let denied = rounds.iter().filter(|it| !it.is_honest_served).count();
    process::report(&format!(
        "{denied} of {} honest checks denied; {total_ms} of {end_ms} ms without service",
        rounds.len()
    ));
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn random_faults_cause_no_overshoot() {
    soak(Duration::from_secs(8));
}

#[test]
#[ignore = "takes ten minutes: scripts/long voters"]
fn ten_minutes_of_faults_cause_no_overshoot() {
    soak(Duration::from_secs(600));
}
