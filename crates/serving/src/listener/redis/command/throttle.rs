//! `CL.THROTTLE`, compatible with redis-cell, and `THROTTLE`, compatible with throttlecrab.
//!
//! Both use the per-request limit: the command supplies the parameters, and the key alone selects
//! the bucket.

use limiter::internals::{DEFAULT_UNIT, Terms};
use limiter::{Decision, Rate, Request, Verdict, Wait};
use wire::resp::RespWriter;

use super::{RedisCheck, RedisErrorText, RedisWait, unsigned};
use crate::node::Node;

const SECOND_NS: u64 = 1_000_000_000;
/// The arguments of both commands.
pub(super) const USAGE: &str = "<key> <max_burst> <count per period> <period> [<quantity>]";

/// Parses the key and the quantity into `request`. Returns `max_burst` and the rate.
fn read<'i>(
    arguments: &[&'i [u8]],
    request: &mut Request<'i>,
) -> Result<(u64, Rate), RedisErrorText> {
    let (&[key, max_burst, count, period], quantity) =
        arguments.split_first_chunk().expect("the table requires four arguments");
    let period_ns = number("period", period, 1)?.checked_mul(SECOND_NS);
    let period_ns = period_ns.ok_or("ERR period is too long")?;
    let max_burst = number("max_burst", max_burst, 0)?;
    let rate = Rate { count: number("count per period", count, 1)?, period_ns };
    let quantity = quantity.first().map_or(Ok(1), |quantity| number("quantity", quantity, 0))?;
    request.key = key;
    request.costs.push((DEFAULT_UNIT.as_bytes(), quantity));
    Ok((max_burst, rate))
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
pub(super) fn cl_throttle<'i>(
    arguments: &[&'i [u8]],
    request: &mut Request<'i>,
) -> Result<RedisCheck, RedisErrorText> {
    let (max_burst, rate) = read(arguments, request)?;
    // In redis-cell, `max_burst` does not include the first request.
    request.terms = Some(Terms { rate, burst: max_burst.saturating_add(1) });
    Ok(RedisCheck { max_wait: RedisWait::Default, write: write_cl_throttle })
}

fn write_cl_throttle(reply: &mut RespWriter<'_>, _: &Node, _: u64, decision: &Decision<'_>) {
    let verdict = &decision.verdict;
    reply.array(5);
    reply.integer(i64::from(!verdict.allowed));
    reply.unsigned(verdict.limit.unwrap_or(0));
    reply.unsigned(verdict.remaining.unwrap_or(0));
    retry_after(reply, decision, -1);
    seconds(reply, verdict.reset_after);
}

/// `THROTTLE key max_burst count period [quantity]`.
///
/// The reply is: allowed, limit, remaining, reset after, retry after.
pub(super) fn throttle<'i>(
    arguments: &[&'i [u8]],
    request: &mut Request<'i>,
) -> Result<RedisCheck, RedisErrorText> {
    let (burst, rate) = read(arguments, request)?;
    if burst == 0 {
        return Err("ERR max_burst is '0' and must be a whole number of at least 1".into());
    }
    request.terms = Some(Terms { rate, burst });
    Ok(RedisCheck { max_wait: RedisWait::Default, write: write_throttle })
}

fn write_throttle(reply: &mut RespWriter<'_>, _: &Node, _: u64, decision: &Decision<'_>) {
    let verdict = &decision.verdict;
    reply.array(5);
    reply.integer(i64::from(verdict.allowed));
    reply.unsigned(verdict.limit.unwrap_or(0));
    reply.unsigned(verdict.remaining.unwrap_or(0));
    seconds(reply, throttlecrab_reset_after(verdict));
    retry_after(reply, decision, 0);
}

/// The `reset_after` of throttlecrab 0.4.40, which is the time until it forgets the key.
///
/// That is its theoretical arrival time plus a tolerance of `burst - 1` emission intervals, rounded
/// down to seconds. The arrival time lies one interval before the bucket is full.
fn throttlecrab_reset_after(verdict: &Verdict<'_>) -> Wait {
    let Some(burst @ 1..) = verdict.limit else { return verdict.reset_after };
    let interval_ns = verdict.window.to_ns() / burst;
    let tolerance_ns = interval_ns * (burst - 1);
    let ns = verdict.reset_after.to_ns().saturating_add(tolerance_ns).saturating_sub(interval_ns);
    Wait::from_ns(ns - ns % SECOND_NS)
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
