//! Links to earlier releases. Both ends miss the same capabilities in the other's hello, so each
//! speaks the earlier protocol.

use limiter::{Limit, Quota, Request, ReserveOptions};
use wire::peer::{
    LedgerStep, PeerDecoded, PeerFrame, Position, SnapshotHead, SnapshotRequest, decode_peer,
};

use super::disk::quotas;
use super::network::{Network, config};
use crate::Output;
use crate::config::{MS, SECOND};
use crate::link::hello::{FETCHES, MERGES, READS_EARMARKS, RECEIPTS};

/// What each release lacks.
const V3: u64 = FETCHES | RECEIPTS;
const V2: u64 = V3 | MERGES;
const V1: u64 = V2 | READS_EARMARKS;

const ALL: [&str; 3] = ["a", "b", "c"];

fn start(net: &mut Network, name: &'static str, quota: &Quota) {
    net.start(name, config(name, 3), vec![Limit::new("l", quota.clone())]);
}

/// Three members, of which `b` runs `release`.
fn mixed(release: u64, quota: &Quota) -> Network {
    let mut net = Network::new();
    net.without_receipts = Some("b");
    net.hidden_capabilities = release;
    ALL.into_iter().for_each(|name| start(&mut net, name, quota));
    net.run(1_500 * MS);
    net
}

