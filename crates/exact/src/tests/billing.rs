//! A billing day that changes in a restart, and then changes back.

use limiter::{
    BillingDay, Calendar, CalendarSpan, CustomerPlan, CustomerTable, Limit, Quota, Window,
};

use super::fleet::{Fleet, simulate};
use super::group::ASKER;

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
fn the_voters_keep_the_counter_of_each_billing_day() {
    simulate(async {
        let mut fleet = Fleet::new(1, 3, &[monthly()], None);
        fleet.customers = Some(|| billed_on(16));
        fleet.heal();
        fleet.whole().await;
        assert_eq!(fleet.passes(ASKER, 0, 3).await, 3);
        let tables: [(fn() -> CustomerTable, _); 2] =
            [(|| billed_on(25), 5), (|| billed_on(16), 2)];
        for (table, left) in tables {
            fleet.customers = Some(table);
            for machine in 0..fleet.machines() {
                fleet.restart(machine).await;
                fleet.whole().await;
            }
            assert_eq!(fleet.passes(ASKER, 0, 6).await, left);
        }
    });
}
