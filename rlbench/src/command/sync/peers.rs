//! The scripted peers' side of the peer protocol, without sockets or clocks.
//!
//! They have no buckets and no links to each other. Their reports and receipts describe a healthy
//! mesh, in which every batch arrives at once. They never slow down for the member.

use std::collections::{BTreeMap, VecDeque};
use std::hash::Hasher;

use limiter::internals::{
    ChunkScope, Delta, MEMBERS_MAX, OriginVersion, member_id, segment_end, segment_start,
};
use load_test::clock::NS_PER_MS;
use load_test::histogram::TimeHistogram;
use rng::Rng;
use siphasher::sip128::{Hasher128, SipHasher24};
use wire::peer::{
    BatchFrame, BatchWriter, Cursor, Hello, HelloAnswer, HelloOrigin, LoadReport, MergeStep,
    PeerDecoded, PeerFrame, Receipt, ResyncFrame, decode_peer, write_answer, write_clock,
    write_load, write_merge, write_receipts, write_resync, write_resync_ack,
};

use super::script::{RECORDING_NS, RecordedBatch, Script, ScriptCursor};

/// The name of the real member.
pub(super) const MEMBER: &str = "member";
/// The first sequence number of a process.
const FIRST_POSITION: u64 = 1 << 40;
/// The capability bits that describe the start of a node, and not its version.
const STARTUP_BITS: u64 = 1 | 1 << 4;
/// Real hosts report at unrelated times, so each peer waits this much longer than the one before.
const REPORT_GAP_NS: u64 = NS_PER_MS;
/// How often a peer without a script looks for new orders.
const IDLE_POLL_NS: u64 = 50 * NS_PER_MS;

/// All scripted peers of one member. A peer's number is its index.
#[derive(Debug)]
pub(super) struct ScriptedPeers {
    pub(super) counts: PeerCounts,
    peers: Vec<Peer>,
    secret: [u8; 16],
    rng: Rng,
    member_origin: u64,
    /// The position that the member has reported for each origin.
    member_seen: BTreeMap<u64, u64>,
    /// The start of the recording, and its batches so far.
    recording: Option<(u64, Vec<RecordedBatch>)>,
    script: Option<Script>,
    /// What each peer reports of itself. Without a capacity, it reports nothing.
    load: LoadReport,
}

/// The sums of all peers.
#[derive(Clone, Debug)]
pub(super) struct PeerCounts {
    pub(super) batches_sent: u64,
    pub(super) deltas_sent: u64,
    pub(super) deltas_acknowledged: u64,
    /// Links that have ended, and frames that were invalid.
    pub(super) broken_links: u64,
    /// Requests for usage that the member has missed.
    pub(super) merge_requests: u64,
    /// The times from a batch to its acknowledgement.
    pub(super) ack_delays: TimeHistogram,
    /// How late the latest batch of all has left.
    pub(super) late_ns_max: u64,
}

#[derive(Debug, Default)]
struct Peer {
    is_linked: bool,
    next_seq: u64,
    /// The position that all hosts have of this origin, and the one after its last batch.
    position: u64,
    batches_end: u64,
    /// The position that this peer has of the member.
    member_position: u64,
    /// The `batches_end` of each other peer, as of this one's last receipts.
    told: Vec<u64>,
    /// The number, time and length of each batch that awaits its acknowledgement.
    in_flight: VecDeque<(u64, u64, u64)>,
    reports_due_ns: VecDeque<u64>,
    cursor: Option<ScriptCursor>,
    last_delta: Option<Delta>,
}

impl ScriptedPeers {
    pub(super) fn new(count: usize, secret: [u8; 16]) -> Self {
        let peer = |_| Peer { next_seq: FIRST_POSITION, told: vec![0; count], ..Peer::default() };
        let counts = PeerCounts {
            batches_sent: 0,
            deltas_sent: 0,
            deltas_acknowledged: 0,
            broken_links: 0,
            merge_requests: 0,
            ack_delays: TimeHistogram::new(),
            late_ns_max: 0,
        };
        Self {
            counts,
            peers: (0..count).map(peer).collect(),
            secret,
            rng: Rng::new(1),
            member_origin: 0,
            member_seen: BTreeMap::new(),
            recording: None,
            script: None,
            load: LoadReport::default(),
        }
    }

    /// Lets the peers report that they are overloaded, and handle `capacity` deltas a second.
    pub(super) fn ask_for_sampling(&mut self, capacity: u64) {
        self.load.capacity = capacity;
    }

    /// Keeps the member's batches of the next [`RECORDING_NS`].
    pub(super) fn begin_recording(&mut self, now_ns: u64) {
        self.recording = Some((now_ns, Vec::new()));
    }

    pub(super) fn take_recording(&mut self) -> Vec<RecordedBatch> {
        self.recording.take().expect("the recording has begun").1
    }

    /// Lets every peer play `script` from a phase of its own.
    pub(super) fn play(&mut self, now_ns: u64, script: Script) {
        for peer in &mut self.peers {
            peer.cursor = Some(script.enter(now_ns + IDLE_POLL_NS, self.rng.next_u64()));
        }
        self.script = Some(script);
    }

