//! Explains the decision on a request with several [`Readings`]. It selects the buckets with the
//! code of that decision, and changes and counts nothing.

use std::sync::Arc;

use compact::SortedMap;

use super::why::{AppliedRule, LimitWhy, Trial};
use crate::check::context::Stages;
use crate::check::forwarded::readings::Selection;
use crate::check::intent::{Intent, KeyFaults, RuleMatch};
use crate::handle::Limiter;
use crate::model::{Ambiguity, BucketId, Decision, KEY_FIELD, Op, Readings, Reason, Request};
use crate::plan::{Combinations, Fit, Lack, Listing, Plan, Rule};

/// The result of [`Limiter::why_readings`].
#[derive(Debug)]
pub struct ReadingsWhy<'l> {
    /// The plan that was active.
    pub plan: Arc<Plan>,
    /// The readings. Spellings of the endpoint that match the same patterns are one.
    pub readings: Vec<Reading>,
    /// Each way in which a limit treats the readings that reach it, in configuration order.
    pub treatments: Vec<Treatment<'l>>,
    /// As [`crate::internals::Why::next`].
    pub next: Decision<'l>,
    /// As [`crate::internals::Why::may_wait`].
    pub may_wait: bool,
    /// As [`crate::internals::CheckedReadings::shadow_ambiguity`].
    pub shadow_ambiguity: Option<Ambiguity>,
}

/// One way to read a request.
#[derive(Debug)]
pub struct Reading {
    /// The spelling of the endpoint.
    pub endpoint: Vec<u8>,
    /// Whether the router takes that spelling literally.
    pub is_literal: bool,
    /// The fields that are present, by their names. Credentials are masked.
    pub values: SortedMap<String, Vec<u8>>,
    /// Whether the allow list exempts it from all limits.
    pub is_exempt: bool,
    /// Whether it is banned. No reading reaches a limit then.
    pub is_banned: bool,
}

/// How one limit treats some of the readings.
#[derive(Debug)]
pub struct Treatment<'l> {
    /// Their indices in [`ReadingsWhy::readings`].
    pub readings: Vec<usize>,
    /// The limit's rules and verdict.
    pub limit: LimitWhy<'l>,
    /// The bucket that the deciding rule selects.
    pub bucket: Option<BucketId>,
    /// The conditions of the limit's `count` that the request fails.
    pub count_lacks: Vec<Lack>,
}

impl Limiter {
    /// Like [`Limiter::why`], for [`Limiter::check_readings`].
    ///
    /// # Errors
    /// Fails as that check would.
    #[doc(hidden)]
    pub fn why_readings(
        &self,
        now_ns: u64,
        readings: &Readings<'_>,
    ) -> Result<ReadingsWhy<'_>, Ambiguity> {
        let state = &self.state;
        let plan = state.pin();
        let stages = Stages { state, plan: &plan, now_ns };
        let endpoint = plan.endpoint_in_keys(readings);
        let mut combinations = stages.combinations(readings, &endpoint);
        let intent = Intent::of(&combinations.requests[0], false);
        combinations.requests.iter_mut().for_each(|it| it.op = Op::Peek);
        let requests = &combinations.requests;
        let listing_of = |it: &Request<'_>| state.listing(now_ns, &plan, it).ok().flatten();
        let selection = stages.select_without_counting(readings, &combinations)?;
        let Trial { results, next, may_wait } =
            stages.try_out(&intent, &selection.matches, selection.listing);
        let results: SortedMap<_, _> =
            results.into_iter().map(|it| ((it.rule_number, it.hash), it)).collect();

