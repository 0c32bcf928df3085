//! Finds overshoot from the clients' answers alone. It shares no arithmetic with the limiter.
//!
//! A decision fell between its request and its answer. So any span must be able to pay for the
//! admissions that lie wholly within it.

use compact::SortedMap;
use limiter::{Quota, Rate, Window};
use sim::exact::Exact as Model;

use super::host::{SECOND, UNIX_START_NS};

/// A check that has passed. The times are true times.
#[derive(Clone, Copy, Debug)]
pub(super) struct Admitted {
    pub(super) quota: usize,
    pub(super) key: u64,
    pub(super) from_ns: u64,
    pub(super) to_ns: u64,
    pub(super) cost: u64,
}

/// Returns the admissions of a bucket that has overshot.
///
/// `admitted` is in the order of the answers. No wall clock was off by more than `offset_ns_max`.
pub(super) fn find_overshoot(
    quotas: &[Quota],
    admitted: &[Admitted],
    offset_ns_max: u64,
) -> Option<Vec<Admitted>> {
    let mut buckets = SortedMap::<_, Vec<_>>::new();
    for it in admitted {
        buckets.entry((it.quota, it.key)).or_default().push(*it);
    }
    buckets.into_values().find(|admitted| match quotas[admitted[0].quota] {
        Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
            exceeds(admitted, |span_ns| burst + span_ns * rate.count / rate.period_ns)
        }
        Quota::SlidingLog { limit, period_ns } => {
            exceeds(admitted, |span_ns| limit * (1 + span_ns / period_ns))
        }
        Quota::FixedWindow { limit, window: Window::Period(period_ns) } => {
            let model = Model::fixed_window(limit, period_ns, UNIX_START_NS);
            exceeds_windows(admitted, model, period_ns, offset_ns_max)
        }
        Quota::SlidingWindow { limit, period_ns } => {
            let model = Model::sliding_window(limit, period_ns, UNIX_START_NS);
            exceeds_windows(admitted, model, period_ns, offset_ns_max)
        }
        ref other => panic!("no model for {other:?}"),
    })
}

fn exceeds(admitted: &[Admitted], bound: impl Fn(u64) -> u64) -> bool {
    admitted.iter().any(|first| {
        let mut units = 0;
        admitted.iter().filter(|it| it.from_ns >= first.from_ns).any(|it| {
            units += it.cost;
            units > bound(it.to_ns - first.from_ns)
        })
    })
}

/// Each admission has fallen into one of the windows that some clock has shown meanwhile. Only those
/// with a single such window go to the model, at their latest time, when the previous one weighs least.
fn exceeds_windows(
    admitted: &[Admitted],
    mut model: Model,
    period_ns: u64,
    offset_ns: u64,
) -> bool {
    let first = |it: &Admitted| (UNIX_START_NS + it.from_ns - offset_ns) / period_ns;
    let last = |it: &Admitted| (UNIX_START_NS + it.to_ns + offset_ns) / period_ns;
    for it in admitted.iter().filter(|it| first(it) == last(it)) {
        model.charge(it.to_ns + offset_ns, it.cost);
    }
    let overfills = |start: &Admitted| {
        let mut units = 0;
        admitted.iter().filter(|it| first(it) >= first(start)).any(|it| {
            units += it.cost;
            units > model.capacity() * (last(it) - first(start) + 1)
        })
    };
    model.least() < 0 || admitted.iter().any(overfills)
}

#[test]
fn one_unit_too_many_is_found_and_the_limit_itself_is_not() {
    let period_ns = 10 * SECOND;
    let quotas = [
        Rate { count: 5, period_ns }.with_burst(5),
        Quota::SlidingLog { limit: 5, period_ns },
        Quota::FixedWindow { limit: 5, window: Window::Period(period_ns) },
        Quota::SlidingWindow { limit: 5, period_ns },
    ];
    for quota in 0..quotas.len() {
        let at = |at_ns, cost| Admitted {
            quota,
            key: 0,
            from_ns: at_ns,
            to_ns: at_ns + SECOND / 2,
            cost,
        };
        let judge = |admitted: &[_]| find_overshoot(&quotas, admitted, 0).is_some();
        assert!(!judge(&[at(0, 4), at(SECOND, 1), at(2 * period_ns, 5)]), "quota {quota}");
        assert!(judge(&[at(0, 4), at(SECOND, 2)]), "quota {quota}");
    }
}
