//! Starts, saves, stops and replaces the process of each host.

use std::rc::Rc;
use std::sync::Arc;

use cluster::Restored;
use limiter::internals::{Fitting, QuotaFit};
use limiter::{Limiter, Overdraft, Plan};
use persist::{HEAD_START_NS, HostClocks};

use super::drive::{LifeDriver, TICK_NS};
use super::features::FeatureFile;
use super::folder::SimFolder;
use super::saving::{SimHandover, SimStorage};
use crate::clock::{MS, SECOND};
use crate::process::SimProcess;
use crate::scenario::Mode;
use crate::simulation::{SimNode, Simulation};

/// Usage waits for a batch for at most the failure timeout and a sync interval.
const UNPUBLISHED_NS: u64 = cluster::DEFAULT_FAILURE_TIMEOUT_NS + 200 * MS + TICK_NS;
/// A kill may cut a step of the journal within this many bytes. Most steps are shorter.
const TORN_BYTES_MAX: usize = 4_000;

#[derive(Default)]
pub(super) struct SimHost {
    pub(super) phase: HostPhase,
    /// The files, and the true time up to which they have the node's answers.
    folder: (SimFolder, u64),
    /// An earlier copy of both.
    backup: (SimFolder, u64),
    storage: Option<SimStorage>,
    save_at_ns: u64,
    reboots: u64,
    /// The forks of its process that the oracle knows of.
    forks: u64,
    /// Its configuration file. Without one, it has the limits of the scenario.
    pub(super) file: Option<Rc<FeatureFile>>,
    /// The limits that it has instead of a file.
    fixed_plan: Option<FixedPlan>,
    /// The file that its latest process has loaded.
    pub(super) loaded: Option<Rc<FeatureFile>>,
    /// How many processes it has begun to start.
    pub(super) starts: u64,
    /// When it has last lost its folder, with all copies.
    pub(super) emptied_ns: u64,
}

#[derive(Default)]
pub(super) enum HostPhase {
    #[default]
    Running,
    /// The process leaves the cluster. A successor answers checks meanwhile.
    Stopping { limiter: Arc<Limiter>, is_unshared: bool, handover: Option<Box<SimHandover>> },
    /// The next process starts at this time.
    Down(u64),
}

#[derive(Clone, Debug)]
struct FixedPlan {
    compile: fn(&Overdraft) -> Plan,
    overdraft: Overdraft,
}

impl SimHost {
    fn load_file(&mut self) -> Option<Plan> {
        self.loaded.clone_from(&self.file);
        self.file
            .as_ref()
            .map(|file| file.to_plan())
            .or_else(|| self.fixed_plan.as_ref().map(|it| (it.compile)(&it.overdraft)))
    }
}

impl LifeDriver {
    /// Gives the first process of `node` an empty folder.
    pub(super) fn begin(&mut self, node: usize) {
        let (clocks, id, host) =
            (self.clocks(node), self.rng.next_u64() | 1, &mut self.hosts[node]);
        let process = self.simulation.nodes[node].process.as_mut().expect("every node starts");
        host.storage = Some(SimStorage::start((&host.folder.0, id), &process.limiter, clocks).0);
        process.cluster.set_silent_seeds(true);
    }

    /// Replaces the first process of each host by one that has `file`, before any has run.
    pub(super) fn begin_with(&mut self, file: &Rc<FeatureFile>) {
        for (node, host) in self.hosts.iter_mut().enumerate() {
            self.simulation.stop(node, false);
            let file = Some(Rc::clone(file));
            *host = SimHost { phase: HostPhase::Down(0), file, ..SimHost::default() };
        }
    }

    /// Like [`Self::begin_with`], for limits without a file. `compile` gets the overdraft of the life's mode.
    pub(super) fn begin_with_plan(&mut self, compile: fn(&Overdraft) -> Plan) {
        let fit = QuotaFit::new(self.hosts.len());
        let fitting = Fitting { fit, overrides: Vec::new(), is_own_late: false };
        let overdraft = match self.mode {
            Mode::Default => Overdraft::default().with_fitting(fitting),
            Mode::Balanced => Overdraft::default(),
        };
        for (node, host) in self.hosts.iter_mut().enumerate() {
            self.simulation.stop(node, false);
            let fixed_plan = Some(FixedPlan { compile, overdraft: overdraft.clone() });
            *host = SimHost { phase: HostPhase::Down(0), fixed_plan, ..SimHost::default() };
        }
    }

    /// Gives a host that [has begun with a plan](Self::begin_with_plan) another one, for its next reload or start.
    pub(super) fn set_plan(&mut self, node: usize, compile: fn(&Overdraft) -> Plan) {
        self.hosts[node].fixed_plan.as_mut().expect("the host has a plan").compile = compile;
    }

