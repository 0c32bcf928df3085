//! `CL.THROTTLE`, compatible with redis-cell, and `THROTTLE`, compatible with throttlecrab.
//!
//! Both use the per-request limit: the command supplies the parameters, and the key alone selects
//! the bucket.

use limiter::{Decision, Rate, Request, Terms, Wait};
use wire::resp::RespWriter;

use super::{CommandContext, Execution, RedisErrorText, unsigned};
use crate::node::Node;

const SECOND_NS: u64 = 1_000_000_000;
/// The arguments of both commands.
pub(super) const USAGE: &str = "<key> <max_burst> <count per period> <period> [<quantity>]";

struct ThrottleArguments {
    max_burst: u64,
    rate: Rate,
    quantity: u64,
}

/// Parses the key and the numeric arguments.
fn read<'c>(
    call: &CommandContext<'c, '_>,
) -> Result<(&'c [u8], ThrottleArguments), RedisErrorText> {
    let [key, max_burst, count, period, quantity @ ..] = call.arguments else {
        return Err(call.command.arity_error());
    };
    let period_ns = number("period", period, 1)?.checked_mul(SECOND_NS);
    let period_ns = period_ns.ok_or("ERR period is too long")?;
    let arguments = ThrottleArguments {
        max_burst: number("max_burst", max_burst, 0)?,
        rate: Rate { count: number("count per period", count, 1)?, period_ns },
        quantity: quantity.first().map_or(Ok(1), |quantity| number("quantity", quantity, 0))?,
    };
    Ok((key, arguments))
}

/// Parses an integer from `least` to `i64::MAX`, the largest that a reply can contain.
fn number(name: &str, argument: &[u8], least: u64) -> Result<u64, RedisErrorText> {
    let number = unsigned(argument).filter(|number| *number >= least);
    number.filter(|number| i64::try_from(*number).is_ok()).ok_or_else(|| {
        let shown: String = argument.escape_ascii().to_string().chars().take(32).collect();
        format!("ERR {name} is '{shown}' and must be a whole number of at least {least}")
    })
}

/// `CL.THROTTLE key max_burst count period [quantity]`.
///
/// The reply is: limited, limit, remaining, retry after, reset after.
pub(super) fn cl_throttle<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    let (key, arguments) = match read(call) {
        Ok(read) => read,
        Err(refusal) => return call.refuse(&refusal),
    };
    // In redis-cell, `max_burst` does not include the first request.
    let terms = Terms { rate: arguments.rate, burst: arguments.max_burst.saturating_add(1) };
    let request = Request::check(b"", key).with_cost(arguments.quantity).with_terms(terms);
    call.submit(&request, None, |reply, _: &Node, _, decision| {
        let verdict = &decision.verdict;
        reply.array(5);
        reply.integer(i64::from(!verdict.allowed));
        reply.unsigned(verdict.limit.unwrap_or(0));
        reply.unsigned(verdict.remaining.unwrap_or(0));
        retry_after(reply, decision, -1);
        seconds(reply, verdict.reset_after);
    })
}

/// `THROTTLE key max_burst count period [quantity]`.
///
/// The reply is: allowed, limit, remaining, reset after, retry after.
pub(super) fn throttle<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    let (key, arguments) = match read(call) {
        Ok(read) => read,
        Err(refusal) => return call.refuse(&refusal),
    };
    if arguments.max_burst == 0 {
        return call.refuse("ERR max_burst is '0' and must be a whole number of at least 1");
    }
    let terms = Terms { rate: arguments.rate, burst: arguments.max_burst };
    let request = Request::check(b"", key).with_cost(arguments.quantity).with_terms(terms);
    call.submit(&request, None, |reply, _: &Node, _, decision| {
        let verdict = &decision.verdict;
        reply.array(5);
        reply.integer(i64::from(verdict.allowed));
        reply.unsigned(verdict.limit.unwrap_or(0));
        reply.unsigned(verdict.remaining.unwrap_or(0));
        seconds(reply, verdict.reset_after);
        retry_after(reply, decision, 0);
    })
}

/// Writes the seconds until a retry: the value `allowed` for an allowed check, and -1 for never.
fn retry_after(reply: &mut RespWriter<'_>, decision: &Decision<'_>, allowed: i64) {
    match decision.verdict.retry_after.to_secs() {
        _ if decision.verdict.allowed => reply.integer(allowed),
        Some(seconds) => reply.unsigned(seconds.max(1)),
        None => reply.integer(-1),
    }
}

fn seconds(reply: &mut RespWriter<'_>, wait: Wait) {
    match wait.to_secs() {
        Some(seconds) => reply.unsigned(seconds),
        None => reply.integer(-1),
    }
}
