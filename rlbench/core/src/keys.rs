//! Lists of keys. They are generated in advance, so that no measurement includes that work.

/// Bytes of a key.
pub(crate) const KEY_BYTES: usize = 20;

/// An odd multiplier, which spreads consecutive numbers over all digits and keeps them distinct.
const SPREAD: u64 = 0x9E37_79B9_7F4A_7C15;
const HEX: &[u8; 16] = b"0123456789abcdef";

/// Keys that lie next to each other in memory. A limiter can read them as bytes or as text without
/// a conversion.
#[derive(Debug)]
pub(crate) struct KeyList(String);

impl KeyList {
    /// The keys with these numbers. Each is `u:00` and 16 hexadecimal digits.
    pub(crate) fn new(numbers: impl Iterator<Item = u64>) -> Self {
        let mut text = String::new();
        for number in numbers {
            let bits = number.wrapping_mul(SPREAD);
            text.push_str("u:00");
            text.extend(
                (0..16).rev().map(|at| char::from(HEX[((bits >> (4 * at)) % 16) as usize])),
            );
        }
        Self(text)
    }

    /// The number of keys.
    pub(crate) fn len(&self) -> usize {
        self.0.len() / KEY_BYTES
    }

    /// The keys as bytes.
    pub(crate) fn bytes(&self) -> &[[u8; KEY_BYTES]] {
        self.0.as_bytes().as_chunks().0
    }

    /// The keys as text.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).map(|index| &self.0[index * KEY_BYTES..][..KEY_BYTES])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_and_texts_are_the_same_keys() {
        let keys = KeyList::new(0..2);
        assert!(keys.texts().eq(["u:000000000000000000", "u:009e3779b97f4a7c15"]));
        assert!(keys.texts().map(str::as_bytes).eq(keys.bytes()));
    }
}