    /// Ends the script. Each peer sends one more batch, with its entry of `last_deltas`.
    pub(super) fn finish(&mut self, last_deltas: &[Delta]) {
        for (peer, delta) in self.peers.iter_mut().zip(last_deltas) {
            peer.cursor = None;
            peer.last_delta = Some(*delta);
        }
    }

    /// Whether the member has acknowledged everything after [`Self::finish`].
    pub(super) fn is_drained(&self) -> bool {
        self.peers.iter().all(|peer| peer.last_delta.is_none() && peer.in_flight.is_empty())
    }

    /// Returns when the oldest batch without an acknowledgement has left.
    pub(super) fn oldest_in_flight_ns(&self) -> Option<u64> {
        let oldest = self.peers.iter().filter_map(|peer| peer.in_flight.front());
        oldest.map(|(_, sent_ns, _)| *sent_ns).min()
    }

    pub(super) fn is_linked(&self, index: usize) -> bool {
        self.peers[index].is_linked
    }

    /// Handles a frame from the member to the peer `index`, and appends any answer to `out`.
    pub(super) fn handle_frame(
        &mut self,
        index: usize,
        (now_ns, unix_ms): (u64, u64),
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) {
        let frame = match decode_peer(bytes) {
            Ok(PeerDecoded::Frame(frame)) => frame,
            Ok(PeerDecoded::Skipped(_)) => return,
            Err(_) => return self.counts.broken_links += 1,
        };
        match frame {
            PeerFrame::Hello(hello) => self.answer(index, hello, out),
            PeerFrame::Done(_) => self.begin_link(index, now_ns, out),
            PeerFrame::Resync(frame) => {
                let peer = &mut self.peers[index];
                write_resync_ack(out, frame.seq);
                write_resync(out, ResyncFrame { seq: peer.next_seq, upto: peer.batches_end });
                peer.next_seq += 1;
            }
            PeerFrame::Batch(frame) => self.handle_batch(index, now_ns, &frame, out),
            PeerFrame::Receipts(frame) => self.handle_ack(index, now_ns, frame.next),
            PeerFrame::Merge(frame) => self.handle_merge(index, now_ns, frame.step(now_ns), out),
            PeerFrame::Clock { .. } => {
                write_clock(out, unix_ms);
                self.report_load(out);
            }
            PeerFrame::Load(report) => {
                // A real host has the same traffic as the member.
                self.load.load = report.load;
                self.report_load(out);
            }
            _ => {}
        }
    }

    /// Appends the due frames of the peer `index` to `out`, and returns when to call again.
    pub(super) fn poll(&mut self, index: usize, now_ns: u64, out: &mut Vec<u8>) -> u64 {
        let mut next_ns = now_ns + IDLE_POLL_NS;
        while let (Some(script), Some(cursor)) = (&self.script, &mut self.peers[index].cursor) {
            next_ns = script.due_ns(*cursor);
            let Some(late_ns) = now_ns.checked_sub(next_ns) else { break };
            self.counts.late_ns_max = self.counts.late_ns_max.max(late_ns);
            let deltas = script.take(cursor, self.rng.next_u64());
            self.send_batch(index, now_ns, &deltas, out);
        }
        if let Some(delta) = self.peers[index].last_delta.take() {
            self.send_batch(index, now_ns, &[delta], out);
        }
        while self.peers[index].reports_due_ns.pop_front_if(|ns| *ns <= now_ns).is_some() {
            self.report(index, now_ns, out);
        }
        self.peers[index].reports_due_ns.front().map_or(next_ns, |ns| next_ns.min(*ns))
    }

    /// Answers as a starting node with the member's own version and limits.
    fn answer(&mut self, index: usize, hello: Hello, out: &mut Vec<u8>) {
        self.member_origin = hello.incarnation;
        let node = name(index);
        let hello = Hello {
            capabilities: hello.capabilities & !STARTUP_BITS,
            incarnation: origin(index),
            synced: false,
            members: self.names(),
            digest: digest(&self.secret, &hello.cluster, &node, origin(index)),
            origin: Some(HelloOrigin::default()),
            node,
            ..hello
        };
        write_answer(out, &HelloAnswer { hello, cursor: Cursor::default() })
            .expect("the names are short, and the other fields come from a valid hello");
    }

    fn begin_link(&mut self, index: usize, now_ns: u64, out: &mut Vec<u8>) {
        self.peers[index].is_linked = true;
        self.report(index, now_ns, out);
        let others = self.names().into_iter().filter(|it| *it != name(index));
        write_merge(out, now_ns, &MergeStep::Links(others.map(|it| member_id(&it)).collect()));
    }

