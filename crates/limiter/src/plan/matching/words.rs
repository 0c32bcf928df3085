//! Finds whole words in a value, such as the names of crawlers in a user agent.

use aho_corasick::AhoCorasick;
use compact::SortedMap;
use smallvec::{SmallVec, smallvec};

use super::wildcard::automaton;

#[derive(Debug)]
pub(super) struct WordIndex {
    words: AhoCorasick,
    /// The numbers of each word, in the order of `words`.
    numbers: Vec<Vec<u16>>,
}

impl WordIndex {
    /// Indexes words, each with its numbers. Returns `None` if there is none.
    pub(super) fn new(words: SortedMap<String, Vec<u16>>) -> Option<Self> {
        if words.is_empty() {
            return None;
        }
        Some(Self { words: automaton(words.keys()), numbers: words.into_values().collect() })
    }

    /// Calls `found` with the numbers of each word in `text`, once however often it occurs.
    pub(super) fn find(&self, text: &[u8], mut found: impl FnMut(u16)) {
        let mut seen: SmallVec<[u64; 32]> = smallvec![0; self.numbers.len().div_ceil(64)];
        for occurrence in self.words.find_overlapping_iter(text) {
            if is_within_word(text, occurrence.start()) || is_within_word(text, occurrence.end()) {
                continue;
            }
            let word = occurrence.pattern().as_usize();
            let bit = 1_u64 << (word % 64);
            if seen[word / 64] & bit == 0 {
                seen[word / 64] |= bit;
                self.numbers[word].iter().copied().for_each(&mut found);
            }
        }
    }
}

/// Whether the bytes on both sides of `position` belong to a word. Any beyond ASCII may be a letter.
fn is_within_word(text: &[u8], position: usize) -> bool {
    let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_' || !byte.is_ascii();
    let (before, after) = text.split_at(position);
    before.last().is_some_and(is_letter) && after.first().is_some_and(is_letter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_matches_once_and_never_within_another_word() {
        let words = ["bot", "a bot", "spider/2"].map(String::from).into_iter().zip(0..);
        let index = WordIndex::new(words.map(|(word, it)| (word, vec![it])).collect()).unwrap();
        for (text, expected) in [
            ("bot", &[0][..]),
            ("robot (bot/1; bot-x)", &[0]),
            ("(a bot)", &[0, 1]),
            ("sea bot", &[0]),
            ("spider/2.1", &[2]),
            ("robot bots bot2 my_bot ébot spider/21", &[]),
        ] {
            let mut found = Vec::new();
            index.find(text.as_bytes(), |number| found.push(number));
            found.sort_unstable();
            assert_eq!(found, expected, "{text}");
        }
    }
}
