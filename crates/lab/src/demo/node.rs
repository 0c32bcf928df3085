//! Runs one member of the demo's cluster and its clients on their own thread.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use limiter::{Answer, PlanError, Reason, Request};
use member::Member;
use parking_lot::Mutex;
use serving::host::clock;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::tally::{CallOrigin, CallTally, DemoFigures};
use super::traffic::CallGenerator;
use super::view::NodeView;
use super::{ENDPOINT, KEY, LIMIT, MEMBERS_MAX};

/// How often the clients send the calls that are due.
const STEP: Duration = Duration::from_millis(5);
/// How often the thread publishes the node's status.
const STATUS_EVERY_NS: u64 = 50_000_000;
/// The most queued bursts per node. Further ones are dropped.
const BURSTS_MAX: usize = 2;

/// The state that the main loop shares with the nodes' threads.
#[derive(Debug)]
pub(super) struct DemoState {
    tally: Mutex<CallTally>,
    views: [Mutex<NodeView>; MEMBERS_MAX],
    alive: [AtomicBool; MEMBERS_MAX],
    /// Whether traffic has started and not yet stopped.
    is_open: AtomicBool,
    /// The clients pause until this time.
    lull_until_ns: AtomicU64,
}

impl DemoState {
    /// Creates the initial state.
    ///
    /// # Errors
    /// Fails if the demo's limit is invalid.
    pub(super) fn new() -> Result<Self, PlanError> {
        Ok(Self {
            tally: Mutex::new(CallTally::new(LIMIT, clock::boot_ns())?),
            views: std::array::from_fn(|_| Mutex::default()),
            alive: std::array::from_fn(|_| AtomicBool::new(false)),
            is_open: AtomicBool::new(false),
            lull_until_ns: AtomicU64::new(0),
        })
    }

    /// Starts the traffic.
    pub(super) fn open(&self) {
        self.tally.lock().begin(clock::boot_ns());
        self.is_open.store(true, Ordering::Release);
    }

    /// Stops the traffic.
    pub(super) fn close(&self) {
        self.is_open.store(false, Ordering::Release);
    }

    /// Pauses the traffic until `until_ns`.
    pub(super) fn pause(&self, until_ns: u64) {
        self.lull_until_ns.store(until_ns, Ordering::Relaxed);
    }

    /// Sets whether node `index` receives traffic.
    pub(super) fn set_alive(&self, index: usize, is_alive: bool) {
        self.alive[index].store(is_alive, Ordering::Relaxed);
    }

    /// Returns the latest status of node `index`.
    pub(super) fn view(&self, index: usize) -> NodeView {
        *self.views[index].lock()
    }

    /// Resets the status of node `index`.
    pub(super) fn forget(&self, index: usize) {
        *self.views[index].lock() = NodeView::default();
    }

    /// Calls `act` with the current time and the tally. Reading the clock under the lock keeps the
    /// recorded times in order.
    pub(super) fn with_tally<T>(&self, act: impl FnOnce(u64, &mut CallTally) -> T) -> T {
        let mut tally = self.tally.lock();
        act(clock::boot_ns(), &mut tally)
    }

    /// Returns the current time and a copy of the statistics.
    pub(super) fn figures(&self) -> (u64, DemoFigures) {
        // The copy keeps a slow terminal from blocking the clients.
        self.with_tally(|now_ns, tally| (now_ns, tally.figures().clone()))
    }

    /// Milliseconds since the calls began.
    pub(super) fn elapsed_ms(&self) -> u64 {
        self.with_tally(|now_ns, tally| tally.figures().elapsed_ms(now_ns))
    }

    fn alive(&self) -> [bool; MEMBERS_MAX] {
        std::array::from_fn(|index| self.alive[index].load(Ordering::Relaxed))
    }

    fn is_calling(&self, now_ns: u64) -> bool {
        self.is_open.load(Ordering::Acquire) && now_ns >= self.lull_until_ns.load(Ordering::Relaxed)
    }

    fn record_decision(&self, index: usize, kind: CallOrigin, reason: Reason, deferred: bool) {
        self.with_tally(|now_ns, tally| {
            tally.record_decision(now_ns, index, kind, reason, deferred);
        });
    }
}

/// The handle of a node's thread. Dropping it stops the thread without joining it.
#[derive(Debug)]
pub(super) struct NodeThread {
    bursts: mpsc::Sender<u64>,
    thread: JoinHandle<()>,
}

