//! Limits that count by an IPv4 prefix, and selectors that match networks.

use limiter::internals::NetworkList;
use limiter::{CustomerTable, Limit, Limiter, Network, Plan, Quota, Request, Selector, Unmatched};

use crate::support::{HOUR, START, at, attributes, bucket, keys, limiter, over, submit};

fn within(selector: Selector, networks: &[&str]) -> Selector {
    selector.with_networks(networks.iter().map(|it| it.parse().unwrap()))
}

fn ips(networks: &[&str]) -> Selector {
    within(Selector::default(), networks)
}

/// One call an hour for each key, in the limit and in each override.
fn limit(key: &str, overrides: &[(&str, Selector)]) -> Limit {
    let named = |(name, selector): &(&str, Selector)| {
        over(selector.clone(), bucket(1, 1, HOUR)).with_name(*name)
    };
    let overrides = overrides.iter().map(named);
    Limit::new("l", bucket(1, 1, HOUR)).with_key(key).with_overrides(overrides)
}

fn plan(limit: &Limit) -> Plan {
    Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap()
}

fn count_by(limiter: &Limiter, limit: &Limit, bits: u8) {
    limiter.replace(START, plan(&limit.clone().with_ipv4_prefix(bits))).unwrap();
}

fn passes(limiter: &Limiter, ip: &str) -> bool {
    submit(limiter, START, &Request::check(b"", b"k").with_attribute(b"ip", ip.as_bytes())).allowed
}

#[test]
fn a_network_has_one_bucket_and_a_narrower_override_has_another() {
    for key in ["{ip}", "{key}:{ip}"] {
        let limiter = limiter(Vec::new());
        count_by(&limiter, &limit(key, &[("office", ips(&["192.0.2.16/28"]))]), 24);
        for same in [
            &["192.0.2.7", "192.0.2.255:80", "::ffff:192.0.2.32", "64:ff9b::192.0.2.9"][..],
            &["192.0.2.16", "::ffff:192.0.2.31"],
            &["192.0.3.0"],
        ] {
            let passed: Vec<_> = same.iter().copied().filter(|ip| passes(&limiter, ip)).collect();
            assert_eq!(passed, same[..1], "{key}");
        }
    }
}

#[test]
fn each_prefix_has_its_own_usage_which_a_reload_there_and_back_keeps() {
    let limit = limit("{ip}", &[]);
    let limiter = limiter(vec![limit.clone()]);
    let original = limiter.plan().fingerprint();
    assert!(passes(&limiter, "10.0.0.0") && passes(&limiter, "2001:db8::1"));
    for (bits, is_new) in [(24, true), (16, true), (24, false), (32, false)] {
        count_by(&limiter, &limit, bits);
        assert_eq!(passes(&limiter, "10.0.0.0"), is_new, "{bits}");
        assert!(!passes(&limiter, "2001:db8::1"));
        assert_eq!(limiter.plan().fingerprint() == original, bits == 32);
    }
}

#[test]
fn the_smallest_network_decides_after_keys_and_before_attributes() {
    let overrides = [
        ("pro", attributes(&[("plan", "pro")])),
        ("wide", ips(&["10.0.0.0/9", "10.1.1.1", "2001:db8::/32"])),
        ("login", within(at("/login"), &["10.0.0.0/9"])),
        ("narrow", ips(&["10.1.0.0/16"])),
        ("vip", keys(&["vip"])),
        ("home", within(keys(&["vip"]), &["10.2.0.0/16"])),
    ];
    let selector = ips(&["10.0.0.0/8", "2001:db8::/48"]);
    let limiter = limiter(vec![limit("{key}", &overrides).with_selector(selector)]);
    let plan = limiter.plan();
    for (endpoint, key, ip, name) in [
        ("/", "k", "10.200.0.1", "l/pro"),
        ("/", "k", "10.2.0.1", "l/wide"),
        ("/", "k", "[2001:db8::1]:443", "l/wide"),
        ("/login", "k", "10.2.0.1", "l/login"),
        ("/login", "k", "10.1.0.1", "l/narrow"),
        ("/", "k", "64:ff9b::10.1.0.1", "l/narrow"),
        ("/", "k", "10.1.1.1", "l/wide"),
        ("/", "vip", "10.1.1.1", "l/vip"),
        ("/", "vip", "10.2.0.1", "l/home"),
        ("/", "vip", "10.2.0.1, 192.0.2.7", ""),
        ("/", "k", "2001:db8:1::1", ""),
        ("/", "k", "10.0.0.0/9", ""),
    ] {
        let request = Request::check(endpoint.as_bytes(), key.as_bytes())
            .with_attribute(b"plan", b"pro")
            .with_attribute(b"ip", ip.as_bytes());
        assert_eq!(submit(&limiter, START, &request).limit_name, name, "{ip}");
        let explained = plan.consider(&request).0.first().and_then(|it| it.decides());
        assert_eq!(explained.map_or("", |it| plan.rules()[usize::from(it)].name()), name, "{ip}");
    }
}

