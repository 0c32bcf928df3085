//! Reads the name of a plan from a request, and keeps the last one that the limit lacks.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::model::Request;

/// No name of a plan is longer.
const NAME_BYTES_MAX: usize = 256;
/// An unknown name replaces the last one at most this often, so that a flood of them shares no lock.
const NOTE_EVERY_NS: u64 = 1_000_000_000;

/// The attribute of one limit, and the names of its plans.
#[derive(Debug)]
pub(crate) struct PlanNames {
    attribute: ComparedText,
    /// As the file writes them.
    names: Vec<ComparedText>,
    lower_names: Vec<String>,
    /// When `unknown` may be replaced again.
    next_note_ns: AtomicU64,
    unknown: Mutex<Option<(u64, Vec<u8>)>>,
}

/// What a request says of its plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlanName<'r> {
    /// It lacks the attribute, or that is empty.
    Absent,
    /// The plan with this index.
    Known(usize),
    Unknown(&'r [u8]),
}

impl PlanNames {
    pub(super) fn new<'n>(attribute: &str, names: impl Iterator<Item = &'n str> + Clone) -> Self {
        Self {
            attribute: ComparedText::new(attribute),
            lower_names: names.clone().map(str::to_lowercase).collect(),
            names: names.map(ComparedText::new).collect(),
            next_note_ns: AtomicU64::new(0),
            unknown: Mutex::default(),
        }
    }

    pub(super) fn is_attribute(&self, name: &str) -> bool {
        self.attribute.is(name.as_bytes())
    }

    #[inline(always)]
    pub(crate) fn find<'r>(&self, request: &Request<'r>) -> PlanName<'r> {
        let mut attributes = request.attributes.iter();
        let Some(&(_, value)) = attributes.find(|(name, _)| self.attribute.is(name)) else {
            return PlanName::Absent;
        };
        // The compiler does not inline `position` here, which costs a check 57 instructions.
        let ends = ends_of(value);
        for (index, name) in self.names.iter().enumerate() {
            if name.ends == ends && name.is_with_same_ends(value) {
                return PlanName::Known(index);
            }
        }
        self.find_in_any_case(value)
    }

    #[inline(never)]
    fn find_in_any_case<'r>(&self, value: &'r [u8]) -> PlanName<'r> {
        let mut names = self.lower_names.iter();
        let found = if value.is_empty() {
            return PlanName::Absent;
        } else if value.len() > NAME_BYTES_MAX {
            None
        } else if value.is_ascii() {
            names.position(|name| name.as_bytes().eq_ignore_ascii_case(value))
        } else {
            let lower = str::from_utf8(value).map(str::to_lowercase);
            lower.ok().and_then(|lower| names.position(|name| *name == lower))
        };
        found.map_or(PlanName::Unknown(value), PlanName::Known)
    }

    /// Records that a check has named a plan that the limit lacks. `shown` returns its name.
    #[cold]
    pub(crate) fn note_unknown(&self, now_ns: u64, shown: impl FnOnce() -> Vec<u8>) {
        if now_ns >= self.next_note_ns.load(Ordering::Relaxed) {
            self.next_note_ns.store(now_ns.saturating_add(NOTE_EVERY_NS), Ordering::Relaxed);
            let mut name = shown();
            name.truncate(NAME_BYTES_MAX);
            name.shrink_to_fit();
            *self.unknown.lock() = Some((now_ns, name));
        }
    }

    pub(super) fn last_unknown(&self) -> Option<(u64, Vec<u8>)> {
        self.unknown.lock().clone()
    }
}

/// A text that every check compares. Up to eight bytes need no call of `memcmp`.
#[derive(Debug)]
struct ComparedText {
    bytes: Box<[u8]>,
    ends: u64,
}

impl ComparedText {
    fn new(text: &str) -> Self {
        Self { bytes: text.as_bytes().into(), ends: ends_of(text.as_bytes()) }
    }

    #[inline(always)]
    fn is(&self, other: &[u8]) -> bool {
        self.bytes.len() == other.len()
            && self.ends == ends_of(other)
            && self.is_with_same_ends(other)
    }

    #[inline(always)]
    fn is_with_same_ends(&self, other: &[u8]) -> bool {
        self.bytes.len() == other.len()
            && (other.len() <= size_of::<u64>() || *self.bytes == *other)
    }
}

/// The first and the last four bytes of `text`, or all of a shorter one.
#[inline(always)]
fn ends_of(text: &[u8]) -> u64 {
    match *text {
        [] => 0,
        [first] | [first, _] | [first, _, _] => {
            let [middle, last] = [text[text.len() / 2], text[text.len() - 1]];
            u64::from_le_bytes([first, middle, last, 0, 0, 0, 0, 0])
        }
        _ => {
            let word = |bytes: Option<&[u8; 4]>| bytes.map_or(0, |it| u32::from_le_bytes(*it));
            u64::from(word(text.first_chunk())) << 32 | u64::from(word(text.last_chunk()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find<'r>(names: &PlanNames, value: &'r [u8]) -> PlanName<'r> {
        names.find(&Request::check(b"", b"k").with_attribute(b"plan", value))
    }

    #[test]
    fn every_byte_of_a_name_counts() {
        for len in 1..=12 {
            let name = "a".repeat(len);
            let names = PlanNames::new("plan", [name.as_str()].into_iter());
            assert_eq!(find(&names, name.as_bytes()), PlanName::Known(0));
            for at in 0..len {
                let mut other = name.clone().into_bytes();
                other[at] = b'b';
                assert_eq!(find(&names, &other), PlanName::Unknown(&other));
            }
        }
    }

    #[test]
    fn letter_case_does_not_count_and_an_empty_value_is_none() {
        let names = PlanNames::new("plan", ["Pro", "Básico"].into_iter());
        assert_eq!(find(&names, b"pRO"), PlanName::Known(0));
        assert_eq!(find(&names, "BÁSICO".as_bytes()), PlanName::Known(1));
        assert_eq!(find(&names, b"\xff"), PlanName::Unknown(b"\xff"));
        assert_eq!(find(&names, b""), PlanName::Absent);
    }

    #[test]
    fn an_unknown_name_is_cut_and_kept_for_a_second() {
        let names = PlanNames::new("plan", ["pro"].into_iter());
        names.note_unknown(5, || vec![b'a'; 2 * NAME_BYTES_MAX]);
        names.note_unknown(4 + NOTE_EVERY_NS, || b"b".into());
        assert_eq!(names.last_unknown(), Some((5, vec![b'a'; NAME_BYTES_MAX])));
        names.note_unknown(5 + NOTE_EVERY_NS, || b"c".into());
        assert_eq!(names.last_unknown(), Some((5 + NOTE_EVERY_NS, b"c".into())));
    }
}
