//! Keys, endpoints and attributes that are replaced by a digest behave like short ones.

use std::collections::HashSet;

use limiter::internals::{Lists, OPERATION_KEY_BYTES_MAX, VALUE_BYTES_MAX};
use limiter::{
    Limit, Limiter, Operation, Plan, Quota, Request, StoreConfig, Subject, Unmatched, WhenFull,
};
use proptest::prelude::*;

use crate::support::{HOUR, START, at, attributes, bucket, keys, limiter, over, per_key, submit};

/// One limit of one call an hour, with this key.
fn once(template: &str) -> Limiter {
    let mut limit = Limit::new("l", bucket(1, 1, HOUR));
    limit = limit.with_key(template);
    limiter(vec![limit])
}

fn token(length: usize, last: char) -> String {
    format!("{}{last}", "t".repeat(length - 1))
}

#[test]
fn values_that_differ_in_their_last_byte_alone_have_a_bucket_each() {
    for template in ["{key}", "{endpoint}", "{token}", "{ip}", "{key}:{endpoint}:{token}"] {
        let limiter = once(template);
        for length in [256, 257, 258, 1_024, 1_025, 1_100, 65_536, VALUE_BYTES_MAX] {
            for passes in [true, false] {
                for last in ['a', 'b'] {
                    let value = token(length, last);
                    let value = value.as_bytes();
                    let request = Request::check(value, value).with_attribute(b"token", value);
                    let allowed =
                        submit(&limiter, START, &request.with_attribute(b"ip", value)).allowed;
                    assert_eq!(allowed, passes, "{template}, {length} bytes");
                }
            }
        }
    }
}

#[test]
fn a_long_path_matches_its_limits() {
    let mut limit = Limit::new("l", bucket(1, 1, HOUR));
    limit = limit.with_overrides([
        over(at("GET /users/{id}"), bucket(2, 1, HOUR)),
        over(at("/files/*"), bucket(3, 1, HOUR)),
    ]);
    let limiter = limiter(vec![limit]);
    let long = "x".repeat(5_000);
    for (endpoint, limit) in [
        (format!("GET /users/{long}"), 2),
        (format!("PUT /files/a/{long}"), 3),
        (format!("/users/{long}/posts"), 1),
    ] {
        let request = Request::check(endpoint.as_bytes(), b"k");
        assert_eq!(submit(&limiter, START, &request).limit, Some(limit));
    }
}

#[test]
fn long_keys_and_attributes_are_listed_in_overrides() {
    let (vip, other) = (token(1_100, 'a'), token(1_100, 'b'));
    let mut limit = Limit::new("l", bucket(1, 1, HOUR));
    limit = limit.with_overrides([
        over(keys(&[&vip]), Quota::Unlimited),
        over(attributes(&[("token", &vip)]), bucket(7, 1, HOUR)),
    ]);
    let limiter = limiter(vec![limit]);
    let request = |key: &str| submit(&limiter, START, &Request::check(b"", key.as_bytes())).limit;
    assert_eq!((request(&vip), request(&other)), (None, Some(1)));
    let by_token = Request::check(b"", b"k").with_attribute(b"token", vip.as_bytes());
    assert_eq!(submit(&limiter, START, &by_token).limit, Some(7));
}

#[test]
fn long_keys_match_the_allow_and_ban_lists() {
    let (allowed, banned, other) = (token(1_100, 'a'), token(1_100, 'b'), token(1_100, 'c'));
    let subject = |key: &str| Subject::Key(key.as_bytes().to_vec());
    let lists = Lists { allow: vec![subject(&allowed)], ban: vec![subject(&banned)] };
    let plan = Plan::compile(vec![Limit::new("l", bucket(1, 1, HOUR))], Unmatched::Allow).unwrap();
    let when_full = WhenFull::Overflow;
    let store = StoreConfig::new(1 << 20, [5; 16]).with_when_full(when_full);
    let limiter = Limiter::new(plan.with_lists(lists).unwrap(), store);
    let call = |key: &str| submit(&limiter, START, &Request::check(b"", key.as_bytes())).allowed;
    for (key, calls) in [(&allowed, [true; 2]), (&banned, [false; 2]), (&other, [true, false])] {
        assert_eq!([call(key), call(key)], calls);
    }
}

/// A command affects only its own long key, which is abbreviated to fit in a peer frame.
#[test]
fn long_keys_are_reset_banned_and_overridden() {
    let limiter = per_key(bucket(1, 1, HOUR));
    let (one, other) = (token(1_100, 'a'), token(1_100, 'b'));
    let call = |key: &str| submit(&limiter, START, &Request::check(b"", key.as_bytes())).allowed;
    let operate = |operation: &Operation<'_>| limiter.operate(START, operation).unwrap().changed;
    assert!(call(&one) && call(&other) && !call(&one) && !call(&other));

    let request = Request::check(b"", one.as_bytes());
    assert_eq!(operate(&Operation::Reset { request: request.clone(), limit: None }), 1);
    assert!(call(&one) && !call(&other));

    let quota = Quota::Unlimited;
    let given = Operation::Override { request: request.clone(), limit: "l", quota, for_ns: None };
    assert_eq!(operate(&given), 1);
    assert!(call(&one) && call(&one) && !call(&other));

    let subject = Subject::Key(one.clone().into_bytes());
    assert_eq!(operate(&Operation::Ban { subject: subject.clone(), for_ns: None }), 1);
    assert!(!call(&one));
    let (commands, _) = limiter.commands_since(START, 0, 10);
    let named = limiter.overridden(START).remove(0).key;
    assert!(named.starts_with(b"ttt") && named.len() < OPERATION_KEY_BYTES_MAX);
    let [banned] = &limiter.bans(START)[..] else { panic!("one ban") };
    assert_eq!(banned.subject, Subject::Key(limiter.mask_if(true, &named).into()));

    // A peer recognises the caller by the abbreviated key.
    let peer = per_key(bucket(1, 1, HOUR));
    assert_eq!(peer.merge_commands(START, commands), 0);
    assert!(!submit(&peer, START, &request).allowed);
    assert!(submit(&peer, START, &Request::check(b"", other.as_bytes())).allowed);

    // The abbreviated key can end the ban too.
    assert_eq!(operate(&Operation::Unban { subject: banned.subject.clone() }), 1);
    assert_eq!(operate(&Operation::Unban { subject }), 0);
    assert_eq!(operate(&Operation::EndOverride { request, limit: "l" }), 1);
    assert!(!call(&one));
}

proptest! {
    /// Two calls share a bucket exactly if all parts of their keys are the same, whatever their
    /// lengths.
    #[test]
    fn calls_share_a_bucket_only_if_every_part_is_the_same(
        calls in proptest::collection::vec((0_usize..3, 0_usize..3, "[ab]"), 1..20),
    ) {
        const LENGTHS: [usize; 3] = [1, 1_024, 1_025];
        let limiter = once("{endpoint}:{key}");
        let mut seen = HashSet::new();
        for (endpoint, key, last) in calls {
            let value = |at: usize| format!("{}{last}", "x".repeat(LENGTHS[at] - 1));
            let (endpoint, key) = (value(endpoint), value(key));
            let call = Request::check(endpoint.as_bytes(), key.as_bytes());
            let allowed = submit(&limiter, START, &call).allowed;
            prop_assert_eq!(allowed, seen.insert((endpoint.clone(), key.clone())));
        }
    }
}
