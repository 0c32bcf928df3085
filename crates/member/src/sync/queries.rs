//! Sends queries to the linked peers, and routes the queries and replies that arrive.

use std::collections::HashMap;

use bytes::Bytes;
use tokio::sync::oneshot;
use wire::peer::{PeerDecoded, PeerFrame, QueryFrame, decode_peer};

use super::contacts::CONTACTS_QUERY_ID;
use super::mailbox::AskedPeer;
use super::run::SyncLoop;
use crate::query::{PeerQuery, send};
use crate::transport::LinkId;

/// Four queries to each peer of the largest cluster. Beyond that, a peer counts as silent.
const OPEN_MAX: usize = 4 * limiter::internals::MEMBERS_MAX;

/// This node's queries that await a reply.
#[derive(Debug, Default)]
pub(super) struct OpenQueries {
    last_id: u64,
    replies: HashMap<(LinkId, u64), oneshot::Sender<Bytes>>,
}

impl SyncLoop {
    pub(super) fn ask_peers(&mut self, body: &[u8]) -> Vec<AskedPeer> {
        let OpenQueries { last_id, replies } = &mut self.queries;
        replies.retain(|_, reply| !reply.is_closed());
        *last_id += 1;
        let query = QueryFrame { is_reply: false, id: *last_id, body };
        let asked = self.machine.linked_peers().map(|peer| {
            let (sender, reply) = oneshot::channel();
            if replies.len() < OPEN_MAX
                && self.links.get(&peer.link).is_some_and(|open| send(&open.link, query))
            {
                replies.insert((peer.link, query.id), sender);
            }
            AskedPeer { name: peer.name.to_owned(), reply }
        });
        asked.collect()
    }

    /// Handles a frame of the type query. Returns `false` if it is malformed.
    pub(super) fn handle_query(&mut self, link: LinkId, bytes: &Bytes) -> bool {
        let Ok(PeerDecoded::Frame(PeerFrame::Query(query))) = decode_peer(bytes) else {
            return false;
        };
        let body = bytes.slice_ref(query.body);
        if query.is_reply {
            if query.id == CONTACTS_QUERY_ID {
                self.handle_contacts(link, &body);
            } else if let Some(reply) = self.queries.replies.remove(&(link, query.id)) {
                // The caller may have stopped waiting.
                let _ = reply.send(body);
            }
        // Reports may have keys, so a peer must have passed the handshake.
        } else if self.machine.linked_peers().any(|peer| peer.link == link)
            && let Some(open) = self.links.get(&link)
        {
            let query = PeerQuery::new(open.link.clone(), query.id, body);
            if let Some(server) = self.shared.query_server.get() {
                // A full queue drops the query, which declines it.
                let _ = server.try_send(query);
            }
        }
        true
    }
}
