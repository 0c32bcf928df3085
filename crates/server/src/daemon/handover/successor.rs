//! The new process of a restart, as the old one sees it.

use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::time::Duration;

use limiter::Limiter;
use persist::handover::UsageSender;
use persist::journal::UsageIdentity;
use serving::host::clock;
use serving::listener::bind::Sockets;
use serving::listener::transfer::ParkedConnection;
use serving::node::Node;
use tokio::time::timeout;

use super::channel::{
    HandoverChannel, HandoverMessage, HandoverStep, Inheritance, VERSION, unexpected,
};
use super::fitness::AcceptedMember;
use super::launch::{Launched, Launcher, cannot_start};
use super::view::ClusterView;

/// How long the new process may take to start. A member looks up its peers first.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long clients wait for the new process before the old one continues instead.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(1);
/// The copy repeats until a pass has at most this many changes, which take well below 1 ms.
const FEW_BUCKETS: usize = 1_000;
/// Under heavy load the passes stop shrinking, so their number is bounded too.
const PASSES_MAX: usize = 8;

/// A process that is about to replace this one. Dropping it before it serves kills it.
#[derive(Debug)]
pub(crate) struct Successor<'n> {
    process: Launched,
    is_serving: bool,
    channel: HandoverChannel,
    limiter: &'n Limiter,
    usage: UsageSender,
    /// The takes that were counted as lost when the restart began.
    lost_before: u64,
}

impl<'n> Successor<'n> {
    /// Runs this process's command line again, and gives the sockets to the new process. The node
    /// serves meanwhile.
    pub(crate) async fn start(
        node: &'n Node,
        sockets: &Sockets,
        UsageIdentity { folder, fingerprint, secret }: UsageIdentity,
        launcher: &Launcher,
    ) -> io::Result<Self> {
        let (process, channel) =
            timeout(START_TIMEOUT, launcher.launch()).await.map_err(|_| too_slow())??;
        let (limiter, usage) = (node.limiter(), UsageSender::default());
        let mut successor = Self {
            process,
            is_serving: false,
            channel,
            limiter,
            usage,
            lost_before: limiter.uplink().counts().lost,
        };
        let is_ready = node.member().is_none_or(member::Member::has_started);
        // The cached status may lack a peer that has just restarted. A successor that expects no
        // peer would form a second cluster.
        let status = node.member_report().await.map(|it| it.status.cluster);
        let offer = Inheritance {
            version: VERSION,
            folder,
            fingerprint,
            secret,
            is_ready,
            members: status.as_ref().map(|it| it.members),
            view: status.as_ref().map(ClusterView::of),
            accepted: status.and_then(|it| AcceptedMember::of(node, &it)),
            has_storage_fault: node.storage().is_some_and(|it| it.status().error.is_some()),
            has_voter_fault: node.has_voter_fault(),
            protection: node.access().protection(),
            is_service: launcher.is_service,
        };
        // If sending fails, the process has ended, and its last message says why.
        let _ = successor.offer(sockets, offer).await;
        successor.expect(HandoverStep::CaughtUp, START_TIMEOUT).await?;
        Ok(successor)
    }

    /// Copies the usage, until few changes are left. The node serves meanwhile.
    pub(crate) async fn copy_usage(&mut self) -> io::Result<()> {
        let mut lists = Vec::new();
        self.usage = UsageSender::begin(self.limiter, clock::boot_ns(), &mut lists);
        self.channel.send_usage(&mut lists).await?;
        for _ in 0..PASSES_MAX {
            let buckets = self.send_changes().await?;
            self.channel.send(&HandoverStep::CatchUp, None).await?;
            self.expect(HandoverStep::CaughtUp, START_TIMEOUT).await?;
            if buckets <= FEW_BUCKETS {
                break;
            }
        }
        Ok(())
    }

