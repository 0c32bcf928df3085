//! The frames of the journal, formats 1 and 2. `crates/wire/storage-format.md` specifies it.
//!
//! Each frame stands alone: it has its own checksum, time and secret. Damage to one frame therefore
//! costs no other.

use std::ops::RangeInclusive;

use std::fmt;

use crate::clocks::HostClocks;

const MAGIC: [u8; 4] = *b"RLNJ";
pub(super) const HEAD_BYTES: usize = 80;
/// The checksum covers everything after the magic and itself.
const CHECKED_FROM: usize = 8;
/// No payload is larger, which bounds the work that a damaged length can cause.
const PAYLOAD_BYTES_MAX: usize = 256 << 10;

/// Each content with the format that introduced it, and its kind.
const KINDS: [(FrameContent, u16, u8); 6] = [
    (FrameContent::Buckets, 1, 1),
    (FrameContent::Commands, 1, 2),
    (FrameContent::Reservations, 1, 3),
    (FrameContent::Rows, 2, 4),
    (FrameContent::Origins, 2, 5),
    (FrameContent::Commit, 2, 6),
];
const UNSHARED: u8 = 1;
const NEEDS_COMMIT: u8 = 2;
/// The other bits of the flags count the earlier files that a start needs.
const EARLIER_FILES_SHIFT: u32 = 2;
/// That is a gigabyte of full files. Files before those can go missing unnoticed.
pub(super) const EARLIER_FILES_MAX: u8 = u8::MAX >> EARLIER_FILES_SHIFT;

/// Everything in a frame but its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHead {
    pub(super) content: FrameContent,
    /// Whether the cluster may lack some of the node's usage.
    pub(super) is_unshared: bool,
    /// Whether the frame counts only if a [`FrameContent::Commit`] covers it.
    pub(super) needs_commit: bool,
    /// The journal's own time. It runs on across restarts, and orders the frames.
    pub(super) journal_ns: u64,
    pub(super) clocks: HostClocks,
    pub(super) identity: UsageIdentity,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameContent {
    /// A list of [`wire::saved`], which may be empty.
    Buckets,
    /// Bans and key overrides, as a peer frame.
    Commands,
    /// Records of reservations, as a peer frame.
    Reservations,
    /// The rows of a member's tail, as a list of [`wire::history`].
    Rows,
    /// The versions of its origins, as such a list.
    Origins,
    /// Covers the frames from the journal time in its payload up to itself.
    Commit,
}

/// What stays the same for as long as a node's usage continues.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct UsageIdentity {
    /// The random id of the storage folder, or 0 if the node has none.
    pub folder: u64,
    /// See [`limiter::Limiter::fingerprint`].
    pub fingerprint: u64,
    /// The secret of a standalone node. A member's stays in its key file.
    pub secret: Option<[u8; 16]>,
}

impl fmt::Debug for UsageIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UsageIdentity").field("folder", &self.folder).finish_non_exhaustive()
    }
}

impl FrameHead {
    /// Appends a frame whose payload `write` appends, and returns the result of `write`. The frame is
    /// whole only after [`seal`].
    pub(super) fn append<R>(&self, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> R) -> R {
        let Self { clocks, identity, .. } = self;
        let start = out.len();
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&[0; 4]);
        let (_, version, kind) =
            KINDS.into_iter().find(|it| it.0 == self.content).expect("every content has a kind");
        out.extend_from_slice(&version.to_le_bytes());
        out.push(kind);
        out.push(
            u8::from(self.is_unshared) * UNSHARED + u8::from(self.needs_commit) * NEEDS_COMMIT,
        );
        out.extend_from_slice(&[0; 4]);
        let times = [self.journal_ns, clocks.boot_id, clocks.boot_ns, clocks.unix_ns];
        for number in times.into_iter().chain([identity.folder, identity.fingerprint]) {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(&identity.secret.unwrap_or_default());
        let result = write(out);

        let frame = &mut out[start..];
        let length = frame.len() - HEAD_BYTES;
        debug_assert!(length <= PAYLOAD_BYTES_MAX, "every kind of payload is bounded");
        let length = u32::try_from(length).expect("a payload is small");
        frame[12..16].copy_from_slice(&length.to_le_bytes());
        result
    }

