//! Dispatches Redis commands. Checks are only parsed here, and `../pipeline.rs` submits them.
//!
//! `table.rs` lists all commands. Each of the other files implements one family of them.

mod check;
mod connection;
mod operate;
mod reservation;
mod server;
mod table;
mod throttle;
mod transaction;

use std::pin::Pin;
use std::time::Duration;

use config::Right;
use limiter::{Decision, Request};
use wire::resp::{Arguments, RespVersion, RespWriter};

use super::session::RedisSession;
use super::stall::Stall;
use crate::node::access::{AccessRefusal, CallerId};
use crate::node::labels::{ListenerFault, ListenerKind};
use crate::node::{Node, Undecided};
use table::{RedisCommand, RedisCommandKind, RedisHandler};

/// A reply that is not ready yet. Dropping it cancels a deferred check, which then costs nothing.
pub(super) type PendingRespReply<'n> = Pin<Box<dyn Future<Output = Vec<u8>> + Send + 'n>>;

pub(super) enum Execution<'n> {
    /// The reply is in the output buffer.
    Done(AfterReply),
    /// The command is a check, which the caller must parse and submit.
    Check(CheckParser),
    /// The reply is pending. Later commands run meanwhile, and their replies follow it.
    Deferred(PendingRespReply<'n>),
    /// The reply is pending, and later commands must wait for it.
    Barrier(PendingRespReply<'n>),
    /// `EXEC` released these queued commands, which run next. The header of their reply array is in
    /// the output buffer.
    Release(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AfterReply {
    Continue,
    /// Close the connection once its replies are written.
    Close,
}

/// Parses the arguments after the command name into a request that has no costs or attributes yet.
/// The caller has tested the number of arguments.
pub(super) type CheckParser =
    for<'i> fn(&[&'i [u8]], &mut Request<'i>) -> Result<RedisCheck, RedisErrorText>;

/// The parts of a check command that are not in its request.
#[derive(Clone, Copy)]
pub(super) struct RedisCheck {
    pub(super) max_wait: RedisWait,
    /// Encodes a decision that the node made at the given time.
    pub(super) write: fn(&mut RespWriter<'_>, &Node, u64, &Decision<'_>),
}

/// The option `MAXWAIT`.
#[derive(Clone, Copy)]
pub(super) enum RedisWait {
    /// The command has none.
    Default,
    /// A number of milliseconds.
    Given(Duration),
    /// `AUTO`: the wait that the cluster needs.
    Needed,
}

impl RedisWait {
    /// Returns the `max_wait` of a command that runs at `now_ns`.
    pub(super) fn to_max_wait(self, node: &Node, stall: Stall, now_ns: u64) -> Option<Duration> {
        match self {
            Self::Default => None,
            Self::Given(wait) => Some(wait),
            Self::Needed => Some(node.wait_needed().min(stall.wait_left(now_ns))),
        }
    }
}

/// The context of one command.
struct CommandContext<'c, 'n> {
    node: &'n Node,
    session: &'c mut RedisSession,
    command: &'static RedisCommand,
    /// The arguments after the command name.
    arguments: &'c [&'c [u8]],
    out: &'c mut Vec<u8>,
}

/// The text of an error reply, including its prefix such as `ERR`.
pub(super) type RedisErrorText = String;

impl<'n> CommandContext<'_, 'n> {
    fn reply(&mut self) -> RespWriter<'_> {
        RespWriter::new(self.out, self.session.version)
    }

    fn ok(&mut self) -> Execution<'n> {
        self.reply().word("OK");
        Execution::Done(AfterReply::Continue)
    }

    /// Refuses the command as malformed.
    fn refuse(&mut self, text: &str) -> Execution<'n> {
        refuse(self.node, self.session, self.out, ListenerFault::Malformed, text)
    }

    /// Refuses the command because it has the wrong number of arguments.
    fn wrong_arity(&mut self) -> Execution<'n> {
        if self.command.name == "exec" {
            return transaction::exec_wrong_arity(self);
        }
        self.session.transaction.abort();
        self.refuse(&self.command.arity_error())
    }

    /// Refuses the command of a client that lacks the right.
    fn deny(&mut self, refusal: AccessRefusal) -> Execution<'n> {
        self.node.count_requests(self.session.grant.caller, 1);
        self.node.report_refusal(ListenerKind::Redis, &self.session.origin, refusal);
        self.session.transaction.abort();
        self.reply().error(&match refusal {
            AccessRefusal::NoRight(..) => format!("NOPERM {refusal}"),
            _ => format!("NOAUTH {refusal}; send AUTH with the token"),
        });
        // A client library sends its new token only on a new connection.
        let is_withdrawn = refusal.caller() == CallerId::WRONG && self.session.token.is_some();
        Execution::Done(if is_withdrawn { AfterReply::Close } else { AfterReply::Continue })
    }

    /// Returns whether the client may send this command, and writes the error reply if not.
    fn authorise(&mut self) -> bool {
        let is_authorised =
            self.session.grant.rights.has(Right::Operate) || !self.command.is_operator_only();
        if !is_authorised {
            const TEXT: &str = "NOPERM operator commands are restricted to the node's user and \
                                root at its unix socket; other clients must send AUTH with \
                                the token of [admin]";
            refuse(self.node, self.session, self.out, ListenerFault::Forbidden, TEXT);
        }
        is_authorised
    }

    /// Queues the command until `EXEC`. `bytes` is the raw command.
    fn queue(&mut self, bytes: &[u8]) -> Execution<'n> {
        if !self.authorise() {
            self.session.transaction.abort();
            return Execution::Done(AfterReply::Continue);
        }
        match self.session.transaction.queue(bytes) {
            Ok(()) => {
                self.reply().word("QUEUED");
                Execution::Done(AfterReply::Continue)
            }
            Err(error) => {
                let text = format!("ERR {error}");
                refuse(self.node, self.session, self.out, ListenerFault::TooLarge, &text)
            }
        }
    }
}

