//! The handle of a member's exact limits, and the loop that routes their messages.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{MissedTickBehavior, interval, sleep};
use wire::exact::{ExactMessage, read_message};

use crate::context::{Context, LOG_TARGET};
use crate::gateway::Gateway;
use crate::host::{Host, Settings};
use crate::rules::CLOCK_SPREAD_NS_MAX;
use crate::status::{Status, VoterFitness, VoterState};
#[cfg(feature = "engine")]
use crate::voter::{Question, Seat};

/// A node that stops waits this long for the leader's last answers. The daemon waits only a little
/// longer for the service, whatever the length of a tick.
const DRAIN_TIME: Duration = Duration::from_millis(300);
/// A fit voter has what the leader had this many ticks ago. That outlasts an election.
const LAG_TICKS: u32 = 40;

/// A member's part in the exact limits.
pub struct Exact {
    context: Arc<Context>,
    /// [`Self::run`] takes it.
    own_messages: Mutex<Option<mpsc::Receiver<ExactMessage>>>,
    #[cfg(feature = "engine")]
    pub(crate) seat: Seat,
    stop: Notify,
}

impl fmt::Debug for Exact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exact").field("node", &self.context.node).finish_non_exhaustive()
    }
}

impl Exact {
    /// Prepares the member `node`. From now on, its checks wait for a leader.
    pub fn new(
        host: Arc<dyn Host>,
        node: &str,
        failure_timeout: Duration,
        settings: Settings,
    ) -> Self {
        host.limiter().uplink().set_isolated(false);
        let (context, own_messages) = Context::new(host, node, failure_timeout, settings);
        let context = Arc::new(context);
        Self {
            #[cfg(feature = "engine")]
            seat: Seat::new(Arc::clone(&context)),
            context,
            own_messages: Mutex::new(Some(own_messages)),
            stop: Notify::new(),
        }
    }

    /// Replaces the settings. The node starts or stops voting as they say.
    ///
    /// A voter keeps its folder. Otherwise one edit of a shared file would empty all voters at once.
    pub fn configure(&self, mut settings: Settings) {
        let (former, node) = (self.context.settings.borrow().clone(), &self.context.node);
        if former.has_voter(node) && settings.has_voter(node) && former.dir != settings.dir {
            tracing::warn!(target: LOG_TARGET, "the new `dir` of [exact] needs a restart; restart one voter at a time");
            settings.dir = former.dir;
        }
        self.context.settings.send_replace(settings);
    }

    /// Returns what this member knows about the voters.
    pub fn status(&self) -> Status {
        let (host, names) = (&self.context.host, self.context.settings.borrow().voters.clone());
        let (now_ns, unix_ns, uplink) = (host.now_ns(), host.unix_ns(), host.limiter().uplink());
        let roster = self.context.roster.lock();
        Status {
            leader: roster.leader(now_ns).map(|(name, _)| name.to_string()),
            is_isolated: uplink.is_isolated(),
            group: roster.group(now_ns),
            voters: names.iter().map(|name| roster.describe(now_ns, unix_ns, name)).collect(),
            round_trip_ns: uplink.round_trip().smoothed_ns,
            counts: uplink.counts(),
        }
    }

    /// Judges this node as a voter. `None` means that it is none.
    pub fn fitness(&self) -> Option<VoterFitness> {
        let Context { host, node, settings, roster, .. } = &*self.context;
        settings.borrow().has_voter(node).then_some(())?;
        let (now_ns, unix_ns, roster) = (host.now_ns(), host.unix_ns(), roster.lock());
        let own = roster.describe(now_ns, unix_ns, node);
        let leader = roster.leader(now_ns).and_then(|(name, _)| roster.find(now_ns, name));
        let is_clock_off = leader.is_some_and(|it| {
            it.clock_offset_ns(now_ns, unix_ns).unsigned_abs() > u128::from(CLOCK_SPREAD_NS_MAX)
        });
        let lag_ns = roster.progress.lag_ns(now_ns);
        let keeps_up = lag_ns.is_some_and(|ns| ns < self.context.ticks_ns(LAG_TICKS));
        let is_stopped = host.limiter().uplink().is_isolated() && !roster.is_led(now_ns);
        Some(match own.state {
            VoterState::Silent => VoterFitness::Unfit("it has yet to open its folder"),
            VoterState::Failed => VoterFitness::Unfit("it cannot use its folder"),
            VoterState::Foreign => VoterFitness::Unfit("it has the folder of another group"),
            _ if is_clock_off => {
                VoterFitness::Unfit("its wall clock is more than 2 s off the leader's")
            }
            VoterState::Leader => VoterFitness::Fit,
            VoterState::Follower if keeps_up => VoterFitness::Fit,
            VoterState::Follower if is_stopped => VoterFitness::Waiting,
            VoterState::Empty if is_stopped && roster.group(now_ns).is_none() => {
                VoterFitness::Waiting
            }
            _ if leader.is_none() => VoterFitness::Unfit("it hears no leader"),
            _ => VoterFitness::Unfit("it is catching up with the leader"),
        })
    }

