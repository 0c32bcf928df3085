//! One compiled limit or override.

use std::sync::Arc;

use crate::algorithm::Algorithm;
use crate::counters::Tally;
use crate::matching::Slot;
use crate::share::SharedBucket;
use crate::template::KeyTemplate;
use crate::{Accuracy, Limit, Missing, Numbers, Quota, WhenIsolated};

/// A rule's position in the list passed to [`crate::Plan::compile`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuleAt {
    /// Index of the limit.
    pub limit: usize,
    /// The index of the override within the limit. `None` means the limit itself.
    pub override_index: Option<usize>,
}

/// One compiled limit or override.
#[derive(Debug)]
pub struct Rule {
    pub(crate) name: String,
    /// Where its limiter keeps the name.
    pub(crate) name_at: usize,
    /// Its number in the limiter, which it keeps when other limits come and go.
    pub(crate) slot: Slot,
    /// What it decided; none before it is in force.
    pub(crate) tally: Option<Arc<Tally>>,
    pub(crate) at: RuleAt,
    pub(crate) quota: Quota,
    pub(crate) id: u64,
    pub(crate) allowance: Allowance,
    pub(crate) template: KeyTemplate,
    pub(crate) unit: String,
    pub(crate) missing: Missing,
    pub(crate) shadow: bool,
    pub(crate) when_isolated: WhenIsolated,
    pub(crate) accuracy: Accuracy,
    /// Its answers have times that no level tells: it counts, or what it lets through waits its turn.
    pub(crate) has_times: bool,
}

/// A compiled quota.
#[derive(Debug)]
pub(crate) enum Allowance {
    Deny,
    Unlimited,
    Counted(SharedBucket),
    /// By the numbers that each call carries.
    Carried,
}

impl Allowance {
    /// The allowance of `quota`, or what is wrong with its numbers.
    pub(crate) fn new(quota: &Quota, accuracy: Accuracy) -> Result<Self, String> {
        Ok(match Algorithm::new(quota)? {
            Some(algorithm) => Self::Counted(SharedBucket::new(algorithm, accuracy)),
            None if *quota == Quota::Unlimited => Self::Unlimited,
            None => Self::Deny,
        })
    }

    /// Capacity, in units, of what denies or counts; nothing where nothing passes, and where each call says.
    pub(crate) fn capacity(&self) -> u64 {
        match self {
            Self::Counted(shared) => shared.capacity(),
            Self::Deny | Self::Unlimited | Self::Carried => 0,
        }
    }
}

impl Rule {
    /// The rule of `limit` itself that stands `at`.
    pub(crate) fn new(
        at: RuleAt,
        slot: Slot,
        (name, id): (String, u64),
        limit: &Limit,
        template: KeyTemplate,
        allowance: Allowance,
    ) -> Self {
        Self {
            name,
            name_at: 0,
            slot,
            tally: None,
            at,
            quota: limit.quota.clone(),
            id,
            allowance,
            template,
            unit: limit.unit.clone(),
            missing: limit.missing,
            shadow: limit.shadow,
            when_isolated: limit.when_isolated,
            accuracy: limit.accuracy,
            has_times: has_times(&limit.quota),
        }
    }

    /// The same, with the quota of an override.
    pub(crate) fn with_quota(mut self, quota: &Quota) -> Self {
        self.quota = quota.clone();
        self.has_times = has_times(quota);
        self
    }

    /// `name` of a limit, `name/override` of an override.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the number by which buckets, usage and peers refer to the rule. It is stable across
    /// reloads that keep the rule.
    pub fn slot(&self) -> u16 {
        self.slot
    }

    /// Returns the rule's position in the compiled list.
    pub fn at(&self) -> RuleAt {
        self.at
    }

    /// Returns how much the rule admits.
    pub fn quota(&self) -> &Quota {
        &self.quota
    }

    /// Returns the rule's identity. It is equal on all nodes that configure the same name, key,
    /// counting and matching, regardless of the rate.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the bucket parameters, or `None` if the rule counts nothing or is the per-request
    /// limit.
    pub fn numbers(&self) -> Option<Numbers> {
        self.shared().map(SharedBucket::numbers)
    }

    /// Whether what it lets through waits its turn.
    pub(crate) fn is_queue(&self) -> bool {
        matches!(self.quota, Quota::LeakyBucket { queue: true, .. })
    }

    /// Returns whether this is the per-request limit ([`crate::CARRIED`]).
    pub fn is_carried(&self) -> bool {
        matches!(self.allowance, Allowance::Carried)
    }

    /// What its buckets share between nodes; none where nothing is counted, or each bucket has numbers of its
    /// own.
    pub(crate) fn shared(&self) -> Option<&SharedBucket> {
        match &self.allowance {
            Allowance::Counted(shared) => Some(shared),
            Allowance::Deny | Allowance::Unlimited | Allowance::Carried => None,
        }
    }
}

/// Whether a limit of `quota` counts, or lets what passes wait its turn.
fn has_times(quota: &Quota) -> bool {
    match quota {
        Quota::Deny | Quota::Unlimited | Quota::Carried | Quota::TokenBucket { .. } => false,
        Quota::LeakyBucket { queue, .. } => *queue,
        Quota::FixedWindow { .. } | Quota::SlidingWindow { .. } | Quota::SlidingLog { .. } => true,
    }
}
