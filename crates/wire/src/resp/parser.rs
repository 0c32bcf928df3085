//! Parses Redis commands.

use arrayvec::ArrayVec;

/// The maximum number of arguments, including the command's name.
pub const ARGUMENTS_MAX: usize = 64;
/// The maximum size of a command. The parser fails if this many bytes contain no complete command.
pub const COMMAND_BYTES_MAX: usize = 64 * 1024;
/// The maximum size of an argument. A key may fill its whole command.
pub const ARGUMENT_BYTES_MAX: usize = COMMAND_BYTES_MAX;

/// Bounds a line with a count or length. A type byte, twenty digits and CRLF fit.
const NUMBER_LINE_BYTES_MAX: usize = 32;

/// A command's name and arguments.
pub type Arguments<'a> = ArrayVec<&'a [u8], ARGUMENTS_MAX>;

/// The result of parsing the start of the input.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "the value stays on the stack for one call, and boxing is slower"
)]
pub enum Parsed<'a> {
    /// The command needs more bytes.
    Incomplete,
    /// A command and its size in bytes. A command without arguments gets no reply.
    Command(Arguments<'a>, usize),
    /// An inline command with quotes, and its size in bytes. It owns its arguments, at most
    /// [`ARGUMENTS_MAX`], because their escapes are resolved.
    Quoted(Vec<Vec<u8>>, usize),
}

/// A protocol error. The connection must close, because the start of the next command is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RespError {
    /// The argument count is invalid or exceeds [`ARGUMENTS_MAX`].
    #[error("invalid multibulk length (at most {ARGUMENTS_MAX})")]
    Count,
    /// An argument does not begin with `$`.
    #[error("expected '$', got '{}'", .0.escape_ascii())]
    Kind(u8),
    /// An argument's length is invalid or exceeds [`ARGUMENT_BYTES_MAX`].
    #[error("invalid bulk length (at most {ARGUMENT_BYTES_MAX})")]
    Length,
    /// An argument is not followed by CRLF at its declared length.
    #[error("an argument does not end where it should")]
    End,
    /// The command is longer than [`COMMAND_BYTES_MAX`].
    #[error("the command is longer than {COMMAND_BYTES_MAX} bytes")]
    TooLong,
    /// The name of an inline command contains this control character, which suggests a binary
    /// protocol.
    #[error("no command begins with byte 0x{0:02x}; connect without TLS")]
    Control(u8),
    /// A quote of an inline command is not closed, or its argument continues after it closes.
    #[error("unbalanced quotes in request")]
    Quotes,
}

/// Parses the first command in `bytes`: an array of bulk strings, or an inline command.
///
/// # Errors
/// See [`RespError`].
pub fn parse(bytes: &[u8]) -> Result<Parsed<'_>, RespError> {
    // Such input cannot be too long, and looking at the result would copy its kilobyte.
    if bytes.len() < COMMAND_BYTES_MAX {
        return command(bytes);
    }
    match command(bytes)? {
        parsed @ (Parsed::Command(_, ..=COMMAND_BYTES_MAX)
        | Parsed::Quoted(_, ..=COMMAND_BYTES_MAX)) => Ok(parsed),
        _ => Err(RespError::TooLong),
    }
}

fn command(bytes: &[u8]) -> Result<Parsed<'_>, RespError> {
    match bytes.first() {
        None => Ok(Parsed::Incomplete),
        Some(b'*') => array(bytes),
        Some(_) => super::inline::parse(bytes),
    }
}

fn array(bytes: &[u8]) -> Result<Parsed<'_>, RespError> {
    let (mut arguments, mut at) = (Arguments::new(), 1);
    let Some(count) = number(bytes, &mut at, RespError::Count)? else {
        return Ok(Parsed::Incomplete);
    };
    // A null array has a negative count. Treat it as an empty command.
    let count = usize::try_from(count.max(0)).map_err(|_| RespError::Count)?;
    if count > ARGUMENTS_MAX {
        return Err(RespError::Count);
    }
    for _ in 0..count {
        match bytes.get(at) {
            None => return Ok(Parsed::Incomplete),
            Some(b'$') => at += 1,
            Some(other) => return Err(RespError::Kind(*other)),
        }
        let Some(length) = number(bytes, &mut at, RespError::Length)? else {
            return Ok(Parsed::Incomplete);
        };
        let length = usize::try_from(length).map_err(|_| RespError::Length)?;
        if length > ARGUMENT_BYTES_MAX {
            return Err(RespError::Length);
        }
        let end = at + length;
        match bytes.get(end..end + 2) {
            None => return Ok(Parsed::Incomplete),
            Some(b"\r\n") => arguments.push(&bytes[at..end]),
            Some(_) => return Err(RespError::End),
        }
        at = end + 2;
    }
    Ok(Parsed::Command(arguments, at))
}

