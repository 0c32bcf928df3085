//! The old process of a restart, as the new one sees it.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use limiter::{About, LoadMode, SaveScope};
use member::Restored;

use super::channel::{
    HandoverChannel, HandoverMessage, HandoverStep, Inheritance, VERSION, encode, unexpected,
};
use crate::bind::Sockets;
use crate::node::Node;
use crate::parked::ParkedConnection;
use crate::{clock, environment, storage};

/// The process that this one replaces.
#[derive(Debug)]
pub(crate) struct Predecessor {
    channel: HandoverChannel,
    fingerprint: u64,
    /// The buckets for which this process had no room.
    dropped: u64,
}

/// Tells the previous process, if there is one, why this one cannot start.
pub fn report_failure(error: &str) {
    if let Some(Ok(mut socket)) = socket() {
        // The previous process may be gone, and the caller logs the error anyway.
        let _ = socket.write_all(&encode(&HandoverStep::Failed { error: error.to_owned() }));
    }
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
            match channel.receive().await? {
                HandoverMessage::Step(HandoverStep::Socket(role), Some(socket)) => {
                    sockets.push((role, socket.into()));
                }
                HandoverMessage::Step(HandoverStep::Offer(offer), _)
                    if offer.version == VERSION =>
                {
                    let predecessor = Self { channel, fingerprint: offer.fingerprint, dropped: 0 };
                    return Ok(Some((predecessor, offer, sockets)));
                }
                _ => return Err(unexpected()),
            }
        }
    }

    /// Loads the usage, until the previous process has paused its listeners.
    pub(crate) async fn catch_up(&mut self, node: &Node) -> io::Result<()> {
        if !self.has_same_secret(node) {
            tracing::warn!("the secret has changed, so usage and key overrides start afresh");
        }
        let (mut passes, ledger) = (0, node.limiter().ledger());
        ledger.pause();
        loop {
            match self.receive(node, LoadMode::Replace).await? {
                HandoverStep::CatchUp => {
                    // The journal's first round covers the copy, which is the first pass.
                    passes += 1;
                    if passes == 2 && node.storage().is_some() {
                        storage::track(node.limiter());
                    }
                    // Little is then left to adopt while the clients wait.
                    node.adopt_reservations();
                    self.channel.send(&HandoverStep::CaughtUp, None).await?;
                }
                HandoverStep::TakeOver => {
                    ledger.resume(clock::node_ns());
                    node.adopt_reservations();
                    return Ok(());
                }
                _ => return Err(unexpected()),
            }
        }
    }

    /// Says that the listeners run.
    pub(crate) async fn confirm(&mut self) -> io::Result<()> {
        self.channel.send(&HandoverStep::Serving, None).await
    }

    /// Adopts the clients' connections, until the previous process is done or gone. `restored` has
    /// the id of the storage folder, and the result adds what the member must know about the usage.
    pub(crate) async fn outlive(mut self, node: &Node, restored: Restored) -> Restored {
        let is_unshared = self.receive_rest(node).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "the previous process did not finish the restart");
            true
        });
        node.adopt_reservations();
        if self.dropped > 0 {
            let buckets = self.dropped;
            tracing::warn!(buckets, "usage did not fit, and is lost; raise `max` in [memory]");
        }
        Restored { age_ns: self.has_same_secret(node).then_some(0), is_unshared, ..restored }
    }

    /// Loads the last usage and the history. Returns whether the cluster may lack some of it.
    async fn receive_rest(&mut self, node: &Node) -> io::Result<bool> {
        // Both processes may have used a bucket since the switch.
        let step = self.receive(node, LoadMode::Published).await?;
        let HandoverStep::End { is_unshared, has_history } = step else { return Err(unexpected()) };
        if has_history && self.has_same_secret(node) {
            // A part of a history would be worse than none.
            let mut lists = Vec::new();
            loop {
                match self.channel.receive().await? {
                    HandoverMessage::History(pieces) => lists.push(pieces),
                    HandoverMessage::Step(HandoverStep::HistoryEnd, _) => break,
                    _ => return Err(unexpected()),
                }
            }
            let saver = node.limiter().saver();
            lists.into_iter().for_each(|pieces| saver.load_history(clock::node_ns(), &pieces));
        }
        Ok(is_unshared)
    }

    /// Applies usage and adopts connections, until any other step arrives.
    async fn receive(&mut self, node: &Node, mode: LoadMode) -> io::Result<HandoverStep> {
        let (limiter, has_same_secret) = (node.limiter(), self.has_same_secret(node));
        loop {
            match self.channel.receive().await? {
                HandoverMessage::Buckets(buckets, saved_ns) if has_same_secret => {
                    let boot_ns = clock::boot_ns();
                    let (now_ns, age_ns) =
                        (boot_ns + clock::HEAD_START_NS, boot_ns.saturating_sub(saved_ns));
                    self.dropped += limiter.saver().load(now_ns, age_ns, &buckets, mode).dropped;
                }
                HandoverMessage::Commands(mut commands) => {
                    commands.retain(|it| has_same_secret || matches!(it.about, About::Ban(_)));
                    limiter.take_acts(clock::node_ns(), commands);
                    node.expiries().handle_change(limiter);
                }
                HandoverMessage::Reservations(records) if has_same_secret => {
                    limiter.ledger().load(clock::node_ns(), records, SaveScope::All);
                }
                HandoverMessage::Buckets(..) | HandoverMessage::Reservations(_) => {}
                HandoverMessage::Step(HandoverStep::Connection { listener, state }, socket) => {
                    // The socket is missing if this process is out of file descriptors.
                    if let Some(socket) = socket {
                        node.adopt(ParkedConnection { listener, socket, state });
                    }
                }
                HandoverMessage::Step(step, _) => return Ok(step),
                HandoverMessage::History(_) => return Err(unexpected()),
            }
        }
    }

    fn has_same_secret(&self, node: &Node) -> bool {
        node.limiter().fingerprint() == self.fingerprint
    }
}
