//! The usage, the history and the owed takes of a handover, as release 0.9.0 reads them.
//!
//! Each record becomes a line without its times, so that equal usage gives equal lines. A reader
//! panics where that release refuses the bytes.

use std::collections::BTreeMap;
use std::iter::from_fn;

use crate::peers::reader::Fields;

/// The latest record of each bucket, command and reservation, by its name.
#[derive(Debug, Default)]
pub(crate) struct Records(pub(crate) BTreeMap<String, String>);

impl Records {
    /// Reads a payload. Journals and handovers number the kinds alike.
    pub(crate) fn read(&mut self, kind: u8, payload: &[u8]) {
        match kind {
            1 => self.read_buckets(Fields::of(payload, 0)),
            2 => self.read_commands(body(payload, 0x07)),
            3 => self.read_reservations(body(payload, 0x0a)),
            _ => panic!("release 0.2.0 refuses the kind {kind}"),
        }
    }

    /// Reads the message with the takes that a member owes to the leader.
    pub(crate) fn read_takes(&mut self, payload: &[u8]) {
        let mut list = Fields::of(payload, 0);
        let (version_and_variant, _id_and_time) = (list.fixed(2), list.varints(2));
        assert_eq!(version_and_variant, 0x0101, "release 0.4.0 refuses other messages");
        let takes: Vec<_> = from_fn(|| (!list.is_empty()).then(|| list.fixed(1))).collect();
        self.0.insert("the owed takes".to_owned(), format!("{takes:02x?}"));
    }

    /// A process that has no leader passes the doubted takes on unchanged.
    pub(crate) fn read_doubts(&mut self, payload: &[u8]) {
        self.0.insert("the doubted takes".to_owned(), format!("{payload:02x?}"));
    }

    /// The records that `found` lacks or has changed.
    pub(crate) fn faults(&self, found: &Self) -> Vec<String> {
        let changed = self.0.iter().filter(|(name, record)| found.0.get(*name) != Some(record));
        let fault = |(name, record)| format!("{name} is {:?}, not {record}", found.0.get(name));
        changed.map(fault).collect()
    }

    fn read_buckets(&mut self, mut list: Fields<'_>) {
        let mut shapes = Vec::new();
        while !list.is_empty() {
            let shape = usize::try_from(list.varint()).expect("an index");
            if shape == shapes.len() {
                let (rule, kind, pair) = (list.fixed(8), list.fixed(1), list.varints(2));
                let parameters = list.varints(if kind & 0x80 == 0 { 0 } else { 3 });
                shapes.push((rule, kind & 0x7f, pair, parameters));
            }
            let (rule, kind, pair, parameters) = &shapes[shape];
            let name = format!("the bucket {:016x} of {rule:016x}", list.fixed(8));
            let units = match kind {
                0 => {
                    self.0.remove(&format!("the period of {name}"));
                    self.0.remove(&name);
                    continue;
                }
                1 => vec![list.varint().div_ceil(pair[1])],
                2 => list.varints(4).split_off(1),
                3 => vec![self.read_log(&name, &mut list)],
                _ => panic!("release 0.2.0 refuses the kind of bucket {kind}"),
            };
            self.0.insert(name, format!("kind {kind} {pair:?} {parameters:?}, units {units:?}"));
        }
    }

    /// Returns the units of a log. Its period becomes a record of its own, since only some releases send it.
    fn read_log(&mut self, name: &str, list: &mut Fields<'_>) -> u64 {
        let groups: Vec<_> = (0..list.varint()).map(|_| list.varints(2)).collect();
        if groups.last().is_some_and(|group| group[1] == 0) {
            let period_ms: u64 = groups.iter().map(|group| group[0]).sum();
            self.0.insert(format!("the period of {name}"), format!("{period_ms} ms"));
        }
        groups.iter().map(|group| group[1]).sum()
    }

    fn read_commands(&mut self, mut list: Fields<'_>) {
        for _ in 0..list.fixed(2) {
            let mut entry = list.entry();
            let kind = entry.fixed(1);
            let target_bytes = match kind {
                1 => entry.varint(),
                2 => 18,
                3 => 16,
                _ => continue,
            };
            let name = format!("the command {kind} for {:02x?}", entry.part(target_bytes));
            let mut record = format!("version {}", entry.varint());
            if entry.fixed(1) == 1 {
                record += if entry.varint() == 0 { ", for good" } else { ", for a time" };
                if kind == 3 {
                    let key_bytes = entry.varint();
                    let (key, tag) = (entry.part(key_bytes), entry.fixed(1));
                    let count = [0, 0, 3, 2][usize::try_from(tag).expect("a byte")];
                    record += &format!(", {key:02x?}, tag {tag} {:?}", entry.varints(count));
                    if tag == 3 && !entry.is_empty() {
                        record += &format!(", calendar {}", entry.fixed(1));
                    }
                }
            }
            self.0.insert(name, record);
        }
        assert!(list.is_empty(), "release 0.2.0 refuses bytes after the commands");
    }

