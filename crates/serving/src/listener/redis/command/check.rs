//! `RL.CHECK`, `RL.PEEK`, `RL.DEBIT` and `RL.REFUND`: requests against the configured limits.

use std::time::Duration;

use limiter::internals::{ATTRIBUTES_MAX, COSTS_MAX, DEFAULT_UNIT};
use limiter::{Costs, Decision, Op, Request};
use wire::resp::RespWriter;

use super::{RedisCheck, RedisErrorText, RedisWait, is_word, syntax_error, unsigned};
use crate::node::Node;

/// The arguments of all four commands.
pub(super) const USAGE: &str = "<key> <endpoint> [COST <n>] [UNIT <name> <n>]... [ATTR <name> \
                                <value>]... [MAXWAIT <ms>|AUTO]";

/// The number of fields in the reply.
pub(super) const DECISION_FIELDS: usize = 11;

/// `RL.CHECK`: charges the cost if the limits allow it.
pub(super) fn check<'i>(
    arguments: &[&'i [u8]],
    request: &mut Request<'i>,
) -> Result<RedisCheck, RedisErrorText> {
    parse(arguments, request, Op::Check)
}

/// `RL.PEEK`: changes nothing.
pub(super) fn peek<'i>(
    arguments: &[&'i [u8]],
    request: &mut Request<'i>,
) -> Result<RedisCheck, RedisErrorText> {
    parse(arguments, request, Op::Peek)
}

/// `RL.DEBIT`: charges the cost unconditionally.
pub(super) fn debit<'i>(
    arguments: &[&'i [u8]],
    request: &mut Request<'i>,
) -> Result<RedisCheck, RedisErrorText> {
    parse(arguments, request, Op::Debit)
}

/// `RL.REFUND`: gives the cost back.
pub(super) fn refund<'i>(
    arguments: &[&'i [u8]],
    request: &mut Request<'i>,
) -> Result<RedisCheck, RedisErrorText> {
    parse(arguments, request, Op::Refund)
}

/// Parses the arguments that [`USAGE`] lists.
fn parse<'i>(
    arguments: &[&'i [u8]],
    request: &mut Request<'i>,
    op: Op,
) -> Result<RedisCheck, RedisErrorText> {
    let (&[key, endpoint], mut options) =
        arguments.split_first_chunk().expect("the table requires two arguments");
    (request.op, request.key, request.endpoint) = (op, key, endpoint);
    let mut max_wait = RedisWait::Default;
    while !options.is_empty() {
        options = parse_option(options, request, &mut max_wait)?;
    }
    Ok(RedisCheck { max_wait, write: write_decision })
}

/// Parses the first of `options`, which must not be empty. Returns the arguments after it.
pub(super) fn parse_option<'o, 'i>(
    options: &'o [&'i [u8]],
    request: &mut Request<'i>,
    max_wait: &mut RedisWait,
) -> Result<&'o [&'i [u8]], RedisErrorText> {
    if let Some(rest) = parse_cost(options, &mut request.costs)? {
        return Ok(rest);
    }
    match options {
        [option, name, value, rest @ ..] if is_word(option, "ATTR") => {
            if request.attributes.try_push((name, value)).is_err() {
                return Err(format!("ERR there are more than {ATTRIBUTES_MAX} attributes"));
            }
            Ok(rest)
        }
        [option, wait, rest @ ..] if is_word(option, "MAXWAIT") => {
            *max_wait = if is_word(wait, "AUTO") {
                RedisWait::Needed
            } else {
                RedisWait::Given(milliseconds("MAXWAIT", wait)?)
            };
            Ok(rest)
        }
        _ => Err(syntax_error(options[0])),
    }
}

/// If `options` begin with `COST` or `UNIT`, adds that cost and returns the arguments after it.
pub(super) fn parse_cost<'o, 'i>(
    options: &'o [&'i [u8]],
    costs: &mut Costs<'i>,
) -> Result<Option<&'o [&'i [u8]]>, RedisErrorText> {
    let (unit, cost, rest) = match options {
        [option, cost, rest @ ..] if is_word(option, "COST") => {
            (DEFAULT_UNIT.as_bytes(), cost, rest)
        }
        [option, unit, cost, rest @ ..] if is_word(option, "UNIT") => (*unit, cost, rest),
        _ => return Ok(None),
    };
    let cost = unsigned(cost).ok_or("ERR a cost must be a whole number from 0 to 2^64 - 1")?;
    let added = costs.try_push((unit, cost));
    added.map(|()| Some(rest)).map_err(|_| format!("ERR there are more than {COSTS_MAX} costs"))
}

/// Parses the value of `option`.
pub(super) fn milliseconds(option: &str, value: &[u8]) -> Result<Duration, RedisErrorText> {
    let time = unsigned(value).map(Duration::from_millis);
    time.ok_or_else(|| format!("ERR {option} must be a whole number of milliseconds"))
}

/// Writes a map that has the same field names as the HTTP response.
fn write_decision(reply: &mut RespWriter<'_>, node: &Node, now_ns: u64, decision: &Decision<'_>) {
    reply.map(DECISION_FIELDS);
    write_decision_fields(reply, node, now_ns, decision);
}

/// Writes [`DECISION_FIELDS`] names and values into a map that the caller has started.
pub(super) fn write_decision_fields(
    reply: &mut RespWriter<'_>,
    node: &Node,
    now_ns: u64,
    decision: &Decision<'_>,
) {
    let verdict = &decision.verdict;
    let number = |reply: &mut RespWriter<'_>, number: Option<u64>| match number {
        Some(number) => reply.unsigned(number),
        None => reply.null(),
    };
    reply.bulk(b"allowed");
    reply.boolean(verdict.allowed);
    reply.bulk(b"limit_name");
    reply.bulk(verdict.limit_name.as_bytes());
    reply.bulk(b"limit");
    number(reply, verdict.limit);
    reply.bulk(b"remaining");
    number(reply, verdict.remaining);
    reply.bulk(b"reset_after_ms");
    number(reply, verdict.reset_after.to_ms());
    reply.bulk(b"reset_at_ms");
    number(reply, node.clock().unix_ms(now_ns, verdict.reset_after));
    reply.bulk(b"retry_after_ms");
    number(reply, verdict.retry_after.to_ms());
    reply.bulk(b"delay_ms");
    number(reply, verdict.delay.to_ms());
    reply.bulk(b"reason");
    reply.bulk(verdict.reason.as_str().as_bytes());
    reply.bulk(b"freshness");
    reply.bulk(decision.freshness.as_str().as_bytes());
    reply.bulk(b"stale_ms");
    number(reply, Some(decision.stale_ms.into()));
}
