//! What comes before the plan that a check names, and what after it.

use limiter::{
    BillingDay, Calendar, CalendarSpan, CustomerPlan, CustomerTable, Limit, Limiter, Op, Operation,
    Plan, Quota, Reason, StoreConfig, Window,
};

use super::{ALGORITHMS, ann, api, compiled, daily, left, listed_plan, naming, passed};
use crate::support::{DAY, START, at, limiter, over, submit};

/// Each row has a key, a plan or none, and its quota.
fn with_table(limit: &Limit, rows: &[(&str, &str, Quota)]) -> Plan {
    let mut table = CustomerTable::builder(limit).unwrap();
    for (key, name, quota) in rows {
        let name = (!name.is_empty()).then(|| (*name).to_owned());
        let id = table.add_plan(CustomerPlan::new(name, quota.clone())).unwrap();
        table.add_row(key.as_bytes(), id).unwrap();
    }
    compiled(limit.clone()).with_customers("api", table.finish()).unwrap()
}

fn start(plan: Plan) -> Limiter {
    Limiter::new(plan, StoreConfig::new(8 << 20, [5; 16]))
}

#[test]
fn a_rows_deny_or_own_quota_beats_the_checks_plan_which_beats_the_rows() {
    for algorithm in 0..ALGORITHMS {
        let rows = [
            ("denied", "free", Quota::Deny),
            ("own", "free", daily(algorithm, 17)),
            ("own without plan", "", daily(algorithm, 18)),
            ("exempt", "", Quota::Unlimited),
            ("on free", "free", daily(algorithm, 10)),
            ("bare", "", daily(algorithm, 5)),
        ];
        let admitted = |plan| {
            let limiter = start(with_table(&api(algorithm), &rows));
            rows.each_ref().map(|(key, ..)| passed(&limiter, START, &naming(key, plan), 99))
        };
        assert_eq!(admitted("pro"), [0, 17, 18, 99, 40, 40]);
        assert_eq!(admitted("suspended"), [0, 17, 18, 99, 0, 0]);
        assert_eq!(admitted(""), [0, 17, 18, 99, 10, 5]);
        assert_eq!(admitted("unknown"), admitted(""));
    }
}

#[test]
fn the_usage_stays_while_rows_come_and_go() {
    for algorithm in 0..ALGORITHMS {
        let limit = api(algorithm);
        let limiter = start(with_table(&limit, &[]));
        assert_eq!(ann(&limiter, "gold", 30), 30);
        for (row, admitted) in [(("free", 10), 20), (("", 60), 10), (("pro", 40), 20)] {
            let rows = [("ann", row.0, daily(algorithm, row.1))];
            limiter.replace(START, with_table(&limit, &rows)).unwrap();
            assert_eq!(ann(&limiter, "gold", 20), admitted, "{algorithm}, {row:?}");
        }
        limiter.replace(START, with_table(&limit, &[])).unwrap();
        assert_eq!(ann(&limiter, "gold", 99), 20, "{algorithm}");
    }
}

#[test]
fn a_named_plan_keeps_the_billing_day_of_the_row() {
    let monthly = |limit, day| {
        let month = Window::Calendar(Calendar::new(CalendarSpan::Month, "UTC").unwrap());
        Quota::FixedWindow { limit, window: month }
            .with_billing_day(BillingDay::new(1, day).unwrap())
    };
    let limit = Limit::new("api", monthly(5, 1))
        .with_named_plans("plan", [("free", monthly(10, 1)), ("pro", monthly(40, 1))]);
    let limiter = start(with_table(&limit, &[("ann", "free", monthly(10, 15))]));
    // This is 2 January 1970.
    limiter.set_wall(START, DAY);
    assert_eq!([ann(&limiter, "", 99), ann(&limiter, "pro", 99)], [10, 30]);
    let days_left = |key| submit(&limiter, START, &naming(key, "pro")).reset_after.to_ns() / DAY;
    assert_eq!([days_left("ann"), days_left("bob")], [13, 30]);
}

#[test]
fn an_operators_override_beats_every_plan() {
    for algorithm in 0..ALGORITHMS {
        let limiter = limiter(vec![api(algorithm)]);
        let give = |quota| {
            let request = naming("ann", "");
            let operation = Operation::Override { request, limit: "api", quota, for_ns: None };
            limiter.operate(START, &operation).unwrap();
        };
        assert_eq!(ann(&limiter, "pro", 10), 10);
        give(daily(algorithm, 25));
        assert_eq!(
            ["suspended", "free", "gold", "partner"].map(|it| ann(&limiter, it, 6)),
            [6, 6, 3, 0]
        );
        give(Quota::Deny);
        assert_eq!(ann(&limiter, "partner", 1) + ann(&limiter, "gold", 1), 0);
        let request = naming("ann", "");
        limiter.operate(START, &Operation::EndOverride { request, limit: "api" }).unwrap();
        assert_eq!(ann(&limiter, "gold", 99), 75, "{algorithm}");
        let request = naming("ann", "");
        limiter.operate(START, &Operation::Reset { request, limit: None }).unwrap();
        assert_eq!(ann(&limiter, "gold", 200), 100, "{algorithm}");
    }
}

#[test]
fn a_limit_for_only_its_customers_serves_a_check_that_names_a_plan() {
    let limiter = limiter(vec![api(0).with_unlisted(false)]);
    for plan in ["", "unknown"] {
        assert_eq!(submit(&limiter, START, &naming("bob", plan)).reason, Reason::Deny);
        submit(&limiter, START, &naming("bob", plan).with_op(Op::Debit));
    }
    assert_eq!(limiter.usage().entries, 0);
    assert_eq!(
        [ann(&limiter, "free", 99), ann(&limiter, "", 1), ann(&limiter, "pro", 99)],
        [10, 0, 30]
    );
    assert_eq!(listed_plan(&limiter, "ann").as_deref(), Some("pro"));
}

/// They counted nothing, as if the key were a stranger.
#[test]
fn a_debit_or_refund_without_a_plan_reaches_a_key_that_has_one() {
    for (algorithm, is_admitted) in (0..ALGORITHMS).flat_map(|it| [(it, false), (it, true)]) {
        let limiter = limiter(vec![api(algorithm).with_unlisted(is_admitted)]);
        assert_eq!(ann(&limiter, "pro", 1), 1);
        for (op, cost, units_left) in [(Op::Debit, 30, 9), (Op::Refund, 5, 14)] {
            for key in ["ann", "bob"] {
                submit(&limiter, START, &naming(key, "").with_op(op).with_cost(cost));
            }
            assert_eq!(left(&limiter, "pro"), units_left, "{algorithm}, {is_admitted}");
        }
        assert_eq!(limiter.usage().entries, 1);
    }
}

#[test]
fn an_override_decides_in_place_of_the_plan_unless_that_denies() {
    let limit = api(0).with_unlisted(false).with_override(over(at("/"), daily(0, 7)));
    let admitted = |limit: &Limit| {
        let limiter = limiter(vec![limit.clone()]);
        ["gold", "suspended", ""]
            .map(|plan| passed(&limiter, START, &naming(&format!("on {plan}"), plan), 99))
    };
    assert_eq!(admitted(&limit), [7, 0, 0]);
    assert_eq!(admitted(&limit.with_deny_in_overrides(false)), [7, 7, 7]);
}