    fn read_reservations(&mut self, mut list: Fields<'_>) {
        assert!(list.fixed(1) <= 3, "release 0.2.0 knows four steps");
        while !list.is_empty() {
            let mut entry = list.entry();
            let id: String = (0..16).map(|_| format!("{:02x}", entry.fixed(1))).collect();
            let (stage, _keeper, _versions) = (entry.fixed(1), entry.fixed(8), entry.varints(3));
            let (ttl_ns, _expiry, closing) = (entry.varint(), entry.signed(), entry.fixed(1));
            assert!(stage <= 3 && closing <= 6, "release 0.2.0 refuses {stage} and {closing}");
            for _ in 2..closing {
                let _cost = (entry.fixed(8), entry.varint());
            }
            let mut record = format!("stage {stage}, {ttl_ns} ns");
            for _ in 0..entry.varint() {
                let (flags, rule, hash) = (entry.fixed(1), entry.fixed(8), entry.fixed(8));
                record += &format!(", {} in {hash:016x} of {rule:016x}", entry.varint());
                for (bit, count) in [(1, 2), (2, 1), (8, 3)] {
                    entry.varints(if flags & bit == 0 { 0 } else { count });
                }
                record += &format!(" with the flags {flags}");
            }
            self.0.insert(format!("the reservation {id}"), record);
        }
    }
}

/// The usage in a member's tail, and how far the member has followed each origin.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The units of each origin in each bucket. A node may add up their rows at any time.
    units: BTreeMap<String, i64>,
    /// The position up to which all parts have the batches of an origin.
    seen: BTreeMap<u64, u64>,
    /// The second position of the origin that stands for a gap. It says when the gap ends.
    gap: Option<u64>,
}

impl History {
    pub(crate) fn read(&mut self, payload: &[u8]) {
        let mut list = Fields::of(payload, 0);
        let mut ids = Vec::new();
        while !list.is_empty() {
            match list.fixed(1) {
                0 => {
                    let origin = list.fixed(8);
                    let versions: Vec<_> = (0..list.varint()).map(|_| list.varints(4)).collect();
                    if origin.to_le_bytes() == *b"gap mark" {
                        self.gap = versions.iter().map(|it| it[2]).max();
                    }
                    let seen = versions.iter().map(|it| it[1]).min();
                    self.seen.extend(seen.map(|seen| (origin, seen)));
                }
                1 => {
                    let _obsolete_part = list.varint();
                }
                kind @ 2..=4 => {
                    let bucket = [numbered_id(&mut list, &mut ids), list.fixed(8)];
                    let origin = numbered_id(&mut list, &mut ids);
                    let _position = list.varint();
                    let units = list.signed();
                    let _age = list.varint();
                    let window = list.varints(if kind == 3 { 2 } else { 0 });
                    let name = format!("kind {kind} {window:?} of {origin:x} in {bucket:x?}");
                    *self.units.entry(name).or_default() += units;
                }
                kind => panic!("release 0.3.0 refuses the piece {kind}"),
            }
        }
    }

    /// The usage and the batches that `found` lacks.
    pub(crate) fn faults(&self, found: &Self) -> Vec<String> {
        let rows = self.units.iter().filter_map(|(name, units)| {
            let found = found.units.get(name).unwrap_or(&0);
            (found != units).then(|| format!("the rows of {name} have {found} units, not {units}"))
        });
        let origins = self.seen.iter().filter_map(|(origin, seen)| {
            let found = found.seen.get(origin);
            let is_behind = found.is_none_or(|it| it < seen);
            is_behind.then(|| format!("the origin {origin:x} is at {found:?}, not {seen}"))
        });
        let gap = (found.gap != self.gap)
            .then(|| format!("the gap is {:?}, not {:?}", found.gap, self.gap));
        rows.chain(origins).chain(gap).collect()
    }
}

/// Reads an index into `ids`. The next unused index is followed by its id.
fn numbered_id(list: &mut Fields<'_>, ids: &mut Vec<u64>) -> u64 {
    let index = usize::try_from(list.varint()).expect("an index");
    if index == ids.len() {
        ids.push(list.fixed(8));
    }
    ids[index]
}

/// The payload of a peer frame of the type `kind`.
fn body(frame: &[u8], kind: u64) -> Fields<'_> {
    let mut fields = Fields::of(frame, 0);
    assert_eq!((fields.fixed(4), fields.fixed(4)), (kind, frame.len() as u64), "{frame:02x?}");
    fields
}
