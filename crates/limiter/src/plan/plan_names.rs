//! Reads the name of a plan from a request, and keeps the last one that the limit lacks.

use std::panic::RefUnwindSafe;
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
    attribute: String,
    /// As the file writes them.
    names: Vec<String>,
    short_attribute: ShortText,
    short_names: Box<[ShortText]>,
    lower_names: Vec<String>,
    /// When `unknown` may be replaced again.
    next_note_ns: AtomicU64,
    unknown: Mutex<Option<(u64, Vec<u8>)>>,
}

// The public `Plan` has this trait. The lock guards only a single assignment.
impl RefUnwindSafe for PlanNames {}

/// What a request says of its plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlanName {
    /// It lacks the attribute, or that is empty.
    Absent,
    /// The plan with this index.
    Known(usize),
    Unknown,
}

impl PlanNames {
    pub(super) fn new<'n>(attribute: &str, names: impl Iterator<Item = &'n str> + Clone) -> Self {
        Self {
            attribute: attribute.to_owned(),
            short_attribute: ShortText::new(attribute),
            short_names: names.clone().map(ShortText::new).collect(),
            lower_names: names.clone().map(str::to_lowercase).collect(),
            names: names.map(str::to_owned).collect(),
            next_note_ns: AtomicU64::new(0),
            unknown: Mutex::default(),
        }
    }

    pub(crate) fn attribute(&self) -> &str {
        &self.attribute
    }

    /// It calls others only as its last step, and so needs to save no registers.
    #[inline(never)]
    pub(crate) fn find(&self, request: &Request<'_>) -> PlanName {
        for &(name, value) in &request.attributes {
            if self.short_attribute.len != name.len() || self.short_attribute.ends != ends_of(name)
            {
                continue;
            }
            // The compiler does not inline `position` here, which costs a check 57 instructions.
            let ends = ends_of(value);
            for (index, name) in self.short_names.iter().enumerate() {
                if name.ends == ends && name.len == value.len() {
                    return PlanName::Known(index);
                }
            }
            return self.find_value(value);
        }
        if self.short_attribute.len == ShortText::TOO_LONG {
            return self.find_by_long_attribute(request);
        }
        PlanName::Absent
    }

    #[inline(never)]
    fn find_by_long_attribute(&self, request: &Request<'_>) -> PlanName {
        request.attribute(&self.attribute).map_or(PlanName::Absent, |value| self.find_value(value))
    }

    /// Finds a name of any length, in any letter case.
    #[inline(never)]
    fn find_value(&self, value: &[u8]) -> PlanName {
        let mut names = self.lower_names.iter();
        let found = if value.is_empty() {
            return PlanName::Absent;
        } else if let Some(index) = self.names.iter().position(|name| name.as_bytes() == value) {
            Some(index)
        } else if value.len() > NAME_BYTES_MAX {
            None
        } else if value.is_ascii() {
            names.position(|name| name.as_bytes().eq_ignore_ascii_case(value))
        } else {
            let lower = str::from_utf8(value).map(str::to_lowercase);
            lower.ok().and_then(|lower| names.position(|name| *name == lower))
        };
        found.map_or(PlanName::Unknown, PlanName::Known)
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

/// A text of up to eight bytes, which needs no call of `memcmp`.
#[derive(Debug)]
struct ShortText {
    len: usize,
    ends: u64,
}

impl ShortText {
    /// The `len` of a longer text, which thus equals none.
    const TOO_LONG: usize = usize::MAX;

    fn new(text: &str) -> Self {
        let len = if text.len() <= size_of::<u64>() { text.len() } else { Self::TOO_LONG };
        Self { len, ends: ends_of(text.as_bytes()) }
    }
}

/// The first and the last four bytes of `text`, or all of a shorter one.
#[inline(always)]
fn ends_of(text: &[u8]) -> u64 {
    if let Some((first, last)) = text.first_chunk().zip(text.last_chunk()) {
        return u64::from(u32::from_le_bytes(*first)) << 32 | u64::from(u32::from_le_bytes(*last));
    }
    let (Some(&first), Some(&last)) = (text.first(), text.last()) else { return 0 };
    u64::from_le_bytes([first, text[text.len() / 2], last, 0, 0, 0, 0, 0])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(names: &PlanNames, value: &[u8]) -> PlanName {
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
                assert_eq!(find(&names, &other), PlanName::Unknown);
            }
        }
    }

    #[test]
    fn every_byte_of_the_attribute_counts() {
        for len in 1..=12 {
            let attribute = "a".repeat(len);
            let names = PlanNames::new(&attribute, ["pro"].into_iter());
            let under =
                |name: &[u8]| names.find(&Request::check(b"", b"k").with_attribute(name, b"pro"));
            assert_eq!(under(attribute.as_bytes()), PlanName::Known(0));
            for at in 0..len {
                let mut other = attribute.clone().into_bytes();
                other[at] = b'b';
                assert_eq!(under(&other), PlanName::Absent);
            }
        }
    }

    #[test]
    fn letter_case_does_not_count_and_an_empty_value_is_none() {
        let names = PlanNames::new("plan", ["Pro", "Básico"].into_iter());
        assert_eq!(find(&names, b"pRO"), PlanName::Known(0));
        assert_eq!(find(&names, "BÁSICO".as_bytes()), PlanName::Known(1));
        assert_eq!(find(&names, b"\xff"), PlanName::Unknown);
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