    fn handle_batch(
        &mut self,
        index: usize,
        now_ns: u64,
        frame: &BatchFrame<'_>,
        out: &mut Vec<u8>,
    ) {
        // All peers get the same batches, so the first one records them.
        if index == 0
            && let Some((start_ns, batches)) = &mut self.recording
            && (*start_ns..*start_ns + RECORDING_NS).contains(&now_ns)
        {
            let deltas = frame.deltas(now_ns).collect();
            batches.push(RecordedBatch { at_ns: now_ns - *start_ns, deltas });
        }
        self.peers[index].member_position = frame.seq + 1;
        let mut receipts = Vec::with_capacity(MEMBERS_MAX);
        for (row, other) in (0_u8..).zip(0..self.peers.len()) {
            let end = self.peers[other].batches_end;
            let told = std::mem::replace(&mut self.peers[index].told[other], end);
            if other != index && end > told {
                let origin = (told == 0).then(|| origin(other));
                receipts.push(Receipt { row, origin, advance: end - told });
            }
        }
        write_receipts(out, frame.seq + 1, receipts);
    }

    fn handle_ack(&mut self, index: usize, now_ns: u64, next: u64) {
        let in_flight = &mut self.peers[index].in_flight;
        while let Some((_, sent_ns, len)) = in_flight.pop_front_if(|(seq, ..)| *seq < next) {
            self.counts.deltas_acknowledged += len;
            self.counts.ack_delays.record(now_ns - sent_ns);
        }
    }

    fn handle_merge(&mut self, index: usize, now_ns: u64, step: MergeStep, out: &mut Vec<u8>) {
        match step {
            MergeStep::Report { changes, .. } => {
                let peer = &mut self.peers[index];
                for (origin, version) in changes {
                    let seen = self.member_seen.entry(origin).or_default();
                    *seen = version.seen.max(*seen);
                    if origin == self.member_origin {
                        peer.member_position = peer.member_position.max(version.seen);
                    }
                }
                // A real host has the same traffic as the member, and so reports as often.
                peer.reports_due_ns.push_back(now_ns + REPORT_GAP_NS * index as u64);
            }
            // The member compares its buckets with each peer's after the start.
            MergeStep::Request(ChunkScope::AntiEntropy) | MergeStep::Fetch(_) => {
                let members = self.names();
                let size = u8::try_from(members.len()).expect("a cluster has at most 64 members");
                write_merge(out, now_ns, &MergeStep::End { size, members });
            }
            MergeStep::Request(_) => self.counts.merge_requests += 1,
            _ => {}
        }
    }

    fn send_batch(&mut self, index: usize, now_ns: u64, deltas: &[Delta], out: &mut Vec<u8>) {
        let peer = &mut self.peers[index];
        let mut writer = BatchWriter::new(out, peer.next_seq, now_ns);
        assert_eq!(writer.spends(deltas), deltas.len(), "they have been one batch before");
        writer.finish();
        peer.in_flight.push_back((peer.next_seq, now_ns, deltas.len() as u64));
        peer.next_seq += 1;
        peer.position = peer.next_seq;
        peer.batches_end = peer.next_seq;
        self.counts.batches_sent += 1;
        self.counts.deltas_sent += deltas.len() as u64;
    }

    /// Closes the peer's segment and reports all origins. The member can then drop its tail.
    fn report(&mut self, index: usize, now_ns: u64, out: &mut Vec<u8>) {
        let peer = &mut self.peers[index];
        if peer.position > segment_start(peer.position) {
            peer.next_seq = segment_end(peer.next_seq);
            peer.position = peer.next_seq;
        }
        let member = (self.member_origin, peer.member_position);
        let peers = self.peers.iter().enumerate().map(|(at, it)| (origin(at), it.position));
        let version = |(origin, seen): (u64, u64)| {
            let everywhere = self.member_seen.get(&origin).map_or(0, |it| seen.min(*it));
            (origin, OriginVersion { seen, dropped: segment_start(everywhere), active_ns: now_ns })
        };
        let changes = peers.chain([member]).filter(|(_, seen)| *seen > 0).map(version).collect();
        write_merge(out, now_ns, &MergeStep::Report { changes, retain_until_ns: 0 });
    }

    fn report_load(&self, out: &mut Vec<u8>) {
        if self.load.capacity > 0 {
            write_load(out, self.load);
        }
    }

    fn names(&self) -> Vec<String> {
        (0..self.peers.len()).map(name).chain([MEMBER.to_owned()]).collect()
    }
}

fn name(index: usize) -> String {
    format!("peer-{index}")
}

/// The incarnation of a peer.
fn origin(index: usize) -> u64 {
    rng::mix(index as u64 + 1)
}

/// The proof in a hello that its sender has the cluster's secret.
fn digest(secret: &[u8; 16], cluster: &str, node: &str, incarnation: u64) -> [u8; 16] {
    const DOMAIN: &[u8] = b"rlnode peer 1";
    let mut hasher = SipHasher24::new_with_key(secret);
    for part in [DOMAIN, cluster.as_bytes(), node.as_bytes(), &incarnation.to_le_bytes()] {
        hasher.write(&(part.len() as u64).to_le_bytes());
        hasher.write(part);
    }
    hasher.finish128().as_bytes()
}
