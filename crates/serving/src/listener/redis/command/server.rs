//! `INFO` and `COMMAND`, which clients use to inspect the server.

use wire::resp::RespWriter;

use super::connection::VERSION;
use super::table::{COMMANDS, RedisCommand};
use super::{AfterReply, CommandContext, Execution, is_word};
use crate::node::NodeReadiness;

/// `INFO [section]`: just enough for the readiness checks of client libraries.
pub(super) fn info<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    let node = call.node;
    let is_loading = node.readiness() == NodeReadiness::Starting;
    let text = format!(
        "# Server\r\nredis_version:{VERSION}\r\nredis_mode:standalone\r\nrlnode_version:{}\r\n\
         rlnode_node:{}\r\nuptime_in_seconds:{}\r\n# Persistence\r\nloading:{}\r\n\
         # Replication\r\nrole:master\r\n",
        env!("CARGO_PKG_VERSION"),
        node.name(),
        node.uptime_ns() / 1_000_000_000,
        u8::from(is_loading),
    );
    call.reply().bulk(text.as_bytes());
    Execution::Done(AfterReply::Continue)
}

/// `COMMAND [COUNT | LIST | DOCS | INFO [name]...]`: reports names and key positions, but no
/// documentation.
pub(super) fn command<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    let arguments = call.arguments;
    let mut reply = call.reply();
    match arguments {
        [what] if is_word(what, "COUNT") => reply.unsigned(COMMANDS.len() as u64),
        [what, ..] if is_word(what, "LIST") => {
            reply.array(COMMANDS.len());
            COMMANDS.iter().for_each(|command| write_name(&mut reply, command));
        }
        [what, names @ ..] if is_word(what, "INFO") && !names.is_empty() => {
            reply.array(names.len());
            for name in names {
                match RedisCommand::from_name(name) {
                    Some(command) => describe(&mut reply, command),
                    None => reply.null(),
                }
            }
        }
        [what, ..] if is_word(what, "DOCS") => reply.map(0),
        [what, ..] if !is_word(what, "INFO") => reply.array(0),
        _ => {
            reply.array(COMMANDS.len());
            COMMANDS.iter().for_each(|command| describe(&mut reply, command));
        }
    }
    Execution::Done(AfterReply::Continue)
}

fn write_name(reply: &mut RespWriter<'_>, command: &RedisCommand) {
    reply.bulk(command.name.to_ascii_lowercase().as_bytes());
}

/// Writes the ten fields that Redis reports for a command: name, arity, flags, first key, last key,
/// key step, and four lists that are empty here.
fn describe(reply: &mut RespWriter<'_>, command: &RedisCommand) {
    reply.array(10);
    write_name(reply, command);
    reply.integer(command.arity());
    reply.array(0);
    for _ in 0..3 {
        reply.integer(i64::from(command.has_key()));
    }
    for _ in 0..4 {
        reply.array(0);
    }
}
