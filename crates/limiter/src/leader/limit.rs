//! Finds the limit by which the leader decides one bucket.
//!
//! The hosts reload one by one, so the leader's file may differ from the sender's. The leader's own
//! limit prevails, with the key's plan or an operator's override. Only if it has none does it use
//! the quota that the member has sent.

use crate::bucket::{Allowance, Parameters};
use crate::model::{BucketId, BucketOwner, Quota, RuleNumber, TakeBucket};
use crate::plan::Rule;
use crate::state::PinnedPlan;

/// What the leader needs to know of a bucket's limit.
pub(super) struct BucketLimit {
    /// The quota that the bucket has now.
    pub(super) parameters: Parameters,
    /// The hash of the unit that the limit counts.
    pub(super) unit_id: u64,
    /// It is a leaky bucket that delays the calls which it admits.
    pub(super) is_queue: bool,
    /// Whose room in the voters' table the bucket takes.
    pub(super) owner: BucketOwner,
    pub(super) has_lockout: bool,
    /// An operator has given the key more than the file does.
    pub(super) is_raised: bool,
}

impl BucketLimit {
    /// Finds the limit of the bucket `asked`. The take may have `sent` a quota for it, with the hash
    /// of its unit.
    ///
    /// `None` means that this node has no such limit, and that no valid quota was sent.
    pub(super) fn find(
        plan: &PinnedPlan<'_>,
        own_ns: u64,
        asked: TakeBucket,
        sent: Option<&(Quota, u64)>,
    ) -> Option<Self> {
        let mut limit = if let Some((rule, parameters)) = rule_of(plan, own_ns, &asked) {
            Self::of_rule(rule, parameters, asked.hash)
        } else {
            let (quota, unit_id) = sent?;
            Self::of_sender(quota, *unit_id, asked.is_shadow)?
        };
        // A sent quota tells nothing of lockouts and overrides, so both come from the leader's file.
        if let Some(rule) = plan.rule_by_id(asked.rule) {
            let of_file = rule.parameters_of(asked.hash);
            limit.has_lockout = rule.lockout().is_some();
            limit.is_raised =
                of_file.is_some_and(|of_file| limit.parameters.capacity() > of_file.capacity());
        }
        Some(limit)
    }

    fn of_rule(rule: &Rule, parameters: Parameters, hash: u64) -> Self {
        Self {
            parameters,
            unit_id: rule.unit_id,
            is_queue: rule.is_queue(),
            owner: rule.owner_of(hash),
            has_lockout: false,
            is_raised: false,
        }
    }

    /// `None` means that no exact limit can have this `quota`.
    fn of_sender(quota: &Quota, unit_id: u64, is_shadow: bool) -> Option<Self> {
        quota.check_exact().ok()?;
        let allowance = Allowance::new(quota).ok()?;
        // The limits that the leader lacks have no rule numbers, so they share the room of one.
        let unknown_limit = BucketOwner::Limit(RuleNumber::MAX);
        Some(Self {
            parameters: allowance.parameters()?.clone(),
            unit_id,
            is_queue: matches!(quota, Quota::LeakyBucket { queue: true, .. }),
            owner: if is_shadow { BucketOwner::Shadow } else { unknown_limit },
            has_lockout: false,
            is_raised: false,
        })
    }
}

/// This node's rule and parameters for a bucket of a take, if it has that limit. The parameters may
/// be an operator's override, which is all that the leader reads from its own store.
pub(crate) fn rule_of<'p>(
    plan: &'p PinnedPlan<'_>,
    now_ns: u64,
    asked: &TakeBucket,
) -> Option<(&'p Rule, Parameters)> {
    let rule = plan.rule_by_id(asked.rule).filter(|rule| rule.is_exact)?;
    let id = BucketId { rule_number: rule.rule_number, hash: asked.hash };
    Some((rule, plan.lock(now_ns, id.hash).parameters_of(id)?.clone()))
}
