//! A decoder for the Huffman code of HPACK (RFC 7541, appendix B).

/// The code length of each byte, in bits. The last entry is for the end-of-string symbol (EOS).
///
/// The code is canonical, so the lengths define it: codes are assigned in order of length, then in
/// order of byte value.
const LENGTHS: [u8; SYMBOLS] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28,
    28, 28, 28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5,
    5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6,
    6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22,
    23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22,
    21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20,
    22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19,
    21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22,
    22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26, 30,
];
const SYMBOLS: usize = 257;
const LENGTH_MAX: usize = 30;

/// How many codes have each length.
const COUNTS: [usize; LENGTH_MAX + 1] = {
    let mut counts = [0; LENGTH_MAX + 1];
    let mut symbol = 0;
    while symbol < SYMBOLS {
        counts[LENGTHS[symbol] as usize] += 1;
        symbol += 1;
    }
    counts
};

/// The symbols in the order of their codes.
const BY_CODE: [usize; SYMBOLS] = {
    let mut by_code = [0; SYMBOLS];
    let (mut place, mut length) = (0, 0);
    while length <= LENGTH_MAX {
        let mut symbol = 0;
        while symbol < SYMBOLS {
            if LENGTHS[symbol] as usize == length {
                by_code[place] = symbol;
                place += 1;
            }
            symbol += 1;
        }
        length += 1;
    }
    by_code
};

/// Decodes `bytes`. `None` means that the encoding is invalid.
pub(super) fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::with_capacity(bytes.len().saturating_mul(8) / 5);
    let bits = bytes.iter().flat_map(|byte| (0..8).rev().map(move |place| (byte >> place) & 1));
    // `first` is the first code with as many bits as `code`, and `place` is its index in `BY_CODE`.
    let (mut code, mut length, mut first, mut place) = (0, 0, 0, 0);
    for bit in bits {
        (code, length) = ((code << 1) | usize::from(bit), length + 1);
        let count = *COUNTS.get(length)?;
        if code - first < count {
            // EOS is symbol 256, so the conversion rejects it. No string may contain EOS.
            text.push(u8::try_from(*BY_CODE.get(place + code - first)?).ok()?);
            (code, length, first, place) = (0, 0, 0, 0);
        } else {
            (first, place) = ((first + count) << 1, place + count);
        }
    }
    // The padding of the last byte must be a prefix of EOS, which is all ones.
    (length < 8 && code + 1 == 1 << length).then_some(text)
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::LazyLock;

    use proptest::prelude::*;

    use super::*;

    pub(in super::super) fn encode(text: &[u8]) -> Vec<u8> {
        static CODES: LazyLock<[(usize, usize); SYMBOLS]> =
            LazyLock::new(|| std::array::from_fn(code_of));
        let mut bits = String::new();
        for byte in text {
            let (code, length) = CODES[usize::from(*byte)];
            bits.push_str(&format!("{code:0length$b}"));
        }
        while !bits.len().is_multiple_of(8) {
            bits.push('1');
        }
        let byte = |bits: &[u8]| bits.iter().fold(0, |byte, bit| byte << 1 | (bit - b'0'));
        bits.as_bytes().chunks(8).map(byte).collect()
    }

    /// The code of `symbol` and its length. Each code is the previous code plus one, shifted left
    /// to its own length.
    fn code_of(symbol: usize) -> (usize, usize) {
        let mut order: Vec<usize> = (0..SYMBOLS).collect();
        order.sort_by_key(|symbol| (LENGTHS[*symbol], *symbol));
        let (mut code, mut length) = (0, usize::from(LENGTHS[order[0]]));
        for other in order {
            let longer = usize::from(LENGTHS[other]);
            code <<= longer - length;
            length = longer;
            if other == symbol {
                break;
            }
            code += 1;
        }
        (code, length)
    }

    #[test]
    fn codes_are_those_of_the_standard() {
        for (symbol, code, length) in [
            (b'0', 0x0, 5),
            (b' ', 0x14, 6),
            (b'%', 0x15, 6),
            (b'z', 0x7b, 7),
            (b'&', 0xf8, 8),
            (b'?', 0x3fc, 10),
            (b'#', 0xffa, 12),
            (b'~', 0x1ffd, 13),
            (b'|', 0x7fc, 11),
            (b'<', 0x7ffc, 15),
            (b'\\', 0x7_fff0, 19),
            (0x80, 0xf_ffe6, 20),
            (0xff, 0x3ff_ffee, 26),
            (0x7f, 0xfff_fffc, 28),
            (b'\n', 0x3fff_fffc, 30),
        ] {
            assert_eq!(code_of(usize::from(symbol)), (code, length), "{symbol:#x}");
        }
        assert_eq!(code_of(256), (0x3fff_ffff, 30), "the last, and all ones");
    }

    /// RFC 7541, appendix C.4 and C.6.
    #[test]
    fn the_examples_of_the_standard_are_decoded() {
        for (text, bytes) in [
            ("www.example.com", &b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff"[..]),
            ("no-cache", b"\xa8\xeb\x10\x64\x9c\xbf"),
            ("custom-value", b"\x25\xa8\x49\xe9\x5b\xb8\xe8\xb4\xbf"),
            ("private", b"\xae\xc3\x77\x1a\x4b"),
            ("", b""),
        ] {
            assert_eq!(decode(bytes).as_deref(), Some(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn invalid_encodings_are_refused() {
        let too_much_at_the_end = [encode(b"a"), vec![0xff]].concat();
        let zeros_at_the_end = b"\x18";
        let mark_for_the_end = b"\xff\xff\xff\xff";
        for bytes in [&too_much_at_the_end[..], zeros_at_the_end, mark_for_the_end] {
            assert_eq!(decode(bytes), None, "{bytes:02x?}");
        }
    }

    proptest! {
        #[test]
        fn every_string_round_trips(text: Vec<u8>) {
            prop_assert_eq!(decode(&encode(&text)), Some(text));
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>) {
            decode(&bytes);
        }
    }
}
