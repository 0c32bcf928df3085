//! Carries the messages of exact limits over the links to the peers. They mean nothing to the member.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use compact::SortedMap;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use wire::peer::{PEER_HEADER_BYTES, write_exact};

use crate::transport::{Channel, Link, LinkId};

/// The most messages that wait for the program. It treats a dropped one like a lost one.
const INBOX_MESSAGES_MAX: usize = 1_024;

/// The links to the peers that know exact limits. See [`crate::Member::exact_links`].
#[derive(Debug, Default)]
pub struct ExactLinks {
    links: Mutex<SortedMap<Arc<str>, Link>>,
    inbox: OnceLock<mpsc::Sender<(Arc<str>, Bytes)>>,
}

impl ExactLinks {
    /// Returns the queue of the messages that arrive, each with the name of its sender. Only the
    /// first call gets one.
    pub fn listen(&self) -> Option<mpsc::Receiver<(Arc<str>, Bytes)>> {
        let (sender, receiver) = mpsc::channel(INBOX_MESSAGES_MAX);
        self.inbox.set(sender).ok().map(|()| receiver)
    }

    /// Sends `message` to `peer`. `false` means that it certainly does not arrive.
    pub fn send(&self, peer: &str, message: &[u8]) -> bool {
        let link = self.links.lock().get(peer).cloned();
        link.zip(frame(message))
            .is_some_and(|(link, frame)| link.send(Channel::Ordered, frame).is_ok())
    }

    /// Sends `message` to all peers.
    pub fn broadcast(&self, message: &[u8]) {
        let Some(frame) = frame(message) else { return };
        for link in self.links.lock().values() {
            // A link that fails is closed, and its peer then misses the message.
            let _ = link.send(Channel::Ordered, frame.clone());
        }
    }

    pub(crate) fn replace(&self, links: SortedMap<Arc<str>, Link>) {
        *self.links.lock() = links;
    }

    pub(crate) fn clear(&self) {
        self.links.lock().clear();
    }

    /// Passes on the message in `frame`, if the peer on `link` has passed the handshake.
    pub(crate) fn handle_frame(&self, link: LinkId, frame: &Bytes) {
        let peer = self.links.lock().iter().find(|it| it.1.id() == link).map(|it| Arc::clone(it.0));
        if let Some((peer, inbox)) = peer.zip(self.inbox.get()) {
            let _ = inbox.try_send((peer, frame.slice(PEER_HEADER_BYTES..)));
        }
    }
}

fn frame(message: &[u8]) -> Option<Bytes> {
    let mut frame = Vec::with_capacity(PEER_HEADER_BYTES + message.len());
    write_exact(&mut frame, message).ok().map(|()| frame.into())
}
