//! Reads and writes the fields that reservations add to request and reply records.

use std::time::Duration;

use arrayvec::ArrayVec;
use limiter::internals::{COSTS_MAX, DEFAULT_UNIT, unknown_variant};
use limiter::{
    Costs, Request, Reservation, ReservationId, ReserveOptions, SettleOutcome, Settled, Settlement,
    Wait,
};

use super::{EXTRA_HEADERS, OP_COMMIT, OP_RELEASE, OP_RENEW, OP_RESERVE, ReplyExtra};
use crate::cursor::ByteReader;

/// A record that takes or settles a reservation.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "it is used at once, and a box would allocate")]
pub enum ReservationCall<'a> {
    /// Takes a reservation.
    Reserve {
        /// The request, whose costs are the estimate.
        request: Request<'a>,
        /// The time to live, and the minimums that are below their estimates.
        options: ReserveOptions<'a>,
        /// What the answer must have besides the decision and the reservation.
        extra: ReplyExtra,
    },
    /// Commits, releases or renews one.
    Settle {
        /// The reservation.
        id: ReservationId,
        /// What to do with it.
        settlement: Settlement<'a>,
    },
}

impl<'a> ReservationCall<'a> {
    /// Completes the record of the operation `op` with the `fields` after its costs.
    pub(super) fn read(op: u8, request: Request<'a>, mut fields: ByteReader<'_>) -> Option<Self> {
        let extra = ReplyExtra::from_byte(fields.u8()?);
        let ttl_ms = fields.u32()?;
        let ttl = (ttl_ms != 0).then(|| Duration::from_millis(ttl_ms.into()));
        if op == OP_RESERVE {
            let mut min_costs = Costs::new();
            for &(unit, amount) in &request.costs {
                let minimum = fields.u64()?;
                min_costs.extend((minimum < amount).then_some((unit, minimum)));
            }
            let options = ReserveOptions::default().with_ttl(ttl).with_min_costs(min_costs);
            return Some(Self::Reserve { request, options, extra });
        }
        let id = ReservationId::from_bytes(request.key.try_into().ok()?);
        let settlement = match op {
            OP_COMMIT => Settlement::Commit(request.costs),
            OP_RELEASE => Settlement::Release,
            OP_RENEW => Settlement::Renew(ttl),
            _ => return None,
        };
        Some(Self::Settle { id, settlement })
    }
}

/// The costs of a commit whose units no limit counts. Bit *i* stands for cost *i*.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnknownCosts(pub u8);

impl UnknownCosts {
    /// Returns the units that it marks among `costs`.
    pub fn units<'c>(self, costs: &[(&'c [u8], u64)]) -> Vec<&'c [u8]> {
        let marked = (0..u8::BITS).zip(costs).filter(|(bit, _)| self.0 >> bit & 1 == 1);
        marked.map(|(_, (unit, _))| *unit).collect()
    }
}

/// The fields after the costs of a request record: extra, time to live and minimums.
pub(super) type TrailingFields = ArrayVec<u8, { 1 + 4 + 8 * COSTS_MAX }>;

/// Encodes the trailing fields of a reserve whose estimate is `costs`.
pub(super) fn reserve_fields(
    costs: &Costs<'_>,
    options: &ReserveOptions<'_>,
    wants_headers: bool,
) -> TrailingFields {
    let mut fields = trailing_fields(if wants_headers { EXTRA_HEADERS } else { 0 }, options.ttl);
    for &(unit, amount) in costs {
        let range = options.min_costs.iter().find(|(it, _)| unit_name(it) == unit_name(unit));
        fields.extend(range.map_or(amount, |&(_, minimum)| minimum.min(amount)).to_le_bytes());
    }
    fields
}

/// Returns the operation, the costs and the trailing fields of a settlement.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn settlement_fields<'a>(
    settlement: &Settlement<'a>,
) -> (u8, Costs<'a>, TrailingFields) {
    match settlement {
        Settlement::Commit(costs) => (OP_COMMIT, costs.clone(), trailing_fields(0, None)),
        Settlement::Release => (OP_RELEASE, Costs::new(), trailing_fields(0, None)),
        Settlement::Renew(ttl) => (OP_RENEW, Costs::new(), trailing_fields(0, *ttl)),
        _ => unknown_variant(),
    }
}

fn trailing_fields(extra: u8, ttl: Option<Duration>) -> TrailingFields {
    let ttl_ms = ttl_bytes(ttl.map_or(0, |ttl| ttl.as_nanos()));
    [extra].into_iter().chain(ttl_ms).collect()
}

fn unit_name(unit: &[u8]) -> &[u8] {
    if unit.is_empty() { DEFAULT_UNIT.as_bytes() } else { unit }
}

/// Appends the fields of a granted reservation to a reply record.
pub(super) fn append_reservation(out: &mut Vec<u8>, reservation: &Reservation) {
    out.extend_from_slice(&reservation.id.to_bytes());
    out.extend_from_slice(&ttl_bytes(reservation.ttl.to_ns().into()));
    out.push(u8::try_from(reservation.granted.len()).expect("a request has few costs"));
    out.extend(reservation.granted.iter().flat_map(|amount| amount.to_le_bytes()));
}

pub(super) fn read_reservation(fields: &mut ByteReader<'_>) -> Option<Reservation> {
    let id = ReservationId::from_bytes(fields.bytes(16)?.try_into().ok()?);
    let ttl = read_ttl(fields)?;
    let mut granted = ArrayVec::new();
    for _ in 0..fields.u8()? {
        granted.try_push(fields.u64()?).ok()?;
    }
    Some(Reservation::new(id, ttl, granted))
}

/// Appends the fields of a settlement's answer to a reply record.
pub(super) fn append_settled(out: &mut Vec<u8>, settled: Settled, unknown: UnknownCosts) {
    out.push(settled.outcome as u8);
    out.extend_from_slice(&ttl_bytes(settled.ttl.to_ns().into()));
    out.extend((unknown.0 != 0).then_some(unknown.0));
}

/// `is_accepted` is the record's flag, which decides about an outcome of a later version.
pub(super) fn read_settled(fields: &mut ByteReader<'_>, is_accepted: bool) -> Option<Settled> {
    let nearest = if is_accepted { SettleOutcome::Pending } else { SettleOutcome::Unknown };
    let outcome = SettleOutcome::ALL.get(usize::from(fields.u8()?)).copied().unwrap_or(nearest);
    Some(Settled::new(outcome, read_ttl(fields)?))
}

/// Rounds up, because 0 has its own meaning. The field holds 49 days, which any node cuts anyway.
pub(super) fn ttl_bytes(ttl_ns: u128) -> [u8; 4] {
    u32::try_from(ttl_ns.div_ceil(1_000_000)).unwrap_or(u32::MAX).to_le_bytes()
}

fn read_ttl(fields: &mut ByteReader<'_>) -> Option<Wait> {
    fields.u32().map(|ttl_ms| Wait::from_ns(u64::from(ttl_ms) * 1_000_000))
}
