//! Encodes reply frames.

use limiter::internals::ServiceLimit;
use limiter::{Decision, Reservation, Reserved, Settled, Verdict};

use super::header::{FrameKind, FrameWriter};
use super::middleware::REPLY_HEAD_BYTES;
use super::reservation::{UnknownCosts, append_reservation, append_settled};
use super::{
    ANSWER_ALLOWED, ANSWER_DETAILS_TRUNCATED, ANSWER_FORWARDED, ANSWER_HIDES_QUOTA,
    ANSWER_MIDDLEWARE, ANSWER_NEEDS_BYTES, ANSWER_RESERVATION, ANSWER_SETTLED, CHECKS_MAX,
    DETAIL_BYTES, DETAIL_SHADOW, DETAILS_MAX, FORWARDED_REPLY_BYTES_MAX, FRAME_BYTES_MAX,
    GatewayReply, HEADER_VALUES_BYTES_MAX, LIMIT_NAME_BYTES_MAX, MIDDLEWARE_BYTES_MAX,
    MiddlewareReply, NO_NUMBER, REPLY_RECORD_BYTES, REPLY_RECORD_BYTES_MAX, RESERVATION_BYTES_MAX,
    Status,
};
use crate::ratelimit::RateLimitFields;

/// Appends a reply frame to a buffer.
///
/// Append one answer or status for each record of the request, in order. The frame is invalid until
/// [`ReplyWriter::finish`].
#[derive(Debug)]
#[must_use = "the frame is not complete before `finish`"]
pub struct ReplyWriter<'b> {
    frame: FrameWriter<'b>,
    checks: usize,
    /// The room that details and header values leave for the reservations and tokens of later answers.
    extra_bytes: usize,
    bytes_max: usize,
}

impl<'b> ReplyWriter<'b> {
    /// Starts a frame for up to [`CHECKS_MAX`] answers at the end of `out`.
    ///
    /// Details may use the space that so many answers leave, which is at least 16,079 bytes.
    pub fn new(out: &'b mut Vec<u8>, id: u64) -> Self {
        Self::bounded(out, id, CHECKS_MAX, FRAME_BYTES_MAX)
    }

    /// Starts a frame for `checks` answers at the end of `out`. The writer omits details that would
    /// make the frame exceed `bytes_max`, which it caps at [`FRAME_BYTES_MAX`].
    ///
    /// Pass the request's length on UDP beyond loopback, and [`FRAME_BYTES_MAX`] elsewhere. The
    /// answers themselves are always written. If the bound is strict and below
    /// [`reply_bytes_max`](super::reply_bytes_max) of `checks`, the caller must reject the request
    /// before deciding it.
    pub fn bounded(out: &'b mut Vec<u8>, id: u64, checks: usize, bytes_max: usize) -> Self {
        let bytes_max = bytes_max.min(FRAME_BYTES_MAX);
        Self {
            frame: FrameWriter::new(out, FrameKind::Reply, id),
            checks,
            extra_bytes: 0,
            bytes_max,
        }
    }

    /// Keeps room for reservations and tokens, which the writer never omits. Pass the request's
    /// [`extra_bytes`](super::RequestFrame::extra_bytes) before the first answer.
    pub fn with_extra_bytes(self, extra_bytes: usize) -> Self {
        Self { extra_bytes, ..self }
    }

    /// Appends the decision of the next check. `reset_at_ms` is the end of its `reset_after`, in
    /// milliseconds of Unix time. `None` means never.
    pub fn decision(&mut self, decision: &Decision<'_>, reset_at_ms: Option<u64>) {
        let start = self.verdict(decision, reset_at_ms);
        if !decision.details.is_empty() {
            let end = self.room_end();
            self.details(start, &decision.details, end);
        }
    }

    /// Appends a record with `decision` but without its details, and returns the record's offset.
    #[inline(always)]
    fn verdict(&mut self, decision: &Decision<'_>, reset_at_ms: Option<u64>) -> usize {
        let verdict = &decision.verdict;
        let name = bounded_name(verdict.limit_name);
        let out = self.frame.out();
        let start = out.len();
        out.extend_from_slice(&[0; REPLY_RECORD_BYTES]);
        let record = &mut out[start..][..REPLY_RECORD_BYTES];
        record[0] = byte(REPLY_RECORD_BYTES + name.len());
        record[3] = if verdict.allowed { ANSWER_ALLOWED } else { 0 };
        record[4] = verdict.reason as u8;
        record[5] = decision.freshness as u8;
        record[6] = byte(name.len());
        put(record, 8, verdict.limit.unwrap_or(NO_NUMBER));
        put(record, 16, verdict.remaining.unwrap_or(NO_NUMBER));
        put(record, 24, verdict.reset_after.to_ns());
        put(record, 32, reset_at_ms.unwrap_or(NO_NUMBER));
        put(record, 40, verdict.retry_after.to_ns());
        put(record, 48, verdict.delay.to_ns());
        record[56..60].copy_from_slice(&decision.stale_ms.to_le_bytes());
        out.extend_from_slice(name.as_bytes());
        self.frame.count_record();
        start
    }

