//! Builds and calls rlnode's limiter for each of its variants. The caller supplies the time.

use std::hint::black_box;

use limiter::internals::{ShareConfig, StorePart, Terms, View, ViewMember, member_id};
use limiter::{
    Decision, Limit, Limiter, Plan, Quota, Rate, Request, RequestError, StoreConfig, Unmatched,
};

use crate::CoreResult;
use crate::case::rate_per_s;
use crate::keys::KeyList;
use crate::variant::Variant;

/// The default `sync_interval` of a member.
const SYNC_INTERVAL_NS: u64 = 200_000_000;
/// Requests in a batch.
const BATCH: usize = 16;
/// A member publishes a sync round in batches of about this many deltas.
const DELTAS_PER_BATCH: usize = 1_024;
const BURST: u64 = 1_000_000;
const NS_PER_S: u64 = 1_000_000_000;

/// A limiter, and the shape of its requests.
#[derive(Debug)]
pub(crate) struct RlnodeLimiter {
    limiter: Limiter,
    variant: Variant,
    endpoint: String,
    parameters: Option<Terms>,
}

impl RlnodeLimiter {
    /// Creates an empty limiter with room for `keys` keys. Fails if `variant` is not rlnode.
    pub(crate) fn new(variant: Variant, keys: u64) -> CoreResult<Self> {
        let rate = Rate { count: rate_per_s(keys).into(), period_ns: NS_PER_S };
        let limits = limits(variant, rate).ok_or_else(|| format!("`{variant}` is not rlnode"))?;
        let endpoint =
            limits[limits.len() / 2].selector().endpoint().unwrap_or_default().to_owned();
        let parameters = (variant == Variant::PerRequest).then_some(Terms { rate, burst: BURST });
        let plan = Plan::compile(limits, Unmatched::Allow)?;
        let plan = if parameters.is_some() { plan.with_carried() } else { plan };
        let store = StoreConfig::new(if keys > 1_000_000 { 4 << 30 } else { 1 << 30 }, [5; 16]);
        let limiter = if variant.is_member() {
            Limiter::new_member(plan, store, first_of_three())
        } else {
            Limiter::new(plan, store)
        };
        Ok(Self { limiter, variant, endpoint, parameters })
    }

