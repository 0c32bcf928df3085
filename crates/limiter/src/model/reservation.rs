//! Reservations as callers see them: units and slots that are taken now and settled later.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use arrayvec::ArrayVec;

use super::decision::{Decision, Wait};
use super::request::{COSTS_MAX, Costs};

/// The time to live of a reservation that names none and takes no slot.
pub const DEFAULT_TTL: Duration = Duration::from_mins(1);
/// The longest time to live, and the longest lease of a slot. A renewal starts it again.
pub const TTL_MAX: Duration = Duration::from_hours(24);
/// How long after its expiry a reservation is remembered, for late and repeated settlements.
pub const REMEMBERED_FOR: Duration = Duration::from_hours(1);
/// How many open reservations a limiter keeps by default. It remembers as many ended ones.
pub const DEFAULT_RESERVATIONS_MAX: usize = 200_000;

/// Names a reservation on every node of a cluster. As text it has 32 hexadecimal digits.
///
/// An id ends with a keyed hash of 48 bits, so it is impractical to guess. It is all that a caller needs to settle the reservation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ReservationId([u8; 16]);

impl ReservationId {
    /// Restores an id from [`Self::to_bytes`].
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Returns the id's bytes, in the order of its digits.
    pub const fn to_bytes(self) -> [u8; 16] {
        self.0
    }
}

impl fmt::Display for ReservationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for ReservationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for ReservationId {
    type Err = InvalidReservationId;

    fn from_str(text: &str) -> Result<Self, InvalidReservationId> {
        let is_hex = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = u128::from_str_radix(text, 16).ok().filter(|_| is_hex);
        number.map(|it| Self(it.to_be_bytes())).ok_or(InvalidReservationId)
    }
}

/// A text is not a [`ReservationId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a reservation's id has 32 hexadecimal digits; send the one that reserve gave")]
pub struct InvalidReservationId;

/// What a reservation needs beside its request, whose costs are the estimate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReserveOptions<'a> {
    /// How long the reservation stays open. `None` or zero selects the lease of its slots, or else
    /// one minute. It is cut to that lease and to 24 hours.
    pub ttl: Option<Duration>,
    /// The least that is of use, by unit. For a unit in this list, the limiter grants as much of
    /// the estimate as is left, and denies only below the minimum. A minimum above the estimate
    /// counts as the estimate.
    pub min_costs: Costs<'a>,
}

impl<'a> ReserveOptions<'a> {
    /// Sets [`Self::ttl`].
    #[must_use]
    pub fn with_ttl(self, ttl: impl Into<Option<Duration>>) -> Self {
        Self { ttl: ttl.into(), ..self }
    }

    /// Sets [`Self::min_costs`].
    #[must_use]
    pub fn with_min_costs(self, min_costs: Costs<'a>) -> Self {
        Self { min_costs, ..self }
    }
}

/// The answer to a reservation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reserved<'p> {
    /// The decision, as for a check.
    pub decision: Decision<'p>,
    /// Present if the request is allowed. A denied request holds nothing.
    pub reservation: Option<Reservation>,
}

impl<'p> Reserved<'p> {
    #[doc(hidden)]
    pub fn new(decision: Decision<'p>, reservation: Option<Reservation>) -> Self {
        Self { decision, reservation }
    }
}

/// An open reservation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reservation {
    /// Settles the reservation.
    pub id: ReservationId,
    /// The time until it expires.
    pub ttl: Wait,
    /// The granted units for each of the request's costs, in their order.
    pub granted: ArrayVec<u64, COSTS_MAX>,
}

impl Reservation {
    #[doc(hidden)]
    pub fn new(id: ReservationId, ttl: Wait, granted: ArrayVec<u64, COSTS_MAX>) -> Self {
        Self { id, ttl, granted }
    }
}

/// What to do with a reservation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Settlement<'a> {
    /// Charge the real costs and free the slots. A unit that is not named costs what was granted.
    Commit(Costs<'a>),
    /// Return all units and free the slots.
    Release,
    /// Keep it open for at least this long from now, cut like [`ReserveOptions::ttl`]. `None` or zero
    /// repeats its last time to live.
    Renew(Option<Duration>),
}

/// The answer to a [`Settlement`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settled {
    /// What became of it.
    pub outcome: SettleOutcome,
    /// The new time to live after a renewal. Otherwise, or if this node cannot know it, zero.
    pub ttl: Wait,
}

impl Settled {
    #[doc(hidden)]
    pub const fn new(outcome: SettleOutcome, ttl: Wait) -> Self {
        Self { outcome, ttl }
    }
}

/// What became of a [`Settlement`]. No outcome calls for a retry, and a retry never harms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[non_exhaustive]
pub enum SettleOutcome {
    /// It is applied.
    Ok = 0,
    /// It is recorded here. The node that keeps the reservation applies it.
    Pending = 1,
    /// The reservation had expired. The commit still charges the real costs.
    Late = 2,
    /// The reservation was committed or released before. Nothing changes.
    Repeated = 3,
    /// The reservation had expired, so the release or renewal changes nothing.
    Expired = 4,
    /// The id was never issued, or is no longer remembered. Nothing changes.
    Unknown = 5,
}

impl SettleOutcome {
    /// Every outcome, in the order of its number on the wire.
    pub const ALL: [Self; 6] =
        [Self::Ok, Self::Pending, Self::Late, Self::Repeated, Self::Expired, Self::Unknown];

    /// The word used in JSON, logs and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Pending => "pending",
            Self::Late => "late",
            Self::Repeated => "repeated",
            Self::Expired => "expired",
            Self::Unknown => "unknown",
        }
    }

    /// Whether this settlement has taken effect or will.
    pub fn is_accepted(self) -> bool {
        matches!(self, Self::Ok | Self::Pending | Self::Late)
    }
}

/// What a limit does with the estimate of a reservation that expires unsettled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnExpiry {
    /// The estimate stays charged, because the call has probably run.
    #[default]
    Charge,
    /// The estimate is returned.
    Return,
}

/// A limiter's reservations, and its counters since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReservationCounts {
    /// The open reservations that this node knows, from the whole cluster.
    pub open: u64,
    /// The bound on `open`, and separately on `ended`.
    pub max: u64,
    /// The ended reservations that it remembers.
    pub ended: u64,
    /// Reservations granted here.
    pub granted: u64,
    /// Reservations that expired unsettled while this node kept them.
    pub expired: u64,
    /// Reservations that this node took over from another process.
    pub adopted: u64,
    /// Reservations that were denied because `max` were open.
    pub refused: u64,
    /// Reservations of peers or of the storage that were not kept because `max` were open.
    pub dropped: u64,
    /// Ended reservations that were forgotten early to make room.
    pub evicted: u64,
}
