//! Callers without a key, and callers whose address a peer on a unix socket has forwarded.

use limiter::internals::{BucketId, BucketOwner, Lists};
use limiter::{
    CustomerPlan, CustomerTable, Limit, Limiter, Operation, Plan, Quota, Request, Selector,
    StoreConfig, Subject, Unmatched,
};

use crate::support::{HOUR, START, bucket, keys, limiter, over, submit};

fn hourly(units: u64) -> Limit {
    Limit::new("l", bucket(units, units, HOUR))
}

fn request<'a>(key: &'a str, ip: &'a str) -> Request<'a> {
    Request::check(b"/", key.as_bytes()).with_attribute(b"ip", ip.as_bytes())
}

/// How many of ten checks pass.
fn passes(limiter: &Limiter, key: &str, ip: &str) -> usize {
    (0..10).filter(|_| submit(limiter, START, &request(key, ip)).allowed).count()
}

/// One visitor once used up the quota of all visitors.
#[test]
fn each_address_has_a_bucket_that_no_key_can_name() {
    for template in ["{key}", "{key}:{endpoint}"] {
        let limiter = limiter(vec![hourly(3).with_key(template)]);
        let rule = &limiter.plan().rules()[0].key_text(&request("-", "192.0.2.1"));
        assert!(rule.starts_with(b"-@192.0.2.1"));
        for key in ["192.0.2.1", "-@192.0.2.1", "x"] {
            assert_eq!(passes(&limiter, key, "192.0.2.1"), 3, "{key}");
        }
        let addresses =
            ["192.0.2.1", "::ffff:192.0.2.1", "192.0.2.2", "2001:db8::1", "2001:db8::2"];
        assert_eq!(addresses.map(|ip| passes(&limiter, "-", ip)), [3, 0, 3, 3, 0], "{template}");
        assert_eq!(passes(&limiter, "x", "192.0.2.2"), 0, "a key has one bucket");
    }
}

#[test]
fn a_limit_for_all_callers_keeps_its_one_bucket() {
    for template in ["*", "{endpoint}"] {
        let limiter = limiter(vec![hourly(3).with_key(template)]);
        assert_eq!(["192.0.2.1", "192.0.2.2"].map(|ip| passes(&limiter, "-", ip)), [3, 0]);
    }
}

#[test]
fn an_override_in_the_file_applies_to_each_address_and_takes_no_room_of_customers() {
    let limit = hourly(3).with_overrides([over(keys(&["-"]), bucket(1, 1, HOUR))]);
    let limiter = limiter(vec![limit]);
    assert_eq!(["192.0.2.1", "192.0.2.2"].map(|ip| passes(&limiter, "-", ip)), [1, 1]);
    let owner = limiter.plan().owner_of(BucketId { rule_number: 1, hash: 0 });
    assert_eq!(owner, BucketOwner::Limit(0));
}

#[test]
fn a_row_or_a_command_gives_them_one_shared_quota() {
    let quota = bucket(5, 5, HOUR);
    let limit = hourly(3);
    let mut table = CustomerTable::builder(&limit).unwrap();
    let id = table.add_plan(CustomerPlan::new(None, quota.clone())).unwrap();
    table.add_row(b"-", id).unwrap();
    let plan = Plan::compile(vec![hourly(3)], Unmatched::Allow).unwrap();
    let by_row = limiter(vec![]);
    by_row.replace(START, plan.with_customers("l", table.finish()).unwrap()).unwrap();

    let by_command = limiter(vec![hourly(3)]);
    let request = Request::check(b"", b"-");
    let command = Operation::Override { request: request.clone(), limit: "l", quota, for_ns: None };
    by_command.operate(START, &command).unwrap();
    for limiter in [&by_row, &by_command] {
        assert_eq!(["192.0.2.1", "192.0.2.2"].map(|ip| passes(limiter, "-", ip)), [5, 0]);
    }
    by_command.operate(START, &Operation::EndOverride { request, limit: "l" }).unwrap();
    assert_eq!(passes(&by_command, "-", "192.0.2.2"), 3);
}

#[test]
fn the_address_of_a_unix_peer_meets_bans_but_no_exemption() {
    let network = |text: &str| Subject::Network(text.parse().unwrap());
    let lists = Lists {
        allow: vec![network("192.0.2.0/24")],
        ban: vec![network("203.0.113.0/24"), network("2001:db8::/32")],
    };
    let office = Selector::default().with_networks(["198.51.100.0/24".parse().unwrap()]);
    let limit = hourly(3).with_key("{ip}").with_overrides([over(office, Quota::Unlimited)]);
    let plan = Plan::compile(vec![limit], Unmatched::Allow).unwrap().with_lists(lists).unwrap();
    let limiter = Limiter::new(plan, StoreConfig::new(8 << 20, [5; 16]));
    for (ip, expected) in [
        ("192.0.2.1", 10),
        ("unix:192.0.2.1", 3),
        ("198.51.100.1", 10),
        ("unix:198.51.100.1", 3),
        ("unix:203.0.113.1", 0),
        ("unix:2001:db8:0:1::/64", 0),
    ] {
        assert_eq!(passes(&limiter, "k", ip), expected, "{ip}");
    }
    let ban = limiter.matched_ban(START, &request("k", "unix:203.0.113.1")).unwrap();
    assert_eq!(ban.network, "203.0.113.0/24".parse().ok());
    assert_eq!(limiter.counts().opaque_addresses, 0);
    passes(&limiter, "k", "unix:");
    assert_ne!(limiter.counts().opaque_addresses, 0);
}
