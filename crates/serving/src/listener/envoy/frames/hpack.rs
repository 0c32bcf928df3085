//! Just enough HPACK (RFC 7541) to rewrite the `:authority` field of a header block.
//!
//! The `h2` crate refuses a call whose `:authority` is not a host name. Envoy sends its cluster
//! name there, which may be any text. The node never reads that name, so it can substitute a valid
//! one.
//!
//! The substitute has the same length as the original. The client and `h2` both keep a dynamic
//! table and evict its oldest entries by size. Equal lengths keep the two tables in step.

use axum::http::uri::Authority;

use super::huffman;

const AUTHORITY: &[u8] = b":authority";
/// The index of `:authority` in the static table. A client could also refer to the name through the
/// dynamic table, but no known client does that for a static name. `h2` would then refuse the call,
/// and the refusal is counted.
const AUTHORITY_INDEX: usize = 1;

/// Returns `fields` with an `:authority` that `h2` accepts. `None` means that no change is needed,
/// or that the block is malformed, which `h2` detects too.
pub(super) fn repaired(fields: &[u8]) -> Option<Vec<u8>> {
    let mut reader = HpackReader { rest: fields };
    let mut changed = Vec::new();
    let mut copied = 0;
    while let Some(first) = reader.rest.first() {
        let prefix_bits = match first {
            // An indexed field.
            0x80.. => {
                reader.integer(7)?;
                continue;
            }
            // A literal field with incremental indexing.
            0x40.. => 6,
            // A dynamic table size update.
            0x20.. => {
                reader.integer(5)?;
                continue;
            }
            // A literal field without indexing, or never indexed.
            _ => 4,
        };
        let is_authority = match reader.integer(prefix_bits)? {
            0 => reader.text()?.decoded()? == AUTHORITY,
            number => number == AUTHORITY_INDEX,
        };
        let value_at = fields.len() - reader.rest.len();
        let value = reader.text()?;
        if is_authority && let Some(name) = valid_name(value.decoded()?) {
            changed.extend_from_slice(&fields[copied..value_at]);
            push_text(&mut changed, &name);
            copied = fields.len() - reader.rest.len();
        }
    }
    if copied == 0 {
        return None;
    }
    changed.extend_from_slice(&fields[copied..]);
    Some(changed)
}

/// Returns a valid substitute for `name`. `None` means that `name` is valid already, or that it is
/// empty and so has no valid substitute of the same length.
fn valid_name(mut name: Vec<u8>) -> Option<Vec<u8>> {
    if name.is_empty() || Authority::try_from(name.as_slice()).is_ok() {
        return None;
    }
    for byte in &mut name {
        if !matches!(byte, b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'.' | b'_') {
            *byte = b'-';
        }
    }
    Some(name)
}

/// A cursor over a header block. Its methods return `None` if the block is malformed or truncated.
struct HpackReader<'f> {
    rest: &'f [u8],
}

/// A string literal, still encoded.
struct HpackString<'f> {
    bytes: &'f [u8],
    is_huffman: bool,
}

impl HpackString<'_> {
    fn decoded(&self) -> Option<Vec<u8>> {
        if self.is_huffman { huffman::decode(self.bytes) } else { Some(self.bytes.to_vec()) }
    }
}

impl<'f> HpackReader<'f> {
    fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(*first)
    }

    /// Reads an integer with a prefix of `bits` bits.
    fn integer(&mut self, bits: u32) -> Option<usize> {
        let full = (1 << bits) - 1;
        let mut number = usize::from(self.byte()?) & full;
        if number < full {
            return Some(number);
        }
        // `h2` also refuses an integer with more than four continuation bytes.
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            number += usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    fn text(&mut self) -> Option<HpackString<'f>> {
        let is_huffman = *self.rest.first()? >= 0x80;
        let length = self.integer(7)?;
        let (bytes, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(HpackString { bytes, is_huffman })
    }
}

