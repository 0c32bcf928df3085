//! `RL.CHECK`, `RL.PEEK`, `RL.DEBIT` and `RL.REFUND`: requests against the configured limits.

use std::time::Duration;

use limiter::{ATTRIBUTES_MAX, COSTS_MAX, DEFAULT_UNIT, Decision, Op, Request};
use wire::resp::RespWriter;

use super::{CommandContext, Execution, RedisErrorText, is_word, unsigned};
use crate::node::Node;

/// The arguments of all four commands.
pub(super) const USAGE: &str = "<key> <endpoint> [COST <n>] [UNIT <name> <n>]... [ATTR <name> \
                                <value>]... [MAXWAIT <ms>]";

struct RedisCheck<'c> {
    request: Request<'c>,
    max_wait: Option<Duration>,
}

impl<'c> RedisCheck<'c> {
    /// Reads `[COST n] [UNIT name n]... [ATTR name value]... [MAXWAIT ms]`.
    fn parse(
        key: &'c [u8],
        endpoint: &'c [u8],
        mut options: &'c [&'c [u8]],
        op: Op,
    ) -> Result<Self, RedisErrorText> {
        let request = Request::check(endpoint, key).with_op(op);
        let mut parsed = Self { request, max_wait: None };
        while let [option, rest @ ..] = options {
            options = parsed.take_option(option, rest)?;
        }
        Ok(parsed)
    }

    /// Consumes one option and returns the remaining arguments.
    fn take_option(
        &mut self,
        option: &[u8],
        rest: &'c [&'c [u8]],
    ) -> Result<&'c [&'c [u8]], RedisErrorText> {
        match rest {
            [cost, rest @ ..] if is_word(option, "COST") => {
                self.add_cost(DEFAULT_UNIT.as_bytes(), cost)?;
                Ok(rest)
            }
            [unit, cost, rest @ ..] if is_word(option, "UNIT") => {
                self.add_cost(unit, cost)?;
                Ok(rest)
            }
            [name, value, rest @ ..] if is_word(option, "ATTR") => {
                if self.request.attributes.try_push((name, value)).is_err() {
                    return Err(format!("ERR there are more than {ATTRIBUTES_MAX} attributes"));
                }
                Ok(rest)
            }
            [wait, rest @ ..] if is_word(option, "MAXWAIT") => {
                let ms =
                    unsigned(wait).ok_or("ERR MAXWAIT must be a whole number of milliseconds")?;
                self.max_wait = Some(Duration::from_millis(ms));
                Ok(rest)
            }
            _ => {
                let shown: String = option.escape_ascii().to_string().chars().take(32).collect();
                Err(format!("ERR syntax error near '{shown}'"))
            }
        }
    }

    fn add_cost(&mut self, unit: &'c [u8], cost: &[u8]) -> Result<(), RedisErrorText> {
        let cost = unsigned(cost).ok_or("ERR a cost must be a whole number from 0 to 2^64 - 1")?;
        let added = self.request.costs.try_push((unit, cost));
        added.map_err(|_| format!("ERR there are more than {COSTS_MAX} costs"))
    }
}

/// `RL.CHECK`: charges the cost if the limits allow it.
pub(super) fn check<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    run(call, Op::Check)
}

/// `RL.PEEK`: changes nothing.
pub(super) fn peek<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    run(call, Op::Peek)
}

/// `RL.DEBIT`: charges the cost unconditionally.
pub(super) fn debit<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    run(call, Op::Debit)
}

/// `RL.REFUND`: gives the cost back.
pub(super) fn refund<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    run(call, Op::Refund)
}

/// Decides the request, and replies with a map that has the same field names as the HTTP response.
fn run<'n>(call: &mut CommandContext<'_, 'n>, op: Op) -> Execution<'n> {
    let [key, endpoint, options @ ..] = call.arguments else { return call.wrong_arity() };
    match RedisCheck::parse(key, endpoint, options, op) {
        Ok(parsed) => call.submit(&parsed.request, parsed.max_wait, write_decision),
        Err(refusal) => call.refuse(&refusal),
    }
}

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
