//! What a node says, read as an earlier release reads it: fields that it does not know are skipped.

/// Fields one after another.
#[derive(Debug)]
pub(crate) struct Fields<'f>(&'f [u8]);

impl<'f> Fields<'f> {
    /// Those of a frame from `at` on.
    pub(crate) fn of(frame: &'f [u8], at: usize) -> Self {
        Self(&frame[at..])
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// So many bytes, to be read on their own.
    pub(crate) fn part(&mut self, count: u64) -> Self {
        let (part, rest) = self.0.split_at(usize::try_from(count).expect("a length"));
        self.0 = rest;
        Self(part)
    }

    /// A number of `count` bytes.
    pub(crate) fn fixed(&mut self, count: u64) -> u64 {
        let part = self.part(count).0;
        part.iter().rev().fold(0, |number, byte| (number << 8) | u64::from(*byte))
    }

    /// A number of a control message: one byte, or a mark and two, four or eight.
    pub(super) fn packed(&mut self) -> u64 {
        match self.fixed(1) {
            251 => self.fixed(2),
            252 => self.fixed(4),
            253 => self.fixed(8),
            small => small,
        }
    }

    pub(super) fn text(&mut self) -> String {
        let length = self.packed();
        String::from_utf8(self.part(length).0.to_vec()).expect("text")
    }

    /// A number of a frame with buckets: seven bits in each byte, the lowest first.
    pub(crate) fn varint(&mut self) -> u64 {
        let byte = self.fixed(1);
        let rest = if byte < 128 { 0 } else { self.varint() };
        (rest << 7) | (byte & 127)
    }

    pub(crate) fn varints(&mut self, count: usize) -> Vec<u64> {
        (0..count).map(|_| self.varint()).collect()
    }

    /// An entry whose first two bytes are its whole length.
    pub(crate) fn entry(&mut self) -> Self {
        let length = self.fixed(2);
        self.part(length - 2)
    }

    /// A text after two bytes of length, if the remaining bytes have one.
    pub(crate) fn short_text(&mut self) -> Option<String> {
        let (length, rest) = self.0.split_first_chunk()?;
        let (text, rest) = rest.split_at_checked(u16::from_le_bytes(*length).into())?;
        self.0 = rest;
        String::from_utf8(text.to_vec()).ok()
    }

    pub(crate) fn signed(&mut self) -> i64 {
        let folded = self.varint();
        let half = i64::try_from(folded >> 1).expect("63 bits");
        if folded & 1 == 0 { half } else { -half - 1 }
    }
}

/// What matters of a hello.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Hello {
    pub(super) speaks_version_1: bool,
    pub(super) cluster: String,
    pub(super) region: String,
    pub(super) node: String,
    pub(super) has_life: bool,
    /// Identity, burst, ticks in a nanosecond, ticks in a unit.
    pub(super) limits: Vec<[u64; 4]>,
}

impl Hello {
    pub(super) fn read(frame: &[u8]) -> Self {
        let mut fields = Fields::of(frame, 8);
        let speaks_version_1 = (fields.packed()..=fields.packed()).contains(&1);
        let _capabilities = fields.packed();
        let (cluster, region, node) = (fields.text(), fields.text(), fields.text());
        let has_life = fields.packed() != 0;
        let _synced = fields.fixed(1);
        for _member in 0..fields.packed() {
            fields.text();
        }
        let _version_of_members = fields.packed();
        let limits = (0..fields.packed()).map(|_| std::array::from_fn(|_| fields.packed()));
        Self { speaks_version_1, cluster, region, node, has_life, limits: limits.collect() }
    }
}

/// What release 0.2.0 reads in a hello besides: whether the sender reads reserved units, its
/// storage folder, and whether it has stored usage. `None` if the tag of the last two is missing.
pub(super) fn additions(hello: &[u8]) -> Option<(bool, u64, bool)> {
    let mut fields = Fields::of(hello, 8);
    let (_versions, capabilities) = ((fields.packed(), fields.packed()), fields.packed());
    let _names = (fields.text(), fields.text(), fields.text(), fields.packed(), fields.fixed(1));
    for _member in 0..fields.packed() {
        fields.text();
    }
    let _version_of_members = fields.packed();
    for _field in 0..4 * fields.packed() {
        fields.packed();
    }
    let _digest_clock_and_size = (fields.part(16), fields.packed(), fields.packed());
    if fields.is_empty() || fields.fixed(1) != 0x6f {
        return None;
    }
    let (folder, _age_ms, has_stored) = (fields.packed(), fields.packed(), fields.fixed(1));
    Some((capabilities & 2 != 0, folder, has_stored == 1))
}

/// Units that a batch says were spent in the bucket `hash`. The release knows `known_flags`.
pub(super) fn spent(batch: &[u8], hash: u64, known_flags: u64) -> i64 {
    let (mut sections, mut spent) = (Fields::of(batch, 16), 0);
    while !sections.is_empty() {
        let (kind, length) = (sections.fixed(1), sections.fixed(4));
        let mut section = sections.part(length);
        // Sections that the release does not know are skipped.
        for _delta in 0..if kind == 1 { section.varint() } else { 0 } {
            let (_slot, bucket, flags) = (section.fixed(2), section.fixed(8), section.fixed(1));
            assert_eq!(flags & !known_flags, 0, "the release refuses the flags {flags:#x}");
            let units = section.signed();
            spent += if bucket == hash { units } else { 0 };
            if flags & 4 != 0 {
                let _demand = (section.varint(), section.fixed(1));
            }
            if flags & 2 != 0 {
                let _level = section.signed();
            }
            if flags & 8 != 0 {
                let _reserved = section.varint();
            }
        }
    }
    spent
}

/// Ticks that a chunk of a snapshot says are missing in the bucket `hash`; none: it is full.
pub(super) fn missing(chunk: &[u8], hash: u64) -> Option<i64> {
    let mut fields = Fields::of(chunk, 8);
    let length = fields.fixed(4);
    let _head = fields.part(length);
    let mut snapshot_entries = (0..fields.varint()).map(|_| {
        let (_slot, bucket, missing) = (fields.fixed(2), fields.fixed(8), fields.signed());
        let _others = (fields.signed(), fields.varint(), fields.fixed(1));
        (bucket, missing)
    });
    snapshot_entries.find(|it| it.0 == hash).map(|it| it.1)
}
