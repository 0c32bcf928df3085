//! The state that a Redis client sets on its connection.

use std::sync::atomic::{AtomicU64, Ordering};

use wire::resp::RespVersion;

use super::stall::Stall;
use crate::listener::redis_session::{SavedSession, Transaction};

/// Longest name that a client may give itself, in bytes.
pub(super) const NAME_BYTES_MAX: usize = 64;

static LAST_ID: AtomicU64 = AtomicU64::new(0);

#[derive(Debug)]
pub(super) struct RedisSession {
    pub(super) id: u64,
    pub(super) version: RespVersion,
    pub(super) name: Vec<u8>,
    /// Whether the client may send operator commands.
    pub(super) is_operator: bool,
    /// The initial value of `is_operator`, which `RESET` restores.
    was_operator: bool,
    pub(super) transaction: Transaction,
    pub(super) stall: Stall,
}

impl RedisSession {
    pub(super) fn new(is_operator: bool) -> Self {
        Self {
            id: LAST_ID.fetch_add(1, Ordering::Relaxed) + 1,
            version: RespVersion::V2,
            name: Vec::new(),
            is_operator,
            was_operator: is_operator,
            transaction: Transaction::Closed,
            stall: Stall::default(),
        }
    }

    pub(super) fn save(self) -> SavedSession {
        let Self { name, is_operator, transaction, .. } = self;
        SavedSession { is_resp3: self.version == RespVersion::V3, name, is_operator, transaction }
    }

    pub(super) fn restore(&mut self, saved: SavedSession) {
        let SavedSession { is_resp3, name, is_operator, transaction } = saved;
        self.version = if is_resp3 { RespVersion::V3 } else { RespVersion::V2 };
        (self.name, self.is_operator, self.transaction) = (name, is_operator, transaction);
    }

    /// Restores the state of a new connection.
    pub(super) fn reset(&mut self) {
        self.version = RespVersion::V2;
        self.name.clear();
        self.is_operator = self.was_operator;
        self.transaction.end();
    }
}
