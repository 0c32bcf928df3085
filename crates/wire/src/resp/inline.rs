//! Parses inline commands: lines of words, with the quotes and escapes of redis-server.

use std::borrow::Cow;

use arrayvec::ArrayVec;

use super::{ARGUMENT_BYTES_MAX, ARGUMENTS_MAX, Parsed, RespError};

/// Parses the first line of `bytes`.
pub(super) fn parse(bytes: &[u8]) -> Result<Parsed<'_>, RespError> {
    let end = bytes.iter().position(|byte| *byte == b'\n');
    let mut rest = skip_space(&bytes[..end.unwrap_or(bytes.len())]);
    // Check before the line is complete, because a binary protocol may never send a newline.
    let mut name = rest.iter().take_while(|byte| !SEPARATORS.contains(byte));
    if let Some(byte) = name.find(|byte| byte.is_ascii_control()) {
        return Err(RespError::Control(*byte));
    }
    let Some(end) = end else { return Ok(Parsed::Incomplete) };
    let mut words = ArrayVec::<_, ARGUMENTS_MAX>::new();
    while !rest.is_empty() {
        let (word, after) = split_word(rest).or_else(|error| split_literal(rest).ok_or(error))?;
        if word.len() > ARGUMENT_BYTES_MAX {
            return Err(RespError::Length);
        }
        words.try_push(word).map_err(|_| RespError::Count)?;
        rest = skip_space(after);
    }
    let borrowed = words.iter().map(|word| match word {
        Cow::Borrowed(word) => Some(*word),
        Cow::Owned(_) => None,
    });
    Ok(match borrowed.collect() {
        Some(arguments) => Parsed::Command(arguments, end + 1),
        None => Parsed::Quoted(words.into_iter().map(Cow::into_owned).collect(), end + 1),
    })
}

/// Splits off the first word. A quote may open anywhere in a word, but must close at its end.
fn split_word(line: &[u8]) -> Result<(Cow<'_, [u8]>, &[u8]), RespError> {
    let end = line.iter().position(|byte| SEPARATORS.contains(byte) || b"\"'".contains(byte));
    let (plain, mut rest) = line.split_at(end.unwrap_or(line.len()));
    let Some(&quote @ (b'"' | b'\'')) = rest.first() else { return Ok((plain.into(), rest)) };
    let mut word = plain.to_vec();
    rest = &rest[1..];
    loop {
        let (byte, length) = match *rest {
            [] => return Err(RespError::Quotes),
            [byte, next, ..] if byte == quote && !is_space(next) => return Err(RespError::Quotes),
            [byte, ..] if byte == quote => return Ok((word.into(), &rest[1..])),
            [b'\\', b'\'', ..] => (b'\'', 2),
            [b'\\', letter, ref after @ ..] if quote == b'"' => unescape(letter, after),
            [byte, ..] => (byte, 1),
        };
        word.push(byte);
        rest = &rest[length..];
    }
}

/// Splits off a word with a stray quote inside, such as `o'hara`. Redis refuses it, but clients of
/// the first release may send it.
fn split_literal(line: &[u8]) -> Option<(Cow<'_, [u8]>, &[u8])> {
    let (word, rest) = line.split_at(line.iter().take_while(|it| !SEPARATORS.contains(it)).count());
    (!matches!(word, [b'"' | b'\'', ..])).then(|| (word.into(), rest))
}

/// Resolves a backslash and `letter` in double quotes. Returns the byte and the size of its escape.
fn unescape(letter: u8, after: &[u8]) -> (u8, usize) {
    let digit = |at: usize| u8::try_from(char::from(*after.get(at)?).to_digit(16)?).ok();
    match letter {
        b'x' => digit(0).zip(digit(1)).map_or((b'x', 2), |(high, low)| (high << 4 | low, 4)),
        b'a' => (0x07, 2),
        b'b' => (0x08, 2),
        b'n' => (b'\n', 2),
        b'r' => (b'\r', 2),
        b't' => (b'\t', 2),
        other => (other, 2),
    }
}

fn skip_space(bytes: &[u8]) -> &[u8] {
    &bytes[bytes.iter().take_while(|byte| is_space(**byte)).count()..]
}

/// C's `isspace`, which unlike Rust's includes the vertical tab.
fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

/// The bytes that end a word without quotes. Redis skips other white space only between words.
const SEPARATORS: &[u8] = b" \t\r";

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Result<Vec<Vec<u8>>, RespError> {
        match parse(format!("{line}\r\nnext").as_bytes())? {
            Parsed::Quoted(words, length) if length == line.len() + 2 => Ok(words),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn quotes_group_words_as_in_redis() {
        for (line, wanted) in [
            (r#"a "b c" 'd e'"#, &["a", "b c", "d e"][..]),
            (r#""" ''"#, &["", ""]),
            (r#"a"b c" d\n"#, &["ab c", r"d\n"]),
            (r#""it's" '"'"#, &["it's", "\""]),
            (r#""\n\r\t\a\b\\\"\q""#, &["\n\r\t\x07\x08\\\"q"]),
            (r#""\xc3\xA9\x00" "\x4" "\X41""#, &["é\0", "x4", "X41"]),
            (r"'\'\n\x41\\ '", &[r"'\n\x41\\ "]),
            ("a 'b'\x0bc\x0cd", &["a", "b", "c\x0cd"]),
        ] {
            let wanted = wanted.iter().map(|word| word.as_bytes().to_vec()).collect();
            assert_eq!(words(line), Ok(wanted), "{line}");
        }
    }

    #[test]
    fn a_stray_quote_inside_a_word_stays() {
        let wanted = ["a", "o'hara", r#"{"id":7}"#].map(|word| word.as_bytes().to_vec());
        assert_eq!(words(r#"'a' o'hara {"id":7}"#), Ok(wanted.to_vec()));
    }

    #[test]
    fn unbalanced_quotes_are_an_error() {
        for line in ["\"a", "'a'b", "'a''b'", r#""a\""#, r"'a\\'", "\"a\\", "'a\nb'"] {
            assert_eq!(words(line), Err(RespError::Quotes), "{line}");
        }
        assert_eq!(parse(b"ECHO 'a"), Ok(Parsed::Incomplete));
    }

    #[test]
    fn quoted_arguments_are_bounded() {
        assert!(words(&"'' ".repeat(ARGUMENTS_MAX)).is_ok());
        assert_eq!(words(&"'' ".repeat(ARGUMENTS_MAX + 1)), Err(RespError::Count));
    }
}
