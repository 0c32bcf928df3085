//! The table of all Redis commands that the node supports.

use config::{Right, Rights};
use wire::resp::ARGUMENTS_MAX;

use self::RedisHandler::{Check, Run};
use super::{
    CheckParser, CommandContext, Execution, check, connection, operate, reservation, server,
    throttle, transaction,
};
use crate::node::access::{AccessRefusal, Grant};

/// A command that clients may send.
pub(super) struct RedisCommand {
    /// The spelling for error messages. Lookup ignores case.
    pub(super) name: &'static str,
    /// The minimum and maximum number of arguments.
    arguments: (usize, usize),
    /// The synopsis for arity errors. It is empty for standard Redis commands.
    usage: &'static str,
    pub(super) kind: RedisCommandKind,
    pub(super) handler: RedisHandler,
}

#[derive(Clone, Copy)]
pub(super) enum RedisHandler {
    /// The function executes the command.
    Run(for<'c, 'n> fn(&mut CommandContext<'c, 'n>) -> Execution<'n>),
    /// The function only parses the command, so that consecutive checks can form a batch.
    Check(CheckParser),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RedisCommandKind {
    /// Concerns the connection or the node.
    Connection,
    /// Controls the connection, and runs at once even inside a transaction.
    Control,
    /// Takes a key as its first argument.
    Key,
    /// Takes a key as its first argument, and returns units.
    Refund,
    /// Takes the id of a reservation, which is not a key, as its first argument.
    Settlement,
    /// Takes a key as its first argument, and is restricted to operators.
    KeyOperation,
    /// Changes bans, and is restricted to operators.
    Ban,
}

/// All commands, sorted by name.
#[rustfmt::skip]
pub(super) static COMMANDS: [RedisCommand; 31] = [
    RedisCommand { name: "auth", arguments: (1, 2), usage: "", kind: RedisCommandKind::Connection, handler: Run(connection::auth) },
    RedisCommand { name: "cl.throttle", arguments: (4, 5), usage: throttle::USAGE, kind: RedisCommandKind::Key, handler: Check(throttle::cl_throttle) },
    RedisCommand { name: "client", arguments: (1, ANY), usage: "", kind: RedisCommandKind::Connection, handler: Run(connection::client) },
    RedisCommand { name: "command", arguments: (0, ANY), usage: "", kind: RedisCommandKind::Connection, handler: Run(server::command) },
    RedisCommand { name: "discard", arguments: (0, 0), usage: "", kind: RedisCommandKind::Control, handler: Run(transaction::discard) },
    RedisCommand { name: "echo", arguments: (1, 1), usage: "", kind: RedisCommandKind::Connection, handler: Run(connection::echo) },
    RedisCommand { name: "exec", arguments: (0, 0), usage: "", kind: RedisCommandKind::Control, handler: Run(transaction::exec) },
    RedisCommand { name: "hello", arguments: (0, ANY), usage: "", kind: RedisCommandKind::Connection, handler: Run(connection::hello) },
    RedisCommand { name: "info", arguments: (0, ANY), usage: "", kind: RedisCommandKind::Connection, handler: Run(server::info) },
    RedisCommand { name: "multi", arguments: (0, 0), usage: "", kind: RedisCommandKind::Control, handler: Run(transaction::multi) },
    RedisCommand { name: "ping", arguments: (0, 1), usage: "", kind: RedisCommandKind::Connection, handler: Run(connection::ping) },
    RedisCommand { name: "quit", arguments: (0, ANY), usage: "", kind: RedisCommandKind::Control, handler: Run(connection::quit) },
    RedisCommand { name: "reset", arguments: (0, ANY), usage: "", kind: RedisCommandKind::Control, handler: Run(connection::reset) },
    RedisCommand { name: "RL.BAN", arguments: (2, ANY), usage: operate::BAN_USAGE, kind: RedisCommandKind::Ban, handler: Run(operate::ban) },
    RedisCommand { name: "RL.CHECK", arguments: (2, ANY), usage: check::USAGE, kind: RedisCommandKind::Key, handler: Check(check::check) },
    RedisCommand { name: "RL.COMMIT", arguments: (1, ANY), usage: reservation::COMMIT_USAGE, kind: RedisCommandKind::Settlement, handler: Run(reservation::commit) },
    RedisCommand { name: "RL.DEBIT", arguments: (2, ANY), usage: check::USAGE, kind: RedisCommandKind::Key, handler: Check(check::debit) },
    RedisCommand { name: "RL.ENDOVERRIDE", arguments: (3, ANY), usage: operate::END_OVERRIDE_USAGE, kind: RedisCommandKind::KeyOperation, handler: Run(operate::end_override) },
    RedisCommand { name: "RL.GRANT", arguments: (3, ANY), usage: operate::GRANT_USAGE, kind: RedisCommandKind::KeyOperation, handler: Run(operate::grant) },
    RedisCommand { name: "RL.OVERRIDE", arguments: (3, ANY), usage: operate::OVERRIDE_USAGE, kind: RedisCommandKind::KeyOperation, handler: Run(operate::override_key) },
    RedisCommand { name: "RL.PEEK", arguments: (2, ANY), usage: check::USAGE, kind: RedisCommandKind::Key, handler: Check(check::peek) },
    RedisCommand { name: "RL.REFUND", arguments: (2, ANY), usage: check::USAGE, kind: RedisCommandKind::Refund, handler: Check(check::refund) },
    RedisCommand { name: "RL.RELEASE", arguments: (1, 1), usage: reservation::RELEASE_USAGE, kind: RedisCommandKind::Settlement, handler: Run(reservation::release) },
    RedisCommand { name: "RL.RENEW", arguments: (1, 3), usage: reservation::RENEW_USAGE, kind: RedisCommandKind::Settlement, handler: Run(reservation::renew) },
    RedisCommand { name: "RL.RESERVE", arguments: (2, ANY), usage: reservation::RESERVE_USAGE, kind: RedisCommandKind::Key, handler: Run(reservation::reserve) },
    RedisCommand { name: "RL.RESET", arguments: (2, ANY), usage: operate::RESET_USAGE, kind: RedisCommandKind::KeyOperation, handler: Run(operate::reset) },
    RedisCommand { name: "RL.UNBAN", arguments: (2, 2), usage: operate::UNBAN_USAGE, kind: RedisCommandKind::Ban, handler: Run(operate::unban) },
    RedisCommand { name: "select", arguments: (1, 1), usage: "", kind: RedisCommandKind::Connection, handler: Run(connection::select) },
    RedisCommand { name: "throttle", arguments: (4, 5), usage: throttle::USAGE, kind: RedisCommandKind::Key, handler: Check(throttle::throttle) },
    RedisCommand { name: "unwatch", arguments: (0, 0), usage: "", kind: RedisCommandKind::Connection, handler: Run(transaction::unwatch) },
    RedisCommand { name: "watch", arguments: (1, ANY), usage: "", kind: RedisCommandKind::Control, handler: Run(transaction::watch) },
];

/// No bound other than that of the parser.
const ANY: usize = ARGUMENTS_MAX;

impl RedisCommand {
    pub(super) fn from_name(name: &[u8]) -> Option<&'static Self> {
        COMMANDS.iter().find(|command| command.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// Whether the command accepts `count` arguments.
    pub(super) fn takes(&self, count: usize) -> bool {
        let (fewest, most) = self.arguments;
        (fewest..=most).contains(&count)
    }

    /// The error for a wrong number of arguments.
    pub(super) fn arity_error(&self) -> String {
        match self.usage {
            "" => format!("ERR wrong number of arguments for '{}' command", self.name),
            usage => format!("ERR Usage: {} {usage}", self.name),
        }
    }

    /// The arity as Redis reports it, including the name. `-n` means at least `n`.
    pub(super) fn arity(&self) -> i64 {
        let (fewest, most) = self.arguments;
        let words = i64::try_from(fewest + 1).expect("a command requires only a few arguments");
        if fewest == most { words } else { -words }
    }

    /// Whether the first argument is a key.
    pub(super) fn has_key(&self) -> bool {
        matches!(
            self.kind,
            RedisCommandKind::Key | RedisCommandKind::Refund | RedisCommandKind::KeyOperation
        )
    }

    /// Tests the rights of a caller. An operator command has a further test, after its arguments.
    #[inline]
    pub(super) fn admit(&self, grant: Grant) -> Result<(), AccessRefusal> {
        match self.kind {
            RedisCommandKind::Key | RedisCommandKind::Settlement => grant.require(Right::Check),
            RedisCommandKind::Refund => grant.require(Right::Refund),
            _ if grant.rights != Rights::NONE || self.is_for_strangers() => Ok(()),
            _ => grant.require(Right::Check),
        }
    }

    /// As in Redis, a stranger can only log in or leave.
    pub(super) fn is_for_strangers(&self) -> bool {
        ["auth", "hello", "quit", "reset"].contains(&self.name)
    }

    pub(super) fn is_operator_only(&self) -> bool {
        matches!(self.kind, RedisCommandKind::KeyOperation | RedisCommandKind::Ban)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_listed_once_and_by_name() {
        let names: Vec<String> = COMMANDS.iter().map(|it| it.name.to_ascii_lowercase()).collect();
        assert!(names.is_sorted_by(|one, next| one < next), "{names:?}");
        assert_eq!(RedisCommand::from_name(b"cL.tHrottle").map(|it| it.name), Some("cl.throttle"));
        assert!(RedisCommand::from_name(b"cl.throttl").is_none());
    }

    #[test]
    fn arity_follows_the_redis_convention() {
        let arity = |name: &[u8]| RedisCommand::from_name(name).expect("known").arity();
        assert_eq!((arity(b"exec"), arity(b"ping"), arity(b"watch")), (1, -1, -2));
    }
}
