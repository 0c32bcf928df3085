//! Programs of release 0.5.0 that give a limit an overdraft.

use std::error::Error;

use limiter::internals::Leeway;
use limiter::{Limit, Overdraft, Plan, Rate, Unmatched, WhenLate};

#[test]
fn a_limit_can_have_an_overdraft_with_a_price() -> Result<(), Box<dyn Error>> {
    let overdraft = Overdraft::new(8).with_when_late(WhenLate::Allow).with_plan("pro", 20);
    let limit = Limit::new("api", Rate::per_hour(100).into());
    let plan = Plan::compile(vec![limit.with_overdraft(overdraft.clone())], Unmatched::Allow)?;
    let leeway = plan.rules()[0].leeway();
    assert_eq!(leeway, Leeway { overdraft: 8, when_late: WhenLate::Allow });
    assert_eq!(leeway.price(3, 100), 200);
    Ok(())
}

#[test]
fn an_overdraft_tells_its_values() {
    let overdraft = Overdraft::new(8).with_override(0, 4).with_plan("pro", 20);
    assert_eq!(overdraft.units(), 8_u32);
    assert_eq!(overdraft.when_late(), WhenLate::Deny);
    assert_eq!(overdraft.of_override(0), Some(4_u32));
    assert_eq!(overdraft.of_plan("pro"), Some(20_u32));
}
