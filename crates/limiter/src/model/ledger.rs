//! A reservation as nodes replicate and store it. Times are those of this node's monotonic clock.
//!
//! Any node may record a renewal or a closing in a record. Only its *keeper* applies them to the
//! buckets, and notes that in the [`Booking`]. Copies merge in any order, any number of times.

use super::delta::When;
use super::request::Terms;
use super::reservation::ReservationId;

/// A reservation settles at most this many buckets, which bounds the size of its record. Any others
/// keep the estimate, as after a check.
pub const HOLDS_MAX: usize = 256;
/// A record has at most this many amendments. Its changes then stay as they are.
pub const AMENDMENTS_MAX: usize = 256;

/// All that a node knows about one reservation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReservationRecord {
    /// The reservation.
    pub id: ReservationId,
    /// What the keeper has done.
    pub booking: Booking,
    /// When it ends by itself.
    pub expiry: ReservationExpiry,
    /// The commit or release that some node has accepted.
    pub closing: Option<Closing>,
    /// The changes of all its keepers that another booking can overrule, in the order of their
    /// keys.
    pub amendments: Box<[Amendment]>,
    /// The hashes of the holds whose units a reset has already cleared. They return nothing.
    pub reset: Box<[u64]>,
}

impl ReservationRecord {
    /// Adds those `hashes` to [`Self::reset`] that name a hold. Returns whether any was new.
    pub(crate) fn add_reset(&mut self, hashes: &[u64]) -> bool {
        let held = self.booking.holds.iter().map(|hold| hold.hash);
        let all = held.filter(|it| hashes.contains(it) || self.reset.contains(it)).collect();
        let known = std::mem::replace(&mut self.reset, all);
        self.reset.iter().any(|it| !known.contains(it))
    }

    /// Returns the holds of the booking and of the amendments.
    pub fn holds_mut(&mut self) -> impl Iterator<Item = &mut BucketHold> {
        self.booking.holds.iter_mut().chain(self.amendments.iter_mut().map(|it| &mut it.hold))
    }
}

/// Units that a keeper has returned or debited in one bucket, or a correction of that change.
///
/// A partition that outlasts the keeper's membership gives a reservation two keepers. One booking
/// wins, and its keeper corrects the changes of the other. A correction is an amendment too, so one
/// that two nodes have made is corrected in turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Amendment {
    /// The [`crate::internals::member_id`] of the keeper that made the change.
    pub keeper: u64,
    /// Whether the change belongs to a settlement. Otherwise it belongs to an expiry.
    pub is_settlement: bool,
    /// How many amendments of that change its author knew. It is 0 for the change itself.
    pub step: u8,
    /// The member that has applied this amendment.
    pub author: u64,
    /// The bucket, the units and their time. They are charged if the author has debited them.
    pub hold: BucketHold,
}

impl Amendment {
    /// What a change shares with its corrections.
    pub(crate) fn change(&self) -> (u64, bool, u64) {
        (self.keeper, self.is_settlement, self.hold.hash)
    }

    /// What all copies of this amendment share.
    pub(crate) fn key(&self) -> ((u64, bool, u64), u8, u64) {
        (self.change(), self.step, self.author)
    }
}

/// The part of a record that only the keeper changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Booking {
    /// How far the reservation has come.
    pub stage: BookingStage,
    /// Orders the bookings of one stage. It grows with each change, until the settlement.
    pub revision: u32,
    /// The [`crate::internals::member_id`] of the keeper, or 0 for a standalone node.
    pub keeper: u64,
    /// The member that has returned units at the expiry, or 0.
    pub returner: u64,
    /// The [`ReservationExpiry::version`] for which the slots were last extended.
    pub renewed: u64,
    /// What it has in each bucket. A settled reservation has nothing, but its keeper still names the
    /// buckets with a lockout. Such a hold is charged if the settlement has returned none of it.
    pub holds: Box<[BucketHold]>,
}

/// The low bits of a revision count the changes of one keeper, and the others the takeovers.
const CHANGE_BITS: u32 = 20;

impl Booking {
    /// How often a member has taken the unsettled reservation over.
    pub(crate) fn takeovers(&self) -> u32 {
        self.revision >> CHANGE_BITS
    }

    pub(crate) fn count_takeover(&mut self) {
        self.revision = (self.revision | ((1 << CHANGE_BITS) - 1)).saturating_add(1);
    }

    /// If two keepers settle, the one with fewer takeovers wins. The first keeper's settlement thus
    /// needs no [`Amendment`].
    pub(crate) fn settle(&mut self) {
        self.revision = (u32::MAX >> CHANGE_BITS) - self.takeovers();
        self.stage = BookingStage::Settled;
    }
}

/// The stages of a reservation, in the order in which it passes them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum BookingStage {
    /// A settlement has overtaken the keeper's record.
    #[default]
    Unseen,
    /// The estimate is charged and the slots are taken.
    Open,
    /// The slots are free, and `on_expiry` is applied. A commit may still follow.
    Expired,
    /// The closing is applied.
    Settled,
}

/// The end of a reservation's time to live. The highest version wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReservationExpiry {
    /// 0 until the first renewal. Then it combines Unix milliseconds with a node tag in the low 16
    /// bits, and exceeds every version that the renewing node had seen.
    pub version: u64,
    /// The time of the expiry.
    pub at_ns: u64,
    /// The time to live that a renewal repeats by default.
    pub ttl_ns: u64,
}

/// How a caller has ended a reservation. If the keeper learns of several at once, the greatest
/// wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Closing {
    /// Nothing was used.
    Release,
    /// The real costs, each with the unkeyed hash of its unit.
    Commit(Box<[(u64, u64)]>),
}

/// The units or the slot that a reservation has in one bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketHold {
    /// [`crate::internals::Rule::id`] of the limit.
    pub rule: u64,
    /// [`crate::internals::BucketId::hash`] of the bucket.
    pub hash: u64,
    /// The units that were granted.
    pub granted: u64,
    /// Whether they are charged. They are not if a shadow limit denied them, or once an expiry has
    /// returned them.
    pub is_charged: bool,
    /// Where the units count: their window, or their time in a log. For a token or leaky bucket it
    /// is the time at which they have refilled. [`When::Untimed`] means that none can be returned.
    pub when: When,
    /// If the units are in the keeper's overflow bucket, the weight of each. Otherwise 0. That
    /// bucket ends with its process, so other processes get such a hold without `when`.
    pub overflow_weight: u8,
    /// The parameters, if the bucket belongs to the per-request limit.
    pub terms: Option<Box<Terms>>,
}

/// Who follows the changes of the reservations. Each has its own queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LedgerReader {
    /// The other members, which get only the changes that this node makes.
    Peers,
    /// The storage.
    Storage,
    /// The process that replaces this one.
    Successor,
}

/// A cursor for scanning the ledger. The ended reservations come first, from the newest on, and
/// then the open ones. A scan may miss a record that changes meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedgerPart {
    pub(crate) is_open: bool,
    pub(crate) before: Option<(u64, ReservationId)>,
}

impl LedgerPart {
    /// The start of the ledger.
    pub const START: Self = Self { is_open: false, before: None };
    /// The first part of the open reservations.
    pub(crate) const OPEN: Self = Self { is_open: true, before: None };

    /// Returns whether only open reservations are left.
    pub fn is_at_open(self) -> bool {
        self.is_open
    }
}
