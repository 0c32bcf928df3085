//! Decodes request frames. All records are validated up front, which keeps iteration cheap.

use limiter::{Op, Request};

use super::header::{FrameHeader, FrameKind};
use super::middleware::read_request;
use super::{
    CHECK_DETAILS, EXTRA_HEADERS, FORWARDED_REPLY_BYTES_MAX, FrameError, GatewayCall,
    MAX_WAIT_DEFAULT, MIDDLEWARE_BYTES_MAX, MIDDLEWARE_RECORDS_MAX, NeededWait, OP_FORWARD,
    OP_MIDDLEWARE, OP_RENEW, OP_REPORT, OP_RESERVE, RESERVATION_BYTES_MAX, ReservationCall, Status,
    reply_bytes_max,
};
use crate::cursor::ByteReader;
use crate::forwarded::MiddlewareRequest;

/// A request frame with consistent lengths in all records, attributes and costs. It borrows from
/// its input.
#[derive(Clone, Copy, Debug)]
pub struct RequestFrame<'a> {
    /// The id that the client chose. The reply repeats it.
    pub id: u64,
    count: u16,
    extra_bytes: usize,
    needed_wait: Option<NeededWait>,
    bytes_len: usize,
    records: &'a [u8],
}

impl<'a> RequestFrame<'a> {
    /// Decodes `bytes`, which must be exactly one frame.
    ///
    /// # Errors
    /// Fails if the frame as a whole is invalid. [`RequestFrame::checks`] and the limiter report
    /// the errors of single checks.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, FrameError> {
        let header = FrameHeader::read(bytes)?;
        // Check the kind before the version. If nodes answered replies or errors of another
        // version, one forged datagram could make two nodes answer each other forever.
        if header.known_kind()? != FrameKind::Request {
            return Err(FrameError::Kind(header.kind));
        }
        header.check_version()?;
        let records = header.body(bytes)?;
        header.check_flags()?;
        header.bounded_count()?;
        let mut cursor = ByteReader::new(records);
        let mut extra_bytes = 0;
        for index in 0..header.count {
            let record = RequestRecord::read(&mut cursor).ok_or(FrameError::Record(index))?;
            record.check_lists().ok_or(FrameError::Record(index))?;
            if record.op >= OP_RESERVE {
                std::hint::cold_path();
                extra_bytes += record.extra_bytes(header.count);
            }
        }
        let (FrameHeader { id, count, .. }, needed_wait) = (header, NeededWait::read(cursor));
        Ok(Self { id, count, extra_bytes, needed_wait, bytes_len: bytes.len(), records })
    }

    /// Returns the number of checks: 1 to [`CHECKS_MAX`](super::CHECKS_MAX).
    #[expect(clippy::len_without_is_empty, reason = "a frame has at least one check")]
    pub fn len(&self) -> usize {
        usize::from(self.count)
    }

    /// Returns the room that the reply may need for reservations and tokens.
    pub fn extra_bytes(&self) -> usize {
        self.extra_bytes
    }

    /// Returns the size of the frame, including padding.
    pub fn bytes_len(&self) -> usize {
        self.bytes_len
    }

    /// Returns how the frame asks for the wait that the cluster needs, if it does.
    pub fn needed_wait(&self) -> Option<NeededWait> {
        self.needed_wait
    }

    /// Returns the size of the longest reply that, with any notice, is no longer than this frame.
    pub fn reply_bytes_covered(&self) -> usize {
        self.bytes_len - NeededWait::notice_bytes(self.needed_wait)
    }

    /// Whether the frame covers its longest reply without details. On UDP beyond loopback, a node
    /// answers shorter frames with [`ErrorCode::ReplyTooLong`](super::ErrorCode).
    pub fn covers_reply(&self) -> bool {
        if self.count == 1 && self.records().any(|record| record.op == OP_FORWARD) {
            return self.reply_bytes_covered() >= FORWARDED_REPLY_BYTES_MAX;
        }
        self.reply_bytes_covered() >= reply_bytes_max(self.len()) + self.extra_bytes
    }

    /// Returns the checks in order. A record that is not a check, peek, debit or refund, or that
    /// has an unknown flag, yields a status.
    ///
    /// Keys, endpoints, attributes and costs are not validated here. The limiter validates them,
    /// and its errors convert into a [`Status`].
    pub fn checks(&self) -> Checks<'a> {
        Checks(self.records())
    }

    /// Returns the records in order, for a caller that decodes each into a request of its own, or
    /// that handles reservations.
    pub fn records(&self) -> RequestRecords<'a> {
        RequestRecords { left: self.len(), cursor: ByteReader::new(self.records) }
    }
}

