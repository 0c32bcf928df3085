//! The limits, the checks and the schedule that both counts share.

use limiter::{
    Calendar, CalendarSpan, Limit, Plan, Quota, Rate, Request, StoreConfig, Unmatched, WhenFull,
    Window,
};
use load_test::clock::NS_PER_S;
use load_test::error::BenchError;
use load_test::keys::{KEY_BYTES, Keys};

/// The first member gets the checks.
pub(crate) const NAMES: [&str; 3] = ["sender", "receiver", "bystander"];
pub(crate) const SYNC_INTERVAL_NS: u64 = NS_PER_S / 5;
/// The members compare their buckets two seconds after they have linked. The load begins later.
pub(crate) const QUIET_NS: u64 = 3 * NS_PER_S;
/// The checks come in bursts, at 50,000 a second.
const BURST_CHECKS: u64 = 512;
pub(crate) const BURST_GAP_NS: u64 = BURST_CHECKS * NS_PER_S / 50_000;
/// About two seconds, and then twenty sync rounds.
pub(crate) const WARM_UP_BURSTS: u64 = 200;
pub(crate) const COUNTED_BURSTS: u64 = 20 * SYNC_INTERVAL_NS / BURST_GAP_NS;
const KEYS: u64 = 100_000;

/// The figures of a run, by name.
pub(crate) type Outcome = Vec<(&'static str, u64)>;

/// Seeded callers, who follow Zipf's law.
pub(crate) struct Callers(Keys);

impl Callers {
    pub(crate) fn new() -> Self {
        Self(Keys::zipf(KEYS, 1.0, 1).with_addresses(true))
    }

    /// Passes the next burst to `decide`, which returns how many of its checks were admitted.
    ///
    /// # Errors
    /// Fails unless all were.
    pub(crate) fn send_burst(
        &mut self,
        decide: impl FnOnce(&[Request<'_>]) -> u64,
    ) -> Result<(), BenchError> {
        let callers: Vec<_> = (0..BURST_CHECKS).map(|_| self.0.next_caller()).collect();
        let requests: Vec<_> = callers.iter().map(check_of).collect();
        match decide(&requests) {
            BURST_CHECKS => Ok(()),
            admitted => Err(BenchError::new(format!("only {admitted} checks of a burst passed"))),
        }
    }
}

fn check_of((key, address): &([u8; KEY_BYTES], Option<String>)) -> Request<'_> {
    let address = address.as_ref().expect("every caller has an address");
    Request::check(b"GET /items", key).with_attribute(b"ip", address.as_bytes())
}

/// A bucket per key, a bucket per address and a calendar month. No caller exhausts any.
pub(crate) fn plan() -> Plan {
    let bucket = |name, count| {
        let rate = Rate { count, period_ns: 60 * NS_PER_S };
        Limit::new(name, Quota::TokenBucket { rate, burst: count })
    };
    let month = Calendar::new(CalendarSpan::Month, "UTC").expect("UTC is a time zone");
    let window = Window::Calendar(month);
    let limits = vec![
        bucket("per-key", 1_000_000),
        bucket("per-address", 2_000_000).with_key("{ip}"),
        Limit::new("monthly", Quota::FixedWindow { limit: 1_000_000_000, window }),
    ];
    Plan::compile(limits, Unmatched::Deny).expect("the limits are valid")
}

pub(crate) fn store() -> StoreConfig {
    let when_full = WhenFull::Overflow;
    StoreConfig::new(256 << 20, [5; 16]).with_when_full(when_full)
}
