//! Counts failures in this process while no node answers, so that an outage makes no guess free.
//!
//! Nothing is reserved, and a full table forgets. The table thus refuses only a caller who has failed.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use client::{Answer, Source};
use limiter::Reason;
use limiter::internals::shared_spelling;
use parking_lot::Mutex;

/// The failures that an address may have at one endpoint in a window, which begins with the first.
const FAILURES_MAX: u64 = 5;
const WINDOW_NS: u64 = 60_000_000_000;
/// With the next bound, the table stays below 5 MiB.
const WINDOWS_MAX: usize = 10_000;
const ENDPOINT_BYTES_MAX: usize = 256;

/// The failures of the last minute.
#[derive(Debug, Default)]
pub(crate) struct LocalFailures(Mutex<Windows>);

#[derive(Debug, Default)]
struct Windows {
    open: HashMap<Guesser, Window>,
    /// The same guessers, in the order in which their windows end.
    order: VecDeque<Guesser>,
}

#[derive(Debug)]
struct Window {
    failures: u64,
    end_ns: u64,
}

/// An address at an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Guesser(Arc<[u8]>);

impl Guesser {
    /// Some routers ignore case, escapes and a trailing slash, so those spellings share a window.
    pub(crate) fn new(address_key: &[u8], endpoint: &[u8]) -> Self {
        let mut endpoint = shared_spelling(endpoint, false);
        endpoint.truncate(ENDPOINT_BYTES_MAX);
        Self([address_key, &endpoint].join(&b' ').into())
    }
}

impl LocalFailures {
    /// Returns the denial of `guesser`, if its failures are used up. `source` names the silence.
    pub(crate) fn denial(&self, now_ns: u64, guesser: &Guesser, source: Source) -> Option<Answer> {
        let &Window { failures, end_ns } = self.0.lock().open.get(guesser)?;
        if failures < FAILURES_MAX || end_ns <= now_ns {
            return None;
        }
        let mut denial = Answer::default();
        denial.source = source;
        denial.limit_name.push_str("local");
        denial.reason = Some(Reason::Limit);
        denial.limit = Some(FAILURES_MAX);
        denial.remaining = Some(0);
        denial.retry_after = Some(Duration::from_nanos(end_ns - now_ns));
        denial.reset_after = denial.retry_after;
        Some(denial)
    }

    pub(crate) fn add(&self, now_ns: u64, guesser: Guesser) {
        let Windows { open, order } = &mut *self.0.lock();
        while let Some(ended) = order.pop_front_if(|it| open[&*it].end_ns <= now_ns) {
            open.remove(&ended);
        }
        if let Some(window) = open.get_mut(&guesser) {
            window.failures += 1;
            return;
        }
        if order.len() == WINDOWS_MAX {
            open.remove(&order.pop_front().expect("the table is full"));
        }
        order.push_back(guesser.clone());
        open.insert(guesser, Window { failures: 1, end_ns: now_ns.saturating_add(WINDOW_NS) });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login() -> Guesser {
        Guesser::new(b"192.0.2.1", b"POST /login")
    }

    fn wait_ns(failures: &LocalFailures, now_ns: u64) -> Option<u128> {
        failures.denial(now_ns, &login(), Source::Node)?.retry_after.map(|it| it.as_nanos())
    }

    #[test]
    fn five_failures_deny_until_a_minute_after_the_first() {
        let failures = LocalFailures::default();
        for start_ns in [0, WINDOW_NS] {
            for step in 0..FAILURES_MAX {
                assert_eq!(wait_ns(&failures, start_ns + step), None);
                failures.add(start_ns + step, login());
            }
            assert_eq!(wait_ns(&failures, start_ns + WINDOW_NS - 7), Some(7));
        }
    }

    #[test]
    fn a_full_table_forgets_the_oldest_window() {
        let failures = LocalFailures::default();
        (0..FAILURES_MAX).for_each(|_| failures.add(0, login()));
        for other in 0..WINDOWS_MAX {
            assert!(wait_ns(&failures, 1).is_some());
            failures.add(1, Guesser::new(other.to_string().as_bytes(), b"POST /login"));
        }
        assert_eq!((wait_ns(&failures, 1), failures.0.lock().open.len()), (None, WINDOWS_MAX));
    }

    #[test]
    fn spellings_and_the_ends_of_long_paths_share_a_window() {
        assert_eq!(Guesser::new(b"192.0.2.1", b"POST /LOGIN/"), login());
        let long = |len| Guesser::new(b"192.0.2.1", &vec![b'a'; len]);
        assert_eq!(long(ENDPOINT_BYTES_MAX + 1), long(ENDPOINT_BYTES_MAX));
        assert_ne!(long(ENDPOINT_BYTES_MAX - 1), long(ENDPOINT_BYTES_MAX));
    }
}
