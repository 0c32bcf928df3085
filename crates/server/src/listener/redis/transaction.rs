//! A transaction: commands that wait until the client says `EXEC`.

use std::fmt;

/// Most commands that wait in one connection.
pub(super) const COMMANDS_MAX: usize = 1_024;
/// Most bytes that they have together, as the client sent them: twice the longest command.
pub(super) const BYTES_MAX: usize = 2 * wire::resp::COMMAND_BYTES_MAX;

/// The transaction of a connection.
#[derive(Debug, Default)]
pub(super) enum Transaction {
    /// Commands are carried out as they come.
    #[default]
    Closed,
    /// Commands wait.
    Open(Queue),
    /// A command was refused: `EXEC` will carry out none, so that none is kept.
    Spoiled,
}

/// Commands that wait.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) count: usize,
    /// The commands one after the other, as they came.
    pub(super) bytes: Vec<u8>,
}

/// There are [`COMMANDS_MAX`] commands already, or they would be longer than [`BYTES_MAX`].
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TooLong;

impl fmt::Display for TooLong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the transaction is too long: send at most {COMMANDS_MAX} commands of {BYTES_MAX} bytes \
             together, or send them without MULTI"
        )
    }
}

impl Transaction {
    /// Whether a client has begun it and not ended it.
    pub(super) fn is_open(&self) -> bool {
        !matches!(self, Self::Closed)
    }

    /// A command was refused. Without a transaction that changes nothing.
    pub(super) fn spoil(&mut self) {
        if self.is_open() {
            *self = Self::Spoiled;
        }
    }

    /// Lets `command` wait. One that finds no room spoils the transaction.
    pub(super) fn queue(&mut self, command: &[u8]) -> Result<(), TooLong> {
        let Self::Open(queue) = self else { return Ok(()) };
        if queue.count >= COMMANDS_MAX || queue.bytes.len() + command.len() > BYTES_MAX {
            *self = Self::Spoiled;
            return Err(TooLong);
        }
        queue.count += 1;
        queue.bytes.extend_from_slice(command);
        Ok(())
    }

    /// Ends it and gives what it was.
    pub(super) fn end(&mut self) -> Self {
        std::mem::take(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open() -> Transaction {
        Transaction::Open(Queue::default())
    }

    #[test]
    fn commands_wait_up_to_their_number() {
        let mut transaction = open();
        for _ in 0..COMMANDS_MAX {
            assert_eq!(transaction.queue(b"PING\n"), Ok(()));
        }
        assert!(matches!(&transaction, Transaction::Open(queue) if queue.count == COMMANDS_MAX));
        assert_eq!(transaction.queue(b"PING\n"), Err(TooLong));
        assert!(matches!(transaction, Transaction::Spoiled));
    }

    #[test]
    fn commands_wait_up_to_their_bytes() {
        let mut transaction = open();
        assert_eq!(transaction.queue(&[0; BYTES_MAX - 1]), Ok(()));
        assert_eq!(transaction.queue(&[0]), Ok(()));
        assert_eq!(transaction.queue(&[0]), Err(TooLong));
        assert_eq!(transaction.queue(&[0]), Ok(()), "it is told once");
        assert!(matches!(transaction.end(), Transaction::Spoiled));
        assert!(!transaction.is_open());
    }

    #[test]
    fn a_refusal_outside_a_transaction_begins_none() {
        let mut transaction = Transaction::Closed;
        transaction.spoil();
        assert!(!transaction.is_open());
    }
}
