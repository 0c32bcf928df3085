//! What the other crates of rlnode need beyond the library's interface. It may change in any
//! release, and so may the methods that are hidden from the documentation.

// Compiling a file, deciding for a node, and reporting to its operator.
pub use crate::bucket::bound;
pub use crate::check::explain::key_form::{KeyForm, KeyMisfit};
pub use crate::check::explain::key_period::{ListedPeriod, PeriodUsage};
pub use crate::check::explain::key_usage::{KeyReport, KeyStanding, KeyUsage, UsageReader};
pub use crate::check::explain::why::{Applied, AppliedRule, Counted, LimitWhy, PlanOutcome, Why};
pub use crate::check::explain::why_ban::MatchedBan;
pub use crate::check::fast::batch::BATCH_MAX;
pub use crate::check::service_limits::ServiceLimit;
pub use crate::check::{TogetherAnswer, TogetherTicket};
pub use crate::counters::{Counts, NEAR_LIMIT_PERCENT, Omission, RuleCounts};
pub use crate::denial_table::{
    DenialGap, DenialKind, DenialRun, DenialScope, KEPT_NS as DENIALS_KEPT_NS, SavedRun,
};
pub use crate::denials::{Denials, FoundDenials, ListedKey, SavedDenials, SavedDenier};
pub use crate::limiter::PlanDigests;
pub use crate::model::{
    ATTRIBUTE_NAME_BYTES_MAX, ATTRIBUTE_VALUE_BYTES_MAX, ATTRIBUTES_MAX, Attributes, BucketFit,
    BucketId, BucketState, CARRIED, COSTS_MAX, DEFAULT_RESERVATIONS_MAX, DEFAULT_TTL, DEFAULT_UNIT,
    Debtor, ENDPOINT_BYTES_MAX, Fitting, KEY_BYTES_MAX, LOCKOUT_STEPS_MAX, LOG_MAX, Leeway, Lists,
    LockoutStanding, MatchEntry, NAME_BYTES_MAX, NetworkList, Networks, OPERATION_KEY_BYTES_MAX,
    OPERATION_NS_MAX, OPERATIONS_MAX, PATTERN_BYTES_MAX, PATTERNS_MAX, QuotaError, QuotaFit,
    REMEMBERED_FOR, RULES_MAX, ReservationCounts, Spend, SpendKind, TTL_MAX, Terms, UNIT_BYTES_MAX,
    VALUE_BYTES_MAX, Witness, caller_network, forwarded_addresses,
};
pub use crate::operator::{Banned, MatchedOverride, Overridden};
pub use crate::plan::{
    CONSIDERED_MAX, CUSTOMER_KEY_BYTES_MAX, CUSTOMER_PLANS_MAX, CUSTOMERS_MAX, Consideration,
    Considered, Fit, InvalidPattern, Lack, LimitSetting, ListConflict, NetworkConflict,
    OVERRIDES_MAX, OtherBuckets, Precedence, Rule, RuleAt, check_endpoint, check_value_pattern,
    endpoint_elsewhere,
};
pub use crate::reservations::{ReserveAnswer, ReserveTicket, Reserving, SlotAnswer};
pub use crate::store::{Occupancy, RetiredCounts};
pub use crate::sweep_timer::SweepTimer;
pub use crate::top::{KeyCount, KeyRanking, LimitTop, TOP_MINUTES_MAX, Top};

// The requests that a gateway forwards.
pub use crate::check::explain::why_readings::{Reading, ReadingsWhy, Treatment};
pub use crate::check::forwarded::readings::{CheckedReadings, Quotas};
pub use crate::check::forwarded::report::{InvalidToken, REPORT_TOKEN_BYTES_MAX, WantedReport};
pub use crate::model::{
    Ambiguity, CountedEvent, Field, KEY_FIELD, Objection, Paid, READINGS_MAX, Readings, Relay,
    ResponsePart,
};
pub use crate::plan::{DigestKey, MASK_BYTES, MASK_PREFIX, has_mask, is_mask, may_be_secret};
pub use crate::plan::{PATH_IGNORES, ROUTE_FIELD, endpoint_fills, most_lenient, shared_spelling};

// The keys that the node and the middleware must agree on.
pub use crate::model::{
    LONE_SCHEME, NO_KEY, SCHEMES, UNIX_PEER_PREFIX, bare_key, bare_pattern, credentials,
    has_short_scheme, lone_schemes,
};

// Replicating and storing usage.
pub use crate::bucket::{
    Conditions, FlushQueue, SampledGroup, Sampler, SharedConditions, SyncState, WEIGHT_MAX,
    WEIGHT_MIN,
};
pub use crate::history::HistoryGuard;
pub use crate::leader::TakeClock;
pub use crate::model::{
    AMENDMENTS_MAX, Amendment, BatchPlace, Booking, BookingStage, BucketHold, BucketOwner,
    ChunkScope, Closing, Delta, DoubtedTakes, EXACT_LISTED_PERCENT, EXACT_LOG_MAX, ExactTable,
    ExactUsage, HOLDS_MAX, LeaderTime, LedgerPart, LedgerReader, LoadCounts, LoadMode, Loss,
    MEMBERS_MAX, Members, MergeBase, MergeChunk, ORIGINS_MAX, OriginVersion, OwedTakes, PARTS,
    PackedUsage, PartSet, ReservationExpiry, ReservationRecord, RoundTrip, SEGMENT_BITS, SaveScope,
    SavedBucket, SavedHistory, SavedUsage, Sender, ShareCounts, SnapshotEntry, StorePart,
    TAKE_AGE_NS_MAX, TAKE_BUCKETS_MAX, TailRow, Take, TakeBucket, TakeNote, TakeOp, TakenBucket,
    TickParameters, UnsentReview, VersionVector, View, ViewMember, When, member_id, part_of,
    rendezvous, segment_end, segment_start,
};
pub use crate::operator::{
    BlockedKey, CommandEffect, CommandTarget, KeyParameters, OperatorCommand,
};
pub use crate::plan::{RuleGenerations, limit_part, plans_of};
pub use crate::repairs::{BucketSet, RepairList};
pub use crate::replica::{BucketLifetime, Replica, SampledLimits};
pub use crate::reservations::{LedgerHandle, SlotRestoration};
pub use crate::saver::Saver;
pub use crate::state::ShareConfig;
pub use crate::uplink::{CALLS_MAX, Call, LateGrants, PendingReply, Uplink, UplinkCounts};

/// The last arm of a `match` that names every variant of a `#[non_exhaustive]` enum.
///
/// The crates of one release know the same variants. The compiler does not notice a missing one, so
/// give the function `#[deny(clippy::wildcard_enum_match_arm)]`, which does.
#[cold]
#[track_caller]
pub fn unknown_variant() -> ! {
    unreachable!("every variant has its arm")
}
