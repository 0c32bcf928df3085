//! The one budget that the strangers of all listeners share.
//!
//! A stranger is a TCP connection that has not shown a caller's rights yet. Every caller with a
//! credential begins as one, so a stranger has no smaller bounds or timeouts of its own. It is
//! evicted only when strangers together have too many connections or bytes.
//!
//! `ledger.rs` has those rules, and `socket.rs` accepts strangers and counts their bytes. A protocol
//! only reports its client's rights to [`Standing::review`].

mod ledger;
mod socket;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use config::{Right, Rights};
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio::sync::Notify;

use self::ledger::{Arrival, Charge, StrangerLedger};
pub(super) use self::socket::{MeteredListener, MeteredStream};
use crate::host::log::Throttle;
use crate::node::Node;
use crate::node::labels::{ListenerFault, ListenerKind};

const LOG_TARGET: &str = "rlnode::endpoint::accept";

/// How often a listener without room looks again. New clients wait in its accept queue meanwhile.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The budget of one node.
#[derive(Debug)]
pub(crate) struct StrangerBudget {
    node: Arc<Node>,
    ledger: Mutex<StrangerLedger>,
    warnings: Throttle,
}

impl StrangerBudget {
    pub(crate) fn new(node: &Arc<Node>) -> Arc<Self> {
        let open_files_max = getrlimit(Resource::Nofile).current.and_then(|it| it.try_into().ok());
        let ledger = Mutex::new(StrangerLedger::new(open_files_max.unwrap_or(usize::MAX)));
        Arc::new(Self { node: Arc::clone(node), ledger, warnings: Throttle::default() })
    }

    /// Whether a client with `rights` may check at `listener`, or owes a right to a credential.
    fn is_caller(&self, listener: ListenerKind, rights: Rights) -> bool {
        (rights.has(Right::Check) && listener != ListenerKind::Metrics)
            || rights != self.node.access().anonymous()
    }

    async fn wait_for_room(&self, listener: ListenerKind) {
        while !self.ledger.lock().has_room(self.node.clock().now_ns(), listener) {
            tokio::time::sleep(ROOM_POLL_INTERVAL).await;
        }
    }

    fn enter(self: &Arc<Self>, listener: ListenerKind, host: Option<IpAddr>) -> Standing {
        let changed = Arc::new(Notify::new());
        let now_ns = self.node.clock().now_ns();
        let arrival = self.ledger.lock().enter(now_ns, listener, host, Arc::clone(&changed));
        let budget = Arc::clone(self);
        let place = Place { budget, listener, arrival, is_vacated: false.into(), changed };
        Standing(Some(Arc::new(place)))
    }

    fn report_eviction(&self, listener: ListenerKind) {
        self.node.counters().count_fault(listener, ListenerFault::StrangerLimit);
        if let Some(held_back) = self.warnings.pass(self.node.clock().now_ns()) {
            tracing::warn!(
                target: LOG_TARGET,
                door = listener.as_str(),
                held_back,
                "connection closed: clients without a credential have used up their budget; see \
                 who connects to this port"
            );
        }
    }
}

/// Whether a connection is a stranger. For a caller, no method does more than test a flag.
#[derive(Clone, Debug)]
pub(super) struct Standing(Option<Arc<Place>>);

impl Standing {
    /// The standing of a connection that has never been a stranger.
    pub(super) const CALLER: Self = Self(None);

    pub(super) fn is_stranger(&self) -> bool {
        self.place().is_some()
    }

    pub(super) fn is_evicted(&self) -> bool {
        self.place().is_some_and(|it| it.budget.ledger.lock().is_evicted(it.arrival))
    }

    /// Takes a stranger out of the budget for good, if its `rights` are a caller's.
    #[inline]
    pub(super) fn review(&self, rights: impl FnOnce() -> Rights) {
        if let Some(place) = self.place()
            && place.budget.is_caller(place.listener, rights())
        {
            place.is_vacated.store(true, Ordering::Relaxed);
            place.budget.ledger.lock().leave(place.arrival);
            place.changed.notify_one();
        }
    }

    /// Charges a stranger for `bytes` that it has sent or is sent.
    #[inline]
    pub(super) fn record_traffic(&self, bytes: usize) {
        self.charge(|it| it.traffic_bytes = it.traffic_bytes.saturating_add(bytes));
    }

    /// Charges a stranger for memory that its traffic does not show, until the result is dropped.
    pub(super) fn hold(&self, bytes: impl FnOnce() -> usize) -> Option<HeldMemory> {
        let bytes = self.is_stranger().then(bytes)?;
        self.charge(|it| it.held_bytes += bytes);
        Some(HeldMemory { standing: self.clone(), bytes })
    }

    /// Runs the `work` of a connection. Returns `None` if the connection is evicted.
    pub(super) async fn unless_evicted<F: Future + Unpin>(&self, mut work: F) -> Option<F::Output> {
        while let Some(place) = self.place() {
            tokio::select! {
                // A credential that has arrived is in time.
                biased;
                output = &mut work => return Some(output),
                () = place.changed.notified() => if self.is_evicted() {
                    place.budget.report_eviction(place.listener);
                    return None;
                },
            }
        }
        Some(work.await)
    }

    #[inline]
    fn charge(&self, change: impl FnOnce(&mut Charge)) {
        if let Some(place) = self.place() {
            place.budget.ledger.lock().charge(place.arrival, change);
        }
    }

    #[inline]
    fn place(&self) -> Option<&Place> {
        self.0.as_deref().filter(|it| !it.is_vacated.load(Ordering::Relaxed))
    }
}

/// A stranger's place in the budget.
#[derive(Debug)]
struct Place {
    budget: Arc<StrangerBudget>,
    listener: ListenerKind,
    arrival: Arrival,
    /// The connection has turned out to be a caller's.
    is_vacated: AtomicBool,
    /// Announces that, or the eviction.
    changed: Arc<Notify>,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.budget.ledger.lock().leave(self.arrival);
    }
}

/// The result of [`Standing::hold`].
#[derive(Debug)]
pub(super) struct HeldMemory {
    standing: Standing,
    bytes: usize,
}

impl Drop for HeldMemory {
    fn drop(&mut self) {
        self.standing.charge(|it| it.held_bytes -= self.bytes);
    }
}
