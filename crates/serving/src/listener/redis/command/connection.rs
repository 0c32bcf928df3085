//! Connection commands: `PING`, `ECHO`, `SELECT`, `RESET`, `QUIT`, `AUTH`, `HELLO` and `CLIENT`.

use wire::resp::RespVersion;

use super::super::session::NAME_BYTES_MAX;
use super::{AfterReply, CommandContext, Execution, is_v3, is_word};
use crate::node::access::{AccessRefusal, CallerId, TokenDigest};
use crate::node::labels::ListenerKind;

/// The Redis version that the node reports. Clients choose their commands by it.
pub(super) const VERSION: &str = "7.4.0";

/// `PING [message]`.
pub(super) fn ping<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    match call.arguments {
        [] => call.reply().word("PONG"),
        [message] => {
            let message = message.to_vec();
            call.reply().bulk(&message);
        }
        _ => return call.wrong_arity(),
    }
    Execution::Done(AfterReply::Continue)
}

/// `ECHO message`.
pub(super) fn echo<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    let [message] = call.arguments else {
        return call.wrong_arity();
    };
    let message = message.to_vec();
    call.reply().bulk(&message);
    Execution::Done(AfterReply::Continue)
}

/// `SELECT 0`: there is only one database.
pub(super) fn select<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    match call.arguments {
        [b"0"] => call.ok(),
        [_] => {
            call.refuse("ERR DB index is out of range; use database 0, and a prefix in the keys")
        }
        _ => call.wrong_arity(),
    }
}

/// `RESET`: restores the initial state of the connection.
pub(super) fn reset<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    call.session.reset(call.node);
    call.reply().word("RESET");
    Execution::Done(AfterReply::Continue)
}

/// `QUIT`: closes the connection.
pub(super) fn quit<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    call.reply().word("OK");
    Execution::Done(AfterReply::Close)
}

/// `AUTH [user] token`: gives the client the rights of the token. The user does not matter.
pub(super) fn auth<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    let ([token] | [_, token]) = call.arguments else {
        return call.wrong_arity();
    };
    match authenticate(call, token) {
        Ok(()) => call.ok(),
        Err(error) => {
            call.reply().error(error);
            Execution::Done(AfterReply::Continue)
        }
    }
}

fn authenticate(call: &mut CommandContext<'_, '_>, token: &[u8]) -> Result<(), &'static str> {
    let (access, token) = (call.node.access(), TokenDigest::of(token));
    if !access.has_tokens() {
        return Err("ERR AUTH called without any password configured: the node's file has no \
                    [admin], and no [[caller]] with a token");
    }
    if !access.accepts(token) {
        call.node.count_requests(CallerId::WRONG, 1);
        let refusal = AccessRefusal::WrongCredential;
        call.node.report_refusal(ListenerKind::Redis, &call.session.origin, refusal);
        return Err("WRONGPASS invalid username-password pair: it is not the token of [admin] or \
                    of a [[caller]]");
    }
    call.session.token = Some(token);
    call.session.review(call.node);
    Ok(())
}

fn set_name(call: &mut CommandContext<'_, '_>, name: &[u8]) -> Result<(), &'static str> {
    let is_plain = name.iter().all(|byte| byte.is_ascii_graphic());
    if name.len() > NAME_BYTES_MAX || !is_plain {
        return Err("ERR Client names are at most 64 printable characters without spaces");
    }
    call.session.name = name.to_vec();
    Ok(())
}

/// `HELLO [2|3 [AUTH user token] [SETNAME name]]`.
pub(super) fn hello<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    let (version, mut rest) = match call.arguments {
        [] => (call.session.version, call.arguments),
        [b"2", rest @ ..] => (RespVersion::V2, rest),
        [b"3", rest @ ..] => (RespVersion::V3, rest),
        _ => return call.refuse("NOPROTO unsupported protocol version"),
    };
    while let [option, after @ ..] = rest {
        let (outcome, after) = match after {
            [_, token, after @ ..] if is_word(option, "AUTH") => (authenticate(call, token), after),
            [name, after @ ..] if is_word(option, "SETNAME") => (set_name(call, name), after),
            _ => return call.refuse("ERR Syntax error in HELLO option"),
        };
        if let Err(error) = outcome {
            call.reply().error(error);
            return Execution::Done(AfterReply::Continue);
        }
        rest = after;
    }
    call.session.version = version;
    let (id, proto) = (call.session.id, if is_v3(version) { 3 } else { 2 });
    let mut reply = call.reply();
    reply.map(7);
    for (name, value) in [("server", "rlnode"), ("version", VERSION)] {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    reply.bulk(b"proto");
    reply.integer(proto);
    reply.bulk(b"id");
    reply.unsigned(id);
    for (name, value) in [("mode", "standalone"), ("role", "master")] {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    reply.bulk(b"modules");
    reply.array(0);
    Execution::Done(AfterReply::Continue)
}

/// `CLIENT ...`: only the subcommands that client libraries send when they connect.
pub(super) fn client<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    let [what, rest @ ..] = call.arguments else {
        return call.wrong_arity();
    };
    let is = |word: &str| is_word(what, word);
    if is("SETNAME") && rest.len() == 1 {
        return match set_name(call, rest[0]) {
            Ok(()) => call.ok(),
            Err(error) => call.refuse(error),
        };
    }
    if is("GETNAME") {
        let name = call.session.name.clone();
        match name.as_slice() {
            b"" => call.reply().null(),
            name => call.reply().bulk(name),
        }
        return Execution::Done(AfterReply::Continue);
    }
    if is("ID") {
        let id = call.session.id;
        call.reply().unsigned(id);
        return Execution::Done(AfterReply::Continue);
    }
    if is("INFO") {
        let (id, resp) = (call.session.id, if is_v3(call.session.version) { 3 } else { 2 });
        let name = String::from_utf8_lossy(&call.session.name).into_owned();
        call.reply().bulk(format!("id={id} name={name} db=0 resp={resp}\n").as_bytes());
        return Execution::Done(AfterReply::Continue);
    }
    let is_harmless = ["SETINFO", "NO-EVICT", "NO-TOUCH", "MAINT_NOTIFICATIONS", "TRACKING"];
    if is_harmless.into_iter().any(is) {
        return call.ok();
    }
    let shown: String = what.escape_ascii().to_string().chars().take(32).collect();
    call.refuse(&format!("ERR unknown subcommand '{shown}' of CLIENT"))
}
