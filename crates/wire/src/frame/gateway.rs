//! Reads and writes the fields of a gateway's records: a forwarded request, its answer, and a report.
//!
//! They follow the fields of an empty check, so that an older node can answer with a status.

use std::borrow::Cow;

use limiter::{Reservation, Wait};

use super::OP_FORWARD;
use super::reservation::{append_reservation, read_reservation};
use crate::cursor::ByteReader;
use crate::forwarded::{Pair, RawRequest};

/// The size of a pair whose name and value are empty.
const PAIR_BYTES_MIN: usize = 4;
/// This byte after the headers means [`RawRequest::wants_statuses`].
const EXTRA_STATUSES: u8 = b'S';
/// This one means [`ForwardedRecord::reports_end`].
const EXTRA_END: u8 = b'E';

/// A record that only a gateway sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GatewayCall<'a> {
    /// Asks the node to read and decide an HTTP request.
    Forward(ForwardedRecord<'a>),
    /// Tells the node how a forwarded request was answered.
    Report {
        /// The token from the node's answer.
        token: &'a [u8],
        /// The HTTP status of the response.
        status: u16,
        /// 0 reports the response's head. Any other number reports only its body, of this size.
        bytes: u64,
        /// The value of `grpc-status` in the response's head. It is empty without that header.
        grpc_status: &'a [u8],
    },
}

impl<'a> GatewayCall<'a> {
    /// Reads the `fields` after the costs of a record with the operation `op`.
    pub(super) fn read(op: u8, mut fields: ByteReader<'a>) -> Option<Self> {
        if op == OP_FORWARD {
            return ForwardedRecord::read(&mut fields).map(Self::Forward);
        }
        Some(Self::Report {
            status: fields.u16()?,
            bytes: fields.u64()?,
            token: read_string(&mut fields)?,
            grpc_status: read_string(&mut fields).unwrap_or_default(),
        })
    }

    /// Returns `None` if a length or a count exceeds its field.
    pub(super) fn to_fields(&self) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        match self {
            Self::Forward(record) => {
                for string in [record.method, record.target, record.address, record.host] {
                    append_string(&mut out, string)?;
                }
                append_pairs(&mut out, &record.added)?;
                append_pairs(&mut out, &record.headers)?;
                out.extend(record.wants_statuses.then_some(EXTRA_STATUSES));
                out.extend(record.reports_end.then_some(EXTRA_END));
            }
            Self::Report { token, status, bytes, grpc_status } => {
                out.extend_from_slice(&status.to_le_bytes());
                out.extend_from_slice(&bytes.to_le_bytes());
                append_string(&mut out, token)?;
                if !grpc_status.is_empty() {
                    append_string(&mut out, grpc_status)?;
                }
            }
        }
        Some(out)
    }
}

/// A [`RawRequest`] that owns its lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedRecord<'a> {
    method: &'a [u8],
    target: &'a [u8],
    address: &'a [u8],
    host: &'a [u8],
    added: Vec<Pair<'a>>,
    headers: Vec<Pair<'a>>,
    wants_statuses: bool,
    /// Whether the gateway renews the request's slots, and releases them when the response ends.
    pub reports_end: bool,
}

impl<'a> ForwardedRecord<'a> {
    /// Copies the lists of `request`.
    pub fn from_request(request: &RawRequest<'a>) -> Self {
        let RawRequest { method, target, address, host, added, headers, wants_statuses } = *request;
        Self {
            method,
            target,
            address,
            host,
            added: added.to_vec(),
            headers: headers.to_vec(),
            wants_statuses,
            reports_end: false,
        }
    }

    /// Returns the request that the record carries.
    pub fn to_request(&self) -> RawRequest<'_> {
        let Self { method, target, address, host, added, headers, wants_statuses, .. } = self;
        RawRequest {
            method,
            target,
            address,
            host,
            headers,
            added,
            wants_statuses: *wants_statuses,
        }
    }

    fn read(fields: &mut ByteReader<'a>) -> Option<Self> {
        let mut record = Self {
            method: read_string(fields)?,
            target: read_string(fields)?,
            address: read_string(fields)?,
            host: read_string(fields)?,
            added: read_list(fields)?,
            headers: read_list(fields)?,
            wants_statuses: false,
            reports_end: false,
        };
        let extras = [fields.u8(), fields.u8()];
        record.wants_statuses = extras[0] == Some(EXTRA_STATUSES);
        record.reports_end = extras.contains(&Some(EXTRA_END));
        Some(record)
    }
}

