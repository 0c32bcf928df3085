//! Reads the journal at a start, and loads whatever is whole into the limiter.

use std::io;

use compact::{CompactSort, SortedMap};
use limiter::Limiter;
use limiter::internals::{LoadCounts, LoadMode, SaveScope};
use wire::history::read_history;
use wire::saved::read_saved;

use super::folder::{JournalFolder, KEPT_SUFFIX};
use super::frame::{
    FrameContent, FrameHead, HEAD_BYTES, UsageIdentity, earlier_files, frames, times_of,
};
use super::writer::{JournalWriter, track};
use crate::clocks::HostClocks;
use crate::lists::{read_commands, read_foreign_commands, read_reservations};

/// Operators filter their logs by this released name.
const LOG_TARGET: &str = "rlnode::storage::recovery";

/// The whole frames of a folder, in the order in which they were written.
#[derive(Debug)]
pub struct JournalIndex {
    folder: JournalFolder,
    frames: Vec<FramePlace>,
    /// The files with content that cannot be loaded, by index, each with the cause.
    faults: SortedMap<usize, String>,
    /// The numbers of the files that are needed, but missing or empty.
    missing: Vec<u64>,
    /// Frames are lost before others that are whole, so a commit may vouch for usage that is gone.
    has_hole: bool,
}

#[derive(Clone, Copy, Debug)]
struct FramePlace {
    head: FrameHead,
    /// The index in the folder's files.
    file: usize,
    offset: u64,
    length: usize,
    /// Damaged bytes directly precede it.
    follows_hole: bool,
}

/// The outcome of a load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The age of the newest frame that was loaded, if any was.
    pub age_ns: Option<u64>,
    /// Whether the cluster may have lacked some of the usage then.
    pub is_unshared: bool,
    /// The buckets that were not loaded.
    pub counts: LoadCounts,
    /// The files that could not be loaded completely, including missing ones.
    pub damaged_files: u64,
}

impl JournalIndex {
    /// Locks `folder`, and finds its frames.
    ///
    /// # Errors
    /// Fails if the folder cannot be opened, or a file may not be read. See
    /// [`super::JournalDisk::lock`].
    pub fn read(mut folder: JournalFolder) -> io::Result<Self> {
        folder.open()?;
        let (mut places, mut faults, mut bytes) = (Vec::new(), SortedMap::new(), Vec::new());
        let mut has_hole = false;
        let mut first_needed = None;
        let mut cut_files = Vec::new();
        for (file, listed) in folder.files.iter().enumerate() {
            let (read, mut whole, mut end) = (folder.read(listed.number, &mut bytes), 0, 0);
            for (offset, length, head) in frames(&bytes) {
                let follows_hole = offset > std::mem::replace(&mut end, offset + length);
                places.push(FramePlace { head, file, offset: offset as u64, length, follows_hole });
                has_hole |= follows_hole;
                whole += length as u64;
                first_needed = Some(listed.number.saturating_sub(earlier_files(&bytes[offset..])));
            }
            if let Err(error) = read {
                if error.kind() == io::ErrorKind::PermissionDenied {
                    return Err(error);
                }
                has_hole = true;
                faults.insert(file, format!("cannot be read: {error}"));
            } else if whole < listed.bytes {
                cut_files.push(listed.number);
                let rest = listed.bytes - whole;
                faults.insert(
                    file,
                    format!("has {rest} bytes that are damaged or of a newer format"),
                );
            }
        }
        let missing = folder.find_missing(first_needed);
        let mut short_files = cut_files.iter().chain(&missing);
        has_hole |= short_files.any(|number| is_continued(&folder, &places, *number));
        places.compact_sort_by_key(|place| place.head.journal_ns);
        Ok(Self { folder, frames: places, faults, missing, has_hole })
    }

    /// The identity in the files, if they have any.
    pub fn identity(&self) -> Option<UsageIdentity> {
        self.newest().map(|head| head.identity)
    }

