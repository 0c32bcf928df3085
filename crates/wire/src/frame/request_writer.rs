//! Encodes request frames.

use limiter::internals::unknown_variant;
use limiter::{Op, Request, ReservationId, ReserveOptions, Settlement};

use super::header::{FrameKind, FrameWriter};
use super::middleware::request_fields;
use super::reservation::{reserve_fields, settlement_fields};
use super::{
    CHECK_DETAILS, CHECKS_MAX, EXTRA_HEADERS, FORWARDED_REPLY_BYTES_MAX, FRAME_BYTES_MAX,
    GatewayCall, HEADER_BYTES, MAX_WAIT_DEFAULT, MIDDLEWARE_BYTES_MAX, NeededWait, OP_FORWARD,
    OP_MIDDLEWARE, OP_REPORT, OP_RESERVE, REQUEST_RECORD_BYTES, RESERVATION_BYTES_MAX,
    WAIT_TRAILER_BYTES, WriteError, reply_bytes_max,
};
use crate::forwarded::MiddlewareRequest;

/// The padded size of a frame that requests header values. It leaves room for the details and
/// header values of about ten limits, and still fits in one Ethernet packet.
const HEADERS_PADDED_BYTES: usize = 1_400;

/// Appends a request frame to a buffer. The frame is invalid until [`RequestWriter::finish`].
#[derive(Debug)]
#[must_use = "the frame is not complete before `finish`"]
pub struct RequestWriter<'b> {
    frame: FrameWriter<'b>,
    wants_headers: bool,
    /// The room that the reply may need for reservations and tokens.
    extra_bytes: usize,
    has_forwarded: bool,
    needed_wait: Option<NeededWait>,
    is_padded: bool,
    /// The size of the frames whose records were copied, with their padding.
    copied_bytes: usize,
}

impl<'b> RequestWriter<'b> {
    /// Starts a frame at the end of `out`.
    pub fn new(out: &'b mut Vec<u8>, id: u64) -> Self {
        Self {
            frame: FrameWriter::new(out, FrameKind::Request, id),
            wants_headers: false,
            extra_bytes: 0,
            has_forwarded: false,
            needed_wait: None,
            is_padded: false,
            copied_bytes: 0,
        }
    }

    /// Sets whether the checks and reserves that follow request the values of the `RateLimit` headers.
    pub fn want_headers(&mut self, wants_headers: bool) {
        self.wants_headers = wants_headers;
    }

    /// Sets whether the frame asks for the wait that the cluster needs. Call it before the first
    /// record. A frame whose only record leaves no room for that request goes without it.
    pub fn want_wait(&mut self, needed_wait: Option<NeededWait>) {
        self.needed_wait = needed_wait;
    }

    /// Returns the number of records written so far.
    pub fn checks(&self) -> usize {
        self.frame.count()
    }