/// Replies with an error and counts it.
fn refuse<'n>(
    node: &Node,
    session: &RedisSession,
    out: &mut Vec<u8>,
    fault: ListenerFault,
    text: &str,
) -> Execution<'n> {
    node.counters().count_fault(ListenerKind::Redis, fault);
    RespWriter::new(out, session.version).error(text);
    Execution::Done(AfterReply::Continue)
}

/// Executes one command, or queues it if a transaction is open. An immediate reply is appended to
/// `out`. `bytes` is the raw command.
pub(super) fn execute<'n>(
    node: &'n Node,
    session: &mut RedisSession,
    arguments: &[&[u8]],
    bytes: &[u8],
    out: &mut Vec<u8>,
) -> Execution<'n> {
    let Some((name, arguments)) = arguments.split_first() else {
        return Execution::Done(AfterReply::Continue);
    };
    let Some(command) = RedisCommand::from_name(name) else {
        session.transaction.abort();
        let shown: String = name.escape_ascii().to_string().chars().take(64).collect();
        let resets = name.eq_ignore_ascii_case(b"DEL") || name.eq_ignore_ascii_case(b"UNLINK");
        let hint = if resets { r#"; reset a bucket with `RL.RESET key ""`"# } else { "" };
        let text = format!("ERR unknown command '{shown}'{hint}");
        return refuse(node, session, out, ListenerFault::Malformed, &text);
    };
    let mut call = CommandContext { node, session, command, arguments, out };
    let is_queued = call.session.transaction.is_open() && command.kind != RedisCommandKind::Control;
    match command.admit(call.session.grant) {
        Ok(()) => {}
        // `EXEC` refuses it then. A refusal here would discard the transaction's checks too.
        Err(refusal) if is_queued && refusal.is_only_of_refund() => {}
        Err(refusal) => return call.deny(refusal),
    }
    if !command.takes(arguments.len()) {
        return call.wrong_arity();
    }
    if is_queued {
        return call.queue(bytes);
    }
    match command.handler {
        RedisHandler::Run(run) => {
            if !command.is_for_strangers() {
                node.count_requests(call.session.grant.caller, 1);
            }
            run(&mut call)
        }
        RedisHandler::Check(parser) => Execution::Check(parser),
    }
}

/// Returns the parser of the command, if it is a permitted check with a valid number of arguments.
pub(super) fn check_parser(
    session: &RedisSession,
    arguments: &Arguments<'_>,
) -> Option<CheckParser> {
    let (name, arguments) = arguments.split_first()?;
    let command = RedisCommand::from_name(name).filter(|it| it.admit(session.grant).is_ok())?;
    match command.handler {
        RedisHandler::Check(parser) => command.takes(arguments.len()).then_some(parser),
        RedisHandler::Run(_) => None,
    }
}

pub(super) fn is_known(name: &[u8]) -> bool {
    RedisCommand::from_name(name).is_some()
}

/// Redis clients treat `LOADING` as a temporary error.
pub(super) fn undecided_text(undecided: Undecided) -> String {
    match undecided {
        Undecided::Request(_) => format!("ERR {undecided}"),
        Undecided::Starting => format!("LOADING {undecided}"),
    }
}

/// The error for an option that is unknown or lacks its values.
fn syntax_error(option: &[u8]) -> RedisErrorText {
    let shown: String = option.escape_ascii().to_string().chars().take(32).collect();
    format!("ERR syntax error near '{shown}'")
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
