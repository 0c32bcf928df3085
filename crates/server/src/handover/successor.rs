//! The new process of a restart, as the old one sees it.

use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command};
use std::time::Duration;

use limiter::{LedgerReader, Limiter, SaveScope, StorePart};
use tokio::time::timeout;

use super::channel::{
    HandoverChannel, HandoverMessage, HandoverStep, Inheritance, VERSION, unexpected,
};
use crate::bind::Sockets;
use crate::node::Node;
use crate::parked::ParkedConnection;
use crate::storage::UsageIdentity;
use crate::{clock, environment};

/// How long the new process may take to start. A member looks up its peers first.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long clients wait for the new process before the old one continues instead.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(1);
/// The buckets that are read in one go.
const PART_BUCKETS: usize = 2_048;
/// The copy repeats until a pass has at most this many changes, which take well below 1 ms.
const FEW_BUCKETS: usize = 1_000;
/// Under heavy load the passes stop shrinking, so their number is bounded too.
const PASSES_MAX: usize = 8;

/// A process that is about to replace this one. Dropping it before it serves kills it.
#[derive(Debug)]
pub(crate) struct Successor<'n> {
    child: Child,
    is_serving: bool,
    channel: HandoverChannel,
    limiter: &'n Limiter,
    /// The cursor of the bans and key overrides that it has.
    commands: u64,
}

impl<'n> Successor<'n> {
    /// Runs this process's command line again, and copies the sockets and the usage to the new
    /// process. The node serves meanwhile.
    pub(crate) async fn prepare(
        node: &'n Node,
        sockets: &Sockets,
        UsageIdentity { folder, fingerprint, secret }: UsageIdentity,
        is_service: bool,
    ) -> io::Result<Self> {
        let mut successor = Self::spawn(node.limiter())?;
        let is_ready = node.engine().is_ready();
        // The cached status may lack a peer that has just restarted. A successor that expects no
        // peer would form a second cluster.
        let members = node.engine().member_status().await.map(|it| it.cluster.members);
        let offer = Inheritance {
            version: VERSION,
            folder,
            fingerprint,
            secret,
            is_ready,
            members,
            is_service,
        };
        // If sending fails, the process has ended, and its last message says why.
        let _ = successor.offer(sockets, offer).await;
        successor.expect(HandoverStep::CaughtUp, START_TIMEOUT).await?;

        node.limiter().saver().track(clock::node_ns(), SaveScope::All, true);
        node.limiter().ledger().track(LedgerReader::Successor);
        let records = node.limiter().ledger().records(LedgerReader::Successor);
        successor.channel.send_reservations(&records).await?;
        for _ in 0..PASSES_MAX {
            let buckets = successor.send_changes().await?;
            successor.channel.send(&HandoverStep::CatchUp, None).await?;
            successor.expect(HandoverStep::CaughtUp, START_TIMEOUT).await?;
            if buckets <= FEW_BUCKETS {
                break;
            }
        }
        Ok(successor)
    }

    fn spawn(limiter: &'n Limiter) -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        let channel = HandoverChannel::new(ours)?;
        // The name finds a program that an upgrade has replaced. `/proc/self/exe` would not.
        let mut arguments = std::env::args_os();
        let program = arguments.next().ok_or(ErrorKind::NotFound)?;
        let mut command = Command::new(&program);
        command.args(arguments).env(environment::HANDOVER, "1").stdin(OwnedFd::from(theirs));
        let child = command.spawn().map_err(|error| {
            io::Error::other(format!("`{}` cannot be run: {error}", program.display()))
        })?;
        Ok(Self { child, is_serving: false, channel, limiter, commands: 0 })
    }

    async fn offer(&mut self, sockets: &Sockets, offer: Inheritance) -> io::Result<()> {
        for (role, socket) in sockets {
            self.channel.send(&HandoverStep::Socket(role.clone()), Some(socket.as_fd())).await?;
        }
        self.channel.send(&HandoverStep::Offer(offer), None).await?;
        self.channel.send(&HandoverStep::CatchUp, None).await
    }

    /// The id of the process.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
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
        let (limiter, boot_ns) = (self.limiter, clock::boot_ns());
        if self.commands != limiter.act_changes() {
            let now_ns = boot_ns + clock::HEAD_START_NS;
            let (commands, cursor) = limiter.acts_since(now_ns, self.commands, usize::MAX);
            self.channel.send_commands(&commands, boot_ns).await?;
            self.commands = cursor;
        }
        let new = limiter.ledger().take_new(LedgerReader::Successor);
        let (mut from, mut buckets, mut count) = (Some(StorePart::START), Vec::new(), 0);
        while let Some(part) = from.map(|from| (from, PART_BUCKETS)) {
            let boot_ns = clock::boot_ns();
            let now_ns = boot_ns + clock::HEAD_START_NS;
            from = limiter.saver().save_changes(now_ns, SaveScope::All, part, &mut buckets);
            let changed = limiter.ledger().take_changed(LedgerReader::Successor);
            self.channel.send_reservations(&changed).await?;
            self.channel.send_buckets(&buckets, boot_ns).await?;
            count += buckets.len();
            buckets.clear();
        }
        self.channel.send_reservations(&new).await?;
        Ok(count)
    }

    /// Tells the new process that the peer socket and the storage folder are free. With
    /// `has_history`, it then sends the history of a member that has stopped replicating.
    pub(crate) async fn end(&mut self, is_unshared: bool, has_history: bool) -> io::Result<()> {
        self.channel.send(&HandoverStep::End { is_unshared, has_history }, None).await?;
        if has_history {
            // An older release has closed the channel, and a newer one logs what it lacks.
            let _ = self.send_history().await;
        }
        Ok(())
    }

    async fn send_history(&mut self) -> io::Result<()> {
        let (mut from, mut pieces) = (Some(0), Vec::new());
        self.limiter.saver().save_origins(SaveScope::All, &mut pieces);
        while let Some(part) = from.map(|from| (from, PART_BUCKETS)) {
            from = self.limiter.saver().save_tail(SaveScope::All, part, &mut pieces);
            self.channel.send_history(&pieces).await?;
            pieces.clear();
        }
        self.channel.send(&HandoverStep::HistoryEnd, None).await
    }

    async fn expect(&mut self, wanted: HandoverStep, patience: Duration) -> io::Result<()> {
        match timeout(patience, self.channel.receive()).await.map_err(|_| too_slow())? {
            Ok(HandoverMessage::Step(HandoverStep::Failed { error }, _)) => {
                Err(io::Error::other(format!("the new process cannot start: {error}")))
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
            // An error means that the process has already ended.
            let _ = self.child.kill();
            let _ = self.child.wait();
            self.limiter.saver().untrack(clock::node_ns(), SaveScope::All);
            self.limiter.ledger().untrack(LedgerReader::Successor);
            self.limiter.ledger().resume(clock::node_ns());
        }
    }
}

fn too_slow() -> io::Error {
    io::Error::other("the new process did not answer in time")
}