    async fn offer(&mut self, sockets: &Sockets, offer: Inheritance) -> io::Result<()> {
        for (role, socket) in sockets {
            self.channel.send(&HandoverStep::Socket(role.clone()), Some(socket.as_fd())).await?;
        }
        self.channel.send(&HandoverStep::Offer(Box::new(offer)), None).await?;
        self.channel.send(&HandoverStep::CatchUp, None).await
    }

    /// The id of the process.
    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Sends the last changes, and waits until the new process serves. The listeners are paused.
    pub(crate) async fn take_over(&mut self) -> io::Result<()> {
        self.limiter.ledger().pause();
        let switch = async {
            self.send_changes().await?;
            self.channel.send(&HandoverStep::TakeOver, None).await?;
            self.expect(HandoverStep::Serving, TAKE_OVER_TIMEOUT).await
        };
        timeout(TAKE_OVER_TIMEOUT, switch).await.map_err(|_| too_slow())??;
        self.is_serving = true;
        Ok(())
    }

    pub(crate) async fn send_connection(&mut self, connection: ParkedConnection) -> io::Result<()> {
        let ParkedConnection { listener, socket, state } = connection;
        self.channel.send(&HandoverStep::Connection { listener, state }, Some(socket.as_fd())).await
    }

    /// Sends the commands, buckets and reservations that the new process lacks. Returns the number
    /// of buckets.
    pub(crate) async fn send_changes(&mut self) -> io::Result<usize> {
        let mut lists = Vec::new();
        loop {
            let buckets = self.usage.next_changes(self.limiter, clock::boot_ns(), &mut lists);
            self.channel.send_usage(&mut lists).await?;
            if let Some(buckets) = buckets {
                return Ok(buckets);
            }
        }
    }

    /// Tells the new process that the peer socket and the storage folder are free. With
    /// `has_history`, it then sends the history of a member that has stopped replicating.
    pub(crate) async fn end(&mut self, is_unshared: bool, has_history: bool) -> io::Result<()> {
        let (mut owed, doubts) = UsageSender::take_owed(self.limiter, clock::boot_ns());
        let owed_lists = Some(owed.len()).filter(|it| *it > 0);
        let has_doubts = doubts.is_some();
        owed.extend(doubts);
        let lost_takes =
            Some(self.limiter.uplink().counts().lost - self.lost_before).filter(|it| *it > 0);
        self.channel
            .send(
                &HandoverStep::End { is_unshared, has_history, owed_lists, has_doubts, lost_takes },
                None,
            )
            .await?;
        if has_history {
            // A process with another secret reads no history. Any other logs what it lacks.
            let _ = self.send_history().await;
        }
        self.channel.send_usage(&mut owed).await
    }

    async fn send_history(&mut self) -> io::Result<()> {
        let (mut next, mut lists) = (Some(0), Vec::new());
        while let Some(from) = next {
            next = UsageSender::next_history(self.limiter, clock::boot_ns(), from, &mut lists);
            self.channel.send_usage(&mut lists).await?;
        }
        self.channel.send(&HandoverStep::HistoryEnd, None).await
    }

    async fn expect(&mut self, wanted: HandoverStep, patience: Duration) -> io::Result<()> {
        match timeout(patience, self.channel.receive()).await.map_err(|_| too_slow())? {
            Ok(HandoverMessage::Step(HandoverStep::Failed { error }, _)) => {
                Err(cannot_start(&error))
            }
            Ok(HandoverMessage::Step(step, _))
                if std::mem::discriminant(&step) == std::mem::discriminant(&wanted) =>
            {
                Ok(())
            }
            Ok(_) => Err(unexpected()),
            Err(error) if error.kind() == ErrorKind::InvalidData => Err(error),
            Err(_) => Err(io::Error::other("the new process has ended; the log may say why")),
        }
    }
}

impl Drop for Successor<'_> {
    fn drop(&mut self) {
        if !self.is_serving {
            self.process.kill();
            UsageSender::cancel(self.limiter, clock::boot_ns());
        }
    }
}

fn too_slow() -> io::Error {
    io::Error::other("the new process did not answer in time")
}
