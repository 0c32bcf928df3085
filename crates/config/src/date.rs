//! Reads dates and times in `strptime` layouts. The caller lists the layouts that it accepts.

use std::borrow::Cow;

use jiff::civil::{Date, Time};
use jiff::fmt::strtime::{self, BrokenDownTime};
use jiff::tz::Offset;

/// Replaces each Unicode space by a plain one. Some locales write a narrow one before `AM`.
pub fn with_plain_spaces(text: &str) -> Cow<'_, str> {
    if text.is_ascii() { text.into() } else { text.replace(char::is_whitespace, " ").into() }
}

/// Each date that `text` begins with under one of `layouts`, with the text of its time.
///
/// A layout must begin with two specifiers and a literal between them, as in `%d.%m.%Y`. A year at
/// its end may have fewer than four digits.
pub fn dates<'t>(text: &'t str, layouts: &[&str]) -> impl Iterator<Item = (Date, &'t str)> {
    // A failed attempt builds an error, which takes longer than reading the whole row.
    let mut words = text.as_bytes().split(|byte| !byte.is_ascii_alphanumeric());
    let first = words.next().expect("a split is never empty");
    let second = words.next().unwrap_or_default();
    let literal = text.as_bytes().get(first.len());
    let layouts = layouts.iter().filter(move |layout| {
        let layout = layout.as_bytes();
        literal == Some(&layout[2]) && may_fit(layout[1], first) && may_fit(layout[4], second)
    });
    layouts.filter_map(move |layout| {
        let (parts, len) = BrokenDownTime::parse_prefix(layout, text).ok()?;
        let rest = &text[len..];
        let time = rest.trim_start_matches([' ', 'T', 't', ',', ':']);
        let is_whole = rest.is_empty() || time.len() < rest.len();
        Some((parts.to_date().ok().filter(|_| is_whole)?, time))
    })
}

fn may_fit(specifier: u8, word: &[u8]) -> bool {
    match specifier {
        b'Y' => word.len() == 4,
        b'd' => word.len() <= 2,
        b'm' => matches!(word, [_] | [b'0', _] | [b'1', b'0'..=b'2']),
        b'b' | b'B' => word.first().is_some_and(u8::is_ascii_alphabetic),
        _ => true,
    }
}

/// Reads a time of day in the first of `layouts` that fits, and its offset from UTC if it has one.
pub fn time_of_day(text: &str, layouts: &[&str]) -> Option<(Time, Option<Offset>)> {
    layouts.iter().find_map(|layout| {
        let (parts, len) = BrokenDownTime::parse_prefix(layout, text).ok()?;
        let offset = match text[len..].trim() {
            "" => None,
            zone => Some(offset(zone)?),
        };
        Some((parts.to_time().ok()?, offset))
    })
}

/// Reads `Z`, `UTC`, `GMT`, `+01:00`, `+0100` or `+01`. Go writes a name after the number.
fn offset(text: &str) -> Option<Offset> {
    if ["Z", "UTC", "GMT"].iter().any(|it| it.eq_ignore_ascii_case(text)) {
        return Some(Offset::UTC);
    }
    let number = text.split(' ').next()?;
    strtime::parse(if number.len() == "+0100".len() { "%z" } else { "%:::z" }, number)
        .ok()?
        .offset()
}
