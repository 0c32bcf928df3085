//! Serves snapshots to old peers, one chunk at a time.

use limiter::BucketId;
use limiter::replication::{ChunkScope, Members, PARTS, SnapshotEntry, When};
use wire::peer::{
    Cursor, Position, SNAPSHOT_ENTRIES_MAX, SnapshotHead, write_snapshot_chunk,
    write_timed_snapshot,
};

use super::ClusterNode;
use crate::config::{LinkId, MS};
use crate::context::NodeContext;
use crate::link::limits::send_parameters;
use crate::link::membership::{Membership, Peer};
use crate::output::Channel;
use crate::repair::merge::count_buckets;

/// The maximum number of concurrent snapshots. Each takes bandwidth and locks the store's shards.
const UPLOADS_MAX: usize = 2;
/// The pause between chunks, which leaves time for batches.
const CHUNK_EVERY_NS: u64 = MS;
/// A chunk ends after this many entries. That is about 200 kB, or a few milliseconds on a link.
const CHUNK_ENTRIES: usize = 8_192;

#[derive(Debug, Default)]
pub(super) struct SnapshotServer {
    uploads: Vec<SnapshotUpload>,
}

#[derive(Debug)]
struct SnapshotUpload {
    peer: u8,
    /// Where the next chunk starts. `None` means that all chunks are sent.
    from: Option<u16>,
    due_ns: u64,
    /// The usage that the peer required the snapshot to include.
    required: Vec<Position>,
}

impl ClusterNode {
    /// Starts a snapshot if this node has the `required` usage. Otherwise the peer will retry.
    pub(super) fn handle_old_request(&mut self, peer: u8, required: Vec<Position>) {
        // An old peer trusts the cursors, which may be ahead of the buckets during a merge.
        let lacking = self.behind().intersection(self.resyncs.synced());
        let has_all = self.joining.is_synced() && lacking.is_empty();
        let Self { cx, members, replication, .. } = self;
        let server = &mut self.legacy.server;
        // A finished upload stays for a while, because a repeated request may cross its chunks.
        server.uploads.retain(|it| {
            let round_trip_ns = replication.sender().round_trip(it.peer).smoothed_ns;
            it.from.is_some() || cx.elapsed_ns(it.due_ns) < cx.timeouts().chunk_ns(round_trip_ns)
        });
        if server.uploads.iter().any(|upload| upload.peer == peer && upload.required == required) {
            return;
        }
        // Different positions mean that the peer has a new link and has started again.
        server.remove_links(Members::only(peer));
        let own = Cursor { incarnation: cx.incarnation, next: replication.sender().next_seq() };
        let has_reached = |position: &Position| {
            let cursor = match members.is_me(&position.name) {
                true => Some(own),
                false => members.by_name(&position.name).map(|peer| peer.cursor),
            };
            cursor.is_some_and(|at| {
                at.incarnation == position.incarnation && at.next >= position.next
            })
        };
        if has_all && required.iter().all(has_reached) && server.active().count() < UPLOADS_MAX {
            cx.counts.snapshots_served += 1;
            let from = Some(0);
            server.uploads.push(SnapshotUpload { peer, from, due_ns: cx.now_ns, required });
        } else {
            cx.counts.snapshots_deferred += 1;
        }
    }
}

impl SnapshotServer {
    pub(super) fn remove_links(&mut self, peers: Members) {
        self.uploads.retain(|upload| !peers.contains(upload.peer));
    }

    /// Sends the next part of every snapshot that is due. `own_next` numbers the next batch.
    pub(super) fn poll(&mut self, cx: &mut NodeContext, members: &Membership, own_next: u64) {
        for upload in &mut self.uploads {
            let Some(from) = upload.from.filter(|_| cx.now_ns >= upload.due_ns) else { continue };
            let vector = cx.limiter.replica().vector();
            let step = (from..PARTS, CHUNK_ENTRIES);
            let chunk = cx.limiter.replica().read_chunk(cx.now_ns, step, &vector, ChunkScope::All);
            let mut entries = chunk.states;
            upload.from = Some(chunk.parts.end).filter(|end| *end < PARTS);
            upload.due_ns = cx.now_ns + CHUNK_EVERY_NS;
            cx.counts.buckets_given += count_buckets(&entries);
            let head = SnapshotHead {
                first: first_key(from),
                last: upload.from.map_or(u64::MAX, |end| first_key(end) - 1),
                end: upload.from.is_none(),
                own_next,
                cursors: members.peers().filter_map(|(_, peer)| position_of(peer)).collect(),
                size: members.wire_size(),
                members: members.names(),
            };
            send_range(cx, members.link(upload.peer).id, head, &mut entries);
        }
    }

