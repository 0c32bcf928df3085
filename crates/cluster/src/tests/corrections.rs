//! Levels that differ without any missing batch converge after a change of the membership.

use limiter::Request;
use limiter::internals::{Counted, Delta, Sender, When};

use super::network::{Network, bucket, config};
use crate::config::{MS, SECOND};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Forms three nodes with a burst of 1,000 units.
fn formed() -> Network {
    let mut net = Network::new();
    for name in NAMES {
        net.start(name, config(name, 3), vec![bucket("l", 1_000, 1)]);
    }
    net.run(3 * SECOND);
    assert_eq!(NAMES.map(|name| net.members(name)), [(3, 3); 3]);
    net
}

/// Lowers the level at `name` by `units` that no node admitted.
fn lower_level(net: &mut Network, name: &str, units: i64) {
    let now_ns = net.now_ns;
    let limiter = &net.node(name).limiter;
    let why = limiter.why(now_ns, &Request::check(b"", b"alice")).unwrap();
    let Counted::Bucket(bucket, _) = why.limits[0].applied.as_ref().unwrap().counted else {
        panic!("not counted in a bucket");
    };
    let when = When::Untimed;
    let delta =
        Delta { bucket, spent: units, demand: 0, shift: 0, earmarked: None, level: None, when };
    let sender = Sender { index: 1, is_calm: true, adds_usage: true };
    limiter.replica().receive(now_ns, &[delta], sender, &mut Vec::new());
}

fn levels(net: &Network) -> [u64; 3] {
    NAMES.map(|name| net.level_key(name, b"alice"))
}

#[test]
fn after_a_change_all_have_the_lowest_level_within_seconds() {
    for (wrong, units, right) in [("a", 300, 600), ("c", 1, 899), ("b", 900, 0)] {
        let mut net = formed();
        net.spend_all("a", 100);
        net.run(2 * SECOND);
        lower_level(&mut net, wrong, units);
        net.sever("a", "b");
        net.sever("a", "c");
        net.run(5 * SECOND);
        assert_eq!(levels(&net), [right; 3], "{units} too many at `{wrong}`");
    }
}

#[test]
fn levels_that_agree_stay_while_they_are_spent_and_compared() {
    let mut net = formed();
    let mut spent = 0;
    for step in 0..600 {
        if step == 50 {
            net.sever("a", "c");
        }
        spent += net.spend(NAMES[step % 3], 1);
        // An occasional pause makes the bucket look almost quiet.
        net.run(if step % 100 == 99 { 990 * MS } else { 20 * MS });
    }
    net.run(5 * SECOND);
    assert_eq!(levels(&net), [1_000 - spent as u64; 3]);
}

#[test]
fn a_full_bucket_is_compared_once_its_node_is_stable() {
    let mut net = formed();
    lower_level(&mut net, "a", 300);
    net.sever("a", "b");
    net.run(1_500 * MS);
    net.sever("b", "c");
    net.run(8 * SECOND);
    assert_eq!(levels(&net), [700; 3]);
}
