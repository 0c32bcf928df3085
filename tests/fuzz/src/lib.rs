//! Support code for the fuzz targets. A target is one `#![no_main]` file in `src/bin` that calls
//! [`fuzz_target!`] with a closure. The closure panics if an input violates the property.
//!
//! `scripts/fuzz.sh` builds and runs the targets. Their seeds are in `corpus/TARGET`;
//! `examples/seed_corpus.rs` generates those of the frame targets.

#[cfg(feature = "build")]
pub use libfuzzer_sys::fuzz_target;

/// A cursor over a fuzz input. It yields zeros once exhausted, so every input is a valid test case.
#[derive(Debug)]
pub struct Input<'a> {
    rest: &'a [u8],
}

impl<'a> Input<'a> {
    /// Creates a cursor at the start of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Whether the input is exhausted.
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Takes the next byte, or returns 0 if the input is exhausted.
    pub fn byte(&mut self) -> u8 {
        match self.rest {
            [first, rest @ ..] => {
                self.rest = rest;
                *first
            }
            [] => 0,
        }
    }

    /// Takes a length byte and then that many bytes, or fewer if the input ends first.
    pub fn short_bytes(&mut self) -> &'a [u8] {
        let len = usize::from(self.byte()).min(self.rest.len());
        let (taken, rest) = self.rest.split_at(len);
        self.rest = rest;
        taken
    }

    /// Returns the remaining bytes.
    pub fn rest(self) -> &'a [u8] {
        self.rest
    }
}