    pub(super) fn due_ns(&self) -> Option<u64> {
        self.active().map(|upload| upload.due_ns).min()
    }

    fn active(&self) -> impl Iterator<Item = &SnapshotUpload> {
        self.uploads.iter().filter(|upload| upload.from.is_some())
    }
}

/// Returns the cursor with the peer's name, once both are known.
fn position_of(peer: &Peer) -> Option<Position> {
    let Cursor { incarnation, next } = peer.cursor;
    let name = peer.name.clone().filter(|_| incarnation != 0)?;
    Some(Position { name, incarnation, next })
}

/// Divides the range in `head` and its entries into chunks that fit in a frame.
fn send_range(
    cx: &mut NodeContext,
    link: LinkId,
    mut head: SnapshotHead,
    entries: &mut [SnapshotEntry],
) {
    let key = |entry: &SnapshotEntry| snapshot_key(entry.bucket);
    if entries.len() > SNAPSHOT_ENTRIES_MAX {
        // The sort is stable, so the entries of one bucket keep their order.
        entries.sort_by_key(|entry| (key(entry), entry.bucket.rule_number));
    }
    let mut rest = &*entries;
    while let Some(boundary) = rest.get(SNAPSHOT_ENTRIES_MAX).map(key) {
        // The entries of one key stay together. If they exceed a chunk, they go alone.
        let len = match rest.partition_point(|entry| key(entry) < boundary) {
            0 => rest.partition_point(|entry| key(entry) <= boundary),
            len => len,
        };
        let Some(next_first) = rest.get(len).map(key) else { break };
        let before = SnapshotHead { last: next_first - 1, end: false, ..head.clone() };
        send_chunk(cx, link, &before, &rest[..len]);
        head.first = next_first;
        rest = &rest[len..];
    }
    send_chunk(cx, link, &head, rest);
}

fn send_chunk(cx: &mut NodeContext, link: LinkId, head: &SnapshotHead, entries: &[SnapshotEntry]) {
    let (untimed, timed) = split_timed(entries);
    send_parameters(cx, [link], Channel::Bulk, untimed.iter().map(|entry| entry.bucket));
    cx.outbox.send_list(link, Channel::Bulk, &timed, |out, entries| {
        write_timed_snapshot(out, head.first, cx.now_ns, entries)
    });
    let mut bytes = Vec::new();
    match write_snapshot_chunk(&mut bytes, head, &untimed) {
        Ok(_) => cx.outbox.send_frame(link, Channel::Bulk, bytes.into()),
        Err(error) => debug_assert!(false, "a chunk is within the bounds of its frame: {error}"),
    }
}

/// Separates untimed buckets from windows and logs. A bucket's entries stay together and in order.
fn split_timed(entries: &[SnapshotEntry]) -> (Vec<SnapshotEntry>, Vec<SnapshotEntry>) {
    let (mut untimed, mut timed) = (Vec::new(), Vec::new());
    for bucket in entries.chunk_by(|a, b| a.bucket == b.bucket) {
        let is_untimed = bucket.iter().all(|entry| entry.when == When::Untimed);
        if is_untimed { &mut untimed } else { &mut timed }.extend_from_slice(bucket);
    }
    (untimed, timed)
}

/// Returns a bucket's place in a snapshot.
fn snapshot_key(bucket: BucketId) -> u64 {
    bucket.hash.rotate_left(32)
}

fn first_key(part: u16) -> u64 {
    u64::from(part) * (u64::MAX / u64::from(PARTS) + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entries_of_a_bucket_are_all_timed_or_all_untimed() {
        let entry = |hash: u64, when: When| SnapshotEntry {
            bucket: BucketId { rule_number: 0, hash },
            missing: 1,
            unreplicated: 0,
            others: 0,
            shift: 0,
            when,
        };
        let at = |ns: u64| When::At { ns };
        let all = [
            entry(1, When::Untimed),
            entry(2, at(1)),
            entry(2, When::Untimed),
            entry(3, When::Untimed),
            entry(4, at(1)),
        ];
        let (levels, timed) = split_timed(&all);
        assert_eq!(levels, [all[0], all[3]]);
        assert_eq!(timed, [all[1], all[2], all[4]]);
        assert_eq!(count_buckets(&all), 4);
    }
}
