//! `RL.CHECK`, `RL.PEEK`, `RL.DEBIT` and `RL.REFUND`: requests against the configured limits.

use std::time::Duration;

use limiter::{ATTRIBUTES_MAX, COSTS_MAX, DEFAULT_UNIT, Decision, Op, Request};
use wire::resp::RespWriter;

use super::{RedisCheck, RedisErrorText, is_word, unsigned};
use crate::node::Node;

/// The arguments of all four commands.
pub(super) const USAGE: &str = "<key> <endpoint> [COST <n>] [UNIT <name> <n>]... [ATTR <name> \
                                <value>]... [MAXWAIT <ms>]";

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
    let mut max_wait = None;
    while let [option, rest @ ..] = options {
        options = match rest {
            [cost, rest @ ..] if is_word(option, "COST") => {
                add_cost(request, DEFAULT_UNIT.as_bytes(), cost)?;
                rest
            }
            [unit, cost, rest @ ..] if is_word(option, "UNIT") => {
                add_cost(request, unit, cost)?;
                rest
            }
            [name, value, rest @ ..] if is_word(option, "ATTR") => {
                if request.attributes.try_push((name, value)).is_err() {
                    return Err(format!("ERR there are more than {ATTRIBUTES_MAX} attributes"));
                }
                rest
            }
            [wait, rest @ ..] if is_word(option, "MAXWAIT") => {
                let ms =
                    unsigned(wait).ok_or("ERR MAXWAIT must be a whole number of milliseconds")?;
                max_wait = Some(Duration::from_millis(ms));
                rest
            }
            _ => {
                let shown: String = option.escape_ascii().to_string().chars().take(32).collect();
                return Err(format!("ERR syntax error near '{shown}'"));
            }
        };
    }
    Ok(RedisCheck { max_wait, write: write_decision })
}

fn add_cost<'i>(
    request: &mut Request<'i>,
    unit: &'i [u8],
    cost: &[u8],
) -> Result<(), RedisErrorText> {
    let cost = unsigned(cost).ok_or("ERR a cost must be a whole number from 0 to 2^64 - 1")?;
    let added = request.costs.try_push((unit, cost));
    added.map_err(|_| format!("ERR there are more than {COSTS_MAX} costs"))
}

/// Writes a map that has the same field names as the HTTP response.
fn write_decision(reply: &mut RespWriter<'_>, node: &Node, now_ns: u64, decision: &Decision<'_>) {
    let verdict = &decision.verdict;
    let number = |reply: &mut RespWriter<'_>, name: &str, number: Option<u64>| {
        reply.bulk(name.as_bytes());
        match number {
            Some(number) => reply.unsigned(number),
            None => reply.null(),
        }
    };
    reply.map(11);
    reply.bulk(b"allowed");
    reply.boolean(verdict.allowed);
    reply.bulk(b"limit_name");
    reply.bulk(verdict.limit_name.as_bytes());
    number(reply, "limit", verdict.limit);
    number(reply, "remaining", verdict.remaining);
    number(reply, "reset_after_ms", verdict.reset_after.to_ms());
    number(reply, "reset_at_ms", node.clock().unix_ms(now_ns, verdict.reset_after));
    number(reply, "retry_after_ms", verdict.retry_after.to_ms());
    number(reply, "delay_ms", verdict.delay.to_ms());
    reply.bulk(b"reason");
    reply.bulk(verdict.reason.as_str().as_bytes());
    reply.bulk(b"freshness");
    reply.bulk(decision.freshness.as_str().as_bytes());
    number(reply, "stale_ms", Some(decision.stale_ms.into()));
}
