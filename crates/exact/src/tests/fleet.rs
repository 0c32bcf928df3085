//! Simulated processes, what can happen to them, and their clients.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cluster::Cluster;
use limiter::internals::{Members, ShareConfig, View, ViewMember};
use limiter::{
    Answer, CustomerTable, Limit, Limiter, Op, Plan, Quota, Reason, Request, Selector, StoreConfig,
    Unmatched, WhenIsolated,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::customers::File;
use super::host::{Life, Lifeline, Process, World, machine_of, name_of};
use super::judge::{Admitted, find_overshoot};
use super::peers::{self, SECRET, SYNC_INTERVAL_NS, Standing};
use crate::rules::Rule;
use crate::{Exact, Host, Settings, Status, VoterState};

const FAILURE_TIMEOUT: Duration = Duration::from_millis(500);
pub(super) const WAIT_MS: u64 = 3_000;

pub(super) struct Fleet {
    pub(super) world: Arc<Mutex<World>>,
    /// Each is the quota of one limit, whose endpoint is its index.
    pub(super) quotas: Vec<Quota>,
    /// Builds the table of the first limit.
    pub(super) customers: Option<fn() -> CustomerTable>,
    /// The file of each machine, in place of the quotas. With these, the processes form a cluster.
    pub(super) files: Vec<File>,
    pub(super) settings: Settings,
    dropped: Option<Rule>,
    nodes: Vec<Option<Node>>,
    admitted: Arc<Mutex<Vec<Admitted>>>,
}

struct Node {
    process: Arc<Process>,
    service: Arc<Exact>,
}

/// Runs `test` on virtual time.
pub(super) fn simulate<T>(test: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().expect("a runtime").block_on(test)
}

pub(super) async fn sleep_ms(ms: u64) {
    sleep(Duration::from_millis(ms)).await;
}

impl Fleet {
    /// The first `voters` machines vote, and two more only ask.
    pub(super) fn new(seed: u64, voters: usize, quotas: &[Quota], dropped: Option<Rule>) -> Self {
        let (machines, voters) = (voters + 2, (0..voters).map(name_of).collect());
        Self {
            world: Arc::new(Mutex::new(World::new(seed, machines))),
            quotas: quotas.to_vec(),
            customers: None,
            files: Vec::new(),
            settings: Settings { voters, dir: "voter".into(), table_bytes_max: 64 << 20 },
            dropped,
            nodes: std::iter::repeat_with(|| None).take(machines).collect(),
            admitted: Arc::default(),
        }
    }

    /// Three voters and two other members, once they have a leader.
    pub(super) async fn started(quota: Quota, dropped: Option<Rule>) -> Self {
        let mut fleet = Self::new(1, 3, &[quota], dropped);
        fleet.heal();
        fleet.whole().await;
        fleet
    }

    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock()
    }

    pub(super) fn machines(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn service(&self, machine: usize) -> &Exact {
        &self.nodes[machine].as_ref().expect("the machine runs").service
    }

    fn plan(&self, quotas: &[Quota]) -> Plan {
        let limit = |(index, quota): (usize, &Quota)| {
            Limit::new(format!("l{index}"), quota.clone())
                .with_exact(true)
                .with_selector(Selector::default().with_endpoints([index.to_string()]))
                .with_when_isolated(WhenIsolated::Deny)
        };
        let plan = Plan::compile(quotas.iter().enumerate().map(limit).collect(), Unmatched::Deny);
        let mut plan = plan.expect("a valid plan");
        if let Some(table) = self.customers {
            plan = plan.with_customers("l0", table()).expect("a valid table");
        }
        plan
    }

    /// Gives the process on `machine` a file in which the limits have `quotas`.
    pub(super) fn replace_limits(&self, machine: usize, quotas: &[Quota]) {
        if let Some(Node { process, .. }) = &self.nodes[machine] {
            process.limiter.replace(process.now_ns(), self.plan(quotas)).expect("few rules");
        }
    }

    /// Lets the process on `machine` load that machine's entry of [`Self::files`].
    pub(super) fn reload_file(&self, machine: usize) {
        if let Some(Node { process, .. }) = &self.nodes[machine] {
            let plan = self.files[machine].compile();
            process.limiter.replace(process.now_ns(), plan).expect("few rules");
        }
    }

    fn limiter(&self, machine: usize) -> Limiter {
        let store = StoreConfig::new(16 << 20, SECRET);
        let share = |view| ShareConfig { sync_interval_ns: SYNC_INTERVAL_NS, view };
        if let Some(file) = self.files.get(machine) {
            let view = Cluster::<()>::initial_view(&peers::settings(machine, self.machines()));
            return Limiter::new_member(file.compile(), store, share(view));
        }
        let members = vec![ViewMember { index: 0, id: None }];
        let view = View { members, me: 0, reachable: Members::only(0), isolated: false };
        Limiter::new_member(self.plan(&self.quotas), store, share(view))
    }

    /// Starts a process on `machine`, or ends its pause.
    pub(super) fn start(&mut self, machine: usize) {
        if let Some(node) = &self.nodes[machine] {
            node.process.life.set(Life::Running);
            return;
        }
        let process = Arc::new(Process {
            world: Arc::clone(&self.world),
            machine,
            limiter: Arc::new(self.limiter(machine)),
            life: Lifeline::running(),
            started: self.world().started,
        });
        process.limiter.set_wall(process.now_ns(), process.unix_ns());
        let host = Arc::clone(&process);
        let mut service =
            Exact::new(host, &name_of(machine), FAILURE_TIMEOUT, self.settings.clone());
        service.seat.rules.dropped = self.dropped;
        let (service, (sender, inbox)) = (Arc::new(service), mpsc::channel(1_024));
        self.world().machines[machine].inbox = Some(sender);
        self.world().machines[machine].process = Arc::downgrade(&process);
        if !self.files.is_empty() {
            tokio::spawn(peers::run(Arc::clone(&process)));
        }
        let (running, own) = (Arc::clone(&service), Arc::clone(&process));
        tokio::spawn(async move {
            let mut run = pin!(running.run(inbox));
            while own.runs().await {
                tokio::select! {
                    biased;
                    _ = own.life.wait_for(|life| life != Life::Running) => {}
                    () = &mut run => break,
                }
            }
        });
        self.nodes[machine] = Some(Node { process, service });
    }

    pub(super) fn kill(&mut self, machine: usize) {
        self.end_process(machine);
        let mut world = self.world();
        world.machines[machine].crashed_ns = Some(world.now_ns());
    }

    fn end_process(&mut self, machine: usize) {
        if let Some(node) = self.nodes[machine].take() {
            node.process.life.set(Life::Killed);
        }
        let mut world = self.world();
        let now_ns = world.now_ns();
        world.refuse_callers(machine);
        let machine = &mut world.machines[machine];
        machine.inbox = None;
        machine.process = Weak::new();
        machine.standing = Standing::Starting;
        machine.stopped_ns = Some(now_ns);
    }

    /// Stops the process in order, and starts one that inherits its takes.
    pub(super) async fn restart(&mut self, machine: usize) {
        let limiter = |fleet: &Self| {
            Arc::clone(&fleet.nodes[machine].as_ref().expect("it runs").process.limiter)
        };
        self.service(machine).stop();
        sleep_ms(310).await;
        let owed = limiter(self).uplink().take_owed();
        self.end_process(machine);
        self.start(machine);
        limiter(self).uplink().inherit(owed);
    }

    /// Kills the process, and empties the disk after its last write.
    pub(super) async fn lose_disk(&mut self, machine: usize) {
        self.kill(machine);
        sleep_ms(1).await;
        self.world().machines[machine].files.clear();
    }

    pub(super) fn pause(&self, machine: usize) {
        if let Some(node) = &self.nodes[machine] {
            node.process.life.set(Life::Paused);
        }
    }

    pub(super) fn cut_off(&self, machine: usize) {
        let links = (0..self.machines()).flat_map(|other| [(machine, other), (other, machine)]);
        self.world().cuts.extend(links);
    }

    /// Repairs all links and disks, and lets all machines run.
    pub(super) fn heal(&mut self) {
        let mut world = self.world();
        (world.cuts, world.loss_ppm) = Default::default();
        for machine in &mut world.machines {
            (machine.is_disk_full, machine.is_disk_hung) = (false, false);
            machine.disk_delay_ms = 0;
        }
        drop(world);
        (0..self.machines()).for_each(|machine| self.start(machine));
    }

    /// Gives all processes the current settings.
    pub(super) fn reload(&self) {
        self.nodes.iter().flatten().for_each(|node| node.service.configure(self.settings.clone()));
    }

    /// The view of the last machine, which never votes.
    pub(super) fn status(&self) -> Status {
        self.service(self.machines() - 1).status()
    }

    pub(super) async fn wait_for<T>(&self, found: impl Fn(&Status) -> Option<T>) -> T {
        for _ in 0..20_000 {
            if let Some(found) = found(&self.status()) {
                return found;
            }
            sleep_ms(1).await;
        }
        panic!("no change after 20 s: {:?}", self.status());
    }

    /// Waits for a leader other than `former`.
    pub(super) async fn leader_after(&self, former: usize) -> usize {
        self.wait_for(|it| it.leader.as_deref().map(machine_of).filter(|it| *it != former)).await
    }

    /// Waits until all voters vote, and returns the leader.
    pub(super) async fn whole(&self) -> usize {
        // Beacons that say otherwise may be under way.
        sleep(2 * FAILURE_TIMEOUT).await;
        self.wait_for(|it| is_whole(it).then(|| it.leader.as_deref().map(machine_of))?).await
    }

    /// Waits until all processes serve, and reach each other in their cluster.
    pub(super) async fn joined(&self) {
        let standings = || self.world().machines.iter().map(|it| it.standing).collect::<Vec<_>>();
        for _ in 0..2_000 {
            if standings().iter().all(|standing| *standing == Standing::ReachesAll) {
                return;
            }
            sleep_ms(10).await;
        }
        panic!("no whole cluster after 20 s: {:?}", standings());
    }

    /// Sends a check. The result is `None` if the process is down, or dies before it answers.
    pub(super) fn check(
        &self,
        machine: usize,
        bucket: (usize, u64),
        cost: u64,
    ) -> impl Future<Output = Option<Reason>> + use<> {
        self.check_within(WAIT_MS, machine, bucket, cost)
    }

    /// Like [`Self::check`], for a caller that waits for `wait_ms`.
    pub(super) fn check_within(
        &self,
        wait_ms: u64,
        machine: usize,
        (quota, key): (usize, u64),
        cost: u64,
    ) -> impl Future<Output = Option<Reason>> + use<> {
        let process = self.nodes[machine].as_ref().map(|node| Arc::clone(&node.process));
        let (admitted, from_ns) = (Arc::clone(&self.admitted), self.world().now_ns());
        async move {
            let process = process?;
            let (endpoint, key_text) = (quota.to_string(), key.to_string());
            let request = Request::check(endpoint.as_bytes(), key_text.as_bytes()).with_cost(cost);
            process.runs().await.then_some(())?;
            let decision = match process
                .limiter
                .check(process.now_ns(), &request, true)
                .expect("a valid request")
            {
                Answer::Decided(decision) => decision,
                Answer::Held(ticket) => {
                    let reply = ticket.leader_reply().expect("all limits are exact");
                    let wait = Duration::from_millis(wait_ms);
                    let _ = timeout(wait, poll_fn(|task| reply.poll_end(task))).await;
                    process.runs().await.then_some(())?;
                    process.limiter.give_up(process.now_ns(), ticket)
                }
            };
            process.record_decision(&decision);
            if decision.verdict.reason == Reason::Ok {
                let to_ns = process.world.lock().now_ns();
                admitted.lock().push(Admitted { quota, key, from_ns, to_ns, cost });
            }
            Some(decision.verdict.reason)
        }
    }

    /// Sends `count` checks for `key` of the first quota to `machine` at once, and counts the passes.
    pub(super) async fn passes(&self, machine: usize, key: u64, count: usize) -> usize {
        let checks = (0..count).map(|_| self.check(machine, (0, key), 1));
        let reasons = futures_util::future::join_all(checks).await;
        reasons.into_iter().filter(|it| *it == Some(Reason::Ok)).count()
    }

    /// Refunds one unit of `key` of the first quota, and does not wait for the leader.
    pub(super) fn refund(&self, machine: usize, key: u64) {
        let (process, key) =
            (&self.nodes[machine].as_ref().expect("it runs").process, key.to_string());
        let request = Request::check(b"0", key.as_bytes()).with_op(Op::Refund);
        process.limiter.decide(process.now_ns(), &request).expect("a valid request");
    }

    /// The checks that have passed for `key` of the first quota.
    pub(super) fn admitted_of(&self, key: u64) -> usize {
        self.admitted.lock().iter().filter(|it| it.quota == 0 && it.key == key).count()
    }

    pub(super) fn admitted(&self) -> usize {
        self.admitted.lock().len()
    }

    /// `offset_ns_max` is how far any wall clock has been from the true time.
    pub(super) fn overshoot(&self, offset_ns_max: u64) -> Option<Vec<Admitted>> {
        find_overshoot(&self.quotas, &self.admitted.lock(), offset_ns_max)
    }
}

fn is_whole(status: &Status) -> bool {
    status.leader.is_some()
        && status
            .voters
            .iter()
            .all(|it| matches!(it.state, VoterState::Leader | VoterState::Follower))
}
