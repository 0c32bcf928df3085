//! Entries such as `Bearer KEY`, which need `KEY` beside them unless they are an operator's commands.

use limiter::internals::{CommandTarget, Lists};
use limiter::{
    CustomerError, CustomerPlan, CustomerTable, Limit, Limiter, Operation, Plan, Quota, Request,
    Selector, Subject, Unmatched,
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

/// The plan in which `rows` have eight units.
fn with_rows(rows: &[&str]) -> Result<Plan, CustomerError> {
    let limit = limit();
    let mut table = CustomerTable::builder(&limit).unwrap();
    let id = table.add_plan(CustomerPlan::new(None, hourly(8))).unwrap();
    for key in rows {
        table.add_row(key.as_bytes(), id).unwrap();
    }
    plan().with_customers("l", table.finish())
}

fn with_override(selector: Selector) -> Result<Plan, limiter::PlanError> {
    Plan::compile(vec![limit().with_overrides([over(selector, hourly(8))])], Unmatched::Allow)
}

/// `Labs` once spent the quota of `Token Labs`, and `Income` had the exemption of `Basic Income`.
#[test]
fn an_entry_matches_only_its_whole_text() {
    let entries = ["Token Labs", "Bearer ann", "ann"];
    let pattern = Selector::default().with_match("key", entries);
    for plan in
        [with_rows(&entries).ok(), with_override(keys(&entries)).ok(), with_override(pattern).ok()]
    {
        let limiter = start(plan.unwrap());
        assert_eq!(served(&limiter, ["Labs", "Token Labs", "ann", "Bearer ann"]), [3, 8, 8, 8]);
    }
    let lists = Lists { allow: vec![key("Basic Income")], ban: vec![key("OAuth Partners")] };
    let limiter = start(plan().with_lists(lists).unwrap());
    let ban = Operation::Ban { subject: key("Digest Weekly"), for_ns: None };
    limiter.operate(START, &ban).unwrap();
    assert_eq!(served(&limiter, ["Income", "Partners", "Weekly"]), [3, 3, 3]);
    assert_eq!(served(&limiter, ["Basic Income", "OAuth Partners", "Digest Weekly"]), [10, 0, 0]);
}

#[test]
fn an_entry_with_a_scheme_is_refused_without_its_bare_key() {
    for entry in ["bearer ann", "Api-Key 0123456789abcdef"] {
        assert_eq!(with_rows(&[entry, "bob"]).err(), Some(CustomerError::Scheme));
        for selector in [keys(&[entry, "bob"]), Selector::default().with_match("key", [entry])] {
            assert!(with_override(selector).unwrap_err().message.contains("write only KEY"));
        }
    }
    assert!(with_rows(&["Api-Key 0123456789abcde"]).is_ok());
}

/// Release 0.9.0 stored such a ban as it was written. A new one has a mask, and reaches only its text.
#[test]
fn a_stored_ban_with_a_short_scheme_keeps_its_effect_until_an_unban() {
    for (whole, bare) in [("Token abc123", "abc123"), ("basic dXNlcjpwdw==", "dXNlcjpwdw==")] {
        let former = start(plan());
        former.operate(START, &Operation::Ban { subject: key(whole), for_ns: None }).unwrap();
        assert_eq!(served(&former, [bare, whole]), [3, 0]);
        let (mut stored, _) = former.commands_since(START, 0, 1);
        stored[0].target = CommandTarget::Ban(key(whole));

        let limiter = start(plan());
        limiter.merge_commands(START, stored);
        assert_eq!(served(&limiter, [bare, whole]), [0, 0]);
        for limiter in [former, limiter] {
            limiter.operate(START, &Operation::Unban { subject: key(whole) }).unwrap();
            assert_eq!(served(&limiter, [whole]), [3]);
        }
    }
}

/// Beside a row `Bearer ann`, release 0.9.0 stored an override of `ann` for the bucket of that row.
#[test]
fn an_override_that_was_stored_for_the_bucket_of_a_row_keeps_its_effect() {
    for row in ["Bearer ann", "ApiKey ann"] {
        assert_override_of_row_keeps_its_effect(row);
    }
}

fn assert_override_of_row_keeps_its_effect(row: &str) {
    let request = Request::check(b"", row.as_bytes());
    let former = start(plan());
    let deny = Operation::Override {
        request: request.clone(),
        limit: "l",
        quota: Quota::Deny,
        for_ns: None,
    };
    former.operate(START, &deny).unwrap();
    let (mut stored, _) = former.commands_since(START, 0, 1);
    stored[0].effect.as_mut().unwrap().parameters.as_mut().unwrap().0 = b"ann".into();

    let limiter = start(with_rows(&["ann"]).unwrap());
    limiter.merge_commands(START, stored);
    assert_eq!(served(&limiter, ["ann"]), [0]);
    limiter.operate(START, &Operation::EndOverride { request, limit: "l" }).unwrap();
    assert_eq!(served(&limiter, ["ann"]), [8]);
}

/// The stored key does not show the scheme of such an entry.
#[test]
fn an_override_of_a_listed_entry_reaches_the_key_under_a_mask_or_another_spelling() {
    let long = "0123456789abcdef";
    for (entry, bare, stored_key) in [
        ("Bearer ann", "ann", "masked-0123456789abcdef"),
        ("bearer ann", "ann", "ann"),
        (&*format!("Api-Key {long}"), long, long),
    ] {
        let of_keys = with_override(keys(&[entry, bare])).unwrap();
        for plan in [with_rows(&[entry, bare, "bob"]).unwrap(), of_keys] {
            let limiter = start(plan);
            let request = Request::check(b"", entry.as_bytes());
            let (quota, for_ns) = (Quota::Deny, None);
            let deny = Operation::Override { request: request.clone(), limit: "l", quota, for_ns };
            limiter.operate(START, &deny).unwrap();
            let (mut stored, _) = limiter.commands_since(START, 0, 1);
            stored[0].effect.as_mut().unwrap().parameters.as_mut().unwrap().0 = stored_key.into();
            stored[0].version += 2;
            limiter.merge_commands(START, stored);
            assert_eq!(served(&limiter, [bare]), [0], "{entry}");
            let met = limiter.applied_rules(&Request::check(b"", bare.as_bytes())).unwrap();
            let matched = limiter.matched_overrides(START, &[met[0].bucket.unwrap()], &[]);
            assert!(matched.iter().any(|it| it.applies), "an explanation names it: {entry}");
            limiter.operate(START, &Operation::EndOverride { request, limit: "l" }).unwrap();
            assert_eq!(served(&limiter, [bare]), [8], "{entry}");
        }
    }
}

#[test]
fn a_masked_override_reaches_the_key_of_a_short_scheme_only_if_it_was_meant_for_that() {
    for (meant, served_bare) in [("r5", 0), ("Token r5", 3)] {
        let plan = || with_rows(&["Token r5"]).unwrap().with_secrets(["key".into()].into());
        let stored_for = |key: &str| {
            let (former, request) = (start(plan()), Request::check(b"", key.as_bytes()));
            let deny =
                Operation::Override { request, limit: "l", quota: Quota::Deny, for_ns: None };
            former.operate(START, &deny).unwrap();
            former.commands_since(START, 0, 1).0
        };
        let mut stored = stored_for(meant);
        stored[0].target = stored_for("Token r5")[0].target.clone();
        let limiter = start(plan());
        limiter.merge_commands(START, stored);
        assert_eq!(served(&limiter, ["r5", "Token r5"]), [served_bare, 0], "{meant}");
    }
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
fn a_masked_ban_with_any_scheme_stops_the_bare_key_and_ends_by_either() {
    let bare = "0123456789abcdef";
    for whole in ["Bearer", "Token", "bearer"].map(|scheme| format!("{scheme} {bare}")) {
        for unbanned in [&whole, bare] {
            let limiter = start(plan());
            limiter.operate(START, &Operation::Ban { subject: key(&whole), for_ns: None }).unwrap();
            assert_eq!(served(&limiter, [bare, &whole]), [0, 0]);
            limiter.operate(START, &Operation::Unban { subject: key(unbanned) }).unwrap();
            assert_eq!(served(&limiter, [bare]), [3], "{whole} by {unbanned}");
        }
    }
}

/// Two nodes may ban a key at once, and release 0.9.0 stores it whole.
#[test]
fn a_key_that_is_banned_whole_and_masked_is_listed_masked_and_one_command_reaches_both() {
    let long = "0123456789abcdef";
    let limiter = start(plan());
    limiter.operate(START, &Operation::Ban { subject: key(long), for_ns: None }).unwrap();
    let (mut stored, _) = limiter.commands_since(START, 0, 1);
    let mask = Subject::Key(limiter.mask_if(true, long.as_bytes()).into());
    assert_eq!(stored[0].target, CommandTarget::Ban(mask.clone()));
    stored[0].target = CommandTarget::Ban(key(long));
    limiter.merge_commands(START, stored);
    assert!(limiter.bans(START).iter().all(|it| it.subject == mask));

    limiter.operate(START, &Operation::Ban { subject: mask, for_ns: Some(SECOND) }).unwrap();
    assert_eq!(passes(&limiter, START, long, 1), 0);
    assert_eq!(passes(&limiter, START + SECOND, long, 1), 1);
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
