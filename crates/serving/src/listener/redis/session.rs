//! The state that a Redis client sets on its connection.

use std::sync::atomic::{AtomicU64, Ordering};

use config::Right;
use wire::resp::RespVersion;

use super::stall::Stall;
use crate::listener::redis_session::{SavedSession, Transaction};
use crate::node::Node;
use crate::node::access::{ClientOrigin, Grant, TokenDigest};

/// Longest name that a client may give itself, in bytes.
pub(super) const NAME_BYTES_MAX: usize = 64;

static LAST_ID: AtomicU64 = AtomicU64::new(0);

#[derive(Debug)]
pub(super) struct RedisSession {
    pub(super) id: u64,
    pub(super) version: RespVersion,
    pub(super) name: Vec<u8>,
    pub(super) origin: ClientOrigin,
    /// The token of the last `AUTH` that succeeded.
    pub(super) token: Option<TokenDigest>,
    /// What these two allow, as of the last [`Self::review`].
    pub(super) grant: Grant,
    pub(super) transaction: Transaction,
    pub(super) stall: Stall,
}

impl RedisSession {
    pub(super) fn new(node: &Node, origin: ClientOrigin) -> Self {
        Self {
            id: LAST_ID.fetch_add(1, Ordering::Relaxed) + 1,
            version: RespVersion::V2,
            name: Vec::new(),
            grant: node.access().grant(&origin, None),
            origin,
            token: None,
            transaction: Transaction::Closed,
            stall: Stall::default(),
        }
    }

    /// Judges the credentials again, because they or the node's callers may have changed.
    pub(super) fn review(&mut self, node: &Node) {
        self.grant = node.access().grant(&self.origin, self.token);
    }

    pub(super) fn save(self) -> SavedSession {
        let Self { name, token, transaction, .. } = self;
        let is_operator = self.grant.rights.has(Right::Operate);
        SavedSession {
            is_resp3: self.version == RespVersion::V3,
            name,
            is_operator,
            token,
            transaction,
        }
    }

    pub(super) fn restore(&mut self, saved: SavedSession) {
        let SavedSession { is_resp3, name, token, transaction, .. } = saved;
        self.version = if is_resp3 { RespVersion::V3 } else { RespVersion::V2 };
        (self.name, self.transaction) = (name, transaction);
        self.token = token;
    }

    /// Restores the state of a new connection.
    pub(super) fn reset(&mut self, node: &Node) {
        self.version = RespVersion::V2;
        self.name.clear();
        self.token = None;
        self.review(node);
        self.transaction.end();
    }
}
