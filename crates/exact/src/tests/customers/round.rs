//! One round of a seed: a new table rolls out among faults and traffic, the fleet heals, and an
//! audit peeks at the keys.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rng::Rng;
use tokio::task::JoinHandle;

use super::client::{Call, Client, TTL_MS, WAIT_MS_MAX};
use super::dates::Date;
use super::file::{File, Key, PERIOD_NS, Service};
use super::tally::{Feature, Tally};
use crate::tests::faults::strike;
use crate::tests::fleet::{Fleet, sleep_ms};
use crate::tests::host::{MS, SECOND};

/// The clients begin their calls within this time.
const STORM_MS: u64 = 2_500;
/// The checks of a round that the model does not judge.
const STRAYS: usize = 12;
/// A suspension ends this long before the storm, which has the midnight in its middle.
const WAKING_MS: u64 = 2_500;
/// A restarted keeper settles once it "has been in contact with all members for two seconds", says
/// the manual of release 0.9.0. The rest is for the leader, and for the blocks that follow.
const SETTLING_MS: u64 = 3_500;
/// Without faults, only reservations must expire, and blocks and withdrawals arrive.
const CALM_SETTLING_MS: u64 = TTL_MS + WAIT_MS_MAX;

/// All that the model may know of a round. The times are true times.
#[derive(Debug)]
pub(super) struct Round {
    /// The edition that all machines have before the round.
    pub(super) former: File,
    /// The edition that they have at the audit.
    pub(super) file: File,
    /// The last midnight before the round.
    pub(super) yesterday: Date,
    /// The midnight that passes during the round.
    pub(super) tonight: Option<Date>,
    /// No wall clock is further from the true time.
    pub(super) offset_ns_max: u64,
    /// The round has reloads, but neither a fault nor a restart.
    pub(super) is_calm: bool,
    /// Some file has lacked the metered limit for a while.
    pub(super) lacks_metered: bool,
    /// When the process of each machine last ended in this round.
    pub(super) stopped_ns: Vec<Option<u64>>,
    /// The same, without the restarts that pass on what the process owes the leader.
    pub(super) crashed_ns: Vec<Option<u64>>,
    /// By key.
    pub(super) calls: Vec<Vec<Call>>,
    /// By key. An idle key has neither calls nor an audit, so only the leader touches its bucket.
    pub(super) audits: Vec<Vec<Call>>,
}

impl Round {
    pub(super) fn today(&self) -> Date {
        self.tonight.unwrap_or(self.yesterday)
    }

    pub(super) fn capacities(&self, key: Key) -> [u64; 2] {
        [self.former.capacity(key), self.file.capacity(key)]
    }

    pub(super) fn least_capacity(&self, key: Key) -> i64 {
        self.former.capacity(key).min(self.file.capacity(key)).cast_signed()
    }

    pub(super) fn has_stopped(&self, machine: usize, since_ns: u64) -> bool {
        self.stopped_ns[machine].is_some_and(|at_ns| at_ns >= since_ns)
    }

    pub(super) fn has_crashed(&self, machine: usize, since_ns: u64) -> bool {
        self.crashed_ns[machine].is_some_and(|at_ns| at_ns >= since_ns)
    }
}

/// Plays the rounds of one seed.
pub(super) struct Stage {
    pub(super) fleet: Fleet,
    pub(super) rng: Rng,
    pub(super) offset_ms_max: u64,
    pub(super) file: File,
    /// The last midnight that has passed.
    pub(super) today: Date,
}

impl Stage {
    /// Suspends all machines until shortly before a later midnight, and returns that one. Their
    /// clocks run on meanwhile.
    pub(super) async fn suspend(&mut self) -> Date {
        let tonight = self.today.after(self.rng.one_of(&[1, 1, 1, 2, 3]));
        let from_edge_ns = tonight.unix_ns() % PERIOD_NS;
        assert!((120 * SECOND..PERIOD_NS - 120 * SECOND).contains(&from_edge_ns), "a window ends");
        let waking_ns = tonight.run_ns() - (WAKING_MS + STORM_MS / 2) * MS;
        let length_ns = waking_ns - self.fleet.world().now_ns();
        tokio::time::advance(Duration::from_nanos(length_ns)).await;
        self.fleet.whole().await;
        self.fleet.joined().await;
        tonight
    }

    pub(super) async fn play(&mut self, tonight: Option<Date>, tally: &mut Tally) -> Round {
        let former = self.file.clone();
        self.file = former.edited(&mut self.rng);
        let is_calm = self.rng.chance(300_000);
        let restarts = !is_calm && self.rng.chance(300_000);
        let term = self.term();
        for machine in &mut self.fleet.world().machines {
            (machine.stopped_ns, machine.crashed_ns) = (None, None);
        }
        let mut outdated: Vec<_> = (0..self.fleet.machines()).collect();
        if restarts {
            // No fault hits the last machine. It goes first, while its peers can give it all blocks.
            self.roll_out(outdated.pop().expect("there are machines"), true).await;
            self.fleet.joined().await;
        }
        if let Some(tonight) = tonight {
            let early_ns = tonight.run_ns().saturating_sub(self.fleet.world().now_ns());
            sleep_ms((early_ns / MS).saturating_sub(STORM_MS / 2)).await;
        }

        let is_active: Vec<_> = Key::all().map(|key| self.draw_activity(key)).collect();
        let clients = self.start_clients(&is_active);
        self.start_strays();
        let lacks_metered = self.storm(outdated, is_calm, restarts).await;
        let calls = collect(clients).await;
        self.fleet.joined().await;
        sleep_ms(if is_calm { CALM_SETTLING_MS } else { SETTLING_MS }).await;
        let audits = collect(self.start_audits(&is_active)).await;

        let yesterday = tonight.map_or(self.today, Date::before);
        self.today = tonight.unwrap_or(self.today);
        tally.note(Feature::RolloutByRestart, restarts);
        tally.note(Feature::NewLeader, self.term() > term);
        let world = self.fleet.world();
        Round {
            former,
            file: self.file.clone(),
            yesterday,
            tonight,
            offset_ns_max: self.offset_ms_max * MS,
            is_calm,
            lacks_metered,
            stopped_ns: world.machines.iter().map(|machine| machine.stopped_ns).collect(),
            crashed_ns: world.machines.iter().map(|machine| machine.crashed_ns).collect(),
            calls,
            audits,
        }
    }