    /// Stops the process, and runs until it has ended. The next one starts in a new boot.
    pub(super) fn reboot(&mut self, node: usize) -> Result<(), String> {
        self.stop(node, false)?;
        while !matches!(self.hosts[node].phase, HostPhase::Down(_)) {
            self.tick()?;
        }
        self.hosts[node].reboots += 1;
        Ok(())
    }

    pub(super) fn stop(&mut self, node: usize, hands_over: bool) -> Result<(), String> {
        if !self.is_awake(node) {
            return Ok(());
        }
        self.narrate(node, || if hands_over { "hands over" } else { "stops" }.into());
        let now_ns = self.clocks(node).node_ns();
        let (process, boot_ns) = (self.simulation.running(node).0, self.clocks(node).boot_ns);
        let (limiter, is_unshared) =
            (Arc::clone(&process.limiter), process.cluster.has_unshared_usage());
        let inherited = process.accepting.then_some(process.cluster.members_and_reached().0);
        let status = process.cluster.status(now_ns);
        let successor = hands_over.then(|| self.prepare(node, inherited)).transpose()?;
        if let Some(it) = successor.as_ref().filter(|it| it.accepting && !status.isolated) {
            let missing = status.members - status.reached;
            it.limiter.sync_state().conditions.inherit_view(now_ns, missing);
        }
        let handover = successor.map(|it| Box::new(SimHandover::begin(&limiter, it, boot_ns)));
        *if hands_over { &mut self.tally.handovers } else { &mut self.tally.stops } += 1;
        self.hosts[node].phase = HostPhase::Stopping { limiter, is_unshared, handover };
        self.is_whole = false;
        self.simulation.leave(node);
        Ok(())
    }

    /// Kills the process, in every other case while it writes its journal.
    pub(super) fn kill(&mut self, node: usize) {
        if self.rng.chance(500_000) && self.is_awake(node) {
            self.hosts[node].folder.0.crash_after(self.rng.index(TORN_BYTES_MAX));
            self.save(node);
        }
        self.narrate(node, || "is killed".into());
        self.simulation.stop(node, false);
        self.tally.kills += 1;
        self.is_whole = false;
        self.go_down(node);
    }

    /// Chooses when the next process starts, and from which folder.
    fn go_down(&mut self, node: usize) {
        let (host, down_ns) =
            (&mut self.hosts[node], self.rng.one_of(&[50, 500, 3_000, 6_000]) * MS);
        (host.phase, host.storage) = (HostPhase::Down(self.simulation.now_ns + down_ns), None);
        match self.rng.below(8) {
            0 => {
                (host.folder, host.backup) = Default::default();
                host.emptied_ns = self.simulation.now_ns;
            }
            1 => host.folder = (host.backup.0.copy(), host.backup.1),
            2 => host.reboots += 1,
            _ => {}
        }
        let since_ns = host.folder.1;
        if since_ns <= self.simulation.now_ns {
            self.oracle.lost(node, since_ns);
            self.lost_ns = self.simulation.now_ns;
        }
        self.narrate(node, || format!("is down, with a folder of {} ms", since_ns / MS));
    }

    /// Saves, starts and replaces the process of `node` when that is due.
    pub(super) fn tend(&mut self, node: usize) -> Result<(), String> {
        self.watch(node);
        let (now_ns, clocks) = (self.simulation.now_ns, self.clocks(node));
        let (has_ended, is_awake) =
            (self.simulation.nodes[node].process.is_none(), self.is_awake(node));
        let host = &mut self.hosts[node];
        match std::mem::take(&mut host.phase) {
            HostPhase::Running if is_awake && host.loaded != host.file => self.reload(node),
            HostPhase::Running if is_awake && now_ns >= host.save_at_ns => self.save(node),
            HostPhase::Stopping { limiter, is_unshared, handover } if has_ended => {
                let mut storage = host.storage.take().expect("a process has storage");
                storage.finish(&limiter, is_unshared, clocks);
                self.note_disk(node);
                let host = &mut self.hosts[node];
                if let Some(mut handover) = handover {
                    let started = storage.inherit(&host.folder.0, is_unshared);
                    handover.end(&limiter, clocks.boot_ns);
                    self.simulation.fingerprint.add(now_ns, node, "hands over", &handover.traffic);
                    self.launch(node, handover.successor, started);
                } else {
                    host.folder.1 = now_ns + 1;
                    self.go_down(node);
                }
            }
            HostPhase::Down(until_ns) if now_ns >= until_ns => {
                let process = self.prepare(node, None)?;
                let folder = (&self.hosts[node].folder.0, self.rng.next_u64() | 1);
                let started = SimStorage::start(folder, &process.limiter, clocks);
                self.launch(node, process, started);
            }
            phase => host.phase = phase,
        }
        Ok(())
    }

