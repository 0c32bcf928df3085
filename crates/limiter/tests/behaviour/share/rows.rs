//! Strangers leave hot rows to the customers. Without one, a check would count in the overflow bucket.

use limiter::{CustomerPlan, CustomerTable, Limit, Plan, Quota, Request, Unmatched};

use super::Group;
use crate::support::{HOUR, START, at};

/// Together, so many can take all rows within their thresholds.
const LIMITS: usize = 32;
const QUOTA: Quota = Quota::SlidingLog { limit: 900, period_ns: HOUR };

fn limits() -> impl Iterator<Item = Limit> {
    (0..LIMITS).map(|n| Limit::new(format!("limit-{n}"), QUOTA).with_selector(at(&format!("/{n}"))))
}

fn assert_a_flood_leaves_ann_her_bucket(plan: impl Fn() -> Plan) {
    let group = Group::with_plan(3, plan, 1 << 20);
    let node = &group.nodes[0];
    for n in 0..5_000 {
        let (endpoint, key) = (format!("/{}", n % LIMITS), n.to_string());
        node.decide(START, &Request::check(endpoint.as_bytes(), key.as_bytes())).unwrap();
    }
    assert!(node.share_counts().rows_full > 0);
    let ann = Request::check(b"/0", b"ann").with_attribute(b"plan", b"pro");
    assert!(node.decide(START, &ann.with_cost(7)).unwrap().verdict.allowed);
    group.sync_round(START);
    let peek = Request::check(b"/0", b"ann").with_attribute(b"plan", b"pro").with_cost(0);
    assert_eq!(group.nodes[1].decide(START, &peek).unwrap().verdict.remaining, Some(893));
}

#[test]
fn a_key_on_a_named_plan_gets_a_row_while_many_limits_are_flooded() {
    assert_a_flood_leaves_ann_her_bucket(|| {
        let limits = limits().map(|it| it.with_named_plans("plan", [("pro", QUOTA)]));
        Plan::compile(limits.collect(), Unmatched::Allow).unwrap()
    });
}

#[test]
fn a_listed_key_gets_a_row_while_many_limits_are_flooded() {
    assert_a_flood_leaves_ann_her_bucket(|| {
        let mut plan = Plan::compile(limits().collect(), Unmatched::Allow).unwrap();
        for limit in limits() {
            let mut table = CustomerTable::builder(&limit).unwrap();
            let id = table.add_plan(CustomerPlan::new(None, QUOTA)).unwrap();
            table.add_row(b"ann", id).unwrap();
            plan = plan.with_customers(limit.name(), table.finish()).unwrap();
        }
        plan
    });
}