    /// Makes [`Self::run`] return.
    pub fn stop(&self) {
        self.stop.notify_one();
    }

    /// Serves until [`Self::stop`]. `inbox` has the messages of the peers, with their names.
    ///
    /// # Panics
    /// Panics if it has run before.
    pub fn run(&self, inbox: mpsc::Receiver<(Arc<str>, Bytes)>) -> BoxFuture<'_, ()> {
        // Without the box, the consensus engine would be compiled in the crate that polls the future.
        Box::pin(self.serve(inbox))
    }

    async fn serve(&self, inbox: mpsc::Receiver<(Arc<str>, Bytes)>) {
        let own_messages = self.own_messages.lock().take().expect("the service runs once");
        let route = self.route(inbox, own_messages);
        #[cfg(feature = "engine")]
        let route = self.seat.run_during(route);
        route.await;
        self.context.host.limiter().uplink().set_isolated(true);
    }

    async fn route(
        &self,
        mut inbox: mpsc::Receiver<(Arc<str>, Bytes)>,
        mut own_messages: mpsc::Receiver<ExactMessage>,
    ) {
        let (mut gateway, mut ticks) =
            (Gateway::new(&self.context), interval(self.context.ticks(1)));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut stop = pin!(self.stop.notified());
        // This starts when it is first polled.
        let mut drain = pin!(async { sleep(DRAIN_TIME).await });
        let mut is_stopping = false;
        let mut has_warned = false;
        while !(is_stopping && gateway.is_idle()) {
            tokio::select! {
                biased;
                () = &mut stop, if !is_stopping => is_stopping = true,
                () = &mut drain, if is_stopping => break,
                _ = ticks.tick() => {
                    gateway.handle_tick();
                    let host = &self.context.host;
                    host.limiter().end_blocks_of_late_grants(host.now_ns());
                }
                Some(message) = own_messages.recv() => self.handle(&mut gateway, Arc::clone(&self.context.node), message),
                calls = gateway.next_calls(), if gateway.may_send() => gateway.send(calls),
                Some((from, bytes)) = inbox.recv() => match read_message(&bytes) {
                    Some(message) => self.handle(&mut gateway, from, message),
                    None if std::mem::replace(&mut has_warned, true) => {}
                    None => tracing::warn!(target: LOG_TARGET, peer = &*from, "ignoring unknown messages; upgrade this node"),
                },
            }
        }
        gateway.stop();
    }

    fn handle(&self, gateway: &mut Gateway<'_>, from: Arc<str>, message: ExactMessage) {
        match message {
            ExactMessage::Beacon(beacon) => {
                let Context { roster, settings, host, node, .. } = &*self.context;
                if from == *node {
                    roster.lock().progress.handle_own_log(beacon.last);
                }
                roster.lock().handle_beacon(host.now_ns(), from, beacon, &settings.borrow().voters);
                gateway.follow_roster();
            }
            ExactMessage::Taken(id, outcome) => gateway.handle_taken(&from, id, outcome),
            // Only a handover has this message.
            #[cfg(feature = "engine")]
            ExactMessage::Takes(_) => {}
            #[cfg(feature = "engine")]
            ExactMessage::RecordedTakes(row, takes) => {
                self.seat.handle_question(from, Question::Takes { row: Some(row), takes });
            }
            #[cfg(feature = "engine")]
            ExactMessage::Inquiry { row, id } => {
                self.seat.handle_question(from, Question::Inquiry { row, id });
            }
            #[cfg(feature = "engine")]
            ExactMessage::Call(call) => self.seat.handle_call(from, call),
            #[cfg(feature = "engine")]
            ExactMessage::Reply(id, reply) => self.seat.handle_reply(id, reply),
            // A node that sends no beacon gets none of these.
            #[cfg(not(feature = "engine"))]
            _ => {}
        }
    }
}
