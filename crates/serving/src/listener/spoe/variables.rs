//! Writes the answer to a forwarded request as the variables that HAProxy's rules read.

use wire::spop::{AckWriter, NotifyId};

use crate::node::GatewayAnswer;
use crate::node::headers::RateLimitHeader;

const VERDICT: &str = "verdict";
const ALLOWED: &str = "allowed";
const DENIED: &str = "denied";

/// Appends the ack for `answer`. A variable that has no value stays unset.
pub(super) fn write_answer(out: &mut Vec<u8>, id: NotifyId, answer: &GatewayAnswer<'_>) {
    let mut ack = AckWriter::new(out, id);
    if answer.is_allowed() {
        ack.set_text(VERDICT, ALLOWED);
        if let Some(delay_ms) = answer.delay.to_ms().filter(|ms| *ms > 0) {
            ack.set_number("delay_ms", delay_ms);
        }
        if !answer.report.is_empty() {
            ack.set_bytes("report", &answer.report);
        }
    } else {
        ack.set_text(VERDICT, DENIED);
        ack.set_number("status", answer.status.into());
        ack.set_text("body", &answer.body());
        if !answer.denied_by.is_empty() {
            ack.set_text("denied_by", answer.denied_by);
        }
    }
    for (header, value) in answer.headers.iter() {
        ack.set_text(variable_of(header), value);
    }
}

fn variable_of(header: RateLimitHeader) -> &'static str {
    match header {
        RateLimitHeader::Limit => "limit",
        RateLimitHeader::Remaining => "remaining",
        RateLimitHeader::Reset => "reset",
        RateLimitHeader::Limit06 => "limit_06",
        RateLimitHeader::Remaining06 => "remaining_06",
        RateLimitHeader::Reset06 => "reset_06",
        RateLimitHeader::State => "state",
        RateLimitHeader::Policy => "policy",
        RateLimitHeader::RetryAfter => "retry_after",
    }
}