    /// Loads the frames into `limiter` as of `clocks`. Returns the writer that continues them.
    pub fn resume(
        mut self,
        limiter: &Limiter,
        identity: UsageIdentity,
        clocks: HostClocks,
    ) -> (JournalWriter, Recovered) {
        let (recovered, last) = (self.load(limiter, identity, clocks), self.newest());
        track(limiter, clocks.node_ns());
        if recovered.counts.converted > 0 {
            // The next start would age that usage by the former quota, unless its key calls meanwhile.
            limiter.saver().track(clocks.node_ns(), SaveScope::Lasting, true);
        }
        let heads = |file| self.frames.iter().filter(move |it| it.file == file).map(|it| it.head);
        let loaded = (0..self.folder.files.len()).filter_map(|it| times_of(heads(it))).collect();
        // The old records of a limit that this run lacks would vouch for its periods at a later start.
        let has_leftovers = recovered.counts.unknown > 0
            || self.frames.iter().any(|it| it.head.identity.fingerprint != identity.fingerprint);
        let writer = JournalWriter::new(self.folder, identity);
        (writer.continuing(last, loaded, limiter, has_leftovers), recovered)
    }

    fn newest(&self) -> Option<FrameHead> {
        self.frames.last().map(|place| place.head)
    }

    /// Marks and logs the files that it cannot load completely.
    fn load(
        &mut self,
        limiter: &Limiter,
        identity: UsageIdentity,
        clocks: HostClocks,
    ) -> Recovered {
        let now_ns = clocks.node_ns();
        let Some(newest) = self.newest() else { return self.finish(Recovered::default()) };
        let journal_ns = newest.journal_ns.saturating_add(clocks.since(newest.clocks));
        let (own, foreign): (Vec<FramePlace>, _) = self
            .frames
            .iter()
            .partition(|it| it.head.identity.fingerprint == limiter.fingerprint());
        self.leave_out(&foreign, identity);
        let own = self.committed(own);
        let age_ns = |place: &FramePlace| journal_ns - place.head.journal_ns;
        let with = |content| own.iter().filter(move |place| place.head.content == content);

        // Key overrides come first, because they decide how a bucket counts. The newest version of
        // a command wins in any order, and this one saves work.
        for place in with(FrameContent::Commands).rev() {
            if let Some(commands) = self.decode(place, |bytes| read_commands(bytes, age_ns(place)))
            {
                limiter.merge_commands(now_ns, commands);
            }
        }
        for place in foreign.iter().rev().filter(|it| has_former_bans(it, identity)) {
            let bans = self.decode(place, |bytes| read_foreign_commands(bytes, age_ns(place)));
            limiter.merge_commands(now_ns, bans.unwrap_or_default());
        }
        let mut counts = LoadCounts::default();
        let has_rebooted = clocks.within_boot_since(newest.clocks).is_none();
        let downtime_ns = if has_rebooted { clocks.since(newest.clocks) } else { 0 };
        for place in with(FrameContent::Buckets) {
            let Some(buckets) = self.decode(place, read_saved) else { continue };
            let saver = limiter.saver().after_reboot(downtime_ns);
            let loaded = saver.load(now_ns, age_ns(place), &buckets, LoadMode::Replace);
            counts.unknown += loaded.unknown;
            counts.dropped += loaded.dropped;
            counts.converted += loaded.converted;
            if loaded.dropped > 0 {
                let fault = "has buckets that do not fit; raise `max` in [memory]";
                self.faults.entry(place.file).or_insert_with(|| fault.to_owned());
            }
        }
        // No history describes buckets that were saved without one. They then fork with those of the
        // peers, and the larger usage stays.
        let is_bare = |it: &&FramePlace| !it.head.needs_commit && it.length > HEAD_BYTES;
        let bare_ns = with(FrameContent::Buckets).rfind(is_bare).map(|it| it.head.journal_ns);
        let history = with(FrameContent::Origins).chain(with(FrameContent::Rows));
        for place in history.filter(|it| Some(it.head.journal_ns) > bare_ns) {
            let written_ns = now_ns.saturating_sub(age_ns(place));
            if let Some(pieces) = self.decode(place, |bytes| read_history(bytes, written_ns)) {
                limiter.saver().load_history(now_ns, &pieces);
            }
        }
        for place in with(FrameContent::Reservations) {
            let written_ns = now_ns.saturating_sub(age_ns(place));
            if let Some(records) = self.decode(place, |bytes| read_reservations(bytes, written_ns))
            {
                limiter.ledger().load(now_ns, records, SaveScope::Lasting);
            }
        }
        if self.has_hole {
            limiter.saver().note_loss(now_ns, clocks.unix_ns);
        }
        if self.has_hole || !self.missing.is_empty() {
            limiter.saver().note_incomplete();
        }
        let is_unshared = own.last().is_some_and(|place| place.head.is_unshared);
        self.finish(Recovered {
            age_ns: own.last().map(age_ns),
            is_unshared,
            counts,
            damaged_files: 0,
        })
    }

