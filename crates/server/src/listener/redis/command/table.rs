//! The table of all Redis commands that the node supports.

use wire::resp::ARGUMENTS_MAX;

use super::{Call, Reply, check, connection, operate, server, throttle, transaction};

/// A command that clients may send.
pub(super) struct Command {
    /// The spelling for error messages. Lookup ignores case.
    pub(super) name: &'static str,
    /// The minimum and maximum number of arguments.
    arguments: (usize, usize),
    /// The synopsis for arity errors. It is empty for standard Redis commands.
    usage: &'static str,
    pub(super) kind: Kind,
    pub(super) run: for<'c, 'n> fn(&mut Call<'c, 'n>) -> Reply<'n>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Concerns the connection or the node.
    Connection,
    /// Controls the connection, and runs at once even inside a transaction.
    Control,
    /// Takes a key as its first argument.
    Key,
    /// Takes a key as its first argument, and is restricted to operators.
    KeyOperation,
    /// Changes bans, and is restricted to operators.
    Ban,
}

/// All commands, sorted by name.
#[rustfmt::skip]
pub(super) static COMMANDS: [Command; 27] = [
    Command { name: "auth", arguments: (1, 2), usage: "", kind: Kind::Connection, run: connection::auth },
    Command { name: "cl.throttle", arguments: (4, 5), usage: throttle::USAGE, kind: Kind::Key, run: throttle::cl_throttle },
    Command { name: "client", arguments: (1, ANY), usage: "", kind: Kind::Connection, run: connection::client },
    Command { name: "command", arguments: (0, ANY), usage: "", kind: Kind::Connection, run: server::command },
    Command { name: "discard", arguments: (0, 0), usage: "", kind: Kind::Control, run: transaction::discard },
    Command { name: "echo", arguments: (1, 1), usage: "", kind: Kind::Connection, run: connection::echo },
    Command { name: "exec", arguments: (0, 0), usage: "", kind: Kind::Control, run: transaction::exec },
    Command { name: "hello", arguments: (0, ANY), usage: "", kind: Kind::Connection, run: connection::hello },
    Command { name: "info", arguments: (0, ANY), usage: "", kind: Kind::Connection, run: server::info },
    Command { name: "multi", arguments: (0, 0), usage: "", kind: Kind::Control, run: transaction::multi },
    Command { name: "ping", arguments: (0, 1), usage: "", kind: Kind::Connection, run: connection::ping },
    Command { name: "quit", arguments: (0, ANY), usage: "", kind: Kind::Control, run: connection::quit },
    Command { name: "reset", arguments: (0, ANY), usage: "", kind: Kind::Control, run: connection::reset },
    Command { name: "RL.BAN", arguments: (2, ANY), usage: operate::BAN_USAGE, kind: Kind::Ban, run: operate::ban },
    Command { name: "RL.CHECK", arguments: (2, ANY), usage: check::USAGE, kind: Kind::Key, run: check::check },
    Command { name: "RL.DEBIT", arguments: (2, ANY), usage: check::USAGE, kind: Kind::Key, run: check::debit },
    Command { name: "RL.ENDOVERRIDE", arguments: (3, ANY), usage: operate::END_OVERRIDE_USAGE, kind: Kind::KeyOperation, run: operate::end_override },
    Command { name: "RL.GRANT", arguments: (3, ANY), usage: operate::GRANT_USAGE, kind: Kind::KeyOperation, run: operate::grant },
    Command { name: "RL.OVERRIDE", arguments: (3, ANY), usage: operate::OVERRIDE_USAGE, kind: Kind::KeyOperation, run: operate::override_key },
    Command { name: "RL.PEEK", arguments: (2, ANY), usage: check::USAGE, kind: Kind::Key, run: check::peek },
    Command { name: "RL.REFUND", arguments: (2, ANY), usage: check::USAGE, kind: Kind::Key, run: check::refund },
    Command { name: "RL.RESET", arguments: (2, ANY), usage: operate::RESET_USAGE, kind: Kind::KeyOperation, run: operate::reset },
    Command { name: "RL.UNBAN", arguments: (2, 2), usage: operate::UNBAN_USAGE, kind: Kind::Ban, run: operate::unban },
    Command { name: "select", arguments: (1, 1), usage: "", kind: Kind::Connection, run: connection::select },
    Command { name: "throttle", arguments: (4, 5), usage: throttle::USAGE, kind: Kind::Key, run: throttle::throttle },
    Command { name: "unwatch", arguments: (0, 0), usage: "", kind: Kind::Connection, run: transaction::unwatch },
    Command { name: "watch", arguments: (1, ANY), usage: "", kind: Kind::Control, run: transaction::watch },
];

/// No bound other than that of the parser.
const ANY: usize = ARGUMENTS_MAX;

impl Command {
    pub(super) fn of_name(name: &[u8]) -> Option<&'static Self> {
        COMMANDS.iter().find(|command| command.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// Whether the command accepts `count` arguments.
    pub(super) fn takes(&self, count: usize) -> bool {
        let (fewest, most) = self.arguments;
        (fewest..=most).contains(&count)
    }

    /// The error for a wrong number of arguments.
    pub(super) fn misuse(&self) -> String {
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
        matches!(self.kind, Kind::Key | Kind::KeyOperation)
    }

    pub(super) fn is_operation(&self) -> bool {
        matches!(self.kind, Kind::KeyOperation | Kind::Ban)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_listed_once_and_by_name() {
        let names: Vec<String> = COMMANDS.iter().map(|it| it.name.to_ascii_lowercase()).collect();
        assert!(names.is_sorted_by(|one, next| one < next), "{names:?}");
        assert_eq!(Command::of_name(b"cL.tHrottle").map(|it| it.name), Some("cl.throttle"));
        assert!(Command::of_name(b"cl.throttl").is_none());
    }

    #[test]
    fn arity_follows_the_redis_convention() {
        let arity = |name: &[u8]| Command::of_name(name).expect("known").arity();
        assert_eq!((arity(b"exec"), arity(b"ping"), arity(b"watch")), (1, -1, -2));
    }
}
