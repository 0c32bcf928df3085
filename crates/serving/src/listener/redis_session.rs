//! The state of a Redis connection that survives a restart, including the commands that are queued
//! between `MULTI` and `EXEC`. The listener and the transfer of connections both need it.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::node::access::TokenDigest;

/// The maximum number of queued commands per connection.
pub(super) const COMMANDS_MAX: usize = 1_024;
/// The maximum total size of the raw queued commands: twice the longest command.
pub(super) const BYTES_MAX: usize = 2 * wire::resp::COMMAND_BYTES_MAX;

/// The part of a session that survives a restart.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SavedSession {
    pub(super) is_resp3: bool,
    pub(super) name: Vec<u8>,
    /// Only release 0.9.0 requires this field. A successor judges the token and the origin again.
    #[serde(default)]
    pub(super) is_operator: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<TokenDigest>,
    pub(super) transaction: Transaction,
}

/// The transaction of a connection.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) enum Transaction {
    /// Commands run as they arrive.
    #[default]
    Closed,
    /// Commands are queued.
    Open(QueuedCommands),
    /// A command was refused. `EXEC` will fail, so no commands are kept.
    Aborted,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct QueuedCommands {
    pub(super) count: usize,
    /// The raw commands, concatenated.
    pub(super) bytes: Vec<u8>,
}

/// The transaction would exceed [`COMMANDS_MAX`] or [`BYTES_MAX`].
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TransactionTooLong;

impl fmt::Display for TransactionTooLong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the transaction is too long: send at most {COMMANDS_MAX} commands of {BYTES_MAX} \
             bytes together, or send them without MULTI"
        )
    }
}

impl Transaction {
    /// Whether the client is inside `MULTI`, even if the transaction is aborted.
    pub(super) fn is_open(&self) -> bool {
        !matches!(self, Self::Closed)
    }

    /// Makes the next `EXEC` fail. Does nothing outside a transaction.
    pub(super) fn abort(&mut self) {
        if self.is_open() {
            *self = Self::Aborted;
        }
    }

    /// Queues `command`. A command that does not fit aborts the transaction.
    pub(super) fn queue(&mut self, command: &[u8]) -> Result<(), TransactionTooLong> {
        let Self::Open(queue) = self else { return Ok(()) };
        if queue.count >= COMMANDS_MAX || queue.bytes.len() + command.len() > BYTES_MAX {
            *self = Self::Aborted;
            return Err(TransactionTooLong);
        }
        queue.count += 1;
        queue.bytes.extend_from_slice(command);
        Ok(())
    }

    /// Ends the transaction and returns its last state.
    pub(super) fn end(&mut self) -> Self {
        std::mem::take(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open() -> Transaction {
        Transaction::Open(QueuedCommands::default())
    }

    #[test]
    fn the_number_of_queued_commands_is_bounded() {
        let mut transaction = open();
        for _ in 0..COMMANDS_MAX {
            assert_eq!(transaction.queue(b"PING\n"), Ok(()));
        }
        assert!(matches!(&transaction, Transaction::Open(queue) if queue.count == COMMANDS_MAX));
        assert_eq!(transaction.queue(b"PING\n"), Err(TransactionTooLong));
        assert!(matches!(transaction, Transaction::Aborted));
    }

    #[test]
    fn the_size_of_queued_commands_is_bounded() {
        let mut transaction = open();
        assert_eq!(transaction.queue(&[0; BYTES_MAX - 1]), Ok(()));
        assert_eq!(transaction.queue(&[0]), Ok(()));
        assert_eq!(transaction.queue(&[0]), Err(TransactionTooLong));
        assert_eq!(transaction.queue(&[0]), Ok(()), "the error is reported once");
        assert!(matches!(transaction.end(), Transaction::Aborted));
        assert!(!transaction.is_open());
    }

    #[test]
    fn a_refusal_outside_a_transaction_begins_none() {
        let mut transaction = Transaction::Closed;
        transaction.abort();
        assert!(!transaction.is_open());
    }
}
