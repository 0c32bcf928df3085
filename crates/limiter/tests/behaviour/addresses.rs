//! The attribute `ip`: all spellings of an address share one bucket and match the same lists.

use limiter::internals::Lists;
use limiter::{
    Limit, Limiter, Operation, Plan, Quota, Reason, Request, StoreConfig, Subject, Unmatched,
    WhenFull,
};

use crate::support::{HOUR, START, bucket, keys, limiter, over, submit};

/// One call an hour for each address, and one address without a limit.
fn by_address() -> Limit {
    let mut limit = Limit::new("l", bucket(1, 1, HOUR));
    limit = limit.with_key("{ip}");
    limit = limit.with_overrides([over(keys(&["198.51.100.9"]), Quota::Unlimited)]);
    limit
}

fn call(limiter: &Limiter, ip: &str) -> (bool, Reason) {
    let request = Request::check(b"", b"k").with_attribute(b"ip", ip.as_bytes());
    let verdict = submit(limiter, START, &request);
    (verdict.allowed, verdict.reason)
}

#[test]
fn an_address_is_one_bucket_however_a_proxy_writes_it() {
    let limiter = limiter(vec![by_address()]);
    for spellings in [
        &["192.0.2.7", "192.0.2.7:1234", "192.0.2.7:1235", " 192.0.2.7 ", "6.6.6.6, 192.0.2.7"][..],
        &["2001:db8::1", "[2001:db8::1]", "[2001:db8::1]:443", "\"[2001:db8::1]:444\""],
        &["fe80::1%eth0", "fe80::1%eth1", "fe80::1"],
    ] {
        let allowed: Vec<bool> = spellings.iter().map(|ip| call(&limiter, ip).0).collect();
        let first_alone: Vec<bool> = (0..spellings.len()).map(|at| at == 0).collect();
        assert_eq!(allowed, first_alone, "{spellings:?}");
    }
    assert!((0..3).all(|port| call(&limiter, &format!("198.51.100.9:{port}")).0));
    assert_eq!(limiter.counts().opaque_addresses, 0);
}

/// The nearest proxy writes the last address of a list. The client controls the others.
#[test]
fn a_client_cannot_forge_another_address_into_a_list() {
    let limiter = limiter(vec![by_address()]);
    assert!(call(&limiter, "192.0.2.7").0);
    for forged in ["1.2.3.4", "unknown", "\u{e9}", "\"", "[", "198.51.100.9", &"x".repeat(2_000)] {
        assert!(!call(&limiter, &format!("{forged}, 192.0.2.7")).0, "{forged}");
    }
}

#[test]
fn text_that_is_no_address_has_a_bucket_of_its_own_and_is_counted() {
    let limiter = limiter(vec![by_address()]);
    for (ip, allowed) in [("gateway-1", true), ("gateway-2", true), ("gateway-1", false)] {
        assert_eq!(call(&limiter, ip).0, allowed, "{ip}");
    }
    assert_eq!(limiter.counts().opaque_addresses, 3);
    let request = Request::check(b"", b"k").with_attribute(b"ip", b"gateway-1");
    limiter.why(START, &request).unwrap();
    assert_eq!(limiter.counts().opaque_addresses, 3, "`why` counts nothing");
}

#[test]
fn lists_and_bans_know_an_address_however_a_proxy_writes_it() {
    let network = |text: &str| Subject::Network(text.parse().unwrap());
    let lists = Lists { allow: vec![network("10.0.0.0/8")], ban: vec![network("2001:db8::/32")] };
    let plan = Plan::compile(vec![by_address()], Unmatched::Allow).unwrap();
    let when_full = WhenFull::Overflow;
    let store = StoreConfig::new(1 << 20, [5; 16]).with_when_full(when_full);
    let limiter = Limiter::new(plan.with_lists(lists).unwrap(), store);
    assert!((0..3).all(|port| call(&limiter, &format!("10.0.0.7:{port}")) == (true, Reason::Ok)));
    assert_eq!(call(&limiter, "[2001:db8::1]:443"), (false, Reason::Banned));
    let ban = Operation::Ban { subject: network("192.0.2.0/24"), for_ns: None };
    limiter.operate(START, &ban).unwrap();
    assert_eq!(call(&limiter, "10.0.0.7, 192.0.2.7"), (false, Reason::Banned));
    assert_eq!(limiter.counts().opaque_addresses, 0);
    // The lists and the limit each count the unreadable address.
    assert_eq!(call(&limiter, "gateway"), (true, Reason::Ok));
    assert_eq!(limiter.counts().opaque_addresses, 2);
}

/// An ended ban hid those of wider networks, until a sweep removed it.
#[test]
fn the_end_of_a_ban_leaves_that_of_a_wider_network() {
    for (wide, narrow, address) in [
        ("10.0.0.0/8", "10.1.2.3/32", "10.1.2.3"),
        ("2001:db8::/32", "2001:db8:7::/48", "2001:db8:7::1"),
    ] {
        let limiter = limiter(vec![by_address()]);
        for (network, for_ns) in [(wide, 2 * HOUR), (narrow, HOUR)] {
            let subject = Subject::Network(network.parse().unwrap());
            limiter.operate(START, &Operation::Ban { subject, for_ns: Some(for_ns) }).unwrap();
        }
        let request = Request::check(b"", b"k").with_attribute(b"ip", address.as_bytes());
        assert_eq!(submit(&limiter, START + HOUR, &request).reason, Reason::Banned, "{address}");
        assert_eq!(submit(&limiter, START + 2 * HOUR, &request).reason, Reason::Ok, "{address}");
    }
}
