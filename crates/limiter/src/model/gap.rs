//! The usage that a state has dropped for want of room: its *gaps*.
//!
//! A gap is written as the version of an origin that no process has. It thus goes wherever the state
//! goes: into reports, chunks, the journal and a handover. Its `seen` is always 0, so no merge copies
//! it. The segment of its `dropped` is the Unix minute from which that usage no longer counts.

use std::ops::RangeInclusive;

use super::history::{OriginVersion, SEGMENT_BITS, VersionVector};

const MINUTE_NS: u64 = 60_000_000_000;

/// Which buckets may lack usage. A rule is named by its [`RuleTag`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gap {
    /// Any, as after a damaged journal.
    Anywhere,
    /// Those of one rule, which had no room and could make none.
    Lost(RuleTag),
    /// Those that one rule may evict. This is no fault.
    Evicted(RuleTag),
}

/// A gap whose usage may still count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OpenGap {
    pub(crate) gap: Gap,
    /// The Unix time from which its usage no longer counts.
    pub(crate) end_ns: u64,
    /// When it has last grown, on this node's clock.
    pub(crate) grown_ns: u64,
}

/// The lower half of a rule's identity. Two rules with the same one share their gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RuleTag([u8; 4]);

impl RuleTag {
    pub(crate) fn from_id(id: u64) -> Self {
        let [lower @ .., _, _, _, _] = id.to_le_bytes();
        Self(lower)
    }
}

impl Gap {
    pub(crate) fn to_origin(self) -> u64 {
        let (lower, upper) = match self {
            Self::Anywhere => (*b"gap ", *b"mark"),
            Self::Lost(RuleTag(rule)) => (rule, *b"lost"),
            Self::Evicted(RuleTag(rule)) => (rule, *b"evic"),
        };
        u64::from(u32::from_le_bytes(upper)) << 32 | u64::from(u32::from_le_bytes(lower))
    }

    /// Returns `None` for the origin of a process.
    pub(crate) fn from_origin(origin: u64) -> Option<Self> {
        let rule = RuleTag::from_id(origin);
        let kinds = [Self::Anywhere, Self::Lost(rule), Self::Evicted(rule)];
        kinds.into_iter().find(|gap| gap.to_origin() == origin)
    }

    /// The origins that stand for gaps.
    pub(crate) fn origins() -> [RangeInclusive<u64>; 3] {
        let of = |gap: fn(RuleTag) -> Self| {
            gap(RuleTag([0; 4])).to_origin()..=gap(RuleTag([u8::MAX; 4])).to_origin()
        };
        [of(|_| Self::Anywhere), of(Self::Lost), of(Self::Evicted)]
    }

    /// Whether an operator should hear of it.
    pub(crate) fn is_fault(self) -> bool {
        !matches!(self, Self::Evicted(_))
    }

    /// Whether it has all buckets of `other`.
    pub(crate) fn covers(self, other: Self) -> bool {
        match (self, other) {
            (Self::Anywhere, _) => true,
            (Self::Lost(rule), Self::Evicted(other)) => rule == other,
            _ => self == other,
        }
    }
}

impl OriginVersion {
    /// The version for a gap that ends at the Unix time `end_ns`.
    pub(crate) fn from_gap(now_ns: u64, end_ns: u64) -> Self {
        Self { seen: 0, dropped: end_ns.div_ceil(MINUTE_NS) << SEGMENT_BITS, active_ns: now_ns }
    }

    /// The inverse of [`Self::from_gap`], rounded up.
    pub(crate) fn gap_end_ns(self) -> u64 {
        (self.dropped >> SEGMENT_BITS).saturating_mul(MINUTE_NS)
    }
}

impl VersionVector {
    /// Adds the gaps of `other`, and none of its batches.
    pub fn add_gaps(&mut self, other: &Self) {
        for OpenGap { gap, end_ns, grown_ns } in other.gaps(0) {
            let version = OriginVersion::from_gap(grown_ns, end_ns);
            let own = self.0.entry(gap.to_origin()).or_insert(version);
            own.dropped = own.dropped.max(version.dropped);
        }
    }

    /// The gaps whose usage may still count at the Unix time `unix_ns`.
    pub(crate) fn gaps(&self, unix_ns: u64) -> impl Iterator<Item = OpenGap> {
        let versions = Gap::origins().into_iter().flat_map(|origins| self.0.range(origins));
        versions
            .filter(move |(_, version)| version.seen == 0 && version.gap_end_ns() > unix_ns)
            .filter_map(|(origin, version)| {
                let gap = Gap::from_origin(*origin)?;
                Some(OpenGap { gap, end_ns: version.gap_end_ns(), grown_ns: version.active_ns })
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origins_are_those_of_the_protocol() {
        let rule = RuleTag::from_id(u64::from_le_bytes(*b"rule----"));
        for (gap, bytes) in [
            (Gap::Anywhere, b"gap mark"),
            (Gap::Lost(rule), b"rulelost"),
            (Gap::Evicted(rule), b"ruleevic"),
        ] {
            assert_eq!(gap.to_origin(), u64::from_le_bytes(*bytes));
            assert_eq!(Gap::from_origin(gap.to_origin()), Some(gap));
        }
        assert_eq!(Gap::from_origin(u64::from_le_bytes(*b"rulemark")), None);
    }
}
