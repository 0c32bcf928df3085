//! The links, disks and clocks of simulated machines.

use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cluster::LinkId;
use compact::{SortedMap, SortedSet};
use futures_util::future::BoxFuture;
use limiter::{Decision, Limiter};
use parking_lot::Mutex;
use rng::Rng;
use sim::RunFingerprint;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep};
use wire::exact::read_message;

use super::peers::{ConnectionEnd, Standing};
use crate::{Folder, Host};

pub(super) const MS: u64 = 1_000_000;
pub(super) const SECOND: u64 = 1_000 * MS;
pub(super) const DAY: u64 = 86_400 * SECOND;
/// The true Unix time at the start. It is the edge of every window of these tests.
pub(super) const UNIX_START_NS: u64 = 1_800_000_000 * SECOND;
/// See [`Host::now_ns`]. Each machine has booted a day before the previous one.
const HEAD_START_NS: u64 = 400 * DAY;

/// What outlives the processes.
#[derive(Debug)]
pub(super) struct World {
    pub(super) rng: Rng,
    pub(super) machines: Vec<Machine>,
    /// The links that deliver nothing, from one machine to another.
    pub(super) cuts: SortedSet<(usize, usize)>,
    pub(super) loss_ppm: u64,
    /// The least and the most time that a message takes, and then the same for a write.
    pub(super) link_ms: (u64, u64),
    pub(super) disk_ms: (u64, u64),
    /// The ends of the cluster's connections, by their [`LinkId`].
    pub(super) ends: Vec<ConnectionEnd>,
    /// Covers the answers, the messages and the writes of all processes.
    pub(super) fingerprint: RunFingerprint,
    pub(super) started: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Machine {
    pub(super) files: SortedMap<&'static str, Vec<u8>>,
    pub(super) is_disk_full: bool,
    /// Writes wait, and a kill loses them.
    pub(super) is_disk_hung: bool,
    /// Each write takes this much longer.
    pub(super) disk_delay_ms: u64,
    pub(super) reads: u64,
    pub(super) clock_offset_ns: i64,
    pub(super) inbox: Option<mpsc::Sender<(Arc<str>, Bytes)>>,
    /// Its process, while that lives.
    pub(super) process: Weak<Process>,
    pub(super) standing: Standing,
    /// The connections that its process has yet to accept.
    pub(super) callers: Vec<LinkId>,
    /// The true time at which its last process ended.
    pub(super) stopped_ns: Option<u64>,
    /// The same, for a process that has left nothing to its successor.
    pub(super) crashed_ns: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Life {
    Running,
    Paused,
    Killed,
}

/// The [`Life`] of a process. A `watch` channel would wake the tasks that wait for it in a random
/// order, so a seed would name several runs.
#[derive(Debug)]
pub(super) struct Lifeline {
    life: Mutex<Life>,
    changed: Notify,
}

/// One process. What it does while paused waits, and what it does after its death has no effect.
#[derive(Clone, Debug)]
pub(super) struct Process {
    pub(super) world: Arc<Mutex<World>>,
    pub(super) machine: usize,
    pub(super) limiter: Arc<Limiter>,
    pub(super) life: Arc<Lifeline>,
    /// The start of the run. The monotonic clock of a machine outlives its processes.
    pub(super) started: Instant,
}

pub(super) fn name_of(machine: usize) -> String {
    machine.to_string()
}

pub(super) fn machine_of(name: &str) -> usize {
    name.parse().expect("a name is a number")
}

#[expect(clippy::disallowed_methods, reason = "the clock of the runtime is virtual")]
pub(super) fn now() -> Instant {
    Instant::now()
}

fn elapsed_ns(since: Instant) -> u64 {
    since.elapsed().as_nanos().try_into().expect("a run is short")
}

impl World {
    pub(super) fn new(seed: u64, machines: usize) -> Self {
        Self {
            rng: Rng::new(seed),
            machines: std::iter::repeat_with(Machine::default).take(machines).collect(),
            cuts: SortedSet::new(),
            loss_ppm: 0,
            link_ms: (1, 2),
            disk_ms: (1, 3),
            ends: Vec::new(),
            fingerprint: RunFingerprint::default(),
            started: now(),
        }
    }

    /// The true time since the start.
    pub(super) fn now_ns(&self) -> u64 {
        elapsed_ns(self.started)
    }
}

impl Lifeline {
    pub(super) fn running() -> Arc<Self> {
        Arc::new(Self { life: Mutex::new(Life::Running), changed: Notify::new() })
    }

    pub(super) fn now(&self) -> Life {
        *self.life.lock()
    }

    pub(super) fn set(&self, life: Life) {
        *self.life.lock() = life;
        self.changed.notify_waiters();
    }

    pub(super) async fn wait_for(&self, is_awaited: impl Fn(Life) -> bool) -> Life {
        loop {
            let life = self.now();
            if is_awaited(life) {
                return life;
            }
            // All tasks run on one thread, so no change can come in between.
            self.changed.notified().await;
        }
    }
}

impl Process {
    /// Waits for the end of a pause, and returns whether the process lives.
    pub(super) async fn runs(&self) -> bool {
        self.life.wait_for(|life| life != Life::Paused).await == Life::Running
    }

    /// Adds an event of this process to the fingerprint. `add` gets the true time and the machine.
    pub(super) fn record(&self, add: impl FnOnce(&mut RunFingerprint, u64, usize)) {
        let mut world = self.world.lock();
        let at_ns = world.now_ns();
        add(&mut world.fingerprint, at_ns, self.machine);
    }

    pub(super) fn record_decision(&self, decision: &Decision<'_>) {
        self.record(|events, at_ns, machine| events.add_decision(at_ns, machine, decision));
    }

    fn record_message(&self, what: &str, message: &[u8]) {
        let describe = || format!("{:?}", read_message(message));
        self.record(|events, at_ns, node| events.add_bytes(at_ns, node, what, message, describe));
    }

    fn record_write(&self, what: &str, bytes: &[u8]) {
        let describe = || format!("{} bytes", bytes.len());
        self.record(|events, at_ns, node| events.add_bytes(at_ns, node, what, bytes, describe));
    }

    fn send_to(&self, to: usize, message: Bytes) -> bool {
        let (process, mut world) = (self.clone(), self.world.lock());
        let Some(inbox) = world.machines[to].inbox.clone() else { return false };
        let (loss_ppm, (least, most)) = (world.loss_ppm, world.link_ms);
        let (is_lost, ms) = (world.rng.chance(loss_ppm), world.rng.between(least, most));
        tokio::spawn(async move {
            if is_lost || !process.runs().await {
                return;
            }
            sleep(Duration::from_millis(ms)).await;
            if !process.world.lock().cuts.contains(&(process.machine, to)) {
                // A full inbox loses the message, as the real one does.
                let _ = inbox.try_send((name_of(process.machine).into(), message));
            }
        });
        true
    }

    /// Writes `bytes`. A kill during the write leaves a random part of them. `apply` gets that part,
    /// and whether it is the whole.
    fn store(
        &self,
        bytes: Bytes,
        apply: impl FnOnce(&mut Machine, &[u8], bool) + Send + 'static,
    ) -> BoxFuture<'static, io::Result<()>> {
        let process = self.clone();
        // A write goes on when its caller stops waiting.
        let write = tokio::spawn(async move {
            if !process.runs().await {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            let (least, most) = process.world.lock().disk_ms;
            let ms = process.world.lock().rng.between(least, most);
            let ms = ms + process.world.lock().machines[process.machine].disk_delay_ms;
            let is_hung = || process.world.lock().machines[process.machine].is_disk_hung;
            let work = async {
                sleep(Duration::from_millis(ms)).await;
                while is_hung() {
                    sleep(Duration::from_millis(10)).await;
                }
            };
            let is_killed = tokio::select! {
                biased;
                _ = process.life.wait_for(|life| life == Life::Killed) => true,
                () = work => false,
            };
            if is_hung() {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            let World { rng, machines, .. } = &mut *process.world.lock();
            let machine = &mut machines[process.machine];
            let fails = is_killed || machine.is_disk_full;
            let length =
                if fails { rng.index(2 * bytes.len() + 1).min(bytes.len()) } else { bytes.len() };
            apply(machine, &bytes[..length], length == bytes.len());
            if fails { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        });
        Box::pin(async { write.await? })
    }
}

impl Host for Process {
    fn limiter(&self) -> &Limiter {
        &self.limiter
    }

    fn now_ns(&self) -> u64 {
        HEAD_START_NS + self.machine as u64 * DAY + elapsed_ns(self.started)
    }

    fn unix_ns(&self) -> u64 {
        let world = self.world.lock();
        (UNIX_START_NS + world.now_ns())
            .saturating_add_signed(world.machines[self.machine].clock_offset_ns)
    }

    fn random(&self) -> u64 {
        self.world.lock().rng.next_u64()
    }

    fn send(&self, peer: &str, message: &[u8]) -> bool {
        self.record_message(&format!("tells node {peer}"), message);
        self.send_to(machine_of(peer), Bytes::copy_from_slice(message))
    }

    fn broadcast(&self, message: &[u8]) {
        self.record_message("tells all", message);
        let machines = self.world.lock().machines.len();
        for to in (0..machines).filter(|to| *to != self.machine) {
            self.send_to(to, Bytes::copy_from_slice(message));
        }
    }

    fn open_folder(&self, _: &Path) -> BoxFuture<'static, io::Result<Arc<dyn Folder>>> {
        Box::pin(std::future::ready(Ok(Arc::new(self.clone()) as _)))
    }
}

impl Folder for Process {
    fn read(&self, name: &'static str) -> BoxFuture<'static, io::Result<Bytes>> {
        self.world.lock().machines[self.machine].reads += 1;
        let file = self.world.lock().machines[self.machine].files.get(name).cloned();
        Box::pin(std::future::ready(Ok(file.unwrap_or_default().into())))
    }

    fn replace(&self, name: &'static str, content: Bytes) -> BoxFuture<'static, io::Result<()>> {
        self.record_write(&format!("replaces `{name}` with"), &content);
        self.store(content, move |machine, content, is_whole| {
            if is_whole {
                machine.files.insert(name, content.to_vec());
            }
        })
    }

    fn write(
        &self,
        name: &'static str,
        offset: u64,
        bytes: Bytes,
    ) -> BoxFuture<'static, io::Result<()>> {
        self.record_write(&format!("writes to `{name}` at {offset}"), &bytes);
        self.store(bytes, move |machine, bytes, _| {
            let file = machine.files.entry(name).or_default();
            file.resize(offset.try_into().expect("a file is small"), 0);
            file.extend_from_slice(bytes);
        })
    }
}
