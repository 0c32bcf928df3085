//! `RL.RESERVE`, `RL.COMMIT`, `RL.RELEASE` and `RL.RENEW`: reservations against the configured
//! limits.
//!
//! The replies have the same field names as the HTTP responses.

use limiter::{Costs, Request, ReservationId, ReserveOptions, Reserved, Settled, Settlement};
use wire::resp::RespWriter;

use super::check::{
    DECISION_FIELDS, milliseconds, parse_cost, parse_option, write_decision_fields,
};
use super::{
    AfterReply, CommandContext, Execution, RedisErrorText, RedisWait, is_word, syntax_error,
    undecided_text, unsigned,
};
use crate::node::labels::ListenerKind;
use crate::node::reservation::unknown_units;
use crate::node::{Node, Submission};

/// The arguments of `RL.RESERVE`.
pub(super) const RESERVE_USAGE: &str = "<key> <endpoint> [COST <n> [MIN <n>]] [UNIT <name> <n> \
                                        [MIN <n>]]... [ATTR <name> <value>]... [TTL <ms>] \
                                        [MAXWAIT <ms>|AUTO]";
/// The arguments of `RL.COMMIT`.
pub(super) const COMMIT_USAGE: &str = "<id> [COST <n>] [UNIT <name> <n>]...";
/// The arguments of `RL.RELEASE`.
pub(super) const RELEASE_USAGE: &str = "<id>";
/// The arguments of `RL.RENEW`.
pub(super) const RENEW_USAGE: &str = "<id> [TTL <ms>]";

/// `RL.RESERVE`: takes the estimate and the slots if the limits allow it.
pub(super) fn reserve<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    let RedisReserve { request, options, max_wait } = match RedisReserve::parse(call.arguments) {
        Ok(reserve) => reserve,
        Err(refusal) => return call.refuse(&refusal),
    };
    let (node, version) = (call.node, call.session.version);
    let requests = std::slice::from_ref(&request);
    let units = request.costs.iter().map(|(unit, _)| *unit);
    measured(node, |now_ns| {
        let max_wait = max_wait.to_max_wait(node, call.session.stall, now_ns);
        match node.reserve(now_ns, requests, &options, ListenerKind::Redis, max_wait) {
            Ok(Submission::Decided(reserved)) => {
                write_reserved(&mut call.reply(), node, now_ns, &reserved, units);
            }
            Ok(Submission::Deferred(deferred)) => {
                // The reply outlives the connection's input, from which the units borrow.
                let units: Vec<_> = units.map(<[u8]>::to_vec).collect();
                return Execution::Deferred(Box::pin(async move {
                    let reserved = deferred.await;
                    let (mut out, units) = (Vec::new(), units.iter().map(Vec::as_slice));
                    let reply = &mut RespWriter::new(&mut out, version);
                    write_reserved(reply, node, node.clock().now_ns(), &reserved, units);
                    out
                }));
            }
            Err(undecided) => call.reply().error(&undecided_text(undecided)),
        }
        Execution::Done(AfterReply::Continue)
    })
}

/// `RL.COMMIT`: charges the real costs and frees the slots.
pub(super) fn commit<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    settle(call, |mut options| {
        let mut costs = Costs::new();
        while let [option, ..] = options {
            options = parse_cost(options, &mut costs)?.ok_or_else(|| syntax_error(option))?;
        }
        Ok(Settlement::Commit(costs))
    })
}

/// `RL.RELEASE`: returns all units and frees the slots.
pub(super) fn release<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    settle(call, |_| Ok(Settlement::Release))
}

/// `RL.RENEW`: keeps the reservation open for longer.
pub(super) fn renew<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    settle(call, |options| match options {
        [] => Ok(Settlement::Renew(None)),
        [option, ttl] if is_word(option, "TTL") => {
            Ok(Settlement::Renew(Some(milliseconds("TTL", ttl)?)))
        }
        [option, ..] => Err(syntax_error(option)),
    })
}