impl NodeThread {
    /// Starts the thread that sends the calls of `generator` to `member`.
    ///
    /// # Errors
    /// Fails if the thread or its runtime cannot be created.
    pub(super) fn start(
        index: usize,
        member: Member,
        generator: CallGenerator,
        shared: Arc<DemoState>,
    ) -> io::Result<Self> {
        let (bursts, receiver) = mpsc::channel(BURSTS_MAX);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let worker = NodeWorker { index, member, generator, shared };
        let thread = thread::Builder::new()
            .name(format!("demo-{index}"))
            .spawn(move || runtime.block_on(worker.serve(receiver)))?;
        Ok(Self { bursts, thread })
    }

    /// Queues a burst of `calls`. Returns false if the node's queue is full or closed.
    pub(super) fn burst(&self, calls: u64) -> bool {
        self.bursts.try_send(calls).is_ok()
    }

    /// Returns whether the thread stopped unexpectedly.
    pub(super) fn has_failed(&self) -> bool {
        self.thread.is_finished()
    }

    /// Stops the node without leaving the cluster. Its port is free once the returned thread has
    /// ended.
    pub(super) fn kill(self) -> JoinHandle<()> {
        self.thread
    }
}

/// A member and its clients.
struct NodeWorker {
    index: usize,
    member: Member,
    generator: CallGenerator,
    shared: Arc<DemoState>,
}

impl NodeWorker {
    /// Sends calls until the handle closes `bursts`.
    async fn serve(mut self, mut bursts: mpsc::Receiver<u64>) {
        let mut deferred = JoinSet::new();
        let mut step = interval(STEP);
        step.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut called_ns = clock::boot_ns();
        let mut published_ns = 0;
        loop {
            tokio::select! {
                biased;
                burst = bursts.recv() => match burst {
                    Some(calls) => {
                        (0..calls).for_each(|_| self.call(CallOrigin::Burst, &mut deferred));
                    }
                    None => break,
                },
                Some(_) = deferred.join_next(), if !deferred.is_empty() => {}
                _ = step.tick() => {
                    let now_ns = clock::boot_ns();
                    let step_ns = now_ns.saturating_sub(called_ns);
                    called_ns = now_ns;
                    for _ in 0..self.calls_due(now_ns, step_ns) {
                        self.call(CallOrigin::Steady, &mut deferred);
                    }
                    if now_ns.saturating_sub(published_ns) >= STATUS_EVERY_NS {
                        published_ns = now_ns;
                        self.publish_status(now_ns).await;
                    }
                }
            }
        }
        // These tasks own clones of the member, which must stop with this thread.
        deferred.shutdown().await;
    }

    fn calls_due(&mut self, now_ns: u64, step_ns: u64) -> u64 {
        if !self.shared.is_calling(now_ns) {
            return 0;
        }
        let at_ms = self.shared.elapsed_ms();
        let alive = self.shared.alive();
        let calls = self.generator.due(at_ms, step_ns, &alive);
        // Clients skip a node that is still starting.
        if self.member.has_started() { calls } else { 0 }
    }

    /// Makes one call, and records both the request and the decision.
    fn call(&self, kind: CallOrigin, deferred: &mut JoinSet<()>) {
        let index = self.index;
        self.shared.with_tally(|now_ns, tally| tally.record_call(now_ns, index, kind));
        let request = Request::check(ENDPOINT, KEY);
        match self.member.check(clock::boot_ns(), &request, true) {
            Ok(Answer::Decided(decision)) => {
                self.shared.record_decision(index, kind, decision.verdict.reason, false);
            }
            Ok(Answer::Held(ticket)) => {
                let (member, shared) = (self.member.clone(), Arc::clone(&self.shared));
                deferred.spawn(async move {
                    let decision = member.await_decision(ticket, member.wait_needed()).await;
                    shared.record_decision(index, kind, decision.verdict.reason, true);
                });
            }
            Err(error) => unreachable!("the demo's request is valid: {error}"),
        }
    }

    /// Publishes the node's status.
    async fn publish_status(&self, now_ns: u64) {
        let status = self.member.status_now().await;
        let peek = Request::check(ENDPOINT, KEY).with_cost(0);
        let decision = self.member.limiter().decide(now_ns, &peek);
        let level = decision.expect("the demo's request is valid").verdict.remaining;
        let view = NodeView::new(&status.cluster, self.member.has_started(), level);
        *self.shared.views[self.index].lock() = view;
    }
}
