//! The frame that replicates the records of reservations.
//!
//! Times travel as distances from the moment of writing, so no clocks need to agree.

use limiter::internals::{
    AMENDMENTS_MAX, Amendment, Booking, BookingStage, BucketHold, COSTS_MAX, Closing, HOLDS_MAX,
    ReservationExpiry, ReservationRecord, TTL_MAX, Terms, When,
};
use limiter::{Rate, ReservationId};

use super::error::PayloadError;
use super::frame::{FrameType, PeerFrameWriter};
use super::timed::read_window;
use crate::cursor::ByteReader;
use crate::varint;

/// The moment of writing, on the clock of a frame that is decoded but not yet dated.
const WRITTEN_NS: u64 = 1 << 63;

const STAGES: [BookingStage; 4] =
    [BookingStage::Unseen, BookingStage::Open, BookingStage::Expired, BookingStage::Settled];

const STEPS: [LedgerStep; 6] = [
    LedgerStep::Changes,
    LedgerStep::Part,
    LedgerStep::End,
    LedgerStep::Taken,
    LedgerStep::BeforeUsage,
    LedgerStep::AfterUsage,
];

const UNCLOSED: u8 = 0;
const RELEASE: u8 = 1;
/// Plus the number of costs.
const COMMIT: u8 = 2;

const IN_WINDOW: u8 = 1;
const AT_TIME: u8 = 2;
const IS_CHARGED: u8 = 4;
const HAS_TERMS: u8 = 8;

/// Why a frame of reservations is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LedgerStep {
    /// Its records have changed.
    Changes,
    /// It is a part of the sender's whole ledger, and asks for [`Self::Taken`].
    Part,
    /// No part follows.
    End,
    /// The sender has merged one more part.
    Taken,
    /// Its records have changed, and their usage follows.
    BeforeUsage,
    /// That usage is complete, and these are its new records.
    AfterUsage,
}

/// Records of reservations, whose times the receiver has yet to put on its clock.
#[derive(Clone, Debug)]
pub struct ReservationsFrame {
    /// Why the frame is sent.
    pub step: LedgerStep,
    records: Vec<ReservationRecord>,
}

impl ReservationsFrame {
    /// Returns the records for a frame that was written at `written_ns` on the receiver's clock.
    pub fn records(mut self, written_ns: u64) -> Vec<ReservationRecord> {
        let date = |ns: &mut u64| *ns = written_ns.saturating_add_signed(distance(*ns, WRITTEN_NS));
        for record in &mut self.records {
            date(&mut record.expiry.at_ns);
            for hold in record.holds_mut() {
                if let When::At { ns } = &mut hold.when {
                    date(ns);
                }
            }
        }
        self.records
    }
}

/// Appends a frame with as many of `records` as fit at `now_ns`, and returns their count.
pub fn write_reservations(out: &mut Vec<u8>, now_ns: u64, records: &[ReservationRecord]) -> usize {
    write_ledger_step(out, LedgerStep::Changes, now_ns, records)
}

/// Like [`write_reservations`], for any step.
pub fn write_ledger_step(
    out: &mut Vec<u8>,
    step: LedgerStep,
    now_ns: u64,
    records: &[ReservationRecord],
) -> usize {
    let (mut frame, mut written) = (PeerFrameWriter::new(out, FrameType::Reservations), 0);
    frame.out().push(step as u8);
    while written < records.len() && frame.remaining() >= bytes_max(&records[written]) {
        let out = frame.out();
        let start = out.len();
        out.extend_from_slice(&[0, 0]);
        append(out, now_ns, &records[written]);
        let length = u16::try_from(out.len() - start).expect("a record has few holds");
        out[start..][..2].copy_from_slice(&length.to_le_bytes());
        written += 1;
    }
    frame.finish();
    written
}

/// An upper bound on the size of an entry. A hold has at most 77 bytes, and an amendment 18 more.
fn bytes_max(record: &ReservationRecord) -> usize {
    162 + 77 * record.booking.holds.len() + 95 * record.amendments.len() + 8 * record.reset.len()
}

