//! One command of a script. Whoever runs it takes the words that they know, and none may remain.

use crate::config::{MS, SECOND};

pub(super) const NAMES: [&str; 16] =
    ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n", "o", "p"];

pub(super) struct Line<'s> {
    pub(super) text: &'s str,
    /// The name before a colon, or the empty string.
    pub(super) client: &'s str,
    pub(super) command: &'s str,
    words: Vec<&'s str>,
}

impl<'s> Line<'s> {
    /// Returns `None` for a blank line, a comment, or a line of a mutation.
    pub(super) fn parse(text: &'s str) -> Option<Self> {
        if ["#", "without ", "- ", "+ "].iter().any(|start| text.starts_with(start)) {
            return None;
        }
        let (client, rest) = text.split_once(": ").unwrap_or(("", text));
        let mut words = rest.split_whitespace();
        Some(Self { text, client, command: words.next()?, words: words.collect() })
    }

    pub(super) fn word(&mut self) -> &'s str {
        assert!(!self.words.is_empty(), "`{}` ends too soon", self.text);
        self.words.remove(0)
    }

    pub(super) fn flag(&mut self, name: &str) -> bool {
        self.words.extract_if(.., |word| *word == name).next().is_some()
    }

    /// Takes the value of `name=value`.
    pub(super) fn option(&mut self, name: &str) -> Option<&'s str> {
        let value = |word: &'s str| word.strip_prefix(name)?.strip_prefix('=');
        value(self.words.extract_if(.., |word| value(word).is_some()).next()?)
    }

    pub(super) fn amount_of(&mut self, name: &str) -> Option<u64> {
        self.option(name).map(|word| self.to_amount(word))
    }

    pub(super) fn amount(&mut self) -> u64 {
        let word = self.word();
        self.to_amount(word)
    }

    /// Takes the next word if it is a plain number.
    pub(super) fn count(&mut self) -> Option<u64> {
        self.words.first()?.parse::<u64>().is_ok().then(|| self.amount())
    }

    /// Takes a list such as `a,c`, or a range such as `a-e`.
    pub(super) fn nodes(&mut self) -> Vec<&'static str> {
        let word = self.word();
        let index =
            |name| NAMES.iter().position(|it| *it == name).unwrap_or_else(|| self.refuse(name));
        let ranges = word.split(',').map(|part| part.split_once('-').unwrap_or((part, part)));
        ranges.flat_map(|(first, last)| &NAMES[index(first)..=index(last)]).copied().collect()
    }

    /// Reads a number, or a time such as `20ms` in nanoseconds.
    pub(super) fn to_amount(&self, word: &str) -> u64 {
        let digits = word.trim_end_matches(char::is_alphabetic);
        let factor = match &word[digits.len()..] {
            "" | "ns" => 1,
            "us" => 1_000,
            "ms" => MS,
            "s" => SECOND,
            "h" => 3_600 * SECOND,
            _ => self.refuse(word),
        };
        factor * digits.parse::<u64>().unwrap_or_else(|_| self.refuse(word))
    }

    pub(super) fn finish(self) {
        if let Some(word) = self.words.first() {
            self.refuse(word);
        }
    }

    pub(super) fn refuse(&self, word: &str) -> ! {
        panic!("`{}`: cannot understand `{word}`", self.text)
    }
}
