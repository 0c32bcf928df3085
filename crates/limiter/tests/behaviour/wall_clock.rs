//! Steps of the wall clock. The tests set it once a second, like the daemon, so the limiter sees a
//! step up to a second late. Checks use the monotonic clock.

use limiter::{Limiter, Quota, Window};

use crate::support::{SECOND, START, check, passes, per_key};

/// 2026-12-01 12:00:30 UTC.
const NOON_AND_A_HALF: u64 = (20_788 * 86_400 + 12 * 3_600 + 30) * SECOND;
const MINUTE: u64 = 60 * SECOND;

/// The Unix time at `elapsed_ns`, on a clock that steps by `step_s` after half a second.
fn unix_ns(elapsed_ns: u64, step_s: i64) -> u64 {
    let step_s = if elapsed_ns > SECOND / 2 { step_s } else { 0 };
    (NOON_AND_A_HALF + elapsed_ns).saturating_add_signed(step_s * 1_000_000_000)
}

/// Checks once a second. Returns the seconds at which a check passed, and the longest wait.
fn passed(limiter: &Limiter, step_s: i64, seconds: u64) -> (Vec<u64>, u64) {
    let mut longest_ns = 0;
    let is_passed = |second: &u64| {
        let elapsed_ns = second * SECOND;
        limiter.set_wall(START + elapsed_ns, unix_ns(elapsed_ns, step_s));
        let verdict = check(limiter, START + elapsed_ns, "k");
        longest_ns = longest_ns.max(verdict.retry_after.to_ns());
        verdict.allowed
    };
    ((1..=seconds).filter(is_passed).collect(), longest_ns)
}

/// TM-02: a window in progress keeps its end, and the next follows the new time, so a caller gains
/// no window. After a step of whole windows, no wait exceeds one window. After other steps, the
/// next window lasts 0.5 to 1.5 periods.
#[test]
fn a_step_of_the_wall_clock_hands_out_no_window_and_blocks_for_no_longer_than_one() {
    for (step_s, next_ends, longest_s) in [
        (0, 90, 55),
        (-3_600, 90, 55),
        (3_600, 90, 55),
        (-86_400 * 365, 90, 55),
        (-10, 100, 65),
        (-40, 70, 35),
        (10, 80, 45),
        (50, 100, 65),
    ] {
        let quota = Quota::FixedWindow { limit: 5, window: Window::Period(MINUTE) };
        let limiter = per_key(quota);
        limiter.set_wall(START, NOON_AND_A_HALF);
        assert_eq!(passes(&limiter, START, "k", 6), 5);
        let expected: Vec<u64> = (30..35).chain(next_ends..next_ends + 5).collect();
        let reported = passed(&limiter, step_s, next_ends + 4);
        assert_eq!(reported, (expected, longest_s * SECOND), "a step of {step_s} s");
    }
}