/// Polls only `a` for some milliseconds, and returns what `read` finds in its frames to `b` and `c`.
fn sent<T>(net: &mut Network, read: impl Fn(PeerFrame<'_>) -> Option<T>) -> [Vec<T>; 2] {
    let to_c = net.link_of("a", "c");
    let to_b = net.link_of("a", "b");
    let now_ns = net.now_ns;
    let cluster = &mut net.node("a").cluster;
    (0..20).for_each(|ms| _ = cluster.poll(now_ns + ms * MS));
    // The frames that are queued when a link ends need their translation too.
    cluster.closed(now_ns + 20 * MS, to_b);
    let mut found = [Vec::new(), Vec::new()];
    while let Some(output) = cluster.output() {
        if let Output::Send { link, frame, .. } = output
            && let Ok(PeerDecoded::Frame(frame)) = decode_peer(&frame)
        {
            found[usize::from(link == to_c)].extend(read(frame));
        }
    }
    found
}

#[test]
fn usage_counts_once_through_a_partition_and_a_restart() {
    for release in [V1, V2, V3] {
        for quota in quotas() {
            let mut net = mixed(release, &quota);
            let spend_and_run = |net: &mut Network| {
                ALL.into_iter().for_each(|name| net.spend_all(name, 10));
                net.run(3 * SECOND);
                ALL.map(|name| net.remaining(name))
            };
            assert_eq!(spend_and_run(&mut net), [270; 3], "{release} {quota:?}");
            net.partition("a", "b");
            net.partition("b", "c");
            net.run(SECOND);
            spend_and_run(&mut net);
            net.reconnect();
            net.run(SECOND);
            assert_eq!(spend_and_run(&mut net), [210; 3], "{release} {quota:?}");
            net.crash("b");
            start(&mut net, "b", &quota);
            net.run(3 * SECOND);
            assert_eq!(spend_and_run(&mut net), [180; 3], "{release} {quota:?}");
            // Merges, snapshot chunks and receipts.
            let arrived = [0x8c, 0x89, 0x8d].map(|it| net.arrived.contains(&("b", it)));
            assert_eq!(arrived, [release == V3, release != V3, false]);
        }
    }
}

#[test]
fn only_the_first_release_gets_an_earmark_as_usage() {
    for (release, expected) in [(V1, (120, Some(0))), (V2, (0, Some(120)))] {
        let mut net = mixed(release, &quotas()[0]);
        let large = Request::check(b"", b"alice").with_cost(120);
        let _deferred = net.nodes["a"].limiter.check(net.now_ns, &large, true).unwrap();
        let [to_b, to_c] = sent(&mut net, |frame| match frame {
            PeerFrame::Batch(batch) => batch.deltas(0).next().map(|it| (it.spent, it.earmarked)),
            _ => None,
        });
        assert_eq!([to_b[0], to_c[0]], [expected, (0, Some(120))]);
    }
}

#[test]
fn an_old_peer_gets_a_reservation_without_the_steps_that_it_would_refuse() {
    let mut net = mixed(V2, &quotas()[0]);
    let requests = [Request::check(b"", b"alice")];
    net.nodes["a"].limiter.reserve(net.now_ns, &requests, &ReserveOptions::default()).unwrap();
    let now_ns = net.now_ns;
    net.node("a").cluster.poll(now_ns + 200 * MS);
    net.now_ns += 200 * MS;
    let [to_b, to_c] = sent(&mut net, |frame| match frame {
        PeerFrame::Reservations(frame) => Some((frame.step, frame.records(now_ns))),
        _ => None,
    });
    let new = to_c[1].1.clone();
    assert_eq!(new.len(), 1);
    assert_eq!(to_c, [(LedgerStep::BeforeUsage, vec![]), (LedgerStep::AfterUsage, new.clone())]);
    assert_eq!(to_b, [(LedgerStep::Changes, vec![]), (LedgerStep::Changes, new)]);
}

#[test]
fn a_preamble_without_its_frame_ends_the_link() {
    let entry = limiter::replication::BacklogEntry {
        bucket: limiter::BucketId { rule_number: 0, hash: 1 },
        ticks: 1,
        when: limiter::replication::When::At { ns: 0 },
    };
    let backlog_of = |seq: u64| {
        let mut bytes = Vec::new();
        assert_eq!(wire::peer::write_timed_backlog(&mut bytes, seq, 0, &[entry]), 1);
        bytes
    };
    let resync_of = |seq: u64| {
        let mut bytes = Vec::new();
        wire::peer::write_resync(&mut bytes, (seq, seq), true, &[]);
        bytes
    };
    for (frames, is_valid) in [
        ([backlog_of(1 << 40), backlog_of(1 << 40), resync_of(1 << 40)], true),
        ([backlog_of(1 << 40), backlog_of(1 << 41), resync_of(1 << 41)], false),
        ([backlog_of(1 << 40), backlog_of(1 << 40), resync_of(1 << 41)], false),
    ] {
        let mut net = mixed(V2, &quotas()[3]);
        let link = net.link_of("a", "b");
        for frame in frames {
            net.inject("a", link, &frame);
        }
        assert_eq!(net.members("a"), if is_valid { (3, 3) } else { (2, 3) });
        let refused = net.counts("a").refused.of(wire::peer::RefusalReason::Malformed);
        assert_eq!(refused, u64::from(!is_valid));
    }
}

#[test]
fn every_frame_of_a_backlog_counts_as_a_resync() {
    let mut net = mixed(V2, &quotas()[0]);
    let before = net.counts("a").resyncs_received;
    let mut seq = 1 << 40;
    for is_last in [false, false, true] {
        seq += 1;
        let mut frame = Vec::new();
        wire::peer::write_resync(&mut frame, (seq, seq), is_last, &[]);
        net.inject("a", net.link_of("a", "b"), &frame);
    }
    assert_eq!(net.counts("a").resyncs_received, before + 3);
}

#[test]
fn a_chunk_that_no_snapshot_awaits_is_counted() {
    let mut net = mixed(V2, &quotas()[0]);
    let before = net.counts("a").chunks_ignored;
    let head = SnapshotHead {
        first: 0,
        last: u64::MAX,
        end: true,
        own_next: 0,
        cursors: Vec::new(),
        size: 3,
        members: ALL.map(str::to_owned).into(),
    };
    let mut frame = Vec::new();
    wire::peer::write_snapshot_chunk(&mut frame, &head, &[]).unwrap();
    net.inject("a", net.link_of("a", "b"), &frame);
    assert_eq!(net.counts("a").chunks_ignored, before + 1);
}

#[test]
fn a_snapshot_is_deferred_only_if_the_node_lacks_the_required_usage() {
    let unknown = Position { name: "d".to_owned(), incarnation: 1, next: 1 };
    for (positions, deferred) in [(vec![], 0), (vec![unknown], 1)] {
        let mut net = mixed(V2, &quotas()[0]);
        let before = net.counts("a").snapshots_deferred;
        let mut frame = Vec::new();
        wire::peer::write_snapshot_request(&mut frame, &SnapshotRequest { positions }).unwrap();
        net.inject("a", net.link_of("a", "b"), &frame);
        assert_eq!(net.counts("a").snapshots_deferred, before + deferred);
    }
}