    /// Like [`ReplyWriter::decision`], and appends the header values for `limits` if they fit.
    pub fn decision_with_headers(
        &mut self,
        decision: &Decision<'_>,
        reset_at_ms: Option<u64>,
        limits: &[ServiceLimit<'_>],
    ) {
        let start = self.frame.out().len();
        self.decision(decision, reset_at_ms);
        self.header_values(start, &decision.verdict, limits);
    }

    /// Appends the answer to a reserve: its decision, its reservation if it has one, and the header
    /// values for `limits` if they are given and fit.
    pub fn reserved(
        &mut self,
        reserved: &Reserved<'_>,
        reset_at_ms: Option<u64>,
        limits: Option<&[ServiceLimit<'_>]>,
    ) {
        let start = self.frame.out().len();
        self.decision(&reserved.decision, reset_at_ms);
        self.extra_bytes = self.extra_bytes.saturating_sub(RESERVATION_BYTES_MAX);
        if let Some(reservation) = &reserved.reservation {
            let out = self.frame.out();
            out[start + 3] |= ANSWER_RESERVATION;
            append_reservation(out, reservation);
            set_length(&mut out[start..]);
        }
        if let Some(limits) = limits {
            self.header_values(start, &reserved.decision.verdict, limits);
        }
    }

    /// Appends the answer to a commit, release or renew.
    pub fn settled(&mut self, settled: Settled) {
        self.committed(settled, UnknownCosts::default());
    }

    /// Like [`Self::settled`], for a commit that may have `unknown` units.
    pub fn committed(&mut self, settled: Settled, unknown: UnknownCosts) {
        let out = self.frame.out();
        let start = out.len();
        out.extend_from_slice(&[0; REPLY_RECORD_BYTES]);
        out[start + 3] =
            ANSWER_SETTLED | if settled.outcome.is_accepted() { ANSWER_ALLOWED } else { 0 };
        append_settled(out, settled, unknown);
        set_length(&mut out[start..]);
        self.frame.count_record();
    }

    /// Appends the answer to a forwarded request.
    ///
    /// # Panics
    /// The answer must keep the frame within [`FORWARDED_REPLY_BYTES_MAX`]. A node's answers do,
    /// because their texts have bounds.
    pub fn forwarded(&mut self, answer: &GatewayReply<'_>) {
        let name = bounded_name(answer.limit_name);
        let mut record = [0; REPLY_RECORD_BYTES];
        record[3] = ANSWER_FORWARDED
            | if answer.status == 200 { ANSWER_ALLOWED } else { 0 }
            | if answer.report_needs_bytes { ANSWER_NEEDS_BYTES } else { 0 };
        record[6] = byte(name.len());
        put(&mut record, 48, answer.delay.to_ns());
        let out = self.frame.out();
        let start = out.len();
        out.extend_from_slice(&record);
        out.extend_from_slice(name.as_bytes());
        answer.append_fields(out).expect("the texts of an answer are short");
        set_length(&mut out[start..]);
        self.frame.count_record();
        debug_assert!(self.frame.len() <= FORWARDED_REPLY_BYTES_MAX, "padding covers the answer");
    }

    /// Appends the answer to a middleware, with as much of `reply` as fits, and then of the details.
    pub fn middleware(
        &mut self,
        decision: &Decision<'_>,
        reset_at_ms: Option<u64>,
        reservation: Option<&Reservation>,
        reply: &MiddlewareReply<'_>,
    ) {
        let start = self.verdict(decision, reset_at_ms);
        self.extra_bytes = self.extra_bytes.saturating_sub(MIDDLEWARE_BYTES_MAX);
        let end = self.room_end().saturating_sub(RESERVATION_BYTES_MAX);
        let lengths = reply.lengths_within(end.saturating_sub(self.frame.out().len()));
        let fields_bytes = REPLY_HEAD_BYTES + lengths.iter().sum::<usize>();
        self.details(start, &decision.details, end.saturating_sub(fields_bytes));
        let out = self.frame.out();
        out[start + 3] |=
            ANSWER_MIDDLEWARE | if reply.report_needs_bytes { ANSWER_NEEDS_BYTES } else { 0 };
        if let Some(reservation) = reservation {
            out[start + 3] |= ANSWER_RESERVATION;
            append_reservation(out, reservation);
        }
        reply.append(out, lengths);
        set_length(&mut out[start..]);
    }

    /// Appends the answer to a report, which only confirms its receipt.
    pub fn reported(&mut self) {
        let mut record = [0; REPLY_RECORD_BYTES];
        record[0] = byte(REPLY_RECORD_BYTES);
        self.frame.out().extend_from_slice(&record);
        self.frame.count_record();
    }

    /// Extends the last record, which begins at the offset `start`, by header values if they fit.
    fn header_values(&mut self, start: usize, deciding: &Verdict<'_>, limits: &[ServiceLimit<'_>]) {
        let end = self.room_end();
        let RateLimitFields { state, policy, hides_quota } =
            RateLimitFields::of(deciding, limits, HEADER_VALUES_BYTES_MAX);
        let out = self.frame.out();
        if hides_quota {
            out[start + 3] |= ANSWER_HIDES_QUOTA;
        }
        if out.len() + 2 * size_of::<u16>() + state.len() + policy.len() > end {
            return;
        }
        for value in [state, policy] {
            out.extend_from_slice(&length_bytes(value.len()));
            out.extend_from_slice(value.as_bytes());
        }
        set_length(&mut out[start..]);
    }

    /// Extends the last record, which begins at the offset `start`, by the details that fit before `end`.
    fn details(&mut self, start: usize, details: &[Verdict<'_>], end: usize) {
        let out = self.frame.out();
        let written = append_details(out, details, end);
        if written < details.len() {
            out[start + 3] |= ANSWER_DETAILS_TRUNCATED;
        }
        out[start + 7] = byte(written);
        set_length(&mut out[start..]);
    }

    /// Appends a status for the next check, in place of a decision.
    pub fn status(&mut self, status: Status) {
        let mut record = [0; REPLY_RECORD_BYTES];
        record[0] = byte(REPLY_RECORD_BYTES);
        record[2] = status.to_u8();
        self.frame.out().extend_from_slice(&record);
        self.frame.count_record();
    }

    /// Moves the partial frame out of the buffer while a check is deferred. Also returns the
    /// buffer, as it was before the frame.
    pub fn pause(self) -> (PausedReply, &'b mut Vec<u8>) {
        let Self { frame, checks, extra_bytes, bytes_max } = self;
        let (frame, out) = frame.pause();
        (PausedReply { frame, checks, extra_bytes, bytes_max }, out)
    }

    /// Completes the frame and returns the buffer. A frame without answers is removed from it.
    pub fn finish(self) -> &'b mut Vec<u8> {
        self.frame.finish()
    }

    /// Returns the buffer offset by which the last record's details and header values must end, so
    /// that all later answers and reservations still fit.
    fn room_end(&mut self) -> usize {
        let answers_left = self.checks.saturating_sub(self.frame.count());
        let kept = answers_left * REPLY_RECORD_BYTES_MAX + self.extra_bytes;
        let available = self.bytes_max.saturating_sub(kept);
        let frame_start = self.frame.out().len() - self.frame.len();
        frame_start + available
    }
}

/// A partial reply frame that waits for its next answer.
#[derive(Debug)]
#[must_use = "the frame is not complete before it is resumed and finished"]
pub struct PausedReply {
    frame: (Vec<u8>, u16),
    checks: usize,
    extra_bytes: usize,
    bytes_max: usize,
}

impl PausedReply {
    /// Continues the frame at the end of `out`.
    pub fn resume(self, out: &mut Vec<u8>) -> ReplyWriter<'_> {
        let Self { frame, checks, extra_bytes, bytes_max } = self;
        ReplyWriter { frame: FrameWriter::resume(out, frame), checks, extra_bytes, bytes_max }
    }
}

