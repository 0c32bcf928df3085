//! Reads what a node sends or stores, without any code of the product.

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
