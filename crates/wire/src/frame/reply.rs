//! Decodes the frames that a node sends: replies and errors.

use limiter::{Freshness, Reason, Reservation, Settled, Wait};

use super::header::{FrameHeader, FrameKind};
use super::reservation::{UnknownCosts, read_reservation, read_settled};
use super::{
    ANSWER_ALLOWED, ANSWER_DETAILS_TRUNCATED, ANSWER_FORWARDED, ANSWER_HIDES_QUOTA,
    ANSWER_MIDDLEWARE, ANSWER_NEEDS_BYTES, ANSWER_RESERVATION, ANSWER_SETTLED, DETAIL_SHADOW,
    ErrorCode, FrameError, GatewayReply, MiddlewareReply, NO_NUMBER, Status,
};
use crate::cursor::ByteReader;
use crate::ratelimit::RateLimitFields;

/// A frame from a node.
#[derive(Clone, Copy, Debug)]
pub enum ServerFrame<'a> {
    /// The answers to the checks of one request.
    Reply(ReplyFrame<'a>),
    /// The node rejected a whole request, and nothing was spent.
    Error {
        /// The request's id, or 0 if the node could not read it.
        id: u64,
        /// The reason for the rejection.
        code: ErrorCode,
        /// The lowest and the highest version that the node supports.
        versions: (u8, u8),
    },
}

/// Decodes `bytes`, which must be exactly one frame from a node.
///
/// # Errors
/// Fails if the frame is invalid, or is for [`decode_notice`](super::decode_notice). Error frames
/// of any version are accepted, because all versions share their layout.
pub fn decode_reply(bytes: &[u8]) -> Result<ServerFrame<'_>, FrameError> {
    let header = FrameHeader::read(bytes)?;
    match header.known_kind()? {
        FrameKind::Request
        | FrameKind::Notice
        | FrameKind::Hello
        | FrameKind::Welcome
        | FrameKind::Goaway => Err(FrameError::Kind(header.kind)),
        FrameKind::Reply => ReplyFrame::read(&header, bytes).map(ServerFrame::Reply),
        FrameKind::Error => {
            let mut body = ByteReader::new(header.body(bytes)?);
            let mut fields = || Some((body.u16()?, body.u8()?, body.u8()?));
            let (code, min, max) = fields().ok_or(FrameError::Length(header.length))?;
            let code = ErrorCode::from_u16(code);
            Ok(ServerFrame::Error { id: header.id, code, versions: (min, max) })
        }
    }
}

/// A validated reply frame that borrows from its input.
#[derive(Clone, Copy, Debug)]
pub struct ReplyFrame<'a> {
    /// The id of the request that it answers.
    pub id: u64,
    count: u16,
    records: &'a [u8],
}

impl<'a> ReplyFrame<'a> {
    fn read(header: &FrameHeader, bytes: &'a [u8]) -> Result<Self, FrameError> {
        header.check_version()?;
        let records = header.body(bytes)?;
        header.check_flags()?;
        header.bounded_count()?;
        let mut cursor = ByteReader::new(records);
        for index in 0..header.count {
            let answer = read_record(&mut cursor).ok_or(FrameError::Record(index))?;
            if answer.is_ok_and(|answer| !answer.is_complete()) {
                return Err(FrameError::Record(index));
            }
        }
        Ok(Self { id: header.id, count: header.count, records })
    }

    /// Returns the number of answers: 1 to [`CHECKS_MAX`](super::CHECKS_MAX).
    #[expect(clippy::len_without_is_empty, reason = "a frame has at least one answer")]
    pub fn len(&self) -> usize {
        usize::from(self.count)
    }

    /// Returns the answers in the order of the request's checks. A check without a decision yields
    /// its status as an error, even if this version does not know the status.
    pub fn answers(&self) -> Answers<'a> {
        Answers { left: self.len(), cursor: ByteReader::new(self.records) }
    }
}

