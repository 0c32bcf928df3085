//! Reads the journal at a start, and loads whatever is whole into the limiter.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;

use limiter::{Act, Limiter, LoadCounts, LoadMode, ReservationRecord, SaveScope};
use wire::history::read_history;
use wire::peer::{PeerDecoded, PeerFrame, decode_peer};
use wire::saved::read_saved;

use super::folder::{JournalFolder, KEPT_SUFFIX};
use super::frame::{FrameContent, FrameHead, HEAD_BYTES, HostClocks, frames};

/// The whole frames of a folder, in the order in which they were written.
#[derive(Debug)]
pub(super) struct JournalIndex {
    pub(super) folder: JournalFolder,
    frames: Vec<FramePlace>,
    /// The files with content that cannot be loaded, by index, each with the cause.
    faults: BTreeMap<usize, String>,
}

#[derive(Clone, Copy, Debug)]
struct FramePlace {
    head: FrameHead,
    /// The index in the folder's files.
    file: usize,
    offset: u64,
    length: usize,
}

/// The outcome of a load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Recovered {
    /// The newest frame that was loaded, and its age.
    pub(super) newest: Option<(FrameHead, u64)>,
    pub(super) counts: LoadCounts,
    pub(super) damaged_files: u64,
}

impl JournalIndex {
    pub(super) fn read(folder: JournalFolder) -> Self {
        let (mut places, mut faults, mut bytes) = (Vec::new(), BTreeMap::new(), Vec::new());
        for (file, listed) in folder.files.iter().enumerate() {
            let (read, mut whole) = (folder.read(listed.number, &mut bytes), 0);
            for (offset, length, head) in frames(&bytes) {
                places.push(FramePlace { head, file, offset: offset as u64, length });
                whole += length as u64;
            }
            if let Err(error) = read {
                faults.insert(file, format!("cannot be read: {error}"));
            } else if whole < listed.bytes {
                let rest = listed.bytes - whole;
                faults.insert(
                    file,
                    format!("has {rest} bytes that are damaged or of a newer format"),
                );
            }
        }
        places.sort_by_key(|place| place.head.journal_ns);
        Self { folder, frames: places, faults }
    }

    pub(super) fn newest(&self) -> Option<FrameHead> {
        self.frames.last().map(|place| place.head)
    }

    /// Loads the frames as of `clocks`, which is `now_ns` on the limiter's clock. It marks and logs
    /// the files that it cannot load completely.
    pub(super) fn load(&mut self, limiter: &Limiter, now_ns: u64, clocks: HostClocks) -> Recovered {
        let Some(newest) = self.newest() else { return self.finish(Recovered::default()) };
        let journal_ns = newest.journal_ns.saturating_add(clocks.since(newest.clocks));
        let (own, foreign): (Vec<FramePlace>, _) = self
            .frames
            .iter()
            .partition(|it| it.head.identity.fingerprint == limiter.fingerprint());
        for place in foreign {
            self.faults.insert(place.file, "was written with another secret".to_owned());
        }
        let own = self.committed(own);
        let age_ns = |place: &FramePlace| journal_ns - place.head.journal_ns;
        let with = |content| own.iter().filter(move |place| place.head.content == content);

        // Key overrides come first, because they decide how a bucket counts. The newest version of
        // a command wins in any order, and this one saves work.
        for place in with(FrameContent::Commands).rev() {
            if let Some(commands) = self.decode(place, |bytes| read_commands(bytes, age_ns(place)))
            {
                limiter.take_acts(now_ns, commands);
            }
        }
        let mut counts = LoadCounts::default();
        for place in with(FrameContent::Buckets) {
            let Some(buckets) = self.decode(place, read_saved) else { continue };
            let loaded = limiter.saver().load(now_ns, age_ns(place), &buckets, LoadMode::Replace);
            counts.unknown += loaded.unknown;
            counts.dropped += loaded.dropped;
            if loaded.dropped > 0 {
                let fault = "has buckets that do not fit; raise `max` in [memory]";
                self.faults.entry(place.file).or_insert_with(|| fault.to_owned());
            }
        }
        // No history describes buckets that were saved without one.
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
        let newest = own.last().map(|place| (place.head, age_ns(place)));
        self.finish(Recovered { newest, counts, damaged_files: 0 })
    }

    /// Removes the frames that lack their commit, because a crash cut their step short.
    fn committed(&mut self, mut places: Vec<FramePlace>) -> Vec<FramePlace> {
        let mut from_ns = u64::MAX;
        places.reverse();
        places.retain(|place| {
            if place.head.content == FrameContent::Commit {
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
        let path = self.folder.path_of(self.folder.files[place.file].number);
        let mut bytes = vec![0; place.length];
        let read = File::open(path).and_then(|file| file.read_exact_at(&mut bytes, place.offset));
        let decoded = read.ok().and_then(|()| decode(FrameHead::read(&bytes)?.1));
        if decoded.is_none() {
            self.faults.insert(place.file, "has a frame that cannot be decoded".to_owned());
        }
        decoded
    }

    fn finish(&mut self, recovered: Recovered) -> Recovered {
        for (index, fault) in &self.faults {
            self.folder.files[*index].must_keep = true;
            let path = self.folder.path_of(self.folder.files[*index].number);
            tracing::warn!(
                "`{}` {fault}; the node continues with the rest, and keeps the file with the \
                 suffix `{KEPT_SUFFIX}`",
                path.display()
            );
        }
        Recovered { damaged_files: self.faults.len() as u64, ..recovered }
    }
}

/// Decodes bans and key overrides that were saved `age_ns` ago.
pub(crate) fn read_commands(bytes: &[u8], age_ns: u64) -> Option<Vec<Act>> {
    let Ok(PeerDecoded::Frame(PeerFrame::Acts(mut commands))) = decode_peer(bytes) else {
        return None;
    };
    for command in &mut commands {
        // An expired command must still replace the older ones for its target.
        command.holds.take_if(|holds| holds.for_ns.is_some_and(|for_ns| for_ns <= age_ns));
        if let Some(for_ns) = command.holds.as_mut().and_then(|holds| holds.for_ns.as_mut()) {
            *for_ns -= age_ns;
        }
    }
    Some(commands)
}

/// Decodes records of reservations that were saved at `written_ns` on the limiter's clock.
pub(crate) fn read_reservations(bytes: &[u8], written_ns: u64) -> Option<Vec<ReservationRecord>> {
    match decode_peer(bytes) {
        Ok(PeerDecoded::Frame(PeerFrame::Reservations(frame))) => Some(frame.records(written_ns)),
        _ => None,
    }
}
