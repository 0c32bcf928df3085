//! Dispatches Redis commands and passes their checks to the node.
//!
//! `table.rs` lists all commands. Each of the other files implements one family of them.

mod check;
mod connection;
mod operate;
mod server;
mod table;
mod throttle;
mod transaction;

use std::pin::Pin;

use limiter::{Decision, Request};
use wire::resp::{Arguments, RespVersion, RespWriter};

use super::session::Session;
use crate::labels::{ListenerFault, ListenerKind};
use crate::node::{Asked, Node, Undecided};
use table::{Command, Kind};

/// A reply that is not ready yet. Dropping it cancels a deferred check, which then costs nothing.
pub(super) type Later<'n> = Pin<Box<dyn Future<Output = Vec<u8>> + Send + 'n>>;

pub(super) enum Reply<'n> {
    /// The reply is in the output buffer.
    Done(After),
    /// The reply is pending. Later commands may run in the meantime.
    Later(Later<'n>),
    /// The reply is pending, and later commands must wait for it.
    First(Later<'n>),
    /// `EXEC` released these queued commands, which run next. The header of their reply array is in
    /// the output buffer.
    Release(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum After {
    Go,
    /// Close the connection once its replies are written.
    Close,
}

/// The context of one command.
struct Call<'c, 'n> {
    node: &'n Node,
    session: &'c mut Session,
    command: &'static Command,
    /// The arguments after the command name.
    arguments: &'c [&'c [u8]],
    out: &'c mut Vec<u8>,
}

/// The text of an error reply, including its prefix such as `ERR`.
type Refusal = String;

impl<'n> Call<'_, 'n> {
    fn reply(&mut self) -> RespWriter<'_> {
        RespWriter::new(self.out, self.session.version)
    }

    fn ok(&mut self) -> Reply<'n> {
        self.reply().word("OK");
        Reply::Done(After::Go)
    }

    /// Refuses the command as malformed.
    fn refuse(&mut self, text: &str) -> Reply<'n> {
        refuse(self.node, self.session, self.out, ListenerFault::Malformed, text)
    }

    /// Refuses the command because it has the wrong number of arguments.
    fn misused(&mut self) -> Reply<'n> {
        if self.command.name == "exec" {
            return transaction::misused_exec(self);
        }
        self.session.transaction.spoil();
        self.refuse(&self.command.misuse())
    }

    /// Returns whether the client may send this command, and writes the error reply if not.
    fn may_act(&mut self) -> bool {
        let may_act = self.session.is_operator || !self.command.is_operation();
        if !may_act {
            const TEXT: &str = "NOPERM operator commands are restricted to the node's user and \
                                root at its unix socket; other clients must send AUTH with \
                                the token of [admin]";
            refuse(self.node, self.session, self.out, ListenerFault::Forbidden, TEXT);
        }
        may_act
    }

    /// Queues the command until `EXEC`. `bytes` is the raw command.
    fn queue(&mut self, bytes: &[u8]) -> Reply<'n> {
        if !self.may_act() {
            self.session.transaction.spoil();
            return Reply::Done(After::Go);
        }
        match self.session.transaction.queue(bytes) {
            Ok(()) => {
                self.reply().word("QUEUED");
                Reply::Done(After::Go)
            }
            Err(error) => {
                let text = format!("ERR {error}");
                refuse(self.node, self.session, self.out, ListenerFault::TooLarge, &text)
            }
        }
    }

    /// Decides `request`, and encodes the decision with `write`.
    fn ask(
        &mut self,
        request: &Request<'_>,
        max_wait: Option<std::time::Duration>,
        write: impl FnOnce(&mut RespWriter<'_>, &Node, u64, &Decision<'_>) + Send + 'n,
    ) -> Reply<'n> {
        let (node, version) = (self.node, self.session.version);
        let is_sampled = node.counters().count_frame(ListenerKind::Redis);
        let now_ns = node.clock().now_ns();
        match node.ask(now_ns, request, ListenerKind::Redis, max_wait) {
            Ok(Asked::Decided(decision)) => {
                write(&mut self.reply(), node, now_ns, &decision);
                if is_sampled {
                    let took_ns = node.clock().now_ns().saturating_sub(now_ns);
                    node.counters().record_duration(ListenerKind::Redis, took_ns);
                }
                Reply::Done(After::Go)
            }
            Ok(Asked::Held(held)) => Reply::Later(Box::pin(async move {
                let decision = held.await;
                let mut out = Vec::new();
                let at_ns = node.clock().now_ns();
                write(&mut RespWriter::new(&mut out, version), node, at_ns, &decision);
                out
            })),
            Err(undecided) => {
                self.reply().error(&undecided_text(undecided));
                Reply::Done(After::Go)
            }
        }
    }
}

/// Redis clients treat `LOADING` as a temporary error.
fn undecided_text(undecided: Undecided) -> String {
    match undecided {
        Undecided::Request(_) => format!("ERR {undecided}"),
        Undecided::Starting => format!("LOADING {undecided}"),
    }
}

/// Replies with an error and counts it.
fn refuse<'n>(
    node: &Node,
    session: &Session,
    out: &mut Vec<u8>,
    fault: ListenerFault,
    text: &str,
) -> Reply<'n> {
    node.counters().count_fault(ListenerKind::Redis, fault);
    RespWriter::new(out, session.version).error(text);
    Reply::Done(After::Go)
}

/// Executes one command, or queues it if a transaction is open. An immediate reply is appended to
/// `out`. `bytes` is the raw command.
pub(super) fn carry_out<'n>(
    node: &'n Node,
    session: &mut Session,
    arguments: &Arguments<'_>,
    bytes: &[u8],
    out: &mut Vec<u8>,
) -> Reply<'n> {
    let Some((name, arguments)) = arguments.split_first() else { return Reply::Done(After::Go) };
    let Some(command) = Command::of_name(name) else {
        session.transaction.spoil();
        let shown: String = name.escape_ascii().to_string().chars().take(64).collect();
        let text = format!("ERR unknown command '{shown}'");
        return refuse(node, session, out, ListenerFault::Malformed, &text);
    };
    let mut call = Call { node, session, command, arguments, out };
    if !command.takes(arguments.len()) {
        return call.misused();
    }
    if call.session.transaction.is_open() && command.kind != Kind::Control {
        return call.queue(bytes);
    }
    (command.run)(&mut call)
}

pub(super) fn is_known(name: &[u8]) -> bool {
    Command::of_name(name).is_some()
}

/// Parses decimal digits. Unlike `str::parse`, this rejects a leading `+`.
fn unsigned(argument: &[u8]) -> Option<u64> {
    let is_whole = argument.iter().all(u8::is_ascii_digit);
    std::str::from_utf8(argument).ok().filter(|_| is_whole)?.parse().ok()
}

fn is_word(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

const fn is_v3(version: RespVersion) -> bool {
    matches!(version, RespVersion::V3)
}
