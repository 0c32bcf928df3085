//! Finds the highest request rate that leaves enough of the machine idle. On a saturated machine
//! the benchmark would measure queueing instead of the check.

use std::str::FromStr;

use bench::error::BenchError;
use serde::Serialize;

/// The rate at which the latency target is defined, in requests per second. The search starts here.
pub(crate) const TARGET_RATE: u64 = 10_000;
/// The required idle time of the machine, in thousandths.
pub(super) const IDLE_PERMILLE_MIN: u64 = 300;
/// Below this rate, a phase has too few requests for a p99.
const RATE_MIN: u64 = 200;
/// Rates are whole multiples of this.
const STEP: u64 = 100;

/// The value of `--rate`, in requests per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestRate {
    /// The highest up to [`TARGET_RATE`] that leaves enough of the machine idle.
    Auto,
    /// A fixed rate.
    Given(u64),
}

impl FromStr for RequestRate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const RATE_MAX: u64 = 1_000_000;
        let given = |rate: &u64| (RATE_MIN..=RATE_MAX).contains(rate);
        match text {
            "auto" => Ok(Self::Auto),
            digits => digits.parse().ok().filter(given).map(Self::Given).ok_or_else(|| {
                format!("`{text}` is not a valid rate; write `auto`, or {RATE_MIN} to {RATE_MAX}")
            }),
        }
    }
}

/// One step of the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) struct RateTrial {
    /// Checked requests per second.
    pub(super) rate: u64,
    /// Idle time of the machine, in thousandths.
    pub(super) idle_permille: u64,
}

/// Lowers the rate until it leaves enough idle time. Returns all trials; the last one has the
/// chosen rate.
///
/// # Errors
/// Fails if the machine is busy even at the lowest rate, or `idle_permille_at` fails.
pub(super) fn find(
    mut idle_permille_at: impl FnMut(u64) -> Result<u64, BenchError>,
) -> Result<Vec<RateTrial>, BenchError> {
    let mut trials = Vec::new();
    let mut rate = TARGET_RATE;
    loop {
        let idle_permille = idle_permille_at(rate)?;
        trials.push(RateTrial { rate, idle_permille });
        if idle_permille >= IDLE_PERMILLE_MIN {
            return Ok(trials);
        }
        if rate <= RATE_MIN {
            let percent = idle_permille / 10;
            return Err(BenchError::new(format!(
                "at {rate} requests/s only {percent} % of the machine is idle; stop other \
                 programs, or give --rate"
            )));
        }
        rate = next(rate, idle_permille);
    }
}

/// Estimates the rate that just fits, assuming that the load causes all CPU use. The rate falls by
/// at least a tenth and at most half.
fn next(rate: u64, idle_permille: u64) -> u64 {
    let used_permille = 1000_u64.saturating_sub(idle_permille).max(1);
    let fitting = rate * (1000 - IDLE_PERMILLE_MIN) / used_permille;
    (fitting.clamp(rate / 2, rate - rate / 10) / STEP * STEP).max(RATE_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_a_number_or_auto() {
        assert_eq!("auto".parse(), Ok(RequestRate::Auto));
        assert_eq!("200".parse(), Ok(RequestRate::Given(200)));
        assert_eq!("1000000".parse(), Ok(RequestRate::Given(1_000_000)));
        for text in ["", "199", "1000001", "-1", "1e4", "Auto"] {
            assert!(
                text.parse::<RequestRate>().unwrap_err().contains(&format!("`{text}`")),
                "{text}"
            );
        }
    }

    #[test]
    fn the_first_rate_that_leaves_enough_idle_is_taken() {
        let trials = find(|_| Ok(300)).unwrap();
        assert_eq!(trials, [RateTrial { rate: TARGET_RATE, idle_permille: 300 }]);
        // Every 1,000 requests/s use 8 % of the machine, and other programs use 10 %.
        let trials = find(|rate| Ok(900_u64.saturating_sub(rate * 80 / 1000))).unwrap();
        let rates: Vec<u64> = trials.iter().map(|trial| trial.rate).collect();
        assert_eq!(rates, [10_000, 7_700, 6_900]);
        assert!(trials.iter().rev().skip(1).all(|trial| trial.idle_permille < 300));
    }

    #[test]
    fn a_rate_falls_by_a_tenth_at_least_and_by_a_half_at_most() {
        assert_eq!(next(10_000, 299), 9_000);
        assert_eq!(next(10_000, 100), 7_700);
        assert_eq!(next(10_000, 0), 7_000);
        assert_eq!(next(300, 0), 200);
        assert_eq!(next(200, 0), RATE_MIN);
    }

    #[test]
    fn search_fails_on_a_busy_machine() {
        let mut asked = 0;
        let failure = find(|_| {
            asked += 1;
            Ok(120)
        });
        assert!(failure.unwrap_err().to_string().contains("only 12 % of the machine"));
        assert!(asked < 40, "{asked}");
        assert!(find(|_| Err(BenchError::new("gone"))).is_err());
    }
}