/// Settles the reservation that the first argument names. `parse` gets the other arguments.
fn settle<'c, 'n>(
    call: &mut CommandContext<'c, 'n>,
    parse: impl FnOnce(&[&'c [u8]]) -> Result<Settlement<'c>, RedisErrorText>,
) -> Execution<'n> {
    let (id, options) = call.arguments.split_first().expect("the table requires an argument");
    let (id, settlement) = match parse_id(id).and_then(|id| Ok((id, parse(options)?))) {
        Ok(parsed) => parsed,
        Err(refusal) => return call.refuse(&refusal),
    };
    let node = call.node;
    measured(node, |now_ns| {
        match node.settle_reservation(now_ns, id, &settlement, ListenerKind::Redis) {
            Ok((settled, unknown)) => {
                let units: Vec<_> = unknown_units(&settlement, unknown).collect();
                write_settled(&mut call.reply(), settled, &units);
            }
            Err(undecided) => call.reply().error(&undecided_text(undecided)),
        }
        Execution::Done(AfterReply::Continue)
    })
}

fn parse_id(argument: &[u8]) -> Result<ReservationId, RedisErrorText> {
    String::from_utf8_lossy(argument).parse().map_err(|error| format!("ERR {error}"))
}

/// The parsed arguments of `RL.RESERVE`.
struct RedisReserve<'i> {
    request: Request<'i>,
    options: ReserveOptions<'i>,
    max_wait: RedisWait,
}

impl<'i> RedisReserve<'i> {
    fn parse(arguments: &[&'i [u8]]) -> Result<Self, RedisErrorText> {
        let (&[key, endpoint], mut rest) =
            arguments.split_first_chunk().expect("the table requires two arguments");
        let mut request = Request::check(endpoint, key);
        let (mut options, mut max_wait) = (ReserveOptions::default(), RedisWait::Default);
        while !rest.is_empty() {
            rest = match (parse_cost(rest, &mut request.costs)?, rest) {
                (Some([option, minimum, after @ ..]), _) if is_word(option, "MIN") => {
                    let minimum = unsigned(minimum)
                        .ok_or("ERR a minimum must be a whole number from 0 to 2^64 - 1")?;
                    let (unit, _) = *request.costs.last().expect("a cost precedes the minimum");
                    options.min_costs.push((unit, minimum));
                    after
                }
                (Some(after), _) => after,
                (None, [option, ttl, after @ ..]) if is_word(option, "TTL") => {
                    options.ttl = Some(milliseconds("TTL", ttl)?);
                    after
                }
                (None, _) => parse_option(rest, &mut request, &mut max_wait)?,
            };
        }
        Ok(Self { request, options, max_wait })
    }
}

/// Counts a command and runs `answer` with the current time. Records the duration for a sample of
/// the commands that are answered at once, as for checks.
fn measured<'n>(node: &Node, answer: impl FnOnce(u64) -> Execution<'n>) -> Execution<'n> {
    let is_sampled = node.counters().count_frame(ListenerKind::Redis);
    let now_ns = node.clock().now_ns();
    let execution = answer(now_ns);
    if is_sampled && matches!(execution, Execution::Done(_)) {
        let took_ns = node.clock().now_ns().saturating_sub(now_ns);
        node.counters().record_prompt_duration(ListenerKind::Redis, took_ns);
    }
    execution
}

/// Writes the decision's map with one more field. `units` are those of the request's costs.
fn write_reserved<'u>(
    reply: &mut RespWriter<'_>,
    node: &Node,
    now_ns: u64,
    reserved: &Reserved<'_>,
    units: impl ExactSizeIterator<Item = &'u [u8]>,
) {
    reply.map(DECISION_FIELDS + 1);
    write_decision_fields(reply, node, now_ns, &reserved.decision);
    reply.bulk(b"reservation");
    let Some(reservation) = &reserved.reservation else { return reply.null() };
    reply.map(3);
    reply.bulk(b"id");
    reply.bulk(reservation.id.to_string().as_bytes());
    reply.bulk(b"ttl_ms");
    reply.unsigned(reservation.ttl.to_ms().expect("a time to live is finite"));
    reply.bulk(b"granted");
    let granted = units.zip(&reservation.granted);
    reply.map(granted.len());
    for (unit, amount) in granted {
        reply.bulk(unit);
        reply.unsigned(*amount);
    }
}

fn write_settled(
    reply: &mut RespWriter<'_>,
    Settled { outcome, ttl, .. }: Settled,
    unknown: &[&[u8]],
) {
    reply.map(3 + usize::from(!unknown.is_empty()));
    reply.bulk(b"outcome");
    reply.bulk(outcome.as_str().as_bytes());
    reply.bulk(b"accepted");
    reply.boolean(outcome.is_accepted());
    reply.bulk(b"ttl_ms");
    reply.unsigned(ttl.to_ms().expect("a time to live is finite"));
    if !unknown.is_empty() {
        reply.bulk(b"unknown_units");
        reply.array(unknown.len());
        unknown.iter().for_each(|unit| reply.bulk(unit));
    }
}
