//! A voter whose engine runs, and the question whether it leads.
//!
//! The answer only spares checks a futile wait. Exactness rests on the commit alone.

use std::sync::Arc;

use openraft::{BasicNode, RaftMetrics, ServerState, StoredMembership};
use parking_lot::Mutex;
use tokio::sync::watch;
use wire::exact::{Beacon, ExactMessage};

use crate::context::{Context, encode};
use crate::engine::{self, Log, LogView, Machine, MachineState, Network, OpenCalls, Raft};
use crate::rules::{CLOCK_SPREAD_NS_MAX, Rules};

/// A leader that no majority has confirmed for this many ticks takes no more checks. The engine
/// reports nothing during a sync, so this allows for two commits of two syncs each.
const CONFIRMED_TICKS: u32 = 18;
/// A leader gives way once a write takes this many ticks, which is twice what the manual allows.
const WRITE_TICKS: u32 = 8;
/// It then stays quiet for this many, which suffice for an election. A disk that is only slow would
/// otherwise let it lead again just before that.
const YIELD_TICKS: u32 = 30;

pub(super) type Metrics = RaftMetrics<u64, BasicNode>;

pub(super) struct Voter {
    pub(super) context: Arc<Context>,
    pub(super) rules: Rules,
    pub(super) id: u64,
    pub(super) group: u64,
    pub(super) raft: Raft,
    pub(super) log: LogView,
    pub(super) state: Arc<Mutex<MachineState>>,
    /// The term in which it leads, as of the last tick.
    pub(super) leads: watch::Sender<Option<u64>>,
    confirmation: Mutex<Confirmation>,
}

/// When a majority last answered the leader. An engine that hangs reports nothing new, so its last
/// report must age.
struct Confirmation {
    metrics: watch::Receiver<Metrics>,
    term: Option<u64>,
    at_ns: u64,
    /// See [`YIELD_TICKS`].
    yields_until_ns: u64,
    /// The last result of [`LogView::open_write`], and since when it has been the same.
    write: (Option<u64>, u64),
}

impl Voter {
    pub(super) async fn start(
        context: &Arc<Context>,
        (log, view, machine): (Log, LogView, Machine),
        calls: &Arc<OpenCalls>,
        rules: &Rules,
    ) -> Result<Self, String> {
        let ((_, id, group), state) = (view.identity(), Arc::clone(&machine.state));
        let network = Network { context: Arc::clone(context), calls: Arc::clone(calls), group };
        let raft = Raft::new(id, engine::config(context), network, log, machine).await;
        let raft = raft.map_err(|error| error.to_string())?;
        Ok(Self {
            context: Arc::clone(context),
            rules: rules.clone(),
            id,
            group,
            confirmation: Mutex::new(Confirmation {
                metrics: raft.metrics(),
                term: None,
                at_ns: 0,
                yields_until_ns: 0,
                write: (None, 0),
            }),
            raft,
            log: view,
            state,
            leads: watch::Sender::new(None),
        })
    }

    pub(super) fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow().clone()
    }

    /// The term in which this voter leads right now.
    pub(super) fn leadership(&self) -> Option<u64> {
        let (Confirmation { metrics, term, at_ns, yields_until_ns, write }, now_ns) =
            (&mut *self.confirmation.lock(), self.context.host.now_ns());
        let metrics = metrics.borrow_and_update();
        let now_term = (metrics.state == ServerState::Leader).then_some(metrics.current_term);
        if std::mem::replace(term, now_term) != now_term {
            (*at_ns, *yields_until_ns) = (now_ns, 0);
        } else if let Some(ms) = metrics.millis_since_quorum_ack.filter(|_| metrics.has_changed()) {
            *at_ns = now_ns.saturating_sub(ms.saturating_mul(1_000_000)).max(*at_ns);
        }
        let is_confirmed = now_ns.saturating_sub(*at_ns) < self.context.ticks_ns(CONFIRMED_TICKS);
        if write.0 != self.log.open_write() {
            *write = (self.log.open_write(), now_ns);
        } else if write.0.is_some() && now_ns - write.1 >= self.context.ticks_ns(WRITE_TICKS) {
            *yields_until_ns = now_ns + self.context.ticks_ns(YIELD_TICKS);
        }
        let is_fit = is_confirmed && now_ns >= *yields_until_ns;
        now_term.filter(|_| is_fit && self.has_majority(&metrics.membership_config, |_| true))
    }

    /// Whether it waits for another voter to take over.
    pub(super) fn is_yielding(&self) -> bool {
        self.context.host.now_ns() < self.confirmation.lock().yields_until_ns
    }

    /// Whether this voter makes a majority with those that it hears, whose wall clock agrees with
    /// its own, and whose beacon `counts`.
    pub(super) fn has_majority(
        &self,
        voters: &StoredMembership<u64, BasicNode>,
        counts: impl Fn(&Beacon) -> bool,
    ) -> bool {
        let (host, roster) = (&self.context.host, self.context.roster.lock());
        let (now_ns, unix_ns) = (host.now_ns(), host.unix_ns());
        let agrees = |id: &&u64| {
            **id == self.id
                || roster.voters(now_ns).any(|(_, it)| {
                    let is_near = it.clock_offset_ns(now_ns, unix_ns).unsigned_abs()
                        <= u128::from(CLOCK_SPREAD_NS_MAX);
                    it.beacon.id == **id && is_near && counts(&it.beacon)
                })
        };
        voters
            .membership()
            .get_joint_config()
            .iter()
            .all(|ids| ids.iter().filter(agrees).count() > ids.len() / 2)
    }
}

/// Sends `beacon` to all members, this one included.
pub(super) fn announce(context: &Context, beacon: Beacon) {
    let message = ExactMessage::Beacon(Beacon { unix_ns: context.host.unix_ns(), ..beacon });
    context.host.broadcast(&encode(&message));
    context.send(&context.node, message);
}