    /// Marks the files with these frames, which have another secret than the node's `identity`.
    fn leave_out(&mut self, foreign: &[FramePlace], identity: UsageIdentity) {
        let mut has_standalone_usage = false;
        for place in foreign {
            // Most members begin as standalone nodes, so those frames are no fault.
            if identity.secret.is_some() || place.head.identity.secret.is_none() {
                self.faults.insert(place.file, "was written with another secret".to_owned());
            } else if place.length > HEAD_BYTES {
                self.folder.files[place.file].must_keep = true;
                has_standalone_usage = true;
            }
        }
        if has_standalone_usage {
            tracing::info!(
                target: LOG_TARGET,
                "this member has another secret than it had as a standalone node, so of that time \
                 it loads from `{}` only the bans",
                self.folder.path().display()
            );
        }
    }

    /// Removes the frames that lack their commit, because a crash cut their step short.
    fn committed(&mut self, mut places: Vec<FramePlace>) -> Vec<FramePlace> {
        let mut from_ns = u64::MAX;
        places.reverse();
        places.retain(|place| {
            // A step's origins directly precede its commit, and its buckets must not be ahead of them.
            if place.head.content == FrameContent::Commit && !place.follows_hole {
                let first_ns =
                    self.decode(place, |bytes| bytes.try_into().ok().map(u64::from_le_bytes));
                from_ns = from_ns.min(first_ns.unwrap_or(u64::MAX));
            }
            !place.head.needs_commit
                || place.length == HEAD_BYTES
                || place.head.journal_ns >= from_ns
        });
        places.reverse();
        places
    }

    /// Reads a frame again, and decodes its payload.
    fn decode<T>(&mut self, place: &FramePlace, decode: impl Fn(&[u8]) -> Option<T>) -> Option<T> {
        let number = self.folder.files[place.file].number;
        let read = self.folder.read_at(number, place.offset, place.length);
        let decoded = read.ok().and_then(|bytes| decode(FrameHead::read(&bytes)?.1));
        if decoded.is_none() {
            self.has_hole = true;
            self.faults.insert(place.file, "has a frame that cannot be decoded".to_owned());
        }
        decoded
    }

    fn finish(&mut self, recovered: Recovered) -> Recovered {
        for (index, fault) in &self.faults {
            self.folder.files[*index].must_keep = true;
            let path = self.folder.path_of(self.folder.files[*index].number);
            tracing::warn!(
                target: LOG_TARGET,
                "`{}` {fault}; the node continues with the rest, and keeps the file with the \
                 suffix `{KEPT_SUFFIX}`",
                path.display()
            );
        }
        for number in &self.missing {
            tracing::warn!(
                target: LOG_TARGET,
                "`{}` is missing or empty, and the node continues without its usage; make sure \
                 that no other program cleans up this folder",
                self.folder.path_of(*number).display()
            );
        }
        Recovered { damaged_files: (self.faults.len() + self.missing.len()) as u64, ..recovered }
    }
}

/// Whether a frame with another secret has the commands of this node from before it gained or lost
/// `[cluster]`. The bans of another cluster may be meant for other callers.
fn has_former_bans(place: &FramePlace, identity: UsageIdentity) -> bool {
    place.head.content == FrameContent::Commands
        && place.head.identity.secret.is_some() != identity.secret.is_some()
}

/// Whether later frames may rest on some that are lost at the end of the file `number`. `places`
/// are in the order of the files.
fn is_continued(folder: &JournalFolder, places: &[FramePlace], number: u64) -> bool {
    let end = places.partition_point(|place| folder.files[place.file].number <= number);
    let (before, after) = places.split_at(end);
    // Journal times ascend, so the writer of the very next nanosecond knew of no lost frame.
    let seamless_ns = before.last().map_or(0, |place| place.head.journal_ns.saturating_add(1));
    // Without later frames, a journal is merely older: its history claims none of the lost usage.
    after.first().is_some_and(|place| place.head.journal_ns != seamless_ns)
}
