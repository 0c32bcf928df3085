//! Light sync rounds go in step by the wall clock, and heavy ones apart.

use super::network::{Network, bucket, config};
use crate::config::{MS, SECOND};

const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// Members that have started at different times, with correct clocks. Their round is 10 ms away.
fn fleet() -> Network {
    let mut net = Network::new();
    for name in NAMES {
        net.walls.insert(name, 0);
        net.start(name, config(name, NAMES.len()), vec![bucket("l", 100_000, 100_000)]);
        net.run(37 * MS);
    }
    net.run((2_090 - 8 * 37) * MS);
    net
}

/// Uses so many `keys` on each member, which all must go out within one sync interval. Returns the
/// deltas of each millisecond in which the members have sent any.
fn bursts(net: &mut Network, keys: u64) -> Vec<u64> {
    let sent = |net: &Network| NAMES.iter().map(|it| net.counts(it).deltas_sent).sum::<u64>();
    for name in NAMES {
        for key in 0..keys {
            assert_eq!(net.spend_key(name, format!("{name}{key}").as_bytes(), 1), 1);
        }
    }
    let mut bursts = Vec::new();
    for _ in 0..200 {
        let before = sent(net);
        net.run(MS);
        bursts.push(sent(net) - before);
    }
    bursts.retain(|deltas| *deltas > 0);
    assert_eq!(bursts.iter().sum::<u64>(), 8 * keys, "{bursts:?}");
    bursts
}

#[test]
fn even_the_first_round_of_a_flood_is_spread() {
    let mut net = fleet();
    assert_eq!(bursts(&mut net, 120), [960]);
    for _ in 0..2 {
        let bursts = bursts(&mut net, 500);
        // A step ends with a whole shard, so it exceeds its size a little.
        assert!(bursts.iter().all(|deltas| *deltas < 1_200), "{bursts:?}");
    }
}

#[test]
fn members_return_into_step_some_time_after_a_flood() {
    let mut net = fleet();
    bursts(&mut net, 500);
    assert!(bursts(&mut net, 1).len() > 4);
    net.run(11 * SECOND);
    assert_eq!(bursts(&mut net, 1), [8]);
}

#[test]
fn a_member_whose_clock_jumps_sends_on_time_and_returns_into_step() {
    let mut net = fleet();
    for (off_ms, expected) in [(-3_600_070, &[7, 1][..]), (5, &[1, 7]), (0, &[8])] {
        net.walls.insert("b", off_ms);
        let seen: Vec<_> = (0..10).map(|_| bursts(&mut net, 1)).collect();
        assert_eq!(seen[9], expected, "{off_ms} ms: {seen:?}");
    }
}
