//! Replaces long request values by a keyed digest.

use std::borrow::Cow;
use std::hash::Hasher;

use siphasher::sip128::{Hasher128, SipHasher13};

use crate::model::OPERATION_KEY_BYTES_MAX;

/// The label that derives the digest key from the secret.
const PURPOSE: &[u8] = b"rlnode long value";
/// The prefix that an abbreviated key keeps. It is long enough to recognise a token.
const SHOWN_BYTES: usize = 64;

pub(crate) type Digest = [u8; 16];
/// The key of the masks and other digests. It derives from the secret, and does not reveal that.
pub type DigestKey = [u8; 16];

/// Hashes long values with a key derived from the cluster's secret. All members get the same
/// digest, and a caller cannot construct a collision.
#[derive(Debug)]
pub(crate) struct Digester {
    keyed: SipHasher13,
}

impl Digester {
    pub(crate) fn new(secret: &[u8; 16]) -> Self {
        Self::with_key(&SipHasher13::new_with_key(secret).hash(PURPOSE).as_bytes())
    }

    pub(crate) fn with_key(key: &DigestKey) -> Self {
        Self { keyed: SipHasher13::new_with_key(key) }
    }

    pub(crate) fn key(&self) -> DigestKey {
        self.keyed.key()
    }

    /// The 128-bit SipHash-1-3 of `value`. All versions must compute the same value.
    pub(crate) fn digest(&self, value: &[u8]) -> Digest {
        self.keyed.hash(value).as_bytes()
    }

    /// The digest of `parts`, as if they were one value.
    pub(super) fn digest_parts(&self, parts: [&[u8]; 3]) -> Digest {
        let mut hasher = self.keyed;
        parts.into_iter().for_each(|part| hasher.write(part));
        hasher.finish128().as_bytes()
    }

    /// The form of `key` that operators and peers see. A key longer than
    /// [`OPERATION_KEY_BYTES_MAX`] becomes a prefix and a digest.
    pub(crate) fn name<'k>(&self, key: &'k [u8]) -> Cow<'k, [u8]> {
        self.abbreviate(key, OPERATION_KEY_BYTES_MAX)
    }

    /// Like [`Self::name`], for a key longer than `bytes_max`, which is at least 100.
    pub(crate) fn abbreviate<'k>(&self, key: &'k [u8], bytes_max: usize) -> Cow<'k, [u8]> {
        if key.len() <= bytes_max {
            return Cow::Borrowed(key);
        }
        let digest = u128::from_be_bytes(self.digest(key));
        // Truncate at a character boundary, so that valid UTF-8 stays valid.
        let starts = |at: &usize| key[*at] & 0xc0 != 0x80;
        let end = (SHOWN_BYTES - 3..=SHOWN_BYTES).rev().find(starts).unwrap_or(SHOWN_BYTES);
        let shown = &key[..end];
        Cow::Owned([shown, format!("...{digest:032x}").as_bytes()].concat())
    }
}

/// Whether `key` has the form that [`Digester::name`] gives a long key.
pub(crate) fn is_abbreviation(key: &[u8]) -> bool {
    let Some((rest, digits)) = key.split_last_chunk::<32>() else { return false };
    let is_shown = |shown: &[u8]| (SHOWN_BYTES - 3..=SHOWN_BYTES).contains(&shown.len());
    rest.strip_suffix(b"...").is_some_and(is_shown) && digits.iter().all(u8::is_ascii_hexdigit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_of_a_value_is_frozen() {
        let digest = Digester::new(&[7; 16]).digest(&[b'k'; 1_100]);
        assert_eq!(
            format!("{:032x}", u128::from_be_bytes(digest)),
            "f678eef6dfc7ce96c3a5dfdc9b759536"
        );
        assert_ne!(Digester::new(&[8; 16]).digest(&[b'k'; 1_100]), digest);
    }

    #[test]
    fn only_the_name_of_a_long_key_is_an_abbreviation() {
        let digester = Digester::new(&[7; 16]);
        for key in ["k".repeat(2_000), format!("x{}", "\u{1f600}".repeat(600))] {
            assert!(is_abbreviation(&digester.name(key.as_bytes())));
        }
        let digits = "0".repeat(32);
        for key in [String::new(), "0".repeat(SHOWN_BYTES + 35), format!("a...{digits}")] {
            assert!(!is_abbreviation(key.as_bytes()), "{key}");
        }
    }

    #[test]
    fn a_long_key_is_named_by_its_beginning_and_its_digest() {
        let digester = Digester::new(&[7; 16]);
        let longest = [b'k'; OPERATION_KEY_BYTES_MAX];
        assert_eq!(digester.name(&longest), &longest[..]);
        let (one, other) = ("\u{e9}".repeat(600), format!("{}x", "\u{e9}".repeat(600)));
        let name = |key: &str| String::from_utf8(digester.name(key.as_bytes()).into_owned());
        let named = name(&one).expect("text stays text");
        assert!(named.starts_with(&"\u{e9}".repeat(SHOWN_BYTES / 2)), "{named}");
        assert_eq!(named.len(), SHOWN_BYTES + 3 + 32);
        assert_ne!(Ok(named), name(&other));
        let odd = format!("x{one}");
        assert_eq!(name(&odd).map(|name| name.len()), Ok(SHOWN_BYTES - 1 + 3 + 32));
        assert_eq!(digester.name(&[0x80; 2_000]).len(), SHOWN_BYTES + 3 + 32);
    }
}
