//! The old process of a restart, as the new one sees it.

use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use member::internals::Restored;
use persist::handover::UsageReceiver;
use serving::host::{clock, environment};
use serving::listener::bind::Sockets;
use serving::listener::transfer::{ParkedConnection, Transfers};
use serving::node::Node;

use super::channel::{
    HandoverChannel, HandoverMessage, HandoverStep, Inheritance, VERSION, encode, unexpected,
};
use super::release::{check_release, unknown_offer};
use super::view::ClusterView;

const LOG_TARGET: &str = "rlnode::handover::predecessor";

/// The process that this one replaces.
#[derive(Debug)]
pub(crate) struct Predecessor {
    channel: HandoverChannel,
    usage: UsageReceiver,
    view: Option<ClusterView>,
}

/// Tells the previous process, if there is one, why this one cannot start.
///
/// Returns whether that process has got the error, and so logs it.
pub fn report_failure(error: &str) -> bool {
    let Some(Ok(mut socket)) = socket() else { return false };
    socket.write_all(&encode(&HandoverStep::Failed { error: error.to_owned() })).is_ok()
}

/// The standard input, if a restart has started this process.
fn socket() -> Option<io::Result<UnixStream>> {
    environment::text(environment::HANDOVER)?;
    Some(io::stdin().as_fd().try_clone_to_owned().map(UnixStream::from))
}

impl Predecessor {
    /// Receives the sockets. `None` means that this process replaces no other.
    pub(crate) async fn meet() -> io::Result<Option<(Self, Inheritance, Sockets)>> {
        let Some(socket) = socket() else { return Ok(None) };
        let (mut channel, mut sockets) = (HandoverChannel::new(socket?)?, Sockets::new());
        loop {
            match channel.receive().await {
                Ok(HandoverMessage::Step(HandoverStep::Socket(role), Some(socket))) => {
                    sockets.push((role, socket.into()));
                }
                Ok(HandoverMessage::Step(HandoverStep::Offer(offer), _))
                    if offer.version == VERSION =>
                {
                    check_release(&sockets).await?;
                    let view = offer.view.filter(|_| offer.is_ready);
                    let predecessor =
                        Self { channel, usage: UsageReceiver::new(offer.fingerprint), view };
                    return Ok(Some((predecessor, *offer, sockets)));
                }
                Ok(_) => return Err(unexpected()),
                Err(error) if error.kind() == ErrorKind::InvalidData => return Err(unknown_offer()),
                Err(error) => return Err(error),
            }
        }
    }

    /// Loads the usage, until the previous process has paused its listeners.
    pub(crate) async fn catch_up(&mut self, node: &Node, transfers: &Transfers) -> io::Result<()> {
        if !self.has_same_secret(node) {
            tracing::warn!(
                target: LOG_TARGET,
                "the secret has changed, so usage and key overrides start afresh"
            );
        }
        loop {
            match self.receive(node, transfers).await? {
                HandoverStep::CatchUp => {
                    self.ensure_nothing_dropped(node)?;
                    self.usage.catch_up(node.limiter(), clock::boot_ns(), node.storage().is_some());
                    // Little is then left to adopt while the clients wait.
                    node.adopt_reservations();
                    self.channel.send(&HandoverStep::CaughtUp, None).await?;
                }
                HandoverStep::TakeOver => {
                    self.usage.take_over(node.limiter(), clock::boot_ns());
                    node.adopt_reservations();
                    if let Some(view) = self.view {
                        view.pass_to(node);
                    }
                    return Ok(());
                }
                _ => return Err(unexpected()),
            }
        }
    }

    fn ensure_nothing_dropped(&self, node: &Node) -> io::Result<()> {
        let (count, what, setting) = match node.limiter().reservation_counts().dropped {
            0 => (self.usage.dropped(), "buckets", "`max` or `max_entries`"),
            dropped => (dropped, "reservations", "`reservations`"),
        };
        if count == 0 {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "{count} {what} do not fit; raise {setting} in [memory], or stop and start the node"
        )))
    }

    /// Says that the listeners run.
    pub(crate) async fn confirm(&mut self) -> io::Result<()> {
        self.channel.send(&HandoverStep::Serving, None).await
    }

    /// Adopts the clients' connections, until the previous process is done or gone. Returns
    /// what the member must know about the usage.
    pub(crate) async fn outlive(mut self, node: &Node, transfers: &Transfers) -> Restored {
        let is_unshared = self.receive_rest(node, transfers).await.unwrap_or_else(|error| {
            tracing::warn!(
                target: LOG_TARGET,
                %error,
                "the previous process did not finish the restart"
            );
            true
        });
        node.adopt_reservations();
        let buckets = self.usage.dropped();
        if buckets > 0 {
            tracing::warn!(
                target: LOG_TARGET,
                buckets,
                "usage did not fit, and is lost; raise `max` in [memory]"
            );
        }
        Restored { age_ns: self.has_same_secret(node).then_some(0), is_unshared }
    }

    /// Loads the last usage and the history. Returns whether the cluster may lack some of it.
    async fn receive_rest(&mut self, node: &Node, transfers: &Transfers) -> io::Result<bool> {
        let HandoverStep::End { is_unshared, has_history, owed_lists, has_doubts, lost_takes } =
            self.receive(node, transfers).await?
        else {
            return Err(unexpected());
        };
        if has_history && self.has_same_secret(node) {
            let HandoverStep::HistoryEnd = self.receive(node, transfers).await? else {
                return Err(unexpected());
            };
            self.usage.end_history(node.limiter(), clock::boot_ns());
        }
        node.limiter().uplink().count_lost(lost_takes.unwrap_or(0));
        if !self.has_same_secret(node) {
            return Ok(is_unshared);
        }
        for _ in 0..owed_lists.unwrap_or(0) + usize::from(has_doubts) {
            let HandoverMessage::Usage(list) = self.channel.receive().await? else {
                return Err(unexpected());
            };
            self.usage
                .receive(node.limiter(), clock::boot_ns(), &list)
                .map_err(io::Error::other)?;
        }
        Ok(is_unshared)
    }

    /// Applies usage and adopts connections, until any other step arrives.
    async fn receive(&mut self, node: &Node, transfers: &Transfers) -> io::Result<HandoverStep> {
        loop {
            match self.channel.receive().await? {
                HandoverMessage::Usage(list) => {
                    let loaded = self.usage.receive(node.limiter(), clock::boot_ns(), &list);
                    loaded.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
                    if list.has_commands() {
                        node.expiries().handle_change(node.limiter());
                    }
                }
                HandoverMessage::Step(HandoverStep::Connection { listener, state }, socket) => {
                    // The socket is missing if this process is out of file descriptors.
                    if let Some(socket) = socket {
                        transfers.adopt(ParkedConnection { listener, socket, state });
                    }
                }
                HandoverMessage::Step(step, _) => return Ok(step),
            }
        }
    }

    fn has_same_secret(&self, node: &Node) -> bool {
        self.usage.has_same_secret(node.limiter())
    }
}