/// The answer to a forwarded request, as a reply record carries it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayReply<'a> {
    /// 200 if the request may pass, or else the HTTP status of its refusal.
    pub status: u16,
    /// The limit that refuses the request, or empty.
    pub limit_name: &'a str,
    /// The reason as a word, for the gateway's log.
    pub reason: &'a [u8],
    /// How long the request must wait before it passes.
    pub delay: Wait,
    /// The lines to add to the response.
    pub headers: Vec<Pair<'a>>,
    /// The body of a refusal, in `application/problem+json`.
    pub body: &'a [u8],
    /// What a report must repeat. It is empty if the node wants no report.
    pub token: &'a [u8],
    /// Whether a limit counts bytes, so that the body needs a second report.
    pub report_needs_bytes: bool,
    /// The only statuses that need a report. Without any, all do.
    pub report_statuses: Cow<'a, [u16]>,
    /// The reservation that holds the request's slots, if it has taken any.
    pub slots: Option<Reservation>,
}

impl<'a> GatewayReply<'a> {
    /// Completes the values from the start of a record with the `fields` after the limit's name.
    pub(super) fn read(
        limit_name: &'a str,
        delay: Wait,
        report_needs_bytes: bool,
        mut fields: ByteReader<'a>,
    ) -> Option<Self> {
        Some(Self {
            limit_name,
            delay,
            report_needs_bytes,
            status: fields.u16()?,
            reason: read_string(&mut fields)?,
            token: read_string(&mut fields)?,
            body: read_string(&mut fields)?,
            headers: read_list(&mut fields)?,
            report_statuses: read_statuses(&mut fields).unwrap_or_default().into(),
            slots: read_reservation(&mut fields),
        })
    }

    /// Appends the fields after the limit's name. Returns `None` if a length exceeds its field.
    pub(super) fn append_fields(&self, out: &mut Vec<u8>) -> Option<()> {
        out.extend_from_slice(&self.status.to_le_bytes());
        for string in [self.reason, self.token, self.body] {
            append_string(out, string)?;
        }
        append_pairs(out, &self.headers)?;
        if !self.report_statuses.is_empty() || self.slots.is_some() {
            out.extend_from_slice(&u16::try_from(self.report_statuses.len()).ok()?.to_le_bytes());
            out.extend(self.report_statuses.iter().flat_map(|status| status.to_le_bytes()));
        }
        if let Some(slots) = &self.slots {
            append_reservation(out, slots);
        }
        Some(())
    }
}

fn read_statuses(fields: &mut ByteReader<'_>) -> Option<Vec<u16>> {
    (0..fields.u16()?).map(|_| fields.u16()).collect()
}

fn read_string<'a>(fields: &mut ByteReader<'a>) -> Option<&'a [u8]> {
    let len = fields.u16()?;
    fields.bytes(usize::from(len))
}

fn read_list<'a>(fields: &mut ByteReader<'a>) -> Option<Vec<Pair<'a>>> {
    let count = usize::from(fields.u16()?);
    read_pairs(fields, count)
}

pub(super) fn read_pairs<'a>(fields: &mut ByteReader<'a>, count: usize) -> Option<Vec<Pair<'a>>> {
    // A count that the record merely claims must not size the allocation.
    if count > fields.len() / PAIR_BYTES_MIN {
        return None;
    }
    let mut pairs = Vec::with_capacity(count);
    for _ in 0..count {
        pairs.push((read_string(fields)?, read_string(fields)?));
    }
    Some(pairs)
}

pub(super) fn append_string(out: &mut Vec<u8>, string: &[u8]) -> Option<()> {
    out.extend_from_slice(&u16::try_from(string.len()).ok()?.to_le_bytes());
    out.extend_from_slice(string);
    Some(())
}

fn append_pairs(out: &mut Vec<u8>, pairs: &[Pair<'_>]) -> Option<()> {
    out.extend_from_slice(&u16::try_from(pairs.len()).ok()?.to_le_bytes());
    for (name, value) in pairs {
        append_string(out, name)?;
        append_string(out, value)?;
    }
    Some(())
}