/// A node's answer to one record: a decoded [`limiter::Decision`], unless it is
/// [`DecodedAnswer::settled`] or [`DecodedAnswer::forwarded`].
#[derive(Clone, Debug)]
pub struct DecodedAnswer<'a> {
    /// Whether the request may proceed.
    pub allowed: bool,
    /// The deciding limit, as `name` or `name/override`. Empty if no limit matched. The values
    /// below belong to this limit.
    pub limit_name: &'a str,
    /// The reason for the decision. `None` means that this version does not know the value.
    pub reason: Option<Reason>,
    /// How current the node's view of the cluster is. `None` means that this version does not know
    /// the value.
    pub freshness: Option<Freshness>,
    /// The capacity in units. `None` means that the limit is unlimited or that no limit matched.
    pub limit: Option<u64>,
    /// The whole units left after this call. `None` as for `limit`.
    pub remaining: Option<u64>,
    /// The time until the bucket is idle.
    pub reset_after: Wait,
    /// When the bucket becomes idle, in milliseconds of Unix time. `None` means never.
    pub reset_at_ms: Option<u64>,
    /// The shortest wait after which the same call would pass, given no other calls. Zero if
    /// allowed.
    pub retry_after: Wait,
    /// How long the caller of an allowed request must wait before it proceeds.
    pub delay: Wait,
    /// The longest time since the node heard from a reachable peer, in milliseconds.
    pub stale_ms: u32,
    /// Whether the node omitted details to make the frame fit.
    pub details_cut: bool,
    /// Every limit that applied, in configuration order. Empty unless the check requested details.
    pub details: Details<'a>,
    flags: u8,
}

impl<'a> DecodedAnswer<'a> {
    /// Returns the reservation, if this answers an allowed reserve.
    pub fn reservation(&self) -> Option<Reservation> {
        read_reservation(&mut self.has(ANSWER_RESERVATION).then(|| self.after_details())?)
    }

    /// Returns the outcome, if this answers a commit, release or renew. An outcome that this
    /// version does not know reads as `Pending` if the node accepted the settlement, or else as
    /// `Unknown`.
    pub fn settled(&self) -> Option<Settled> {
        read_settled(&mut self.has(ANSWER_SETTLED).then(|| self.after_details())?, self.allowed)
    }

    /// Returns the costs whose units no limit counts, if this answers a commit.
    pub fn unknown_costs(&self) -> UnknownCosts {
        let mut fields = self.after_details();
        let is_settled = self.has(ANSWER_SETTLED) && read_settled(&mut fields, true).is_some();
        UnknownCosts(fields.u8().filter(|_| is_settled).unwrap_or(0))
    }

    /// Returns what the gateway must do, if this is a complete answer to a forwarded request.
    pub fn forwarded(&self) -> Option<GatewayReply<'a>> {
        let fields = self.has(ANSWER_FORWARDED).then(|| self.after_details())?;
        GatewayReply::read(self.limit_name, self.delay, self.has(ANSWER_NEEDS_BYTES), fields)
    }

    /// Returns the further fields, if this answers a middleware.
    pub fn middleware(&self) -> Option<MiddlewareReply<'a>> {
        let mut fields = self.has(ANSWER_MIDDLEWARE).then(|| self.after_details())?;
        if self.has(ANSWER_RESERVATION) {
            read_reservation(&mut fields)?;
        }
        MiddlewareReply::read(self.has(ANSWER_NEEDS_BYTES), fields)
    }

    /// Returns the header values, or `None` if the record has no valid ones.
    pub fn header_values(&self) -> Option<RateLimitFields> {
        let mut fields = (!self.has(ANSWER_SETTLED)).then(|| self.after_details())?;
        if self.has(ANSWER_RESERVATION) {
            read_reservation(&mut fields)?;
        }
        let mut value = || {
            let len = fields.u16()?;
            let bytes = fields.bytes(usize::from(len))?;
            let is_printable = bytes.iter().all(|byte| (b' '..=b'~').contains(byte));
            is_printable.then(|| String::from_utf8_lossy(bytes).into_owned())
        };
        let hides_quota = self.has(ANSWER_HIDES_QUOTA);
        Some(RateLimitFields { state: value()?, policy: value()?, hides_quota })
    }

    /// Whether the record has all that its counts and flags announce.
    fn is_complete(&self) -> bool {
        self.details.clone().count() == usize::from(self.details.left)
            && (!self.has(ANSWER_RESERVATION) || self.reservation().is_some())
            && (!self.has(ANSWER_SETTLED) || self.settled().is_some())
    }

    fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    fn after_details(&self) -> ByteReader<'a> {
        let mut details = self.details.clone();
        details.by_ref().for_each(drop);
        details.cursor
    }
}