    /// Appends a check that the node may defer for up to `max_wait_us` microseconds. `None` and
    /// `u32::MAX` select the node's default. The node, not the writer, validates the request.
    ///
    /// # Errors
    /// See [`WriteError`]. The frame is unchanged.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn check(
        &mut self,
        request: &Request<'_>,
        max_wait_us: Option<u32>,
    ) -> Result<(), WriteError> {
        let op = match request.op {
            Op::Check => 1,
            Op::Peek => 2,
            Op::Debit => 3,
            Op::Refund => 4,
            Op::Reset => return Err(WriteError::Op),
            _ => unknown_variant(),
        };
        self.record(
            op,
            request,
            max_wait_us,
            if self.wants_headers { &[EXTRA_HEADERS] } else { &[] },
        )
    }

    /// Appends a reserve whose estimate is the costs of `request`, and otherwise acts like
    /// [`RequestWriter::check`]. It ignores the request's operation, and the minimums of units that
    /// the request does not name.
    ///
    /// # Errors
    /// See [`WriteError`]. The frame is unchanged.
    pub fn reserve(
        &mut self,
        request: &Request<'_>,
        options: &ReserveOptions<'_>,
        max_wait_us: Option<u32>,
    ) -> Result<(), WriteError> {
        let fields = reserve_fields(&request.costs, options, self.wants_headers);
        self.record(OP_RESERVE, request, max_wait_us, &fields)?;
        self.extra_bytes += RESERVATION_BYTES_MAX;
        Ok(())
    }

    /// Appends a commit, release or renew.
    ///
    /// # Errors
    /// See [`WriteError`]. The frame is unchanged.
    pub fn settle(
        &mut self,
        id: ReservationId,
        settlement: &Settlement<'_>,
    ) -> Result<(), WriteError> {
        let (op, costs, fields) = settlement_fields(settlement);
        let key = id.to_bytes();
        let mut request = Request::check(b"", &key);
        request.costs.extend(costs);
        self.record(op, &request, None, &fields)
    }

    /// Appends a report, or a forwarded request, which must be the only record of its frame.
    ///
    /// # Errors
    /// See [`WriteError`]. The frame is unchanged.
    pub fn gateway_call(&mut self, call: &GatewayCall<'_>) -> Result<(), WriteError> {
        let op = match call {
            GatewayCall::Forward(_) => OP_FORWARD,
            GatewayCall::Report { .. } => OP_REPORT,
        };
        let fields = call.to_fields().ok_or(WriteError::TooLong)?;
        self.record(op, &Request::check(b"", b""), None, &fields)?;
        self.has_forwarded |= op == OP_FORWARD;
        Ok(())
    }

    /// Appends the request of a middleware.
    ///
    /// # Errors
    /// See [`WriteError`]. The frame is unchanged.
    pub fn middleware_call(
        &mut self,
        request: &MiddlewareRequest<'_>,
        max_wait_us: Option<u32>,
    ) -> Result<(), WriteError> {
        let fields = request_fields(request).ok_or(WriteError::TooLong)?;
        self.record(OP_MIDDLEWARE, &request.added, max_wait_us, &fields)?;
        self.extra_bytes += MIDDLEWARE_BYTES_MAX;
        Ok(())
    }

    /// Appends the first record of `frame`, which another writer has finished. A padded frame is as
    /// long as all such frames together, so that each answer keeps its room.
    ///
    /// # Panics
    /// The copied frames must be valid, and together keep the bounds of one frame.
    pub fn copy_record(&mut self, frame: &[u8]) {
        self.copied_bytes += frame.len();
        assert!(self.copied_bytes <= FRAME_BYTES_MAX, "the caller has left room for the record");
        let records = &frame[HEADER_BYTES..];
        let length = usize::from(u16::from_le_bytes([records[0], records[1]]));
        self.frame.out().extend_from_slice(&records[..length]);
        self.frame.count_record();
    }

    /// Appends a record that has `fields` after its costs.
    #[inline]
    fn record(
        &mut self,
        op: u8,
        request: &Request<'_>,
        max_wait_us: Option<u32>,
        fields: &[u8],
    ) -> Result<(), WriteError> {
        let length = record_bytes(request) + fields.len();
        if length > FRAME_BYTES_MAX - HEADER_BYTES {
            return Err(WriteError::TooLong);
        }
        let keeps_room = self.needed_wait.is_some() && self.checks() > 0;
        let bytes_max = FRAME_BYTES_MAX - if keeps_room { WAIT_TRAILER_BYTES } else { 0 };
        if self.checks() == CHECKS_MAX || self.frame.len() + length > bytes_max {
            return Err(WriteError::Full);
        }
        let mark = self.frame.out().len();
        let written = append_record(self.frame.out(), op, request, length, max_wait_us);
        if written.is_none() {
            self.frame.out().truncate(mark);
            return Err(WriteError::TooLong);
        }
        if !fields.is_empty() {
            self.frame.out().extend_from_slice(fields);
        }
        self.frame.count_record();
        Ok(())
    }

    /// Pads the frame to the size of its longest reply without details, as nodes require on UDP
    /// beyond loopback, and makes room for a notice and for requested header values.
    pub fn pad_for_reply(self) -> Self {
        Self { is_padded: true, ..self }
    }

    /// Completes the frame. A frame without checks is removed from the buffer.
    pub fn finish(mut self) {
        if let Some(wait) = self.needed_wait
            && self.frame.len() + WAIT_TRAILER_BYTES <= FRAME_BYTES_MAX
        {
            self.frame.out().extend_from_slice(&wait.to_bytes());
        }
        if self.is_padded {
            let reply_bytes = if self.has_forwarded {
                FORWARDED_REPLY_BYTES_MAX
            } else {
                reply_bytes_max(self.checks()) + self.extra_bytes
            };
            self.frame.pad(reply_bytes + NeededWait::notice_bytes(self.needed_wait));
            self.frame.pad(self.copied_bytes);
            if self.wants_headers {
                self.frame.pad(HEADERS_PADDED_BYTES);
            }
        }
        self.frame.finish();
    }
}

fn record_bytes(request: &Request<'_>) -> usize {
    let attributes: usize = request.attributes.iter().map(|(n, v)| 3 + n.len() + v.len()).sum();
    let costs: usize = request.costs.iter().map(|(unit, _)| 9 + unit.len()).sum();
    REQUEST_RECORD_BYTES + request.key.len() + request.endpoint.len() + attributes + costs
}

/// Appends a record of `length` bytes. If a name is too long, returns `None` and leaves a partial
/// record in `out`.
fn append_record(
    out: &mut Vec<u8>,
    op: u8,
    request: &Request<'_>,
    length: usize,
    max_wait_us: Option<u32>,
) -> Option<()> {
    let mut record = [0; REQUEST_RECORD_BYTES];
    record[0..2].copy_from_slice(&u16::try_from(length).ok()?.to_le_bytes());
    record[2] = op;
    record[3] = if request.details { CHECK_DETAILS } else { 0 };
    record[4..8].copy_from_slice(&max_wait_us.unwrap_or(MAX_WAIT_DEFAULT).to_le_bytes());
    record[8] = u8::try_from(request.attributes.len()).ok()?;
    record[9] = u8::try_from(request.costs.len()).ok()?;
    record[10..12].copy_from_slice(&u16::try_from(request.key.len()).ok()?.to_le_bytes());
    record[12..14].copy_from_slice(&u16::try_from(request.endpoint.len()).ok()?.to_le_bytes());
    out.extend_from_slice(&record);
    out.extend_from_slice(request.key);
    out.extend_from_slice(request.endpoint);
    for (name, value) in &request.attributes {
        out.push(u8::try_from(name.len()).ok()?);
        out.extend_from_slice(&u16::try_from(value.len()).ok()?.to_le_bytes());
        out.extend_from_slice(name);
        out.extend_from_slice(value);
    }
    for (unit, amount) in &request.costs {
        out.push(u8::try_from(unit.len()).ok()?);
        out.extend_from_slice(&amount.to_le_bytes());
        out.extend_from_slice(unit);
    }
    Some(())
}
