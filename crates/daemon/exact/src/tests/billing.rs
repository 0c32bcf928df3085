//! A billing day that changes in a restart. The former day once opened a second quota then.

use limiter::{
    BillingDay, Calendar, CalendarSpan, CustomerPlan, CustomerTable, Limit, Quota, Window,
};

use super::fleet::{Fleet, simulate};
use super::group::ASKER;

const DAY_NS: i64 = 86_400_000_000_000;

fn monthly() -> Quota {
    let calendar = Calendar::new(CalendarSpan::Month, "UTC").expect("a known zone");
    Quota::FixedWindow { limit: 5, window: Window::Calendar(calendar) }
}

fn billed_on(day: u8) -> CustomerTable {
    let quota = monthly().with_billing_day(BillingDay::new(1, day).expect("a valid day"));
    let limit = Limit::new("l0", monthly());
    let mut table = CustomerTable::builder(&limit).expect("a plain key");
    let plan = table.add_plan(CustomerPlan::new(None, quota)).expect("a valid plan");
    table.add_row(b"0", plan).expect("a valid row");
    table.finish()
}

/// The test begins on the 15th.
#[test]
fn a_rolling_restart_changes_the_billing_day_of_an_idle_customer() {
    simulate(async {
        let mut fleet = Fleet::new(1, 3, &[monthly()], None);
        fleet.customers = Some(|| billed_on(16));
        fleet.heal();
        fleet.whole().await;
        assert_eq!(fleet.passes(ASKER, 0, 3).await, 3);
        fleet.customers = Some(|| billed_on(25));
        for machine in 0..fleet.machines() {
            fleet.restart(machine).await;
            fleet.whole().await;
        }
        fleet.world().machines.iter_mut().for_each(|it| it.clock_offset_ns = DAY_NS);
        fleet.whole().await;
        assert_eq!(fleet.passes(ASKER, 0, 5).await, 2);
    });
}
