//! Transaction commands: `MULTI`, `EXEC` and `DISCARD`. `WATCH` is not supported.

use super::{AfterReply, CommandContext, Execution};
use crate::listener::redis_session::Transaction;

/// `MULTI`: starts queueing commands.
pub(super) fn multi<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    if call.session.transaction.is_open() {
        return call.refuse("ERR MULTI calls can not be nested");
    }
    call.session.transaction = Transaction::Open(Default::default());
    call.ok()
}

/// `EXEC`: runs the queued commands in order, and returns their replies as one array.
pub(super) fn exec<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    match call.session.transaction.end() {
        Transaction::Closed => call.refuse("ERR EXEC without MULTI"),
        Transaction::Aborted => {
            call.reply().error("EXECABORT Transaction discarded because of previous errors.");
            Execution::Done(AfterReply::Continue)
        }
        Transaction::Open(queue) => {
            call.reply().array(queue.count);
            Execution::Release(queue.bytes)
        }
    }
}

/// Refuses `EXEC` with arguments. The transaction still ends, so that the client knows its state.
pub(super) fn exec_wrong_arity<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    call.session.transaction.end();
    call.refuse(
        "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command",
    )
}

/// `DISCARD`: drops the queued commands.
pub(super) fn discard<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    match call.session.transaction.end() {
        Transaction::Closed => call.refuse("ERR DISCARD without MULTI"),
        Transaction::Aborted | Transaction::Open(_) => call.ok(),
    }
}

/// `WATCH key...` is refused. A client that watches a key relies on `EXEC` to fail when the key
/// changes. The node cannot promise that, because a level changes with time and on every node.
pub(super) fn watch<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    if call.session.transaction.is_open() {
        return call.refuse("ERR WATCH inside MULTI is not allowed");
    }
    call.refuse(
        "ERR WATCH is not supported: limits change all the time; MULTI and EXEC work without it",
    )
}

/// `UNWATCH`: no key is watched. Some clients send it whenever a transaction ends.
pub(super) fn unwatch<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    call.ok()
}
