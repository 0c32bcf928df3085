//! Queries: a member asks its peers for a report over their links.
//!
//! The bodies mean nothing to the member. They travel on the bulk stream, behind all usage.

use bytes::Bytes;
use wire::peer::{QueryFrame, write_query};

use crate::transport::{Channel, Link};

/// A link with this many bytes still to send gets no further query or reply. A slow link thus never
/// overflows, and closes, for the sake of a report.
const BACKLOG_BYTES_MAX: usize = 1 << 20;

/// What a peer did with a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerReply {
    /// It replied with this body.
    Body(Bytes),
    /// Its program serves no queries, does not know this one, or has too many.
    Declined,
    /// No reply arrived in time.
    Silent,
}

/// A query of a peer. Dropping it declines it.
#[derive(Debug)]
pub struct PeerQuery {
    body: Bytes,
    id: u64,
    /// `None` once it has a reply.
    link: Option<Link>,
}

impl PeerQuery {
    pub(crate) fn new(link: Link, id: u64, body: Bytes) -> Self {
        Self { body, id, link: Some(link) }
    }

    /// Returns what the peer asks.
    #[must_use]
    pub fn body(&self) -> &[u8] {
        &self.body
    }

    /// Replies with `body`. One above [`wire::peer::QUERY_BODY_BYTES_MAX`] declines the query.
    pub fn reply(mut self, body: &[u8]) {
        let id = self.id;
        self.link.take_if(|link| send(link, QueryFrame { is_reply: true, id, body }));
    }
}

impl Drop for PeerQuery {
    fn drop(&mut self) {
        if let Some(link) = &self.link {
            send(link, QueryFrame { is_reply: true, id: self.id, body: &[] });
        }
    }
}

/// Returns whether the frame is queued.
pub(crate) fn send(link: &Link, query: QueryFrame<'_>) -> bool {
    let mut frame = Vec::new();
    link.bulk_backlog_bytes() < BACKLOG_BYTES_MAX
        && write_query(&mut frame, query).is_ok()
        && link.send(Channel::Bulk, frame.into()).is_ok()
}
