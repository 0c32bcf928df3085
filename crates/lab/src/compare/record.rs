//! The numbers and texts in the records of a sort. Only the process that wrote a record reads it, so
//! a malformed one is a bug.

pub(super) struct RecordWriter<'a>(pub(super) &'a mut Vec<u8>);

pub(super) struct RecordReader<'a>(pub(super) &'a [u8]);

impl RecordWriter<'_> {
    /// Writes LEB128, because most numbers are small and the temporary file is large.
    pub(super) fn number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.0.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        self.0.push(number.to_le_bytes()[0]);
    }

    pub(super) fn size(&mut self, size: usize) {
        self.number(size as u64);
    }

    pub(super) fn text(&mut self, text: &[u8]) {
        self.size(text.len());
        self.0.extend_from_slice(text);
    }
}

impl<'a> RecordReader<'a> {
    pub(super) fn number(&mut self) -> u64 {
        let mut number = 0;
        let mut shift = 0;
        loop {
            let byte = self.0.split_off_first().expect("a number has a last byte");
            number |= u64::from(byte & 0x7f) << shift;
            if *byte < 0x80 {
                return number;
            }
            shift += 7;
        }
    }

    pub(super) fn size(&mut self) -> usize {
        self.number().try_into().expect("it was written as a size")
    }

    pub(super) fn text(&mut self) -> &'a [u8] {
        let len = self.size();
        self.0.split_off(..len).expect("a text has its stated length")
    }
}