/// Parses the integer from `at` to the end of the line, and advances `at` past the line. Returns
/// `None` if the line is incomplete.
fn number(bytes: &[u8], at: &mut usize, error: RespError) -> Result<Option<i64>, RespError> {
    let rest = &bytes[*at..];
    let Some(end) = rest.iter().take(NUMBER_LINE_BYTES_MAX).position(|byte| *byte == b'\n') else {
        return if rest.len() >= NUMBER_LINE_BYTES_MAX { Err(error) } else { Ok(None) };
    };
    let number = rest[..end].strip_suffix(b"\r").and_then(decimal).ok_or(error)?;
    *at += end + 1;
    Ok(Some(number))
}

/// Parses digits with an optional `-` in front.
fn decimal(text: &[u8]) -> Option<i64> {
    let (sign, digits) = text.strip_prefix(b"-").map_or((1, text), |digits| (-1, digits));
    if digits.is_empty() {
        return None;
    }
    digits.iter().try_fold(0_i64, |number, digit| {
        number.checked_mul(10)?.checked_add(sign * i64::from(char::from(*digit).to_digit(10)?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command<'a>(arguments: &[&'a [u8]], length: usize) -> Parsed<'a> {
        Parsed::Command(arguments.iter().copied().collect(), length)
    }

    #[test]
    fn numbers_parse_as_in_the_standard_library() {
        for digits in ["", "0", "007", "-1", "1 ", "9223372036854775807", "9223372036854775808"] {
            for text in [digits.to_owned(), format!("-{digits}"), format!("-{digits}0")] {
                assert_eq!(decimal(text.as_bytes()), text.parse().ok(), "{text}");
            }
        }
    }

    #[test]
    fn arguments_may_contain_any_bytes() {
        let bytes = b"*3\r\n$4\r\nPING\r\n$0\r\n\r\n$3\r\n\r\n\0\r\n*1";
        assert_eq!(parse(bytes), Ok(command(&[b"PING", b"", b"\r\n\0"], 29)));
        for length in 0..29 {
            assert_eq!(parse(&bytes[..length]), Ok(Parsed::Incomplete), "{length}");
        }
    }

    #[test]
    fn a_line_of_words_is_a_command() {
        assert_eq!(parse(b"PING  a\tb\r\nX"), Ok(command(&[b"PING", b"a", b"b"], 11)));
        assert_eq!(parse(b"PING\n"), Ok(command(&[b"PING"], 5)));
        assert_eq!(parse(b"\r\n"), Ok(command(&[], 2)));
        assert_eq!(parse(b"PING"), Ok(Parsed::Incomplete));
    }

    #[test]
    fn binary_input_is_rejected_at_once() {
        for (bytes, byte) in [
            (&b"\x16\x03\x01\x02\0\x01"[..], 0x16),
            (b"\0\0\0\x08\x04\xd2\x16/", 0),
            (b"AMQP\0\0\x09\x01", 0),
            (b"\t \x1b[A\n", 0x1b),
        ] {
            assert_eq!(parse(bytes), Err(RespError::Control(byte)), "{}", bytes.escape_ascii());
        }
        let key = "ECHO \u{1}\u{fc}\n".as_bytes();
        assert_eq!(parse(key), Ok(command(&[b"ECHO", b"\x01\xc3\xbc"], 9)));
    }

    #[test]
    fn an_empty_array_is_an_empty_command() {
        assert_eq!(parse(b"*0\r\n"), Ok(command(&[], 4)));
        assert_eq!(parse(b"*-1\r\n"), Ok(command(&[], 5)));
    }

    #[test]
    fn invalid_lengths_are_rejected_before_use() {
        for (bytes, error) in [
            (&b"*65\r\n"[..], RespError::Count),
            (b"*9223372036854775808\r\n", RespError::Count),
            (b"*x\r\n", RespError::Count),
            (b"*\r\n", RespError::Count),
            (b"*+1\r\n", RespError::Count),
            (b"*1\n$4\r\nPING\r\n", RespError::Count),
            (b"*1\r\n:4\r\n", RespError::Kind(b':')),
            (b"*1\r\n$-1\r\n", RespError::Length),
            (b"*1\r\n$65537\r\n", RespError::Length),
            (b"*1\r\n$1x\r\n", RespError::Length),
            (b"*1\r\n$1\r\nab\r\n", RespError::End),
            (b"*00000000000000000000000000000000000", RespError::Count),
        ] {
            assert_eq!(parse(bytes), Err(error), "{}", bytes.escape_ascii());
        }
        assert_eq!(parse(&[b'x'; COMMAND_BYTES_MAX]), Err(RespError::TooLong));
        assert_eq!(parse(&[b'x'; COMMAND_BYTES_MAX - 1]), Ok(Parsed::Incomplete));
        let long = [&b"*1\r\n$60000\r\n"[..], &[b'x'; 60_000], b"\r\n"].concat();
        assert_eq!(parse(&long), Ok(command(&[&[b'x'; 60_000]], long.len())));
        assert_eq!(parse(b"*64\r\n$65536\r\n"), Ok(Parsed::Incomplete));
        let words = b"x ".repeat(65);
        assert_eq!(parse(&[&words[..], b"\r\n"].concat()), Err(RespError::Count));
    }
}
