//! A program of release 0.3.0 with a table of customers, an exact limit, and checks that pass together.

use std::error::Error;
use std::net::IpAddr;

use limiter::internals::{
    CUSTOMER_KEY_BYTES_MAX, CUSTOMER_PLANS_MAX, CUSTOMERS_MAX, KeyStanding, KeyUsage,
    TogetherAnswer, UsageReader, caller_network,
};
use limiter::{
    CustomerError, CustomerPlan, CustomerPlanId, CustomerTable, CustomerTableBuilder, Limit,
    Limiter, Plan, Quota, Rate, Request, StoreConfig, Unmatched,
};

use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "programs that give their customers plans, or make a limit exact";

const NOW_NS: u64 = 1_000_000_000;

const _: () = assert!(CUSTOMERS_MAX >= 2_000_000 && CUSTOMER_PLANS_MAX >= 65_535);
const _: () = assert!(CUSTOMER_KEY_BYTES_MAX >= 1_024);

fn word_for(error: CustomerError) -> String {
    match error {
        CustomerError::Plan(why) => why,
        CustomerError::TooManyPlans | CustomerError::TooManyRows => "full".to_owned(),
        CustomerError::KeyLength => "length".to_owned(),
        CustomerError::Conflict { row } => format!("row {row}"),
        other => other.to_string(),
    }
}

fn customers(limit: &Limit) -> Result<CustomerTable, Box<dyn Error>> {
    let mut builder: CustomerTableBuilder<'_> = CustomerTable::builder(limit)?;
    let plan = CustomerPlan::new(Some("pro".to_owned()), Rate::per_hour(100).into());
    plan.validate(limit)?;
    let pro: CustomerPlanId = builder.add_plan(plan)?;
    let own = builder.add_plan(CustomerPlan::new(None, Rate::per_hour(5).into()))?;
    assert!(builder.add_row(b"ann", pro)? && builder.add_row(b"bob", own)?);
    assert_eq!(builder.add_row(b"ann", own).map_err(word_for), Err("row 0".to_owned()));
    assert_eq!(builder.add_row(b"", own).map_err(word_for), Err("length".to_owned()));
    Ok(builder.finish())
}

#[test]
fn customers_have_their_plans() -> Result<(), Box<dyn Error>> {
    let _promise = Promises::new(LOSS);
    let limit = Limit::new("api", Rate::per_hour(10).into());
    let table = customers(&limit)?;
    assert_eq!((table.len(), table.is_empty(), table.contains(b"ann")), (2, false, true));
    assert_eq!((table.plans().len(), table.plan_sizes()), (2, vec![1, 1]));
    assert_eq!(table.keys_after(b"ann").collect::<Vec<_>>(), [b"bob"]);
    assert_eq!(table.count_missing_in(&CustomerTable::builder(&limit)?.finish()), 2);

    let plan = Plan::compile(vec![limit], Unmatched::Allow)?.with_customers("api", table)?;
    let limiter = Limiter::new(plan, StoreConfig::new(16 << 20, [0; 16]));
    assert!(limiter.decide(NOW_NS, &Request::check(b"", b"ann").with_cost(30))?.verdict.allowed);
    let reader: UsageReader<'_> = limiter.usage_reader("api").ok_or("no such limit")?;
    let KeyUsage { limit_name, plan, standing, limit, used, remaining, reset_after } =
        reader.read(NOW_NS, b"ann");
    assert_eq!((limit_name, plan, limit, used, remaining), ("api", Some("pro"), 100, 30, 70));
    assert_eq!(reset_after.to_secs(), Some(1_080));
    match standing {
        KeyStanding::Counted => Ok(()),
        KeyStanding::Unlimited | KeyStanding::Denied => Err("`ann` is not counted".into()),
    }
}

#[test]
fn a_standalone_limiter_decides_an_exact_limit_at_once() -> Result<(), Box<dyn Error>> {
    let _promise = Promises::new(LOSS);
    let quota: Quota = Rate::per_hour(3).into();
    quota.check_exact()?;
    let plan = Plan::compile(vec![Limit::new("login", quota).with_exact(true)], Unmatched::Allow)?;
    let limiter = Limiter::new(plan, StoreConfig::new(16 << 20, [0; 16]));
    let requests = [Request::check(b"", b"ann").with_cost(2), Request::check(b"", b"bob")];
    for is_allowed in [true, false] {
        match limiter.check_together(NOW_NS, &requests, true)? {
            TogetherAnswer::Decided(all) => assert_eq!(all[0].verdict.allowed, is_allowed),
            TogetherAnswer::Deferred(ticket) => panic!("{:?} waits", ticket.bucket()),
        }
    }
    assert!(limiter.entries_free() > 0_u64);
    Ok(())
}

#[test]
fn a_caller_behind_nat64_has_its_own_address() -> Result<(), Box<dyn Error>> {
    let _promise = Promises::new(LOSS);
    assert_eq!(
        caller_network("64:ff9b::c000:207".parse()?, 64),
        (IpAddr::from([192, 0, 2, 7]), 32)
    );
    Ok(())
}
