//! Operator commands: `RL.RESET`, `RL.GRANT`, `RL.BAN`, `RL.UNBAN`, `RL.OVERRIDE` and
//! `RL.ENDOVERRIDE`.

use config::{OverrideParameters, parse_time};
use limiter::internals::ATTRIBUTES_MAX;
use limiter::{Network, Operated, Operation, Subject};
use wire::resp::{RespVersion, RespWriter};

use super::{CommandContext, Execution, RedisErrorText, is_word, syntax_error, unsigned};
use crate::listener::http::check::ParsedCheck;
use crate::node::OperateError;

/// The arguments of `RL.RESET`.
pub(super) const RESET_USAGE: &str = "<key> <endpoint> [ATTR <name> <value>]... [LIMIT <name>]";
/// The arguments of `RL.GRANT`.
pub(super) const GRANT_USAGE: &str =
    "<key> <endpoint> <units> [ATTR <name> <value>]... [LIMIT <name>]";
/// The arguments of `RL.BAN`.
pub(super) const BAN_USAGE: &str = "KEY <key> | IP <network> [FOR <time>]";
/// The arguments of `RL.UNBAN`.
pub(super) const UNBAN_USAGE: &str = "KEY <key> | IP <network>";
/// The arguments of `RL.OVERRIDE`.
pub(super) const OVERRIDE_USAGE: &str = "<key> <endpoint> <limit> RATE <rate> [BURST <n>] | COUNT \
                                         <count> | CONCURRENCY <n> | DENY | UNLIMITED [FOR <time>] \
                                         [ATTR <name> <value>]...";
/// The arguments of `RL.ENDOVERRIDE`.
pub(super) const END_OVERRIDE_USAGE: &str = "<key> <endpoint> <limit> [ATTR <name> <value>]...";

struct OperatorOptions<'c> {
    attributes: Vec<(Vec<u8>, Vec<u8>)>,
    limit: Option<&'c str>,
    rate: Option<&'c str>,
    burst: Option<u64>,
    count: Option<&'c str>,
    concurrency: Option<u64>,
    for_ns: Option<u64>,
    deny: bool,
    unlimited: bool,
}

fn text(argument: &[u8]) -> Result<&str, RedisErrorText> {
    std::str::from_utf8(argument).map_err(|_| "ERR an argument is not valid UTF-8".to_owned())
}

impl<'c> OperatorOptions<'c> {
    /// Parses the options, and refuses any that are not in `known`.
    fn read(mut rest: &'c [&'c [u8]], known: &[&str]) -> Result<Self, RedisErrorText> {
        let mut options = Self {
            attributes: Vec::new(),
            limit: None,
            rate: None,
            burst: None,
            count: None,
            concurrency: None,
            for_ns: None,
            deny: false,
            unlimited: false,
        };
        while let [option, after @ ..] = rest {
            let word = known.iter().find(|word| is_word(option, word)).copied();
            rest = match (word, after) {
                (Some("ATTR"), [name, value, after @ ..]) => {
                    if options.attributes.len() == ATTRIBUTES_MAX {
                        return Err(format!("ERR there are more than {ATTRIBUTES_MAX} attributes"));
                    }
                    options.attributes.push((name.to_vec(), value.to_vec()));
                    after
                }
                (Some("LIMIT"), [name, after @ ..]) => {
                    options.limit = Some(text(name)?);
                    after
                }
                (Some("RATE"), [rate, after @ ..]) => {
                    options.rate = Some(text(rate)?);
                    after
                }
                (Some("BURST"), [burst, after @ ..]) => {
                    options.burst =
                        Some(unsigned(burst).ok_or("ERR BURST must be a whole number")?);
                    after
                }
                (Some("COUNT"), [count, after @ ..]) => {
                    options.count = Some(text(count)?);
                    after
                }
                (Some("CONCURRENCY"), [slots, after @ ..]) => {
                    options.concurrency =
                        Some(unsigned(slots).ok_or("ERR CONCURRENCY must be a whole number")?);
                    after
                }
                (Some("FOR"), [time, after @ ..]) => {
                    let ns = parse_time(text(time)?).map_err(|error| format!("ERR {error}"))?;
                    options.for_ns = Some(ns);
                    after
                }
                (Some("DENY"), after) => {
                    options.deny = true;
                    after
                }
                (Some("UNLIMITED"), after) => {
                    options.unlimited = true;
                    after
                }
                _ => return Err(syntax_error(option)),
            };
        }
        Ok(options)
    }

    /// The request that selects the buckets.
    fn target(&mut self, key: &[u8], endpoint: &[u8]) -> ParsedCheck {
        ParsedCheck::from_bytes(endpoint, key, std::mem::take(&mut self.attributes))
    }
}

/// Awaits `operation`, and replies with two numbers: the changed buckets, bans or overrides, and
/// the units.
fn run<'n>(
    call: &CommandContext<'_, 'n>,
    operation: impl Future<Output = Result<Operated, OperateError>> + Send + 'n,
) -> Execution<'n> {
    let version = call.session.version;
    Execution::Barrier(Box::pin(async move { encode_outcome(version, operation.await) }))
}

fn encode_outcome(version: RespVersion, outcome: Result<Operated, OperateError>) -> Vec<u8> {
    let mut out = Vec::new();
    let mut reply = RespWriter::new(&mut out, version);
    match outcome {
        Ok(Operated { changed, units, .. }) => {
            reply.array(2);
            reply.unsigned(changed as u64);
            reply.unsigned(units);
        }
        Err(error) => reply.error(&format!("ERR {error}")),
    }
    out
}

