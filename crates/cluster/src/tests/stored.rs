//! Nodes that restart with stored usage count nothing twice, with or without a history.

use limiter::internals::SavedBucket;
use limiter::{Limit, Quota};

use super::disk::{Disk, quotas};
use super::network::{Network, config};
use crate::config::{MS, SECOND};

const THREE: [&str; 3] = ["a", "b", "c"];
const ORDERS: [[&str; 3]; 6] = [
    ["a", "b", "c"],
    ["a", "c", "b"],
    ["b", "a", "c"],
    ["b", "c", "a"],
    ["c", "a", "b"],
    ["c", "b", "a"],
];

fn formed(quota: &Quota) -> Network {
    let mut net = Network::new();
    net.walls.extend(THREE.map(|name| (name, 0)));
    for name in THREE {
        net.start(name, config(name, 3), vec![Limit::new("l", quota.clone())]);
    }
    net.run(1_500 * MS);
    net
}

fn start(net: &mut Network, name: &'static str, quota: &Quota, disk: &Disk) {
    disk.start(net, (name, config(name, 3)), quota);
}

/// Crashes a cluster in which `a`, `b` and `c` have stored 30, 60 and 90 used units.
fn crashed(quota: &Quota, has_history: bool) -> (Network, impl Fn(&mut Network, &'static str)) {
    let mut net = formed(quota);
    let disks = THREE.map(|name| {
        net.spend_all(name, 30);
        net.run(500 * MS);
        let mut disk = Disk::save(&mut net, name);
        disk.history.retain(|_| has_history);
        (name, disk)
    });
    THREE.into_iter().for_each(|name| net.crash(name));
    net.run(SECOND);
    let restart = move |net: &mut Network, name| {
        let (_, disk) = disks.iter().find(|(it, _)| *it == name).unwrap();
        start(net, name, quota, disk);
    };
    (net, restart)
}

#[test]
fn a_cluster_that_restarts_in_any_order_continues_with_the_largest_usage() {
    for (quota, has_history) in
        quotas().into_iter().flat_map(|it| [(it.clone(), true), (it, false)])
    {
        for order in ORDERS {
            for pauses_ms in [[0, 0], [0, 2_000], [4_000, 0], [4_000, 4_000]] {
                let (mut net, restart) = crashed(&quota, has_history);
                for (name, pause_ms) in order.into_iter().zip([pauses_ms[0], pauses_ms[1], 3_000]) {
                    restart(&mut net, name);
                    net.run(pause_ms * MS);
                }
                let left = THREE.map(|name| (net.members(name), net.remaining(name)));
                assert_eq!(left, [((3, 3), 210); 3], "{quota:?} {order:?} {pauses_ms:?}");
            }
        }
    }
}

#[test]
fn usage_since_the_restart_comes_on_top_of_what_a_late_node_brings() {
    for quota in quotas() {
        let (mut net, restart) = crashed(&quota, true);
        restart(&mut net, "a");
        restart(&mut net, "b");
        net.run(4 * SECOND);
        assert_eq!(["a", "b"].map(|name| net.level_key(name, b"alice")), [240; 2], "{quota:?}");
        net.spend_all("a", 10);
        net.run(SECOND);
        restart(&mut net, "c");
        net.run(3 * SECOND);
        assert_eq!(THREE.map(|name| net.remaining(name)), [200; 3], "{quota:?}");
    }
}

#[test]
fn nodes_that_restart_in_a_partition_merge_their_usage_when_it_ends() {
    for quota in quotas() {
        for [alone, one, other] in ORDERS {
            let (mut net, restart) = crashed(&quota, true);
            net.partition(alone, one);
            net.partition(alone, other);
            THREE.into_iter().for_each(|name| restart(&mut net, name));
            net.run(5 * SECOND);
            net.spend_all(alone, 5);
            net.spend_all(one, 5);
            net.run(SECOND);
            net.reconnect();
            net.run(4 * SECOND);
            assert_eq!(THREE.map(|name| net.remaining(name)), [200; 3], "{quota:?} {alone}");
        }
    }
}

#[test]
fn a_cluster_that_kept_running_keeps_its_resets() {
    for (quota, has_history) in
        quotas().into_iter().flat_map(|it| [(it.clone(), true), (it, false)])
    {
        let mut net = formed(&quota);
        net.spend_all("a", 40);
        net.run(500 * MS);
        let (mut disk, now_ns) = (Disk::save(&mut net, "c"), net.now_ns);
        disk.history.retain(|_| has_history);
        net.node("c").cluster.leave(now_ns);
        net.run(200 * MS);
        net.crash("c");
        net.reset("a", b"alice");
        // The sweep would drop the bucket, so that the snapshot does not mention it.
        net.run(20 * SECOND);
        start(&mut net, "c", &quota, &disk);
        net.run(3 * SECOND);
        assert_eq!(THREE.map(|name| net.remaining(name)), [300; 3], "{quota:?}");
    }
}

#[test]
fn a_node_that_crashed_in_isolation_brings_the_usage_that_only_it_had() {
    for quota in quotas() {
        let mut net = formed(&quota);
        net.spend_all("a", 30);
        net.run(500 * MS);
        net.partition("c", "a");
        net.partition("c", "b");
        net.run(SECOND);
        net.spend_all("c", 20);
        net.spend_all("a", 10);
        net.run(300 * MS);
        let disk = Disk::save(&mut net, "c");
        net.crash("c");
        net.reconnect();
        start(&mut net, "c", &quota, &disk);
        net.run(4 * SECOND);
        assert_eq!(THREE.map(|name| net.remaining(name)), [240; 3], "{quota:?}");
    }
}

#[test]
fn a_large_store_arrives_whole_before_any_node_is_ready() {
    let quota = &quotas()[0];
    let mut net = formed(quota);
    let empty = ["a", "b"].map(|name| Disk::save(&mut net, name));
    net.spend_all("c", 1);
    net.run(3 * SECOND);
    let mut disk = Disk::save(&mut net, "c");
    let alice = disk.buckets[0].clone();
    let hashes = (1..60_000_u64).map(|number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    disk.buckets.extend(hashes.map(|hash| SavedBucket { hash, ..alice.clone() }));
    THREE.into_iter().for_each(|name| net.crash(name));
    for (name, disk) in THREE.into_iter().zip([&empty[0], &empty[1], &disk]) {
        start(&mut net, name, quota, disk);
    }
    for _ in 0..3_000 {
        net.run(MS);
        for name in THREE {
            let node = net.node(name);
            assert!(node.ready == 0 || node.limiter.usage().entries == 60_000, "{name}");
        }
    }
    assert_eq!(THREE.map(|name| net.members(name)), [(3, 3); 3]);
}

/// Clones of a machine image have the same folder, with usage that only the original knew of.
#[test]
fn members_that_start_from_copies_of_one_folder_count_its_usage_once() {
    for (quota, has_history) in
        quotas().into_iter().flat_map(|it| [(it.clone(), true), (it, false)])
    {
        for pause_ms in [0, 3_000] {
            let mut net = formed(&quota);
            net.spend_all("b", 30);
            net.run(500 * MS);
            ["b", "c"].into_iter().for_each(|name| net.crash(name));
            net.spend_all("a", 20);
            net.run(2 * SECOND);
            let mut image = Disk::save(&mut net, "a");
            image.history.retain(|_| has_history);
            net.crash("a");
            for name in THREE {
                start(&mut net, name, &quota, &image);
                net.run(pause_ms * MS);
            }
            net.run(3 * SECOND);
            THREE.into_iter().for_each(|name| net.spend_all(name, 10));
            net.run(SECOND);
            let left = THREE.map(|name| (net.members(name), net.remaining(name)));
            assert_eq!(left, [((3, 3), 220); 3], "{quota:?} {has_history} {pause_ms}");
        }
    }
}
