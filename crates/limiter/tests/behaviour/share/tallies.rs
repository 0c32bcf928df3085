//! The memory of buckets that are far from their limits.

use limiter::{Limit, Op, Quota, Request, Window};

use super::Group;
use crate::support::{DAY, SECOND, START, check};

fn daily(memory_bytes: u64) -> Group {
    let quota = Quota::FixedWindow { limit: 1_000, window: Window::Period(DAY) };
    Group::with_memory(3, &[Limit::new("l", quota)], memory_bytes)
}

fn use_keys(group: &Group, keys: u64) {
    (0..keys).for_each(|key| _ = check(&group.nodes[0], START, &key.to_string()));
}

#[test]
fn a_used_bucket_costs_a_tally_until_the_peers_have_its_usage() {
    const KEYS: u64 = 5_000;
    let group = daily(8 << 20);
    let [own, peer, _] = &group.nodes[..] else { unreachable!() };
    use_keys(&group, KEYS);
    let busy = own.usage().table_bytes;
    group.sync_round(START);
    let settled = peer.usage().table_bytes;
    assert!(settled <= KEYS * 40, "{settled}");
    assert!((settled + KEYS * 40..settled + KEYS * 90).contains(&busy), "{busy} and {settled}");
    own.sweep(START + SECOND, own.sweep_round());
    assert_eq!(own.usage().table_bytes, settled);
    assert_eq!(group.left(START + SECOND, "7"), [999; 3]);
}

#[test]
fn tallies_and_hot_states_share_one_bound() {
    let group = daily(1 << 20);
    let node = &group.nodes[0];
    let debit = Request::check(b"", b"hot").with_op(Op::Debit).with_cost(500);
    node.decide(START, &debit).unwrap();
    let rows_max = node.share_counts().rows_max;
    use_keys(&group, rows_max + 9);
    let counts = node.share_counts();
    assert_eq!([counts.hot_buckets, counts.rows_full], [rows_max, 10]);
    assert!(node.usage().table_bytes <= 1 << 20);
    group.sync_round(START);
    assert_eq!(check(node, START, "new").remaining, Some(999));
}