    fn term(&self) -> u64 {
        self.fleet.status().group.expect("a group").term
    }

    fn draw_activity(&mut self, key: Key) -> bool {
        key.service() != Service::Billed || self.rng.chance(700_000)
    }

    /// Brings the new edition to the `outdated` machines among faults, and then heals the fleet.
    /// Returns whether some file has lacked the metered limit.
    async fn storm(&mut self, mut outdated: Vec<usize>, is_calm: bool, restarts: bool) -> bool {
        let end_ns = self.fleet.world().now_ns() + STORM_MS * MS;
        let mut lacking = Vec::new();
        while self.fleet.world().now_ns() < end_ns {
            sleep_ms(self.rng.between(1, 500)).await;
            if !outdated.is_empty() && self.rng.chance(500_000) {
                let machine = outdated.swap_remove(self.rng.index(outdated.len()));
                self.roll_out(machine, restarts).await;
            } else if !is_calm {
                let drop_limit = |fleet: &mut Fleet, _: &mut Rng, machine: usize| {
                    lacking.push(machine);
                    fleet.files[machine].lacks_metered = true;
                    fleet.reload_file(machine);
                };
                strike(&mut self.fleet, &mut self.rng, self.offset_ms_max, drop_limit).await;
            }
        }
        self.fleet.heal();
        for machine in outdated {
            self.roll_out(machine, restarts).await;
        }
        lacking.iter().for_each(|machine| {
            self.fleet.files[*machine].lacks_metered = false;
            self.fleet.reload_file(*machine);
        });
        if !is_calm {
            self.fleet.whole().await;
        }
        !lacking.is_empty()
    }

    async fn roll_out(&mut self, machine: usize, restarts: bool) {
        self.fleet.files[machine] = self.file.clone();
        if restarts {
            self.fleet.start(machine);
            self.fleet.restart(machine).await;
        } else {
            self.fleet.reload_file(machine);
        }
    }

    fn client(&mut self, key: Key) -> Client {
        let world = Arc::clone(&self.fleet.world);
        Client { world, rng: Rng::new(self.rng.next_u64()), key }
    }

    fn start_clients(&mut self, is_active: &[bool]) -> Vec<Vec<JoinHandle<Option<Call>>>> {
        let mut clients = Vec::new();
        for key in Key::all() {
            let calls_max = if key.service() == Service::Login { 9 } else { 6 };
            let calls = if is_active[key.0] { self.rng.between(1, calls_max) } else { 0 };
            // Some keys send a burst, and some do so in the first moments of a period.
            let burst_ms = self.rng.below(STORM_MS - 100);
            let (first_ms, last_ms) = self.rng.one_of(&[
                (0, STORM_MS),
                (0, STORM_MS),
                (burst_ms, burst_ms + 100),
                (STORM_MS / 2 - 100, STORM_MS / 2 + 200),
            ]);
            let start = |_| {
                let client = self.client(key);
                let delay_ms = self.rng.between(first_ms, last_ms);
                tokio::spawn(async move {
                    sleep_ms(delay_ms).await;
                    client.call().await
                })
            };
            clients.push((0..calls).map(start).collect());
        }
        clients
    }

    fn start_strays(&mut self) {
        for _ in 0..STRAYS {
            let client = self.client(Key(0));
            let delay_ms = self.rng.below(STORM_MS);
            tokio::spawn(async move {
                sleep_ms(delay_ms).await;
                client.stray().await;
            });
        }
    }

    /// Every node has its own copy of a block, so each is asked for the logins.
    fn start_audits(&mut self, is_active: &[bool]) -> Vec<Vec<JoinHandle<Option<Call>>>> {
        let mut audits = Vec::new();
        for key in Key::all() {
            let any = self.rng.index(self.fleet.machines());
            let machines = match key.service() {
                _ if !is_active[key.0] => 0..0,
                Service::Login => 0..self.fleet.machines(),
                _ => any..any + 1,
            };
            audits.push(machines.map(|it| tokio::spawn(self.client(key).peek(it))).collect());
        }
        audits
    }
}

async fn collect(clients: Vec<Vec<JoinHandle<Option<Call>>>>) -> Vec<Vec<Call>> {
    let mut calls = Vec::new();
    for of_key in clients {
        let ended = join_all(of_key).await.into_iter();
        calls.push(ended.filter_map(|call| call.expect("no client panics")).collect());
    }
    calls
}