/// `RL.RESET key endpoint [ATTR name value]... [LIMIT name]`.
pub(super) fn reset<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    let [key, endpoint, rest @ ..] = call.arguments else { return call.wrong_arity() };
    let mut options = match OperatorOptions::read(rest, &["ATTR", "LIMIT"]) {
        Ok(options) => options,
        Err(refusal) => return call.refuse(&refusal),
    };
    if !call.authorise() {
        return Execution::Done(super::AfterReply::Continue);
    }
    let target = options.target(key, endpoint);
    let limit = options.limit.map(str::to_owned);
    let node = call.node;
    run(call, async move {
        let request = target.to_request();
        node.operate(&Operation::Reset { request, limit: limit.as_deref() }).await
    })
}

/// `RL.GRANT key endpoint units [ATTR name value]... [LIMIT name]`.
pub(super) fn grant<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    let [key, endpoint, units, rest @ ..] = call.arguments else { return call.wrong_arity() };
    let Some(units) = unsigned(units).filter(|units| *units > 0) else {
        return call.refuse("ERR units must be a whole number of at least 1");
    };
    let mut options = match OperatorOptions::read(rest, &["ATTR", "LIMIT"]) {
        Ok(options) => options,
        Err(refusal) => return call.refuse(&refusal),
    };
    if !call.authorise() {
        return Execution::Done(super::AfterReply::Continue);
    }
    let target = options.target(key, endpoint);
    let limit = options.limit.map(str::to_owned);
    let node = call.node;
    run(call, async move {
        let request = target.to_request();
        node.operate(&Operation::Grant { request, limit: limit.as_deref(), units }).await
    })
}

/// Parses `KEY key` or `IP network`.
fn subject(kind: &[u8], value: &[u8]) -> Result<Subject, RedisErrorText> {
    if is_word(kind, "KEY") {
        return Ok(Subject::Key(value.to_vec()));
    }
    if !is_word(kind, "IP") {
        return Err("ERR expected KEY <key> or IP <network>".to_owned());
    }
    text(value)?.parse::<Network>().map(Subject::Network).map_err(|error| format!("ERR {error}"))
}

/// `RL.BAN KEY key [FOR time]`, `RL.BAN IP network [FOR time]`.
pub(super) fn ban<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    let [kind, value, rest @ ..] = call.arguments else { return call.wrong_arity() };
    let read = subject(kind, value)
        .and_then(|subject| OperatorOptions::read(rest, &["FOR"]).map(|it| (subject, it.for_ns)));
    let (subject, for_ns) = match read {
        Ok(read) => read,
        Err(refusal) => return call.refuse(&refusal),
    };
    if !call.authorise() {
        return Execution::Done(super::AfterReply::Continue);
    }
    let node = call.node;
    run(call, async move { node.operate(&Operation::Ban { subject, for_ns }).await })
}

/// `RL.UNBAN KEY key`, `RL.UNBAN IP network`.
pub(super) fn unban<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    let [kind, value] = call.arguments else { return call.wrong_arity() };
    let subject = match subject(kind, value) {
        Ok(subject) => subject,
        Err(refusal) => return call.refuse(&refusal),
    };
    if !call.authorise() {
        return Execution::Done(super::AfterReply::Continue);
    }
    let node = call.node;
    run(call, async move { node.operate(&Operation::Unban { subject }).await })
}

/// `RL.OVERRIDE key endpoint limit RATE rate [BURST n] | COUNT count | CONCURRENCY n | DENY |
/// UNLIMITED [FOR time] [ATTR name value]...`.
pub(super) fn override_key<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    const KNOWN: [&str; 8] =
        ["ATTR", "RATE", "BURST", "COUNT", "CONCURRENCY", "DENY", "UNLIMITED", "FOR"];
    let [key, endpoint, limit, rest @ ..] = call.arguments else { return call.wrong_arity() };
    let read = OperatorOptions::read(rest, &KNOWN).and_then(|options| Ok((options, text(limit)?)));
    let (mut options, limit) = match read {
        Ok(read) => read,
        Err(refusal) => return call.refuse(&refusal),
    };
    if !call.authorise() {
        return Execution::Done(super::AfterReply::Continue);
    }
    let exception = OverrideParameters {
        rate: options.rate,
        burst: options.burst,
        limit: options.count,
        concurrency: options.concurrency,
        deny: options.deny,
        unlimited: options.unlimited,
    };
    let quota = match call.node.exception(limit, &exception) {
        Ok(quota) => quota,
        Err(error) => return call.refuse(&format!("ERR {error}")),
    };
    let target = options.target(key, endpoint);
    let (limit, for_ns) = (limit.to_owned(), options.for_ns);
    let node = call.node;
    run(call, async move {
        let request = target.to_request();
        node.operate(&Operation::Override { request, limit: &limit, quota, for_ns }).await
    })
}

/// `RL.ENDOVERRIDE key endpoint limit [ATTR name value]...`.
pub(super) fn end_override<'n>(call: &mut CommandContext<'_, 'n>) -> Execution<'n> {
    let [key, endpoint, limit, rest @ ..] = call.arguments else { return call.wrong_arity() };
    let read =
        OperatorOptions::read(rest, &["ATTR"]).and_then(|options| Ok((options, text(limit)?)));
    let (mut options, limit) = match read {
        Ok(read) => read,
        Err(refusal) => return call.refuse(&refusal),
    };
    if !call.authorise() {
        return Execution::Done(super::AfterReply::Continue);
    }
    let (target, limit) = (options.target(key, endpoint), limit.to_owned());
    let node = call.node;
    run(call, async move {
        let request = target.to_request();
        node.operate(&Operation::EndOverride { request, limit: &limit }).await
    })
}
