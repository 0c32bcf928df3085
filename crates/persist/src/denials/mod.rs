//! The file in which a node keeps its past denials. `crates/wire/storage-format.md` specifies it.
//!
//! A process writes all denials to a new file, and then appends those that are new. It is no part
//! of the journal, so that no fault of it can cost usage.

mod roster;
#[cfg(test)]
mod tests;

use limiter::Limiter;
use limiter::internals::{DenialGap, DenialScope, SavedDenials};
use wire::denials::{DenialCommit, DenialPayload, read_denial_payload, write_denial_payload};

pub use self::roster::Roster;
use crate::clocks::HostClocks;

/// The magic and the version.
pub const FILE_HEAD: [u8; 8] = *b"RLND\x01\0\0\0";
/// The time of the member that has written the file, among the others. Former releases take it for long gone.
const WRITER_NS: u64 = 0;
/// The length and the checksum of a payload.
const FRAME_HEAD_BYTES: usize = 8;

/// Why nothing of a file is loaded. The limiter is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnusableDenials {
    /// It does not begin with a whole write in this format.
    #[error("it is damaged, or of a newer format")]
    Damaged,
    /// Its hashes mean nothing to this limiter.
    #[error("it was written with another secret")]
    OtherSecret,
}

/// Returns the frames with the denials in `scope`, and the commit that must follow them. The
/// denials count as saved once their frame is taken.
pub fn to_frames(
    limiter: &Limiter,
    roster: &Roster,
    scope: DenialScope,
    clocks: HostClocks,
    is_last: bool,
) -> (impl Iterator<Item = Vec<u8>>, Vec<u8>) {
    let now_ns = clocks.node_ns();
    let writer = roster.own.clone().map(|name| (name, WRITER_NS));
    // The commit is read first, so that it claims nothing that the frames lack.
    let commit = to_frame(&DenialPayload::Commit(DenialCommit {
        fingerprint: limiter.fingerprint(),
        plan_digest: limiter.plan_digests().limits,
        clocks: [clocks.boot_id, clocks.boot_ns, clocks.unix_ns],
        is_last,
        stops: limiter.denial_stops(),
        members: roster.to_recent(now_ns).into_iter().chain(writer).collect(),
    }));
    let denials = limiter.save_denials(now_ns, scope);
    (denials.map(|it| to_frame(&DenialPayload::Denials(it))), commit)
}

/// Adds the whole writes at the start of `file` to `limiter`, and returns the members that they name.
/// With `is_successor`, this process has taken over from a running one.
///
/// # Errors
/// See [`UnusableDenials`].
pub fn load(
    file: &[u8],
    limiter: &Limiter,
    clocks: HostClocks,
    is_successor: bool,
) -> Result<Vec<(String, u64)>, UnusableDenials> {
    let frames = file.strip_prefix(&FILE_HEAD).ok_or(UnusableDenials::Damaged)?;
    let commits = payloads(frames).enumerate().filter_map(|(index, payload)| match payload {
        DenialPayload::Commit(commit) => Some((index, commit)),
        DenialPayload::Denials(_) => None,
    });
    let (frame_count, commit) = commits.last().ok_or(UnusableDenials::Damaged)?;
    if commit.fingerprint != limiter.fingerprint() {
        return Err(UnusableDenials::OtherSecret);
    }
    let [boot_id, boot_ns, unix_ns] = commit.clocks;
    let written = HostClocks { boot_id, boot_ns, unix_ns };
    let now_ns = clocks.node_ns();
    let end_ns = now_ns.saturating_sub(clocks.since(written));
    let shift = Shift { from_ns: written.node_ns(), to_ns: end_ns, now_ns };

    let is_same_plan = commit.plan_digest == limiter.plan_digests().limits;
    for payload in payloads(frames).take(frame_count) {
        if let DenialPayload::Denials(denials) = payload {
            limiter.load_denials(now_ns, &shift.denials(denials), is_same_plan);
        }
    }
    let began_ns = limiter.denial_stops().last().map_or(now_ns, |it| it.until_ns);
    let mut stops: Vec<_> = commit.stops.iter().map(|it| shift.gap(*it)).collect();
    // After any other end, a process that stores no denials may have run in between.
    if !(is_successor && commit.is_last && end_ns >= began_ns) {
        let until_ns = if is_successor { now_ns } else { began_ns };
        stops.push(DenialGap { since_ns: end_ns.min(until_ns), until_ns });
    }
    limiter.set_denial_stops(now_ns, stops);
    let others = commit.members.into_iter().filter(|(_, ns)| *ns != WRITER_NS);
    Ok(others.map(|(name, ns)| (name, shift.time(ns))).collect())
}

/// Returns the name of the member that has written `file`. A standalone node and former releases name none.
pub fn writer_of(file: &[u8]) -> Option<String> {
    let mut commits =
        payloads(file.strip_prefix(&FILE_HEAD)?).filter_map(|payload| match payload {
            DenialPayload::Commit(commit) => Some(commit),
            DenialPayload::Denials(_) => None,
        });
    commits.next()?.members.into_iter().find_map(|(name, ns)| (ns == WRITER_NS).then_some(name))
}

/// Returns `payload` with its length and its checksum.
pub fn to_frame(payload: &DenialPayload) -> Vec<u8> {
    let mut frame = vec![0; FRAME_HEAD_BYTES];
    write_denial_payload(&mut frame, payload);
    let (head, payload) = frame.split_at_mut(FRAME_HEAD_BYTES);
    let length = u32::try_from(payload.len()).expect("a table has a few megabytes");
    head.copy_from_slice([length, crc32fast::hash(payload)].map(u32::to_le_bytes).as_flattened());
    frame
}

/// Ends at the first frame that is not whole.
fn payloads(mut frames: &[u8]) -> impl Iterator<Item = DenialPayload> {
    std::iter::from_fn(move || {
        let (length, rest) = frames.split_first_chunk()?;
        let (checksum, rest) = rest.split_first_chunk()?;
        let (payload, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        frames = rest;
        (crc32fast::hash(payload) == u32::from_le_bytes(*checksum)).then_some(())?;
        read_denial_payload(payload)
    })
}

/// Moves times from the writer's clock to this one, which a reboot has restarted.
#[derive(Clone, Copy)]
struct Shift {
    /// The last commit, on the two clocks.
    from_ns: u64,
    to_ns: u64,
    now_ns: u64,
}

impl Shift {
    fn time(self, ns: u64) -> u64 {
        ns.saturating_add(self.to_ns).saturating_sub(self.from_ns).min(self.now_ns)
    }

    fn gap(self, DenialGap { since_ns, until_ns }: DenialGap) -> DenialGap {
        DenialGap { since_ns: self.time(since_ns), until_ns: self.time(until_ns) }
    }

    fn denials(self, mut denials: SavedDenials) -> SavedDenials {
        let deniers =
            denials.deniers.iter_mut().flat_map(|it| [&mut it.removed_ns, &mut it.edited_ns]);
        let runs = denials.runs.iter_mut().flat_map(|it| [&mut it.first_ns, &mut it.last_ns]);
        deniers.flatten().chain(runs).for_each(|ns| *ns = self.time(*ns));
        SavedDenials { lost: denials.lost.map(|it| self.gap(it)), ..denials }
    }
}