/// Appends the details that fit before the offset `end`, and returns their count.
fn append_details(out: &mut Vec<u8>, details: &[Verdict<'_>], end: usize) -> usize {
    for (index, verdict) in details.iter().enumerate() {
        let name = bounded_name(verdict.limit_name);
        let length = DETAIL_BYTES + name.len();
        if index == DETAILS_MAX || out.len() + length > end {
            return index;
        }
        let mut detail = [0; DETAIL_BYTES];
        detail[0] = byte(length);
        detail[2] = if verdict.allowed { ANSWER_ALLOWED } else { 0 }
            | if verdict.shadow { DETAIL_SHADOW } else { 0 };
        detail[3] = verdict.reason as u8;
        detail[4] = byte(name.len());
        put(&mut detail, 8, verdict.limit.unwrap_or(NO_NUMBER));
        put(&mut detail, 16, verdict.remaining.unwrap_or(NO_NUMBER));
        put(&mut detail, 24, verdict.reset_after.to_ns());
        put(&mut detail, 32, verdict.retry_after.to_ns());
        put(&mut detail, 40, verdict.delay.to_ns());
        out.extend_from_slice(&detail);
        out.extend_from_slice(name.as_bytes());
    }
    details.len()
}

/// Truncates `name` to [`LIMIT_NAME_BYTES_MAX`]. Names from a compiled plan always fit.
fn bounded_name(name: &str) -> &str {
    &name[..name.floor_char_boundary(LIMIT_NAME_BYTES_MAX)]
}

fn set_length(record: &mut [u8]) {
    let length = length_bytes(record.len());
    record[..2].copy_from_slice(&length);
}

/// The parent module asserts at compile time that the longest record fits.
fn length_bytes(length: usize) -> [u8; 2] {
    u16::try_from(length).expect("a record's length fits in 16 bits").to_le_bytes()
}

fn byte(value: usize) -> u8 {
    u8::try_from(value).expect("the format bounds the value to one byte")
}

fn put(record: &mut [u8], at: usize, value: u64) {
    record[at..at + 8].copy_from_slice(&value.to_le_bytes());
}