/// Appends `text` as a string literal without Huffman coding.
fn push_text(fields: &mut Vec<u8>, text: &[u8]) {
    const FULL: usize = 0x7f;
    let byte = |value: usize| u8::try_from(value).expect("the value has at most eight bits");
    let length = text.len();
    if length < FULL {
        fields.push(byte(length));
    } else {
        fields.push(byte(FULL));
        let mut rest = length - FULL;
        while rest >= 0x80 {
            fields.push(byte(rest & 0x7f | 0x80));
            rest >>= 7;
        }
        fields.push(byte(rest));
    }
    fields.extend_from_slice(text);
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::listener::envoy::frames::huffman::tests::encode;

    /// The representation of a literal field.
    #[derive(Clone, Copy, Debug)]
    pub(in super::super) enum Form {
        /// An indexed name, with incremental indexing.
        Indexed,
        /// An indexed name, without indexing.
        Unindexed,
        /// An indexed name, never indexed.
        NeverIndexed,
        /// A literal name, with incremental indexing.
        LiteralName,
    }

    const FORMS: [Form; 4] =
        [Form::Indexed, Form::Unindexed, Form::NeverIndexed, Form::LiteralName];

    /// The field `:authority`.
    pub(in super::super) fn authority(name: &[u8], form: Form, is_huffman: bool) -> Vec<u8> {
        let mut field = match form {
            Form::Indexed => vec![0x41],
            Form::Unindexed => vec![0x01],
            Form::NeverIndexed => vec![0x11],
            Form::LiteralName => [&[0x40][..], &text(AUTHORITY, is_huffman)].concat(),
        };
        field.extend(text(name, is_huffman));
        field
    }

    fn text(text: &[u8], is_huffman: bool) -> Vec<u8> {
        let mut written = Vec::new();
        push_text(&mut written, &if is_huffman { encode(text) } else { text.to_vec() });
        written[0] |= if is_huffman { 0x80 } else { 0 };
        written
    }

    /// Puts `authority` after `:method: POST`, and before `:scheme: http` and a field whose value
    /// looks like another authority.
    fn around(authority: &[u8]) -> Vec<u8> {
        let other = [&b"\x00\x01x"[..], &text(b"\x41\x03a|b", false)].concat();
        [&b"\x20\x3f\xe1\x1f\x83"[..], authority, b"\x86", &other].concat()
    }

    #[test]
    fn names_of_clusters_become_names_of_hosts() {
        for (name, valid) in [
            (
                "outbound|8081||host.ns.svc.cluster.local",
                "outbound-8081--host.ns.svc.cluster.local",
            ),
            ("extension/ns/name", "extension-ns-name"),
            ("[::1", "---1"),
            ("a:b:c", "a-b-c"),
            ("a b%zz@", "a-b-zz-"),
            ("näme", "n--me"),
        ] {
            for form in FORMS {
                for is_huffman in [false, true] {
                    let fields = around(&authority(name.as_bytes(), form, is_huffman));
                    let head = authority(b"", form, is_huffman);
                    let want = [&head[..head.len() - 1], &text(valid.as_bytes(), false)].concat();
                    assert_eq!(repaired(&fields), Some(around(&want)), "{name} {form:?}");
                }
            }
        }
    }

    #[test]
    fn a_valid_authority_is_unchanged() {
        for name in ["rlnode", "a.b:80", "[::1]:7481", "user@host", ""] {
            for (form, is_huffman) in FORMS.into_iter().zip([true, false, true, false]) {
                let fields = around(&authority(name.as_bytes(), form, is_huffman));
                assert_eq!(repaired(&fields), None, "{name}");
            }
        }
        // Neither a path nor an indexed field is rewritten.
        assert_eq!(repaired(b"\x44\x03a|b\x81\xbe"), None);
    }

    #[test]
    fn a_truncated_block_is_unchanged() {
        let fields = around(&authority(b"a|b", Form::Indexed, false));
        assert!(repaired(&fields).is_some());
        // The block ends inside its last string, or inside an integer.
        assert_eq!(repaired(&fields[..fields.len() - 1]), None);
        assert_eq!(repaired(b"\x41\x03a|b\x41\x7f\x80"), None);
        assert_eq!(repaired(b"\x41\x03a|b\xff\xff\xff\xff\xff\x0f"), None);
    }

    proptest! {
        #[test]
        fn every_substitute_is_valid_and_keeps_the_length(name: Vec<u8>) {
            let valid = valid_name(name.clone()).unwrap_or_else(|| name.clone());
            prop_assert_eq!(valid.len(), name.len());
            prop_assert!(name.is_empty() || Authority::try_from(valid.as_slice()).is_ok());
        }

        #[test]
        fn repair_is_idempotent(name in ".{0,300}", is_huffman: bool) {
            let fields = around(&authority(name.as_bytes(), Form::Indexed, is_huffman));
            let repaired_fields = repaired(&fields).unwrap_or(fields);
            prop_assert_eq!(repaired(&repaired_fields), None);
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>) {
            repaired(&bytes);
        }
    }
}