fn append(out: &mut Vec<u8>, now_ns: u64, record: &ReservationRecord) {
    let ReservationRecord { id, booking, expiry, closing, amendments, reset } = record;
    out.extend_from_slice(&id.to_bytes());
    out.push(booking.stage as u8);
    out.extend_from_slice(&booking.keeper.to_le_bytes());
    let Booking { revision, renewed, .. } = *booking;
    for number in [revision.into(), renewed, expiry.version, expiry.ttl_ns] {
        varint::append(out, number);
    }
    varint::append_signed(out, distance(expiry.at_ns, now_ns));
    match closing {
        None => out.push(UNCLOSED),
        Some(Closing::Release) => out.push(RELEASE),
        Some(Closing::Commit(costs)) => {
            out.push(COMMIT + u8::try_from(costs.len()).expect("a commit has few costs"));
            for (unit, cost) in costs {
                out.extend_from_slice(&unit.to_le_bytes());
                varint::append(out, *cost);
            }
        }
    }
    varint::append(out, booking.holds.len() as u64);
    booking.holds.iter().for_each(|hold| append_hold(out, now_ns, hold));
    if booking.returner != 0 || !amendments.is_empty() || !reset.is_empty() {
        out.extend_from_slice(&booking.returner.to_le_bytes());
        varint::append(out, amendments.len() as u64);
        for Amendment { keeper, is_settlement, step, author, hold } in amendments {
            out.extend([u8::from(*is_settlement), *step]);
            out.extend([keeper, author].into_iter().flat_map(|member| member.to_le_bytes()));
            append_hold(out, now_ns, hold);
        }
    }
    if !reset.is_empty() {
        varint::append(out, reset.len() as u64);
        out.extend(reset.iter().flat_map(|hash| hash.to_le_bytes()));
    }
}

fn append_hold(out: &mut Vec<u8>, now_ns: u64, hold: &BucketHold) {
    let when = if hold.overflow_weight == 0 { hold.when } else { When::Untimed };
    let flag = |is_set, flag| if is_set { flag } else { 0 };
    out.push(
        flag(matches!(when, When::Window { .. }), IN_WINDOW)
            | flag(matches!(when, When::At { .. }), AT_TIME)
            | flag(hold.is_charged, IS_CHARGED)
            | flag(hold.terms.is_some(), HAS_TERMS),
    );
    out.extend_from_slice(&hold.rule.to_le_bytes());
    out.extend_from_slice(&hold.hash.to_le_bytes());
    varint::append(out, hold.granted);
    match when {
        When::Untimed => {}
        When::Window { start_ms, length_ms } => {
            varint::append(out, start_ms);
            varint::append(out, length_ms);
        }
        When::At { ns } => varint::append_signed(out, distance(ns, now_ns)),
    }
    if let Some(Terms { rate, burst }) = hold.terms.as_deref() {
        [*burst, rate.count, rate.period_ns].into_iter().for_each(|it| varint::append(out, it));
    }
}

/// How long after `now_ns` the time `at_ns` lies.
fn distance(at_ns: u64, now_ns: u64) -> i64 {
    at_ns.checked_signed_diff(now_ns).unwrap_or(if at_ns < now_ns { i64::MIN } else { i64::MAX })
}

/// Decodes the records. Skips the trailing fields of each.
pub(super) fn read(payload: &[u8]) -> Result<ReservationsFrame, PayloadError> {
    let (mut cursor, mut records) = (ByteReader::new(payload), Vec::new());
    let step = cursor.u8().and_then(|step| STEPS.get(usize::from(step)));
    let step = *step.ok_or(PayloadError::Malformed)?;
    while cursor.len() > 0 {
        let record = cursor.sized().and_then(|mut entry| read_record(&mut entry));
        let record = record.ok_or(PayloadError::Malformed)?;
        // A record must not stay for longer than any that this node grants.
        let left_ns = distance(record.expiry.at_ns, WRITTEN_NS).max(0).unsigned_abs();
        let longest_ns = left_ns.max(record.expiry.ttl_ns);
        if u128::from(longest_ns) > 2 * TTL_MAX.as_nanos() {
            return Err(PayloadError::Bound);
        }
        records.push(record);
    }
    Ok(ReservationsFrame { step, records })
}

