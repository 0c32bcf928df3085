//! Entries such as `Bearer KEY`, which match both that text and the `KEY` that a header gives.

use limiter::internals::Lists;
use limiter::{
    CustomerPlan, CustomerTable, Limit, Limiter, Operation, Plan, Quota, Request, Selector,
    Subject, Unmatched,
};

use crate::support::{HOUR, SECOND, START, bucket, keys, limiter, over, passes};

fn hourly(units: u64) -> Quota {
    bucket(units, units, HOUR)
}

fn limit() -> Limit {
    Limit::new("l", hourly(3))
}

fn plan() -> Plan {
    Plan::compile(vec![limit()], Unmatched::Allow).unwrap()
}

fn start(plan: Plan) -> Limiter {
    let limiter = limiter(vec![]);
    limiter.replace(START, plan).unwrap();
    limiter
}

fn key(text: &str) -> Subject {
    Subject::Key(text.into())
}

/// How many of ten checks pass, for each of `keys` in turn.
fn served<const N: usize>(limiter: &Limiter, keys: [&str; N]) -> [usize; N] {
    keys.map(|key| passes(limiter, START, key, 10))
}

#[test]
fn both_forms_share_the_bucket_of_a_row() {
    let limit = limit();
    let mut table = CustomerTable::builder(&limit).unwrap();
    for (key, quota) in [
        ("Bearer ann", hourly(8)),
        ("token bob", Quota::Deny),
        ("Bearer cy", hourly(8)),
        ("cy", hourly(5)),
        ("Api-Key 0123456789abcdef", hourly(6)),
        ("Dee Smith", hourly(8)),
    ] {
        let id = table.add_plan(CustomerPlan::new(None, quota)).unwrap();
        table.add_row(key.as_bytes(), id).unwrap();
    }
    let limiter = start(plan().with_customers("l", table.finish()).unwrap());
    assert_eq!(passes(&limiter, START, "Bearer ann", 2), 2);
    assert_eq!(served(&limiter, ["ann", "Bearer ann", "bob", "token bob"]), [6, 0, 0, 0]);
    assert_eq!(served(&limiter, ["cy", "0123456789abcdef", "Smith"]), [5, 6, 3]);
}

#[test]
fn overrides_match_both_forms() {
    let pattern = |text| Selector::default().with_match("key", [text]);
    let limiter = limiter(vec![limit().with_overrides([
        over(keys(&["Bearer ann", "Basic YW5uOnA"]), hourly(8)),
        // This was no tie before the first override matched `ann`, so it is no error.
        over(keys(&["ann"]), hourly(5)),
        over(pattern("Bearer test_*"), hourly(1)),
        over(pattern("Token *"), Quota::Unlimited),
    ])]);
    assert_eq!(served(&limiter, ["ann", "Bearer ann", "YW5uOnA="]), [8, 0, 8]);
    assert_eq!(served(&limiter, ["test_1", "Bearer test_2", "other"]), [1, 1, 3]);
}

#[test]
fn lists_match_both_forms_and_keep_their_entries() {
    let allow = vec![key("Bearer ann"), key("cy")];
    let ban = vec![key("Bearer bob"), key("Bearer cy")];
    let plan = plan().with_lists(Lists { allow: allow.clone(), ban: ban.clone() }).unwrap();
    assert_eq!((plan.lists().allow, plan.lists().ban), (allow, ban));
    let keys = ["ann", "Bearer ann", "bob", "Bearer bob", "cy", "dee"];
    assert_eq!(served(&start(plan), keys), [10, 10, 0, 0, 0, 3]);
}

#[test]
fn a_stored_ban_matches_both_forms() {
    let long = "k".repeat(1_020);
    for (plan, bare) in
        [(plan(), "ann"), (plan(), &*long), (plan().with_secrets(["key".into()].into()), "ann")]
    {
        let limiter = start(plan);
        let whole = format!("Bearer {bare}");
        limiter.operate(START, &Operation::Ban { subject: key(&whole), for_ns: None }).unwrap();
        assert_eq!(served(&limiter, [bare, &whole, "bob"]), [0, 0, 3]);
        limiter.operate(START, &Operation::Unban { subject: key(&whole) }).unwrap();
        assert_eq!(served(&limiter, [bare]), [3]);
    }
}

#[test]
fn the_longer_ban_of_a_key_applies_until_an_unban_ends_both() {
    let limiter = start(plan());
    for (text, for_ns) in [("Bearer ann", None), ("ann", Some(SECOND))] {
        limiter.operate(START, &Operation::Ban { subject: key(text), for_ns }).unwrap();
    }
    assert_eq!(passes(&limiter, START + HOUR, "ann", 1), 0);
    limiter.operate(START + HOUR, &Operation::Unban { subject: key("ann") }).unwrap();
    assert_eq!(passes(&limiter, START + HOUR, "ann", 1), 1);
}

#[test]
fn a_stored_override_reaches_the_bare_key_unless_that_has_its_own() {
    let limiter = start(plan());
    let set = |key: &str, units: Option<u64>| {
        let request = Request::check(b"", key.as_bytes());
        let command = match units {
            Some(it) => {
                Operation::Override { request, limit: "l", quota: hourly(it), for_ns: None }
            }
            None => Operation::EndOverride { request, limit: "l" },
        };
        limiter.operate(START, &command).unwrap();
    };
    let quota_of_ann = || {
        let peek = Request::check(b"", b"ann").with_cost(0);
        limiter.decide(START, &peek).unwrap().verdict.limit.unwrap()
    };
    for (key, units, expected) in [
        ("Bearer ann", Some(8), 8),
        ("Bearer ann", Some(9), 9),
        ("ann", Some(5), 5),
        ("Bearer ann", Some(7), 5),
        ("ann", None, 7),
    ] {
        set(key, units);
        assert_eq!(quota_of_ann(), expected, "{key} {units:?}");
    }
    limiter.replace(START, Plan::compile(vec![], Unmatched::Allow).unwrap()).unwrap();
    limiter.replace(START, plan()).unwrap();
    assert_eq!(quota_of_ann(), 7);
    set("Bearer ann", None);
    assert_eq!(quota_of_ann(), 3);
}
