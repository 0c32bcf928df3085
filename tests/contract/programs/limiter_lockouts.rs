//! Programs of release 0.4.0 with a lockout, eviction, a billing day and suspended customers.

use std::error::Error;
use std::time::Duration;

use limiter::internals::{LOCKOUT_STEPS_MAX, ServiceLimit};
use limiter::{
    Answer, BillingDay, Calendar, CalendarSpan, Limit, Limiter, Lockout, Plan, Quota, Rate,
    Request, StoreConfig, Unmatched, Window,
};

use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "programs that block offenders, or bill their customers on their own days";

const SECOND_NS: u64 = 1_000_000_000;
/// 2026-01-05 00:00:00 UTC.
const JANUARY_5_NS: u64 = 1_767_571_200 * SECOND_NS;

const _: () = assert!(LOCKOUT_STEPS_MAX >= 8);

fn plan(quota: Quota) -> Result<Plan, Box<dyn Error>> {
    Ok(Plan::compile(vec![Limit::new("api", quota)], Unmatched::Allow)?)
}

#[test]
fn each_block_lasts_longer() -> Result<(), Box<dyn Error>> {
    let _promise = Promises::new(LOSS);
    let steps = [Duration::from_mins(1), Duration::from_hours(1)];
    let lockout = Lockout::new(steps.to_vec())?;
    assert_eq!((lockout.steps(), lockout.forget_after()), (&steps[..], Duration::from_hours(24)));
    let lockout = lockout.with_forget_after(Duration::from_hours(2))?;
    let plan = Plan::compile(
        vec![Limit::new("api", Rate::per_second(1).into()).with_lockout(lockout.clone())],
        Unmatched::Allow,
    )?;
    let limiter = Limiter::new(plan, StoreConfig::new(16 << 20, [0; 16]));

    let call = Request::check(b"", b"ann");
    for (now_ns, block_s) in [(SECOND_NS, 60), (61 * SECOND_NS, 3_600)] {
        assert!(limiter.decide(now_ns, &call)?.verdict.allowed);
        assert_eq!(limiter.decide(now_ns, &call)?.verdict.retry_after.to_secs(), Some(block_s));
    }
    Ok(())
}

#[test]
fn a_limit_can_evict_and_suspend() -> Result<(), Box<dyn Error>> {
    let _promise = Promises::new(LOSS);
    let limit = Limit::new("api", Rate::per_hour(1).into())
        .with_eviction(true)
        .with_deny_in_overrides(true);
    let plan = Plan::compile(vec![limit], Unmatched::Allow)?;
    let rule = &plan.rules()[0];
    assert!(rule.evicts() && plan.limits()[0].denies_in_overrides() && rule.lockout().is_none());
    Ok(())
}

#[test]
fn a_month_ends_on_its_billing_day() -> Result<(), Box<dyn Error>> {
    let _promise = Promises::new(LOSS);
    let day = BillingDay::new(1, 15).ok_or("no such day")?;
    assert_eq!((day.month(), day.day(), BillingDay::new(1, 1)), (1, 15, Some(BillingDay::FIRST)));
    let month = Calendar::new(CalendarSpan::Month, "UTC")?;
    let quota = Quota::FixedWindow { limit: 9, window: Window::Calendar(month.clone()) };
    let quota = quota.with_billing_day(day);
    assert_eq!(quota.calendar(), Some(&month.with_billing_day(day)));
    assert_eq!(quota.calendar().and_then(Calendar::billing_day), Some(day));

    let limiter = Limiter::new(plan(quota)?, StoreConfig::new(16 << 20, [0; 16]));
    limiter.follow_wall(SECOND_NS, JANUARY_5_NS);
    let mut limits: Vec<ServiceLimit<'_>> = Vec::new();
    let answer =
        limiter.check_with_limits(SECOND_NS, &Request::check(b"", b"ann"), false, &mut limits)?;
    let Answer::Decided(decision) = answer else { return Err("it waits".into()) };
    assert_eq!(decision.verdict.reset_after.to_secs(), Some(10 * 86_400));
    assert_eq!((limits[0].limit_name, limits[0].limit, limits[0].remaining), ("api", 9, 8));
    Ok(())
}