#[test]
fn networks_that_cannot_be_meant_are_refused() {
    let refusal = |limit| Plan::compile(vec![limit], Unmatched::Allow).unwrap_err().message;
    let tie = [("a", ips(&["::1", "10.0.0.0/8"])), ("b", ips(&["10.0.0.0/8", "::2"]))];
    assert!(refusal(limit("{ip}", &tie)).contains("the same request from `10.0.0.0/8`"));
    let outside = limit("{ip}", &tie[..1]).with_selector(ips(&["11.0.0.0/8"]));
    assert!(refusal(outside).contains("can never match"));
    let text = limit("{ip}", &[("a", attributes(&[("ip", "office")]))]);
    assert!(refusal(text).contains("not matched as text"));
}

#[test]
fn a_prefix_must_be_in_range_and_excludes_a_table() {
    let limit = limit("{ip}", &[]);
    let by = |bits| Plan::compile(vec![limit.clone().with_ipv4_prefix(bits)], Unmatched::Allow);
    assert_eq!([0, 1, 32, 33].map(|bits| by(bits).is_ok()), [false, true, true, false]);
    let table = || CustomerTable::builder(&limit).unwrap().finish();
    assert!(by(24).unwrap().with_customers("l", table()).is_err());
}

#[test]
fn a_caller_does_not_learn_the_other_networks_of_an_unnamed_override() {
    let overrides = vec![over(ips(&["::1", "::2"]), Quota::Deny)];
    assert_eq!(plan(&limit("{key}", &[]).with_overrides(overrides)).rules()[1].label(), "l/~1");
}

/// Each limit once had its own copy of a list. Lists that overlap must still reach all their limits.
#[test]
fn limits_that_share_lists_each_match_the_union_of_theirs() {
    let list = |texts: &[&str]| texts.iter().map(|it| it.parse().unwrap()).collect::<NetworkList>();
    let one = list(&["10.0.0.0/8", "192.0.2.7"]);
    let two = list(&["192.0.2.7", "2001:db8::/32"]);
    let of = |name: &str, lists: &[&NetworkList]| {
        let lists = lists.iter().map(|it| (*it).clone());
        let selector = lists.fold(Selector::default(), Selector::with_network_list);
        Limit::new(name, bucket(1, 1, HOUR)).with_selector(selector)
    };
    let limits = vec![of("a", &[&one]), of("b", &[&two]), of("c", &[&two, &one]), of("d", &[&one])];
    let joined =
        limits[2].clone().with_selector(ips(&["2001:db8::/32", "10.0.0.0/8", "192.0.2.7"]));
    assert_eq!(plan(&limits[2]).fingerprint(), plan(&joined).fingerprint());
    let limiter = limiter(limits);
    for (address, want) in
        [("10.1.1.1", "acd"), ("192.0.2.7", "abcd"), ("2001:db8::1", "bc"), ("::1", "")]
    {
        let request = Request::check(b"", b"k").with_attribute(b"ip", address.as_bytes());
        let decision = limiter.decide(START, &request.with_details(true)).unwrap();
        let names: String = decision.details.iter().map(|it| it.limit_name).collect();
        assert_eq!(names, want, "{address}");
    }
}

#[test]
fn a_network_with_host_bits_is_refused() {
    let odd = Network { address: [10, 1, 2, 3].into(), prefix: 8 };
    let limit = limit("{key}", &[]).with_selector(Selector::default().with_networks([odd]));
    let error = Plan::compile(vec![limit], Unmatched::Allow).unwrap_err();
    assert!(error.message.contains("host bits"), "{error}");
}