/// One check of a frame.
#[derive(Clone, Debug)]
pub struct DecodedCheck<'a> {
    /// The request for the limiter.
    pub request: Request<'a>,
    /// How long the node may defer the check, in microseconds. `None` means the node's default.
    pub max_wait_us: Option<u32>,
}

/// The checks of a frame; see [`RequestFrame::checks`].
#[derive(Clone, Debug)]
pub struct Checks<'a>(RequestRecords<'a>);

impl<'a> Iterator for Checks<'a> {
    type Item = Result<DecodedCheck<'a>, Status>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let record = self.0.next()?;
        let mut request = Request::check(b"", b"");
        let decoded = record.decode_into(&mut request);
        Some(decoded.map(|_| DecodedCheck { request, max_wait_us: record.max_wait_us() }))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.0.left, Some(self.0.left))
    }
}

impl ExactSizeIterator for Checks<'_> {}

/// The records of a frame; see [`RequestFrame::records`].
#[derive(Clone, Debug)]
pub struct RequestRecords<'a> {
    left: usize,
    cursor: ByteReader<'a>,
}

impl<'a> Iterator for RequestRecords<'a> {
    type Item = RequestRecord<'a>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        RequestRecord::read(&mut self.cursor)
    }
}

/// A record whose attributes and costs are still encoded.
#[derive(Clone, Copy, Debug)]
pub struct RequestRecord<'a> {
    op: u8,
    flags: u8,
    max_wait_us: u32,
    attribute_count: u8,
    cost_count: u8,
    key: &'a [u8],
    endpoint: &'a [u8],
    /// The attributes, the costs, and any fields that a later version appends.
    lists: ByteReader<'a>,
}

impl<'a> RequestRecord<'a> {
    #[inline]
    fn read(cursor: &mut ByteReader<'a>) -> Option<Self> {
        let mut fields = cursor.sized()?;
        let op = fields.u8()?;
        let flags = fields.u8()?;
        let max_wait_us = fields.u32()?;
        let attribute_count = fields.u8()?;
        let cost_count = fields.u8()?;
        let key_len = fields.u16()?;
        let endpoint_len = fields.u16()?;
        let key = fields.bytes(usize::from(key_len))?;
        let endpoint = fields.bytes(usize::from(endpoint_len))?;
        let lists = fields;
        Some(Self { op, flags, max_wait_us, attribute_count, cost_count, key, endpoint, lists })
    }

    /// What the answer may need beyond a decision, in a frame of `count` records.
    fn extra_bytes(&self, count: u16) -> usize {
        match self.op {
            OP_RESERVE => RESERVATION_BYTES_MAX,
            OP_MIDDLEWARE if usize::from(count) <= MIDDLEWARE_RECORDS_MAX => MIDDLEWARE_BYTES_MAX,
            _ => 0,
        }
    }

    /// Returns `None` if a list has too many entries or overruns the record.
    fn check_lists(&self) -> Option<()> {
        if usize::from(self.attribute_count) > limiter::internals::ATTRIBUTES_MAX
            || usize::from(self.cost_count) > limiter::internals::COSTS_MAX
        {
            return None;
        }
        let mut lists = self.lists;
        for _ in 0..self.attribute_count {
            read_attribute(&mut lists)?;
        }
        for _ in 0..self.cost_count {
            read_cost(&mut lists)?;
        }
        Some(())
    }

    /// How long the node may defer the check, in microseconds. `None` means the node's default.
    #[inline]
    pub fn max_wait_us(&self) -> Option<u32> {
        (self.max_wait_us != MAX_WAIT_DEFAULT).then_some(self.max_wait_us)
    }

    /// Overwrites `request` with this check. A request takes about 700 bytes, so returning one
    /// would cost more than decoding it.
    ///
    /// # Errors
    /// The operation is not an [`Op`], or a flag is unknown. `request` is unchanged.
    #[inline]
    pub fn decode_into(&self, request: &mut Request<'a>) -> Result<ReplyExtra, Status> {
        let op = match self.op {
            1 => Op::Check,
            2 => Op::Peek,
            3 => Op::Debit,
            4 => Op::Refund,
            _ => return Err(Status::UnsupportedOp),
        };
        let mut fields = self.decode_as(op, request)?;
        Ok(fields.u8().map_or(ReplyExtra::Nothing, ReplyExtra::from_byte))
    }

