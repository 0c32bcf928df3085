//! The tasks that run next to the listeners: the clock, the sweep, reloads, reports and warnings.

use std::sync::Arc;
use std::time::Duration;

use member::Member;
use serving::host::certificate::expiry_warning;
use serving::host::clock;
use serving::host::drops::DropCounter;
use serving::host::log::Throttle;
use serving::host::shutdown::{FINISH, Shutdown, ShutdownPhase, Stop};
use serving::node::labels::{ListenerAddress, ListenerKind};
use serving::node::traffic::TRAFFIC_STEP_S;
use serving::node::{Node, sweep};
use tokio::task::JoinSet;

use super::{LOG_TARGET, audit, diagnosis, overload};
use crate::report::distance::{latency_warning, setting_warnings};
use crate::report::{balance, reply};

/// How often the node checks whether its tables are full.
const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often the node checks the round trips to its peers.
const ROUND_TRIP_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How often a member looks whether its certificate expires soon. It may live for only an hour.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// How often it repeats that warning.
const EXPIRY_WARNING_INTERVAL: Duration = Duration::from_secs(6 * 3_600);

/// The background tasks of a node.
pub(super) struct Upkeep {
    pub(super) stop: Stop,
    tasks: JoinSet<()>,
}

impl Upkeep {
    pub(super) fn start(node: &Arc<Node>, drops: DropCounter) -> Self {
        let ((stop, shutdown), mut tasks) = (Stop::new(), JoinSet::new());
        tasks.spawn(refresh_clock(Arc::clone(node), shutdown.clone()));
        tasks.spawn(sweep::run(Arc::clone(node), shutdown.clone()));
        tasks.spawn(warn_when_full(Arc::clone(node), shutdown.clone()));
        tasks.spawn(diagnosis::watch(Arc::clone(node), shutdown.clone()));
        tasks.spawn(overload::watch(Arc::clone(node), drops, shutdown.clone()));
        tasks.spawn(warn_when_far(Arc::clone(node), shutdown.clone()));
        tasks.spawn(warn_of_expiry(Arc::clone(node), shutdown.clone()));
        tasks.spawn(record_traffic(Arc::clone(node), shutdown.clone()));
        tasks.spawn(answer_peers(Arc::clone(node), shutdown.clone()));
        if node.addresses().iter().any(|it| it.listener == ListenerKind::Tcp) {
            tasks.spawn(balance_clients(Arc::clone(node), shutdown.clone()));
        }
        if node.audit().is_some() {
            tasks.spawn(audit::watch(Arc::clone(node), shutdown.clone()));
        }
        tasks.spawn(log_ready(Arc::clone(node), shutdown));
        Self { stop, tasks }
    }

    /// Adds a task that ends at its shutdown.
    pub(super) fn spawn<F>(&mut self, task: impl FnOnce(Shutdown) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn(task(self.stop.subscribe()));
    }

    /// Ends the tasks. It does not wait long for one that hangs on a disk.
    pub(super) async fn join(&mut self) {
        self.stop.advance(ShutdownPhase::Closing);
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(FINISH, ended).await;
    }

    pub(super) async fn abort(&mut self) {
        self.tasks.shutdown().await;
    }
}

/// Logs `ready` once the node answers checks. A member first needs the cluster's usage.
async fn log_ready(node: Arc<Node>, mut shutdown: Shutdown) {
    if let Some(member) = node.member() {
        tokio::select! {
            _ = member.ready() => {}
            () = shutdown.reached(ShutdownPhase::Draining) => return,
        }
    }
    node.note_ready();
    tracing::info!(target: LOG_TARGET, node = node.name(),
        limits = node.limiter().plan().rules().len(),
        version = env!("CARGO_PKG_VERSION"),
        "ready"
    );
    let is_plain = |it: &&ListenerAddress| {
        !it.has_tls
            && !matches!(
                it.listener,
                ListenerKind::Tcp | ListenerKind::Spoe | ListenerKind::Metrics
            )
    };
    if let Some(address) = node.addresses().iter().find(is_plain).map(ListenerAddress::to_argument)
    {
        tracing::info!(target: LOG_TARGET, "try it: rlnode check 'GET /' alice --addr {address}");
    }
}

async fn balance_clients(node: Arc<Node>, mut shutdown: Shutdown) {
    tokio::select! {
        () = balance::run(&node) => {}
        () = shutdown.reached(ShutdownPhase::Draining) => {}
    }
}

