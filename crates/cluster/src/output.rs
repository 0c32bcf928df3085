//! The actions that a node requests from its owner, and their queue.

use std::collections::VecDeque;
use std::sync::Arc;

use limiter::internals::BucketId;
use wire::peer::RefusalReason;

use crate::config::LinkId;
use crate::event::ClusterEvent;

/// Which stream of a connection carries a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channel {
    /// Frames whose order matters: handshake, batches, acknowledgements, resyncs and control.
    Ordered,
    /// Queries and their replies, which may be large and must not delay other frames.
    Bulk,
}

/// An action for the owner of a [`crate::Cluster`], which must execute the actions in order.
#[derive(Debug)]
pub enum Output<W> {
    /// Send this frame. The frames of one link and channel must arrive whole, once and in order, or
    /// the link must close.
    Send {
        /// The connection.
        link: LinkId,
        /// The stream.
        channel: Channel,
        /// The frame with its header. The same bytes go to every peer that gets them.
        frame: Arc<[u8]>,
    },
    /// Close this connection after its queued frames. No further frame follows.
    Close {
        /// The connection.
        link: LinkId,
        /// The reason, if either side refused the other. [`RefusalReason::Itself`] means that this
        /// node dialled its own address.
        refusal: Option<RefusalReason>,
    },
    /// Retry this deferred check.
    Wake(W),
    /// The node is ready for checks. This is emitted once.
    Ready,
    /// The node has replicated all that it could and has left. This is the last output.
    Left,
    /// Log this event.
    Event(ClusterEvent),
}

/// An [`Output`] that wakes the deferred checks of some buckets, whatever the type of their wakers.
pub(crate) type Effect = Output<Vec<BucketId>>;

/// The effects that the owner has not taken yet.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    effects: VecDeque<Effect>,
}

impl Outbox {
    /// Sends the frame that `write` appends on the ordered stream.
    pub(crate) fn send(&mut self, link: LinkId, write: impl FnOnce(&mut Vec<u8>)) {
        self.send_frame(link, Channel::Ordered, encode(write));
    }

    pub(crate) fn send_frame(&mut self, link: LinkId, channel: Channel, frame: Arc<[u8]>) {
        self.push(Effect::Send { link, channel, frame });
    }

    /// Sends `entries` in as many frames as they need. `write` appends one frame and returns the
    /// number of entries in it.
    pub(crate) fn send_list<T>(
        &mut self,
        link: LinkId,
        channel: Channel,
        mut entries: &[T],
        write: impl Fn(&mut Vec<u8>, &[T]) -> usize,
    ) {
        while !entries.is_empty() {
            let mut bytes = Vec::new();
            let written = write(&mut bytes, entries);
            assert!(written > 0, "one entry always fits in a frame");
            entries = &entries[written..];
            self.send_frame(link, channel, bytes.into());
        }
    }

    pub(crate) fn close(&mut self, link: LinkId, refusal: Option<RefusalReason>) {
        self.push(Effect::Close { link, refusal });
    }

    /// Wakes the deferred checks of `buckets`.
    pub(crate) fn wake(&mut self, buckets: Vec<BucketId>) {
        if !buckets.is_empty() {
            self.push(Effect::Wake(buckets));
        }
    }

    pub(crate) fn event(&mut self, event: ClusterEvent) {
        self.push(Effect::Event(event));
    }

    pub(crate) fn push(&mut self, effect: Effect) {
        self.effects.push_back(effect);
    }

    pub(crate) fn pop(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.effects.is_empty()
    }
}

/// Returns the frame that `write` appends, in a form that several links can share.
pub(crate) fn encode(write: impl FnOnce(&mut Vec<u8>)) -> Arc<[u8]> {
    let mut bytes = Vec::new();
    write(&mut bytes);
    bytes.into()
}

/// Why this node refuses a connection. A component returns it, and the node closes the connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LinkRefusal {
    pub(crate) reason: RefusalReason,
    pub(crate) text: String,
}

impl LinkRefusal {
    pub(crate) fn new(reason: RefusalReason, text: impl Into<String>) -> Self {
        Self { reason, text: text.into() }
    }

    pub(crate) fn malformed(text: impl Into<String>) -> Self {
        Self::new(RefusalReason::Malformed, text)
    }
}
