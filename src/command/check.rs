//! `rlnode check ENDPOINT KEY`: sends one check to the node and prints the decision.
//!
//! `reserve.rs` has the part that `--reserve` adds.

use std::fmt::Write;
use std::net::{AddrParseError, IpAddr};
use std::time::Duration;

use clap::{Args, ValueEnum};
use client::{Answer, blocking};
use config::display;
use limiter::internals::ATTRIBUTES_MAX;
use limiter::{Reason, Request};
use serde::Serialize;
use serde_json::json;

use super::Console;
use super::check_json::{request_json, to_answer, to_decision, to_line};
use super::costs::CostArgs;
use super::delivery::{Deliverable, DeliveryArgs, Undelivered, from_node, max_wait_ms};
use super::http_client::{Operator, RequestFailure};
use super::reserve::{OutgoingReserve, ReserveArgs, ReserveJson};
use crate::exit::Exit;

/// Ask whether a request is allowed, and charge or reserve its cost
#[derive(Debug, Args)]
#[command(mut_arg("cost", |cost| cost.help("Cost of the request; may be repeated [default: 1]")))]
#[command(after_help = "Exit codes: 0 if allowed, 1 if denied, 2 if the node refuses the request \
                        or does not answer.")]
pub(crate) struct CheckArgs {
    /// Endpoint of the request, such as `POST /login`
    endpoint: String,
    /// Key that identifies the caller
    key: String,
    #[command(flatten)]
    costs: CostArgs,
    /// Attribute of the request, such as plan=pro; may be repeated
    #[arg(long = "attribute", value_name = "NAME=VALUE", value_parser = parse_attribute)]
    attributes: Vec<(String, String)>,
    /// The caller's address; the same as --attribute ip=ADDRESS
    #[arg(long, value_name = "ADDRESS", value_parser = parse_ip)]
    ip: Option<String>,
    /// Operation to perform
    #[arg(long, value_enum, default_value_t)]
    op: OpName,
    #[command(flatten)]
    reserve: ReserveArgs,
    #[command(flatten)]
    delivery: DeliveryArgs,
    /// Show every limit that applied
    #[arg(long)]
    details: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// The values of `--op`.
#[derive(Clone, Copy, Debug, Default, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum OpName {
    /// Spend the cost if enough units are left
    #[default]
    Check,
    /// Show the decision without spending anything
    Peek,
    /// Spend the cost even if too few units are left
    Debit,
    /// Give the cost back
    Refund,
}

/// Parses a number of units. Like the listeners, it accepts decimal digits only, without a sign.
pub(super) fn parse_units(text: &str) -> Result<u64, String> {
    let is_whole = text.bytes().all(|byte| byte.is_ascii_digit());
    let number = text.parse().ok().filter(|_| is_whole);
    number.ok_or_else(|| format!("write a whole number from 0 to {}, in digits only", u64::MAX))
}

/// Like [`parse_units`], but rejects 0.
pub(super) fn parse_positive_units(text: &str) -> Result<u64, String> {
    match parse_units(text)? {
        0 => Err("write at least 1".to_owned()),
        units => Ok(units),
    }
}

pub(super) fn parse_attribute(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write it as NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn parse_ip(text: &str) -> Result<String, AddrParseError> {
    text.parse::<IpAddr>().map(|_| text.to_owned())
}

impl CheckArgs {
    /// Sends the check and prints the decision.
    pub(crate) fn run(mut self, output: &mut Console<'_>) -> Exit {
        self.attributes.extend(self.ip.take().map(|address| ("ip".to_owned(), address)));
        output.print_verdict(self.send())
    }

    /// Returns whether the request is allowed, and the text to print.
    fn send(&self) -> Result<(bool, String), String> {
        let request = self.to_request()?;
        let Some(options) = self.reserve.to_options(&self.costs)? else {
            let answer = self.delivery.send(&OutgoingCheck { op: self.op, request })?;
            let text = if self.json {
                to_line(&to_decision(&answer, self.details))
            } else {
                format_decision(&answer)
            };
            return Ok((answer.allowed, text));
        };
        let (answer, reservation) = self.delivery.send(&OutgoingReserve { request, options })?;
        let text = match reservation {
            _ if self.json => {
                to_line(&ReserveJson { decision: to_decision(&answer, self.details), reservation })
            }
            Some(reservation) => format!("{}\n{reservation}", format_decision(&answer)),
            None => format_decision(&answer),
        };
        Ok((answer.allowed, text))
    }

    fn to_request(&self) -> Result<Request<'_>, String> {
        if self.attributes.len() > ATTRIBUTES_MAX {
            return Err(format!(
                "there are {} attributes; give {ATTRIBUTES_MAX} at most",
                self.attributes.len()
            ));
        }
        let mut request = Request::check(self.endpoint.as_bytes(), self.key.as_bytes());
        request.details = self.details;
        request.costs = self.costs.to_costs()?;
        for (name, value) in &self.attributes {
            request = request.with_attribute(name.as_bytes(), value.as_bytes());
        }
        request.validate().map_err(|error| error.to_string())?;
        Ok(request)
    }
}