/// Follows steps of the wall clock.
async fn refresh_clock(node: Arc<Node>, mut shutdown: Shutdown) {
    let mut ticks = tokio::time::interval(clock::REFRESH);
    loop {
        tokio::select! {
            _ = ticks.tick() => node.refresh_clock(),
            () = shutdown.reached(ShutdownPhase::Closing) => return,
        }
    }
}

/// Ends a step of the traffic whenever the wall clock passes a multiple of its length.
async fn record_traffic(node: Arc<Node>, mut shutdown: Shutdown) {
    const STEP_MS: u64 = TRAFFIC_STEP_S * 1_000;
    loop {
        let unix_ms = clock::unix_ms();
        let into_step_ms = unix_ms % STEP_MS;
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(STEP_MS - into_step_ms)) => {}
            () = shutdown.reached(ShutdownPhase::Closing) => return,
        }
        node.end_traffic_step((unix_ms - into_step_ms) / 1_000);
    }
}

/// Answers the queries of peers, one at a time.
async fn answer_peers(node: Arc<Node>, mut shutdown: Shutdown) {
    let Some(mut queries) = node.member().and_then(Member::take_queries) else { return };
    loop {
        let query = tokio::select! {
            Some(query) = queries.recv() => query,
            () = shutdown.reached(ShutdownPhase::Closing) => return,
        };
        if let Some(body) = reply::answer(&node, query.body()).await {
            query.reply(&body);
        }
    }
}

/// Warns, at most once a minute, when new keys do not fit in the tables.
async fn warn_when_full(node: Arc<Node>, mut shutdown: Shutdown) {
    let throttle = Throttle::default();
    let mut reported = 0;
    let mut ticks = tokio::time::interval(FULL_CHECK_INTERVAL);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shutdown.reached(ShutdownPhase::Closing) => return,
        }
        let full = node.limiter().counts().full;
        if full > reported && throttle.pass(node.clock().now_ns()).is_some() {
            tracing::warn!(target: LOG_TARGET, checks = full - reported,
                entries_max = node.limiter().usage().entries_max,
                largest_limit = node.limiter().occupancy().largest.map(|(name, _)| name),
                "the memory is full of keys in use: new keys are answered by `when_full`; raise \
                 `max` in [memory]"
            );
            reported = full;
        }
    }
}

/// Warns when settings or callers do not suit the distance to the peers: once each time that this
/// begins, and at most once a minute.
async fn warn_when_far(node: Arc<Node>, mut shutdown: Shutdown) {
    let (mut of_settings, mut of_callers) = (OnsetLog::default(), OnsetLog::default());
    let mut denied_before = 0;
    let mut ticks = tokio::time::interval(ROUND_TRIP_CHECK_INTERVAL);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shutdown.reached(ShutdownPhase::Closing) => return,
        }
        // A standalone node has no peers to watch.
        let Some(status) = node.member_report().await else { return };
        let now_ns = node.clock().now_ns();
        let denied =
            ListenerKind::ALL.map(|it| node.counters().short_waits(it)).iter().sum::<u64>();
        of_settings.update(now_ns, &setting_warnings(&status, &node.limiter().plan()));
        let recent = denied.saturating_sub(std::mem::replace(&mut denied_before, denied));
        of_callers.update(now_ns, latency_warning(status.round_trip, recent).as_slice());
    }
}

/// Logs warnings that persist only when there are more of them than before.
#[derive(Default)]
struct OnsetLog {
    throttle: Throttle,
    logged: usize,
}

impl OnsetLog {
    fn update(&mut self, now_ns: u64, warnings: &[String]) {
        self.logged = self.logged.min(warnings.len());
        if warnings.len() > self.logged && self.throttle.pass(now_ns).is_some() {
            self.logged = warnings.len();
            warnings.iter().for_each(|warning| tracing::warn!(target: LOG_TARGET, "{warning}"));
        }
    }
}

/// Warns while the member's certificate is about to expire.
async fn warn_of_expiry(node: Arc<Node>, mut shutdown: Shutdown) {
    let mut ticks = tokio::time::interval(EXPIRY_CHECK_INTERVAL);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shutdown.reached(ShutdownPhase::Closing) => return,
        }
        let Some(member) = node.member() else { return };
        if let Some(warning) = expiry_warning(member.status().certificate_expiry, clock::unix_s()) {
            ticks.reset_after(EXPIRY_WARNING_INTERVAL);
            tracing::warn!(target: LOG_TARGET, "{warning}");
        }
    }
}