fn read_record(entry: &mut ByteReader<'_>) -> Option<ReservationRecord> {
    let id = ReservationId::from_bytes(entry.bytes(16)?.try_into().ok()?);
    let (stage, keeper) = (*STAGES.get(usize::from(entry.u8()?))?, entry.u64()?);
    let revision = u32::try_from(varint::read(entry)?).ok()?;
    let renewed = varint::read(entry)?;
    let (version, ttl_ns) = (varint::read(entry)?, varint::read(entry)?);
    let expiry = ReservationExpiry { version, ttl_ns, at_ns: read_time(entry)? };
    let closing = match entry.u8()? {
        UNCLOSED => None,
        RELEASE => Some(Closing::Release),
        tag if usize::from(tag - COMMIT) <= COSTS_MAX => {
            let costs = (COMMIT..tag).map(|_| Some((entry.u64()?, varint::read(entry)?)));
            Some(Closing::Commit(costs.collect::<Option<_>>()?))
        }
        _ => return None,
    };
    let count = varint::read(entry).filter(|count| *count <= HOLDS_MAX as u64)?;
    let holds = (0..count).map(|_| read_hold(entry)).collect::<Option<_>>()?;
    let returner = entry.u64().unwrap_or(0);
    let booking = Booking { stage, revision, keeper, returner, renewed, holds };
    let count = if entry.len() > 0 { varint::read(entry)? } else { 0 };
    let count = Some(count).filter(|count| *count <= AMENDMENTS_MAX as u64)?;
    let amendments = (0..count).map(|_| read_amendment(entry)).collect::<Option<_>>()?;
    let count = if entry.len() > 0 { varint::read(entry)? } else { 0 };
    let count = Some(count).filter(|count| *count <= HOLDS_MAX as u64)?;
    let reset = (0..count).map(|_| entry.u64()).collect::<Option<_>>()?;
    Some(ReservationRecord { id, booking, expiry, closing, amendments, reset })
}

fn read_amendment(entry: &mut ByteReader<'_>) -> Option<Amendment> {
    let (is_settlement, step) = (entry.u8().filter(|it| *it <= 1)? == 1, entry.u8()?);
    let (keeper, author) = (entry.u64()?, entry.u64()?);
    Some(Amendment { keeper, is_settlement, step, author, hold: read_hold(entry)? })
}

fn read_hold(entry: &mut ByteReader<'_>) -> Option<BucketHold> {
    let flags = entry.u8().filter(|flags| *flags < 2 * HAS_TERMS)?;
    let (rule, hash, granted) = (entry.u64()?, entry.u64()?, varint::read(entry)?);
    let when = match flags & (IN_WINDOW | AT_TIME) {
        0 => When::Untimed,
        IN_WINDOW => read_window(entry)?,
        AT_TIME => When::At { ns: read_time(entry)? },
        _ => return None,
    };
    let mut terms = None;
    if flags & HAS_TERMS != 0 {
        let (burst, count) = (varint::read(entry)?, varint::read(entry)?);
        terms =
            Some(Box::new(Terms { burst, rate: Rate { count, period_ns: varint::read(entry)? } }));
    }
    let is_charged = flags & IS_CHARGED != 0;
    Some(BucketHold { rule, hash, granted, is_charged, when, overflow_weight: 0, terms })
}

fn read_time(entry: &mut ByteReader<'_>) -> Option<u64> {
    WRITTEN_NS.checked_add_signed(varint::read_signed(entry)?)
}