    /// Checks each of `keys`, and returns how many were admitted. It reads `clock` once per single
    /// check or batch.
    pub(crate) fn check(&self, keys: &KeyList, clock: impl Fn() -> u64) -> usize {
        let mut admitted = 0;
        // Without `black_box`, the compiler could skip the fields of a decision that are not read.
        let mut count = |result: &Result<Decision<'_>, RequestError>| {
            admitted += usize::from(black_box(result).as_ref().is_ok_and(|it| it.verdict.allowed));
        };
        if self.variant.is_batched() {
            self.for_each_call::<BATCH>(keys, |requests| {
                self.limiter.decide_batch(clock(), requests, |result| count(&result));
            });
        } else {
            self.for_each_call::<1>(keys, |requests| {
                count(&self.limiter.decide(clock(), &requests[0]));
            });
        }
        admitted
    }

    /// Passes requests for `keys` to `call`, `N` at a time. A request is large, so each is built
    /// in place.
    fn for_each_call<const N: usize>(&self, keys: &KeyList, mut call: impl FnMut(&[Request<'_>])) {
        let mut requests: [_; N] = std::array::from_fn(|_| Request::check(b"", b""));
        for keys in keys.bytes().chunks(N) {
            for (request, key) in requests.iter_mut().zip(keys) {
                *request = Request::check(self.endpoint.as_bytes(), key);
                request.terms = self.parameters;
            }
            call(black_box(&requests[..keys.len()]));
        }
    }

    /// Runs a sync round in which the peers acknowledge every batch at once. Returns the number of
    /// deltas, which is 0 on a standalone limiter.
    pub(crate) fn sync(&self, now_ns: u64) -> usize {
        let (mut deltas, mut published) = (Vec::new(), 0);
        let mut next = self.variant.is_member().then_some(StorePart::START);
        while let Some(from) = next {
            let part = (from, DELTAS_PER_BATCH);
            next = self.limiter.replica().collect_due(now_ns, true, part, &mut deltas);
            self.limiter.replica().acknowledged(now_ns, &deltas);
            published += deltas.len();
            deltas.clear();
        }
        published
    }

    /// Fails if any check so far left the path that the variant is meant to measure.
    pub(crate) fn verify(&self) -> CoreResult<()> {
        let counts = self.limiter.counts();
        let faults = [
            (counts.rules.iter().map(|rule| rule.denied).sum(), "were denied"),
            (counts.unmatched, "matched no limit"),
            (counts.full, "used the overflow bucket"),
            (counts.evicted, "evicted a bucket"),
            (self.limiter.share_counts().rows_full, "found no room for a hot bucket"),
        ];
        match faults.into_iter().find(|(checks, _)| *checks > 0) {
            Some((checks, fault)) => Err(format!("{checks} checks {fault}").into()),
            None => Ok(()),
        }
    }
}

/// The limits of `variant`, or `None` if it is not rlnode.
fn limits(variant: Variant, rate: Rate) -> Option<Vec<Limit>> {
    use Variant::*;

    let bucket = |index| Limit::new(format!("l{index}"), Quota::TokenBucket { rate, burst: BURST });
    let for_endpoint = |index: u32| {
        let mut limit = bucket(index);
        limit = limit
            .with_selector(limiter::Selector::default().with_endpoints([format!("/svc/{index}")]));
        limit
    };
    Some(match variant {
        Single | Batch | Member | MemberBatch | PerRequest => vec![bucket(0)],
        Limits10 => (0..10).map(for_endpoint).collect(),
        Limits100 => (0..100).map(for_endpoint).collect(),
        Limits1000 => (0..1_000).map(for_endpoint).collect(),
        Matching2 => (0..2).map(bucket).collect(),
        Matching4 => (0..4).map(bucket).collect(),
        Matching10 => (0..10).map(bucket).collect(),
        Window => {
            let window = limiter::Window::Period(rate.period_ns);
            vec![Limit::new("l0", Quota::FixedWindow { limit: rate.count, window })]
        }
        GovernorString | GovernorTuned => return None,
    })
}

/// The settings of a member that reaches both of its peers.
fn first_of_three() -> ShareConfig {
    let member = |(index, name)| ViewMember { index, id: Some(member_id(name)) };
    let members = (0..).zip(["a", "b", "c"]).map(member).collect();
    let view = View { members, me: 0, reachable: (0..3).collect(), isolated: false };
    ShareConfig { sync_interval_ns: SYNC_INTERVAL_NS, view }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_variant_uses_as_many_buckets_as_it_claims() {
        for (variant, buckets, deltas) in [
            (Variant::Single, 20, 0),
            (Variant::Batch, 20, 0),
            (Variant::MemberBatch, 20, 20),
            (Variant::Limits1000, 20, 0),
            (Variant::Matching10, 200, 0),
        ] {
            let subject = RlnodeLimiter::new(variant, 20).unwrap();
            assert_eq!(subject.check(&KeyList::new(0..20), || 1), 20, "{variant}");
            assert_eq!(subject.limiter.usage().entries, buckets, "{variant}");
            assert_eq!([subject.sync(2), subject.sync(3)], [deltas, 0], "{variant}");
            subject.verify().unwrap();
        }
    }

    #[test]
    fn a_denial_or_an_overflow_fails_the_run() {
        let fault = |burst, keys: KeyList| {
            let quota = Quota::TokenBucket { rate: Rate { count: 1, period_ns: NS_PER_S }, burst };
            let limit = Limit::new("l", quota).with_eviction(false);
            let plan = Plan::compile(vec![limit], Unmatched::Allow).unwrap();
            let store = StoreConfig::new(1 << 20, [5; 16]).with_entries_max(Some(8));
            let mut subject = RlnodeLimiter::new(Variant::Single, 1).unwrap();
            subject.limiter = Limiter::new(plan, store);
            subject.check(&keys, || 1);
            subject.verify().unwrap_err().to_string()
        };
        assert_eq!(fault(1, KeyList::new([7; 3].into_iter())), "2 checks were denied");
        assert_eq!(fault(9, KeyList::new(0..10)), "2 checks used the overflow bucket");
    }
}