/// One limit's verdict on a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecodedDetail<'a> {
    /// `name`, or `name/override`.
    pub limit_name: &'a str,
    /// Whether this limit allows the request.
    pub allowed: bool,
    /// As [`DecodedAnswer::reason`].
    pub reason: Option<Reason>,
    /// Whether the limit only counts and reports, without affecting the decision.
    pub shadow: bool,
    /// As [`DecodedAnswer::limit`].
    pub limit: Option<u64>,
    /// As [`DecodedAnswer::remaining`].
    pub remaining: Option<u64>,
    /// As [`DecodedAnswer::reset_after`].
    pub reset_after: Wait,
    /// As [`DecodedAnswer::retry_after`].
    pub retry_after: Wait,
    /// As [`DecodedAnswer::delay`].
    pub delay: Wait,
}

/// The answers of a frame; see [`ReplyFrame::answers`].
#[derive(Clone, Debug)]
pub struct Answers<'a> {
    left: usize,
    cursor: ByteReader<'a>,
}

impl<'a> Iterator for Answers<'a> {
    type Item = Result<DecodedAnswer<'a>, Status>;

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        read_record(&mut self.cursor)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Answers<'_> {}

/// The details of an answer; see [`DecodedAnswer::details`].
#[derive(Clone, Debug)]
pub struct Details<'a> {
    left: u8,
    cursor: ByteReader<'a>,
}

impl<'a> Iterator for Details<'a> {
    type Item = DecodedDetail<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        read_detail(&mut self.cursor)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (usize::from(self.left), Some(usize::from(self.left)))
    }
}

impl ExactSizeIterator for Details<'_> {}

/// Reads the next record, but leaves its details undecoded.
fn read_record<'a>(cursor: &mut ByteReader<'a>) -> Option<Result<DecodedAnswer<'a>, Status>> {
    let mut fields = cursor.sized()?;
    let status = fields.u8()?;
    let flags = fields.u8()?;
    let reason = fields.u8()?;
    let freshness = fields.u8()?;
    let name_len = fields.u8()?;
    let detail_count = fields.u8()?;
    let limit = fields.u64()?;
    let remaining = fields.u64()?;
    let reset_after = fields.u64()?;
    let reset_at_ms = fields.u64()?;
    let retry_after = fields.u64()?;
    let delay = fields.u64()?;
    let stale_ms = fields.u32()?;
    // Skip the unused field.
    fields.u32()?;
    let limit_name = std::str::from_utf8(fields.bytes(usize::from(name_len))?).ok()?;
    if let Some(status) = Status::from_u8(status) {
        return Some(Err(status));
    }
    Some(Ok(DecodedAnswer {
        allowed: flags & ANSWER_ALLOWED != 0,
        limit_name,
        reason: Reason::ALL.get(usize::from(reason)).copied(),
        freshness: Freshness::ALL.get(usize::from(freshness)).copied(),
        limit: number(limit),
        remaining: number(remaining),
        reset_after: Wait::from_ns(reset_after),
        reset_at_ms: number(reset_at_ms),
        retry_after: Wait::from_ns(retry_after),
        delay: Wait::from_ns(delay),
        stale_ms,
        details_cut: flags & ANSWER_DETAILS_TRUNCATED != 0,
        details: Details { left: detail_count, cursor: fields },
        flags,
    }))
}

fn read_detail<'a>(cursor: &mut ByteReader<'a>) -> Option<DecodedDetail<'a>> {
    let mut fields = cursor.sized()?;
    let flags = fields.u8()?;
    let reason = fields.u8()?;
    let name_len = fields.u8()?;
    // Skip the unused field.
    fields.bytes(3)?;
    let limit = fields.u64()?;
    let remaining = fields.u64()?;
    let reset_after = fields.u64()?;
    let retry_after = fields.u64()?;
    let delay = fields.u64()?;
    let limit_name = std::str::from_utf8(fields.bytes(usize::from(name_len))?).ok()?;
    Some(DecodedDetail {
        limit_name,
        allowed: flags & ANSWER_ALLOWED != 0,
        reason: Reason::ALL.get(usize::from(reason)).copied(),
        shadow: flags & DETAIL_SHADOW != 0,
        limit: number(limit),
        remaining: number(remaining),
        reset_after: Wait::from_ns(reset_after),
        retry_after: Wait::from_ns(retry_after),
        delay: Wait::from_ns(delay),
    })
}

fn number(value: u64) -> Option<u64> {
    (value != NO_NUMBER).then_some(value)
}
