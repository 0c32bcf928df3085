//! The calls that tell an operator what the limits decide, for whom, and whether nodes agree on them.

use std::borrow::Cow;

use super::Limiter;
use crate::check::context::Stages;
use crate::counters::Counts;
use crate::denial_table::{DenialGap, DenialScope};
use crate::denials::{Denials, ListedKey, SavedDenials};
use crate::model::{BucketId, LockoutStanding, Readings, Request};
use crate::plan::{DigestKey, Plan, shared_spelling};
use crate::store::Occupancy;
use crate::top::{Labels, Top};

/// Hashes of the active plan. They are keyed with the secret, so only the members of one cluster
/// can compare them, and they reveal no listed key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlanDigests {
    /// Covers the limits, their overrides and the `unmatched` policy.
    pub limits: u64,
    /// Covers the allow and ban lists.
    pub lists: u64,
}

impl Limiter {
    /// Returns the counters since startup for the active plan.
    #[doc(hidden)]
    pub fn counts(&self) -> Counts {
        self.counts_of(&self.state.plan())
    }

    /// Returns the counters since startup for `plan`, which must be or have been active here.
    #[doc(hidden)]
    pub fn counts_of(&self, plan: &Plan) -> Counts {
        let rules = plan.rules().iter().map(|rule| rule.counters.as_ref().map(|it| it.read()));
        self.state.counters.read(rules.map(Option::unwrap_or_default).collect())
    }

    /// Returns how full the tables are, whatever the algorithms. This visits every shard and some
    /// thousand buckets, so do not call it per request.
    #[doc(hidden)]
    pub fn occupancy(&self) -> Occupancy {
        self.state.store.occupancy(&self.state.plan())
    }

    /// Returns where the key of `bucket` stands, if its limit has a lockout.
    #[doc(hidden)]
    pub fn lockout_standing(&self, now_ns: u64, bucket: BucketId) -> Option<LockoutStanding> {
        let plan = self.state.pin();
        let rule = plan.rule(bucket.rule_number).filter(|it| plan.block_log(it).is_some())?;
        Some(plan.lock(now_ns, bucket.hash).lockout_standing(rule, bucket.hash))
    }

    /// Starts to keep the heavy hitters. Their minutes advance with [`Self::sweep`].
    #[doc(hidden)]
    pub fn enable_top(&self, now_ns: u64) {
        self.state.top.enable(now_ns, &self.state.plan());
    }

    /// Returns the `keys_max` keys with the most checks and denials in each limit. The counts cover
    /// the last `minutes`, at most [`crate::internals::TOP_MINUTES_MAX`], and up to a minute before them. They
    /// are empty without [`Self::enable_top`]. Show them only after [`Top::mask_keys`].
    #[doc(hidden)]
    pub fn top(&self, now_ns: u64, minutes: u8, keys_max: usize) -> Top {
        self.state.top.advance(now_ns, &self.state.plan());
        let labels = Labels { names: &self.state.names, digester: self.state.hasher.digester() };
        self.state.top.read(now_ns, minutes, keys_max, labels)
    }

    /// Starts to keep the history of denials.
    #[doc(hidden)]
    pub fn enable_denials(&self, now_ns: u64) {
        self.state.denials.enable(now_ns);
    }