/// A check that is ready to be sent.
struct OutgoingCheck<'a> {
    op: OpName,
    request: Request<'a>,
}

impl Deliverable for OutgoingCheck<'_> {
    type Reply = Answer;

    fn send_frame(&self, client: &mut blocking::Client) -> Result<Answer, Undelivered> {
        from_node(match self.op {
            OpName::Check => client.check(&self.request)?,
            OpName::Peek => client.peek(&self.request)?,
            OpName::Debit => client.debit(&self.request)?,
            OpName::Refund => client.refund(&self.request)?,
        })
    }

    fn send_http(&self, node: &Operator, timeout: Duration) -> Result<Answer, RequestFailure> {
        let mut body = request_json(&self.request);
        body["op"] = json!(self.op);
        body["max_wait_ms"] = json!(max_wait_ms(timeout));
        node.post("/v1/check", &body, timeout).map(to_answer)
    }

    fn consequence(&self, may_have_applied: bool) -> &'static str {
        match (self.op, may_have_applied) {
            (OpName::Refund, true) => "the cost may still have been refunded",
            (OpName::Refund, false) => "nothing was refunded",
            (OpName::Peek, _) | (_, false) => "nothing was spent",
            (OpName::Check | OpName::Debit, true) => "the cost may still have been spent",
        }
    }
}

/// Formats the decision as one line, followed by one line per detail.
fn format_decision(answer: &Answer) -> String {
    let mut text = format_verdict(
        answer.allowed,
        &answer.limit_name,
        (answer.remaining, answer.limit),
        answer.reason,
        answer.retry_after,
        answer.reset_after,
    );
    if answer.delay != Some(Duration::ZERO) {
        let _ = write!(text, "; wait {} before acting", display::wait(answer.delay));
    }
    for detail in &answer.details {
        let line = format_verdict(
            detail.allowed,
            &detail.limit_name,
            (detail.remaining, detail.limit),
            detail.reason,
            detail.retry_after,
            detail.reset_after,
        );
        let _ = write!(text, "\n  {line}");
        if detail.delay != Some(Duration::ZERO) {
            let _ = write!(text, "; wait {} before acting", display::wait(detail.delay));
        }
        if detail.shadow {
            text.push_str(" (shadow: not enforced)");
        }
    }
    if answer.details_cut {
        text.push_str("\n  and more limits, which did not fit in the reply");
    }
    text
}