        let mut routers = Vec::new();
        let routes =
            plan.matcher.routes_and(readings, |it, is_strict| routers.push((it, is_strict)));
        let mut all = Vec::new();
        let mut by_limit: Vec<_> = plan.limits().iter().map(|_| Vec::new()).collect();
        for request in requests {
            let is_limited =
                selection.listing.is_none() && stages.exempt_proxy(readings, request).is_some();
            let listing = listing_of(request).filter(|_| !is_limited);
            for (route, &(endpoint, is_literal)) in routes.iter().zip(&routers) {
                let index = all.len();
                all.push(Reading {
                    endpoint: endpoint.to_vec(),
                    is_literal,
                    values: shown_values(stages, request),
                    is_exempt: listing == Some(Listing::Allowed),
                    is_banned: matches!(listing, Some(Listing::Banned(_))),
                });
                if listing.or(selection.listing).is_some() {
                    continue;
                }
                let considerations = plan.matcher.consider_each(request, route);
                for (consideration, known) in considerations.into_iter().zip(&mut by_limit) {
                    let mut bucket = None;
                    let mut count_lacks = Vec::new();
                    let limit = stages.explain_limit(consideration, request, |rule| {
                        let rule_number = rule.rule_number;
                        let hash =
                            stages.hash_reading(rule, request, &mut KeyFaults::default())?.hash;
                        bucket = hash.map(|hash| BucketId { rule_number, hash });
                        count_lacks = lacks_of_count(rule, readings, request).unwrap_or_default();
                        results.get(&(rule_number, hash)).copied()
                    });
                    // A request that the file denies as unmatched reaches no bucket.
                    if bucket.is_some() && next.verdict.reason == Reason::Unmatched {
                        continue;
                    }
                    Treatment { readings: vec![index], limit, bucket, count_lacks }.add_to(known);
                }
            }
        }
        let treatments = by_limit.into_iter().flatten().collect();
        let shadow_ambiguity = selection.shadow_ambiguity;
        let plan = Arc::clone(&(*plan).plan);
        Ok(ReadingsWhy { plan, readings: all, treatments, next, may_wait, shadow_ambiguity })
    }

    /// Like [`Limiter::applied_rules`], for `readings`. It calls `found` with each rule, and with
    /// whether that counts the response. A request that gets 400 has no rules.
    #[doc(hidden)]
    pub fn visit_applied_rules(
        &self,
        readings: &Readings<'_>,
        found: &mut dyn FnMut(AppliedRule, bool),
    ) {
        let state = &self.state;
        let plan = state.plan();
        let stages = Stages { state, plan: &plan, now_ns: 0 };
        let endpoint = plan.endpoint_in_keys(readings);
        let combinations = stages.combinations(readings, &endpoint);
        let Ok(selection) = stages.select_without_counting(readings, &combinations) else { return };
        for &RuleMatch { rule, hash, cost, .. } in &selection.matches {
            let counts_response = hash.is_some_and(|it| selection.report.contains(rule, it));
            found(
                AppliedRule { rule_number: rule.limit_number(), cost, bucket: hash },
                counts_response,
            );
        }
    }
}

impl<'l: 'p, 'p> Stages<'l, 'p> {
    fn select_without_counting(
        &self,
        readings: &Readings<'_>,
        combinations: &Combinations<'_>,
    ) -> Result<Selection<'p>, Ambiguity> {
        let listing_of = |it: &Request<'_>| self.state.listing(self.now_ns, self.plan, it).ok()?;
        self.select(readings, combinations, listing_of, |_, _| ())
    }
}

impl Treatment<'_> {
    fn add_to(self, known: &mut Vec<Self>) {
        let is_same = |it: &&mut Self| {
            it.bucket == self.bucket
                && it.limit.rules == self.limit.rules
                && it.count_lacks == self.count_lacks
        };
        match known.iter_mut().find(is_same) {
            Some(same) => same.readings.extend(self.readings),
            None => known.push(self),
        }
    }
}

fn shown_values(stages: Stages<'_, '_>, request: &Request<'_>) -> SortedMap<String, Vec<u8>> {
    let fields = request.attributes.iter().copied().chain([(KEY_FIELD.as_bytes(), request.key)]);
    let shown = fields.filter(|(_, value)| !value.is_empty()).map(|(name, value)| {
        let name = String::from_utf8_lossy(name).into_owned();
        let value = stages.plan.shown(stages.state.hasher.digester(), &name, value).into_owned();
        (name, value)
    });
    shown.collect()
}

/// The response counts if it does on any route, so the nearest miss explains why it does not.
fn lacks_of_count(
    rule: &Rule,
    readings: &Readings<'_>,
    request: &Request<'_>,
) -> Option<Vec<Lack>> {
    let counted = rule.response_matcher()?;
    let routes = counted.routes(readings);
    let considered = routes.iter().flat_map(|route| counted.consider_each(request, route));
    let lacks = considered.flat_map(|it| it.rules).map(|it| match it.fit {
        Fit::Lacks(lacks) => lacks,
        Fit::Decides | Fit::LessSpecific => Vec::new(),
    });
    lacks.min_by_key(Vec::len)
}