    /// Reads the frame at the start of `bytes`, and returns it with its payload. Returns `None` if
    /// there is no whole frame of a known kind.
    pub fn read(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let head = bytes.first_chunk::<HEAD_BYTES>().filter(|head| head.starts_with(&MAGIC))?;
        let length = u32::from_le_bytes(field(head, 12)) as usize;
        let frame = bytes.get(..HEAD_BYTES + length).filter(|_| length <= PAYLOAD_BYTES_MAX)?;
        let is_whole = crc32fast::hash(&frame[CHECKED_FROM..]).to_le_bytes() == field(head, 4);
        let named = (u16::from_le_bytes(field(head, 8)), head[10]);
        let (content, ..) = KINDS.into_iter().find(|it| is_whole && (it.1, it.2) == named)?;
        let [journal_ns, boot_id, boot_ns, unix_ns, folder, fingerprint] =
            std::array::from_fn(|index| u64::from_le_bytes(field(head, 16 + 8 * index)));
        let secret = Some(field(head, 64)).filter(|secret| *secret != [0; 16]);
        let head = Self {
            content,
            is_unshared: head[11] & UNSHARED != 0,
            needs_commit: head[11] & NEEDS_COMMIT != 0,
            journal_ns,
            clocks: HostClocks { boot_id, boot_ns, unix_ns },
            identity: UsageIdentity { folder, fingerprint, secret },
        };
        Some((head, &frame[HEAD_BYTES..]))
    }
}

/// Completes the `frames` of [`FrameHead::append`] for a file that needs the `earlier_files` directly
/// before it. They may be sealed again for another file.
pub(super) fn seal(mut frames: &mut [u8], earlier_files: u64) {
    let count = u8::try_from(earlier_files.min(EARLIER_FILES_MAX.into())).expect("it is bounded");
    while let Some(head) = frames.first_chunk() {
        let length = HEAD_BYTES + u32::from_le_bytes(field(head, 12)) as usize;
        let frame = frames.split_off_mut(..length).expect("the frame has its payload");
        frame[11] = (frame[11] & (UNSHARED | NEEDS_COMMIT)) | (count << EARLIER_FILES_SHIFT);
        let checksum = crc32fast::hash(&frame[CHECKED_FROM..]);
        frame[4..CHECKED_FROM].copy_from_slice(&checksum.to_le_bytes());
    }
}

/// Returns what [`seal`] has noted in a whole `frame`. Releases before 0.5.0 note 0.
pub(super) fn earlier_files(frame: &[u8]) -> u64 {
    (frame[11] >> EARLIER_FILES_SHIFT).into()
}

/// Finds every whole frame in a file, with its offset and its length. It skips damaged bytes.
pub fn frames(file: &[u8]) -> impl Iterator<Item = (usize, usize, FrameHead)> {
    let mut from = 0;
    std::iter::from_fn(move || {
        let (at, (head, payload)) =
            (from..file.len()).find_map(|at| Some((at, FrameHead::read(&file[at..])?)))?;
        from = at + HEAD_BYTES + payload.len();
        Some((at, from - at, head))
    })
}

fn field<const N: usize>(head: &[u8; HEAD_BYTES], at: usize) -> [u8; N] {
    *head[at..].first_chunk().expect("the field lies in the head")
}

/// The journal times that `heads` span, if there are any.
pub(super) fn times_of(heads: impl Iterator<Item = FrameHead>) -> Option<RangeInclusive<u64>> {
    let times = heads.map(|head| (head.journal_ns, head.journal_ns));
    times.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))).map(|(first, last)| first..=last)
}