fn format_verdict(
    allowed: bool,
    limit_name: &str,
    (remaining, limit): (Option<u64>, Option<u64>),
    reason: Option<Reason>,
    retry_after: Option<Duration>,
    reset_after: Option<Duration>,
) -> String {
    let mut text = if allowed { "allowed" } else { "denied" }.to_owned();
    let _ = match limit_name {
        "" if reason == Some(Reason::Banned) => write!(text, " before any limit"),
        "" => write!(text, ": no enforced limit matches"),
        name => write!(text, " by `{name}`"),
    };
    // A rule that denies without counting may have a capacity, but showing it would mislead.
    let is_counted = reason != Some(Reason::Deny);
    if let (true, Some(remaining), Some(limit)) = (is_counted, remaining, limit) {
        let _ = write!(text, ": {remaining} of {limit} left");
    }
    if !allowed {
        let word = reason.map_or("unknown reason", Reason::as_str);
        let _ = match retry_after {
            // The node cannot know when it will have memory for the key, so promise nothing.
            Some(_) if reason == Some(Reason::Full) => {
                write!(text, " ({word}); try again in {}", display::wait(retry_after))
            }
            Some(_) => write!(text, " ({word}); would pass in {}", display::wait(retry_after)),
            None => write!(text, " ({word}); waiting will not help"),
        };
    }
    if limit.is_some() && reset_after.is_some_and(|wait| !wait.is_zero()) {
        let _ = write!(text, "; full again in {}", display::wait(reset_after));
    }
    text
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use client::Detail;
    use limiter::Freshness;

    use super::*;

    fn answer() -> Answer {
        let mut answer = Answer::default();
        answer.allowed = true;
        answer.limit_name = "per-key".to_owned();
        answer.limit = Some(100);
        answer.remaining = Some(99);
        answer.reset_after = Some(Duration::from_millis(100));
        answer.reset_at = Some(SystemTime::UNIX_EPOCH + Duration::from_secs(7));
        answer.retry_after = Some(Duration::ZERO);
        answer.delay = Some(Duration::ZERO);
        answer.reason = Some(Reason::Ok);
        answer.freshness = Some(Freshness::Alone);
        answer
    }

    #[test]
    fn an_allowed_answer_shows_the_remaining_units() {
        assert_eq!(
            format_decision(&answer()),
            "allowed by `per-key`: 99 of 100 left; full again in 100 ms"
        );
    }

    #[test]
    fn a_denied_answer_says_how_long_to_wait() {
        let mut denied = answer();
        denied.allowed = false;
        denied.remaining = Some(0);
        denied.reason = Some(Reason::Limit);
        denied.retry_after = Some(Duration::from_millis(800));
        denied.reset_after = Some(Duration::from_secs(5));
        assert_eq!(
            format_decision(&denied),
            "denied by `per-key`: 0 of 100 left (limit); would pass in 800 ms; full again in 5 s"
        );
        let mut never = denied.clone();
        never.limit_name = "closed".to_owned();
        never.limit = Some(0);
        never.reason = Some(Reason::Deny);
        never.retry_after = None;
        never.reset_after = None;
        never.reset_at = None;
        assert_eq!(format_decision(&never), "denied by `closed` (deny); waiting will not help");
        // A missing attribute causes this denial, so the capacity is irrelevant.
        let mut missing = never;
        missing.limit = Some(5);
        assert_eq!(format_decision(&missing), "denied by `closed` (deny); waiting will not help");
        let mut full = denied;
        full.reason = Some(Reason::Full);
        full.retry_after = Some(Duration::from_secs(1));
        full.reset_after = None;
        assert_eq!(
            format_decision(&full),
            "denied by `per-key`: 0 of 100 left (full); try again in 1 s"
        );
    }

    #[test]
    fn a_queued_check_shows_its_delay() {
        let delay = Some(Duration::from_millis(1_980));
        let detail = |limit_name: &str, delay, shadow| {
            let mut detail = Detail::default();
            detail.limit_name = limit_name.to_owned();
            detail.allowed = true;
            detail.reason = Some(Reason::Ok);
            detail.shadow = shadow;
            detail.limit = Some(100);
            detail.remaining = Some(0);
            detail.reset_after = Some(Duration::ZERO);
            detail.retry_after = Some(Duration::ZERO);
            detail.delay = delay;
            detail
        };
        let details = vec![detail("a", Some(Duration::ZERO), false), detail("b", delay, true)];
        let text = format_decision(&{
            let mut answer = answer();
            answer.delay = delay;
            answer.details = details;
            answer
        });
        assert_eq!(
            text,
            "allowed by `per-key`: 99 of 100 left; full again in 100 ms; \
             wait 1.98 s before acting\n  \
             allowed by `a`: 0 of 100 left\n  allowed by `b`: 0 of 100 left; wait 1.98 s before \
             acting (shadow: not enforced)"
        );
    }

    #[test]
    fn a_full_bucket_shows_no_reset_time() {
        let mut untouched = answer();
        untouched.remaining = Some(100);
        untouched.reset_after = Some(Duration::ZERO);
        assert_eq!(format_decision(&untouched), "allowed by `per-key`: 100 of 100 left");
    }

    #[test]
    fn details_say_when_they_reset() {
        let detail = |reset_after| {
            let mut detail = Detail::default();
            detail.limit_name = "per-key".to_owned();
            detail.allowed = true;
            detail.reason = Some(Reason::Ok);
            detail.limit = Some(100);
            detail.remaining = Some(99);
            detail.reset_after = reset_after;
            detail.retry_after = Some(Duration::ZERO);
            detail.delay = Some(Duration::ZERO);
            detail
        };
        let at_ms = |reset_after| {
            let mut answer = answer();
            answer.details = vec![detail(reset_after)];
            json!(to_decision(&answer, true))["details"][0]["reset_at_ms"].as_u64()
        };
        assert_eq!(at_ms(answer().reset_after), Some(7_000));
        assert_eq!(at_ms(Some(Duration::from_secs(2))), Some(8_900));
        assert_eq!(at_ms(None), None);
    }

    #[test]
    fn an_answer_without_a_limit_says_so() {
        let mut unmatched = answer();
        unmatched.limit_name = String::new();
        unmatched.limit = None;
        unmatched.remaining = None;
        assert_eq!(format_decision(&unmatched), "allowed: no enforced limit matches");
    }

    #[test]
    fn a_ban_is_not_shown_as_unmatched() {
        let mut banned = answer();
        banned.allowed = false;
        banned.limit_name = String::new();
        banned.limit = None;
        banned.remaining = None;
        banned.reason = Some(Reason::Banned);
        banned.retry_after = Some(Duration::from_secs(900));
        assert_eq!(
            format_decision(&banned),
            "denied before any limit (banned); would pass in 15 min"
        );
    }

    #[test]
    fn a_number_of_units_is_written_in_digits_alone() {
        assert_eq!(parse_units("18446744073709551615"), Ok(u64::MAX));
        for text in ["", "+5", "-0", "-1", " 5", "5 ", "1_000", "5.0", "5e0", "0x5", "٥"] {
            assert!(parse_units(text).is_err(), "{text}");
        }
        assert_eq!((parse_positive_units("1"), parse_positive_units("0").is_err()), (Ok(1), true));
    }

    #[test]
    fn an_attribute_needs_its_name() {
        assert_eq!(parse_attribute("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert!(parse_attribute("a").is_err());
    }
}