    /// Whether the operation is a reserve, commit, release or renew.
    #[inline]
    pub fn is_reservation_call(&self) -> bool {
        (OP_RESERVE..=OP_RENEW).contains(&self.op)
    }

    /// Decodes a reserve, commit, release or renew.
    ///
    /// # Errors
    /// The record has another operation or an unknown flag, or its reservation's fields are missing
    /// or invalid.
    pub fn decode_reservation_call(&self) -> Result<ReservationCall<'a>, Status> {
        if !self.is_reservation_call() {
            return Err(Status::UnsupportedOp);
        }
        let mut request = Request::check(b"", b"");
        let fields = self.decode_as(Op::Check, &mut request)?;
        ReservationCall::read(self.op, request, fields).ok_or(Status::BAD_RESERVATION)
    }

    /// Whether the record is a forwarded request or a report.
    #[inline]
    pub fn is_gateway_call(&self) -> bool {
        matches!(self.op, OP_FORWARD | OP_REPORT)
    }

    /// Decodes a forwarded request or a report, which is a record of `frame`.
    ///
    /// # Errors
    /// The record has another operation or an unknown flag, or see [`Status::BAD_GATEWAY_CALL`].
    pub fn decode_gateway_call(&self, frame: &RequestFrame<'_>) -> Result<GatewayCall<'a>, Status> {
        if !self.is_gateway_call() {
            return Err(Status::UnsupportedOp);
        }
        if self.op == OP_FORWARD && frame.len() > 1 {
            return Err(Status::BAD_GATEWAY_CALL);
        }
        let fields = self.decode_as(Op::Check, &mut Request::check(b"", b""))?;
        GatewayCall::read(self.op, fields).ok_or(Status::BAD_GATEWAY_CALL)
    }

    /// Whether the record is a request that a middleware forwards.
    #[inline]
    pub fn is_middleware_call(&self) -> bool {
        self.op == OP_MIDDLEWARE
    }

    /// Decodes the request of a middleware, which is a record of `frame`.
    ///
    /// # Errors
    /// The record has another operation or an unknown flag, or see [`Status::BAD_GATEWAY_CALL`].
    pub fn decode_middleware_call(
        &self,
        frame: &RequestFrame<'_>,
    ) -> Result<MiddlewareRequest<'a>, Status> {
        if !self.is_middleware_call() {
            return Err(Status::UnsupportedOp);
        }
        if frame.len() > MIDDLEWARE_RECORDS_MAX {
            return Err(Status::BAD_GATEWAY_CALL);
        }
        let mut added = Request::check(b"", b"");
        let fields = self.decode_as(Op::Check, &mut added)?;
        read_request(added, fields).ok_or(Status::BAD_GATEWAY_CALL)
    }

    /// Overwrites `request`, and returns the fields after the costs.
    #[inline]
    fn decode_as(&self, op: Op, request: &mut Request<'a>) -> Result<ByteReader<'a>, Status> {
        if self.flags & !CHECK_DETAILS != 0 {
            return Err(Status::UnknownFlags);
        }
        request.op = op;
        request.endpoint = self.endpoint;
        request.key = self.key;
        request.details = self.flags & CHECK_DETAILS != 0;
        request.terms = None;
        request.attributes.clear();
        request.costs.clear();
        let mut lists = self.lists;
        // `check_lists` has run, so every read succeeds and the arrays cannot overflow.
        for _ in 0..self.attribute_count {
            request.attributes.extend(read_attribute(&mut lists));
        }
        for _ in 0..self.cost_count {
            request.costs.extend(read_cost(&mut lists));
        }
        Ok(lists)
    }
}

/// What a check wants in its answer besides the decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyExtra {
    /// Only the decision.
    Nothing,
    /// The values of the HTTP headers `RateLimit` and `RateLimit-Policy`.
    Headers,
}

impl ReplyExtra {
    #[inline]
    pub(super) fn from_byte(extra: u8) -> Self {
        if extra == EXTRA_HEADERS { Self::Headers } else { Self::Nothing }
    }
}

#[inline]
fn read_attribute<'a>(lists: &mut ByteReader<'a>) -> Option<(&'a [u8], &'a [u8])> {
    let name_len = lists.u8()?;
    let value_len = lists.u16()?;
    Some((lists.bytes(usize::from(name_len))?, lists.bytes(usize::from(value_len))?))
}

#[inline]
fn read_cost<'a>(lists: &mut ByteReader<'a>) -> Option<(&'a [u8], u64)> {
    let unit_len = lists.u8()?;
    let amount = lists.u64()?;
    Some((lists.bytes(usize::from(unit_len))?, amount))
}
