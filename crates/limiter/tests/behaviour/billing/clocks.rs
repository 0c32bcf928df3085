//! A wall clock that is wrong for a while.

use limiter::internals::{ListedPeriod, LoadMode, Omission, StorePart};
use limiter::{Limiter, Op, StoreConfig};

use super::previous::{Host, on, plan};
use crate::exact::UNIX_NS;
use crate::support::{DAY, HOUR, SECOND};

/// Lets the wall clock of `host` be `ahead_days` off from `from_ns` on, and sweeps for `for_ns`.
fn hold(host: &Host, from_ns: u64, ahead_days: i64, for_ns: u64) -> u64 {
    let unix_ns = (UNIX_NS + from_ns).saturating_add_signed(ahead_days * DAY.cast_signed());
    host.limiter.set_wall(from_ns, unix_ns);
    for step in 1..=4 {
        host.limiter.sweep(from_ns + step * for_ns / 4, host.limiter.sweep_round());
    }
    from_ns + for_ns
}

/// `bob` has used 40 in February, and 60 in March.
fn used() -> Host {
    let mut host = Host::start(on(1, 1), false, None);
    host.send(on(2, 9), "bob", Op::Check, 40);
    host.send(on(3, 9), "bob", Op::Check, 60);
    host
}

#[test]
fn a_running_node_keeps_both_periods_through_a_distant_clock() {
    for (ahead_days, for_ns) in
        [400, -400, -21_000].into_iter().flat_map(|it| [(it, SECOND), (it, HOUR)])
    {
        let mut host = used();
        let now_ns = hold(&host, on(3, 10), ahead_days, for_ns);
        assert!(!host.send(now_ns, "bob", Op::Check, 41), "the quota stays spent");
        assert!(host.send(now_ns, "bob", Op::Check, 1) && host.send(now_ns, "new", Op::Check, 7));
        let now_ns = hold(&host, now_ns, 0, HOUR);
        let used = ["bob", "new"].map(|key| host.used(now_ns, key));
        assert_eq!(used, [[40, 61], [0, 7]], "{ahead_days} days for {for_ns} ns");
        assert_eq!(host.used(on(4, 1) - SECOND, "new"), [0, 7]);
        assert_eq!(host.used(on(4, 1), "new"), [7, 0]);
    }
}

#[test]
fn a_clock_that_has_stayed_in_the_next_period_gives_the_running_one_back_with_a_mark() {
    let mut host = used();
    let now_ns = hold(&host, on(3, 10), 30, HOUR);
    let now_ns = hold(&host, now_ns, 0, HOUR);
    assert_eq!(host.read(now_ns, "bob", ListedPeriod::Current).0.used, 60);
    assert_eq!(host.read(now_ns, "bob", ListedPeriod::Previous).1, [Omission::Loss]);
}

#[test]
fn a_boot_with_a_clock_that_is_ahead_costs_the_running_period_nothing() {
    for ahead_days in [30_u8, 70, 255] {
        let mut host = used();
        let (mut saved, now_ns) = (Vec::new(), on(3, 10));
        host.limiter.saver().save_lasting(now_ns, (StorePart::START, usize::MAX), &mut saved);
        host.limiter = Limiter::new(plan(15, false, &[]), StoreConfig::new(1 << 20, [7; 16]));
        let downtime_ns = u64::from(ahead_days) * DAY;
        host.limiter.set_wall(now_ns, UNIX_NS + now_ns + downtime_ns);
        let saver = host.limiter.saver().after_reboot(downtime_ns);
        saver.load(now_ns, downtime_ns, &saved, LoadMode::Replace);
        drop(saver);
        host.limiter.sweep(now_ns, host.limiter.sweep_round());
        let now_ns = hold(&host, now_ns + 3 * SECOND, 0, 8 * SECOND);
        assert_eq!(host.used(now_ns, "bob")[1], 60, "{ahead_days}");
        assert!(!host.send(now_ns, "bob", Op::Check, 41));
    }
}

#[test]
fn a_reboot_after_a_run_with_a_clock_that_was_behind_ends_no_period() {
    for (downtime_ns, now_ns, right) in
        [(90 * DAY, on(3, 11), [40, 60]), (400 * DAY, on(4, 2), [60, 0])]
    {
        let (mut host, mut saved) = (used(), Vec::new());
        host.limiter.saver().save_lasting(on(3, 10), (StorePart::START, usize::MAX), &mut saved);
        host = Host::start(now_ns, false, None);
        host.limiter.saver().after_reboot(downtime_ns).load(
            now_ns,
            downtime_ns,
            &saved,
            LoadMode::Replace,
        );
        assert_eq!(host.used(now_ns, "bob"), right);
    }
}

#[test]
fn a_first_start_in_the_future_marks_no_later_period() {
    let mut host = Host::start(on(1, 1), false, None);
    host.limiter = Limiter::new(plan(15, false, &[]), StoreConfig::new(1 << 20, [7; 16]));
    let now_ns = hold(&host, on(1, 10), 400, HOUR);
    hold(&host, now_ns, 0, HOUR);
    assert_eq!(host.read(on(2, 2), "bob", ListedPeriod::Previous).1, [Omission::Start]);
    assert_eq!(host.read(on(2, 2), "bob", ListedPeriod::Current).1, []);
}