    /// Builds the next process of `node`, with the host's present file.
    fn prepare(&mut self, node: usize, inherited: Option<usize>) -> Result<SimProcess, String> {
        self.hosts[node].starts += 1;
        match self.hosts[node].load_file() {
            Some(plan) => Ok(self.simulation.prepare_with(node, plan, inherited)),
            None => self.simulation.prepare((node, 0), inherited),
        }
    }

    pub(super) fn reload(&mut self, node: usize) {
        let plan = self.hosts[node].load_file().expect("only a file can change");
        let (process, local_ns) = self.simulation.running(node);
        process.limiter.replace(local_ns, plan).expect("the memory suffices for every file");
        self.tally.reloads += 1;
        self.narrate(node, || "reloads".into());
        self.simulation.settle(node);
    }

    /// Tells the process when all its seeds have answered, and the oracle of its forks.
    fn watch(&mut self, node: usize) {
        let SimNode { process, last_forks, .. } = &mut self.simulation.nodes[node];
        if let Some(process) = process.as_mut().filter(|it| it.ends.len() >= self.hosts.len() - 1) {
            process.cluster.set_silent_seeds(false);
        }
        // A process may fork and end between two looks.
        let forks = process.as_ref().map_or(*last_forks, |it| it.cluster.counts().forks);
        let host = &mut self.hosts[node];
        if forks > host.forks {
            self.tally.forks += forks - std::mem::replace(&mut host.forks, forks);
            self.oracle.forked();
            // No plain life outlasts the real hold, so one side must have kept its tail. The other life
            // is whole for so long that the hold ends, and two majorities in a row can then fork.
            if self.simulation.scenario.keep_for_ns == cluster::DEFAULT_KEEP_FOR_NS
                && host.file.is_none()
            {
                self.violations
                    .push(format!("{} ms: node {node} forks", self.simulation.now_ns / MS));
            }
        }
    }

    /// Takes one step of the journal, once the process is ready.
    pub(super) fn save(&mut self, node: usize) {
        let (now_ns, clocks, sim_node) =
            (self.simulation.now_ns, self.clocks(node), &self.simulation.nodes[node]);
        let Some(process) = sim_node.process.as_ref().filter(|it| it.accepting) else { return };
        let host = &mut self.hosts[node];
        if self.rng.chance(100_000) {
            host.backup = (host.folder.0.copy(), host.folder.1);
        }
        let is_saved = host.storage.as_mut().expect("a process has storage").step(process, clocks);
        // A journal leaves out what no batch has carried yet. Silent peers and pauses delay batches.
        if is_saved && now_ns >= sim_node.paused_until_ns + UNPUBLISHED_NS {
            host.folder.1 = host.folder.1.max(now_ns - UNPUBLISHED_NS);
        }
        host.save_at_ns = now_ns + SECOND;
        self.note_disk(node);
    }

    /// Adds what the process has read from its folder or written to it to the fingerprint.
    fn note_disk(&mut self, node: usize) {
        let traffic = self.hosts[node].folder.0.take_traffic();
        if !traffic.is_empty() {
            let now_ns = self.simulation.now_ns;
            self.simulation.fingerprint.add(now_ns, node, "uses its folder", &traffic);
        }
    }

    fn launch(
        &mut self,
        node: usize,
        mut process: SimProcess,
        (storage, restored): (SimStorage, Restored),
    ) {
        process.cluster.restore(self.clocks(node).node_ns(), restored);
        process.cluster.set_silent_seeds(true);
        (self.hosts[node].storage, self.hosts[node].forks) = (Some(storage), 0);
        self.note_disk(node);
        self.narrate(node, || "starts".into());
        self.simulation.launch(node, process);
    }

    fn clocks(&self, node: usize) -> HostClocks {
        HostClocks { boot_id: 1 + self.hosts[node].reboots, ..self.simulation.host_clocks(node) }
    }
}

impl Simulation {
    /// The clocks of a host that has never rebooted.
    pub(super) fn host_clocks(&self, node: usize) -> HostClocks {
        HostClocks {
            boot_id: 1,
            boot_ns: self.scenario.clocks[node].local(self.now_ns) - HEAD_START_NS,
            unix_ns: self.scenario.wall_ns(node, self.now_ns),
        }
    }
}
