//! Encodes Redis replies.

/// Which version of the protocol a client understands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RespVersion {
    /// RESP2, which every connection starts with.
    #[default]
    V2,
    /// RESP3.
    V3,
}

/// Appends replies to a buffer.
#[derive(Debug)]
pub struct RespWriter<'o> {
    out: &'o mut Vec<u8>,
    version: RespVersion,
}

impl<'o> RespWriter<'o> {
    /// Creates a writer that appends replies in `version` to `out`.
    pub fn new(out: &'o mut Vec<u8>, version: RespVersion) -> Self {
        Self { out, version }
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        self.out.push(kind);
        // The text may quote client input, where a line break would inject a reply.
        self.out.extend(text.iter().map(|byte| if b"\r\n".contains(byte) { b' ' } else { *byte }));
        self.out.extend_from_slice(b"\r\n");
    }

    /// One decision has over twenty numbers. Most are the lengths of its field names, for which
    /// the whole line is a constant.
    #[inline]
    fn number_line(&mut self, kind: u8, number: u64) {
        match u8::try_from(number) {
            Ok(small @ 0..10) => self.out.extend_from_slice(&[kind, b'0' + small, b'\r', b'\n']),
            Ok(small @ 10..100) => {
                let line = [kind, b'0' + small / 10, b'0' + small % 10, b'\r', b'\n'];
                self.out.extend_from_slice(&line);
            }
            _ => self.any_number_line(kind, number),
        }
    }

    fn any_number_line(&mut self, kind: u8, number: impl itoa::Integer) {
        self.out.push(kind);
        self.out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
        self.out.extend_from_slice(b"\r\n");
    }

    /// Writes a simple string, such as `OK`.
    pub fn word(&mut self, word: &str) {
        self.line(b'+', word.as_bytes());
    }

    /// Writes an error. `text` is a code in capitals, a space and a message.
    pub fn error(&mut self, text: &str) {
        self.line(b'-', text.as_bytes());
    }

    /// Writes an integer.
    pub fn integer(&mut self, number: i64) {
        match u64::try_from(number) {
            Ok(number) => self.number_line(b':', number),
            Err(_) => self.any_number_line(b':', number),
        }
    }

    /// Writes an integer, saturating at `i64::MAX`.
    pub fn unsigned(&mut self, number: u64) {
        self.integer(i64::try_from(number).unwrap_or(i64::MAX));
    }

    /// Writes a bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.number_line(b'$', bytes.len() as u64);
        self.out.extend_from_slice(bytes);
        self.out.extend_from_slice(b"\r\n");
    }

    /// Writes a null.
    pub fn null(&mut self) {
        match self.version {
            RespVersion::V2 => self.out.extend_from_slice(b"$-1\r\n"),
            RespVersion::V3 => self.out.extend_from_slice(b"_\r\n"),
        }
    }

    /// Writes a boolean, which is 1 or 0 in RESP2.
    pub fn boolean(&mut self, value: bool) {
        match self.version {
            RespVersion::V2 => self.integer(i64::from(value)),
            RespVersion::V3 => self.line(b'#', if value { b"t" } else { b"f" }),
        }
    }

    /// Starts an array of `count` elements.
    pub fn array(&mut self, count: usize) {
        self.number_line(b'*', count as u64);
    }

    /// Starts a map of `count` pairs, which is a flat array of keys and values in RESP2.
    pub fn map(&mut self, count: usize) {
        let (kind, count) = match self.version {
            RespVersion::V2 => (b'*', count.saturating_mul(2)),
            RespVersion::V3 => (b'%', count),
        };
        self.number_line(kind, count as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(version: RespVersion) -> String {
        let mut out = Vec::new();
        let mut writer = RespWriter::new(&mut out, version);
        writer.word("OK");
        writer.error("ERR a\r\nb");
        writer.integer(-1);
        writer.unsigned(u64::MAX);
        writer.bulk(b"a\r\n");
        writer.null();
        writer.boolean(true);
        writer.array(2);
        writer.map(2);
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn integers_of_every_length_are_decimal() {
        for number in (-300..1_100).chain([i64::MIN, i64::MAX]) {
            let mut out = Vec::new();
            RespWriter::new(&mut out, RespVersion::V2).integer(number);
            assert_eq!(out, format!(":{number}\r\n").as_bytes());
        }
    }

    #[test]
    fn each_version_has_its_forms() {
        let both = "+OK\r\n-ERR a  b\r\n:-1\r\n:9223372036854775807\r\n$3\r\na\r\n\r\n";
        assert_eq!(written(RespVersion::V2), format!("{both}$-1\r\n:1\r\n*2\r\n*4\r\n"));
        assert_eq!(written(RespVersion::V3), format!("{both}_\r\n#t\r\n*2\r\n%2\r\n"));
    }

    #[test]
    fn integers_are_written_in_decimal() {
        for number in [i64::MIN, -10, -1, 0, 9, 10, 1_234, i64::MAX] {
            let mut out = Vec::new();
            RespWriter::new(&mut out, RespVersion::V2).integer(number);
            assert_eq!(out, format!(":{number}\r\n").as_bytes());
        }
    }
}