    /// Returns the last week's denials of the caller whom `readings` describe. Their keys and
    /// endpoints may be empty. A value that they lack fails no condition.
    #[doc(hidden)]
    pub fn denials(&self, now_ns: u64, readings: &[Request<'_>]) -> Denials {
        self.denials_with_listed(now_ns, readings, &[])
    }

    /// Like [`Self::denials`], and adds those of `listed` keys.
    #[doc(hidden)]
    pub fn denials_with_listed(
        &self,
        now_ns: u64,
        readings: &[Request<'_>],
        listed: &[ListedKey<'_>],
    ) -> Denials {
        let endpoints: Vec<_> = readings.iter().map(|it| it.endpoint).collect();
        self.search_denials(now_ns, readings, listed, &endpoints)
    }

    /// Like [`Self::denials`], for the caller of a forwarded request.
    #[doc(hidden)]
    pub fn denials_of_readings(&self, now_ns: u64, readings: &Readings<'_>) -> Denials {
        let plan = self.state.pin();
        let stages = Stages { state: &self.state, plan: &plan, now_ns };
        let endpoint = shared_spelling(&readings.endpoints[0], readings.is_case_sensitive);
        let spellings: Vec<_> = readings.endpoints.iter().map(Vec::as_slice).collect();
        self.search_denials(
            now_ns,
            &stages.combinations(readings, &endpoint).requests,
            &[],
            &spellings,
        )
    }

    fn search_denials(
        &self,
        now_ns: u64,
        readings: &[Request<'_>],
        listed: &[ListedKey<'_>],
        endpoints: &[&[u8]],
    ) -> Denials {
        let plan = self.state.plan();
        let ruled_out = plan.matcher.ruled_out(readings, endpoints);
        let ruled_out = ruled_out.into_iter().map(|index| plan.rule_at(index).id()).collect();
        self.state.denials.search(now_ns, &self.state.hasher, (readings, listed), &ruled_out)
    }

    /// Yields the denials in `scope`, one limit at a time. After an incomplete save, the next one
    /// must take [all](DenialScope::All).
    #[doc(hidden)]
    pub fn save_denials(
        &self,
        now_ns: u64,
        scope: DenialScope,
    ) -> impl Iterator<Item = SavedDenials> {
        self.state.denials.save(now_ns, &self.state.plan(), scope)
    }

    /// Adds the denials of an earlier process with the same secret. Unless that had the same
    /// [limits](PlanDigests::limits), today's conditions rule none of them out.
    #[doc(hidden)]
    pub fn load_denials(&self, now_ns: u64, saved: &SavedDenials, is_same_plan: bool) {
        self.state.denials.load(now_ns, &self.state.plan(), saved, is_same_plan);
    }

    /// Returns the times of which the history has no denials, oldest first. A new history has one,
    /// from 0 to its start.
    #[doc(hidden)]
    pub fn denial_stops(&self) -> Vec<DenialGap> {
        self.state.denials.stops()
    }

    /// Replaces those times, once the denials of an earlier process are loaded.
    #[doc(hidden)]
    pub fn set_denial_stops(&self, now_ns: u64, stops: Vec<DenialGap>) {
        self.state.denials.set_stops(now_ns, stops);
    }

    /// Returns the fields of the key of `bucket` that its rule reads from the path of `request`.
    #[doc(hidden)]
    pub fn values_in_path(
        &self,
        bucket: BucketId,
        request: &Request<'_>,
    ) -> Vec<(String, Vec<u8>)> {
        let plan = self.state.plan();
        plan.rule(bucket.rule_number).map(|it| it.values_in_path(request)).unwrap_or_default()
    }

    /// Returns the memory of the tables in the history of denials.
    #[doc(hidden)]
    pub fn denial_bytes(&self) -> usize {
        self.state.denials.bytes()
    }

    /// Returns `value`, or its mask if it `is_secret`. All members of a cluster have the same masks.
    #[doc(hidden)]
    pub fn mask_if<'v>(&self, is_secret: bool, value: &'v [u8]) -> Cow<'v, [u8]> {
        if is_secret { self.state.hasher.digester().mask(value) } else { value.into() }
    }

    /// Returns the key of the masks. Saved bans need it to outlast a change of the secret.
    #[doc(hidden)]
    pub fn digest_key(&self) -> DigestKey {
        self.state.hasher.digester().key()
    }

    /// Returns the digests of the active plan.
    #[doc(hidden)]
    pub fn plan_digests(&self) -> PlanDigests {
        let unkeyed = self.state.plan().fingerprints();
        let keyed = |hash: u64| {
            let digest = self.state.hasher.digester().digest(&hash.to_le_bytes());
            u64::from_le_bytes(*digest.first_chunk().expect("a digest has 16 bytes"))
        };
        PlanDigests { limits: keyed(unkeyed.limits), lists: keyed(unkeyed.lists) }
    }
}
