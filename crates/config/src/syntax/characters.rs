//! Finds what editors, web pages and typing leave in a file, and what a reader easily overlooks.
//!
//! Outside strings, such a character explains a syntax error. Inside a string it is valid and may
//! be intended, so it stays and gets a warning.

use compact::CompactSort;
use limiter::internals::DEFAULT_UNIT;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::error::{LineIndex, SourceSpan, WARNINGS_MAX, is_invisible};

/// Settings whose parsers ignore spaces.
const QUANTITIES: [&str; 7] =
    ["rate", "limit", "sync_interval", "forget_after", "forget_isolated_after", "max", "max_bytes"];
/// The placeholders of a key template that have a meaning of their own.
const PLACEHOLDERS: [&str; 3] = ["{key}", "{endpoint}", "{ip}"];
const CURLY_QUOTES: [char; 8] = ['“', '”', '„', '‘', '’', '‚', '«', '»'];
const CODE_FENCE: &str = "```";

/// Looks for the cause of the syntax error at `span` in its line. Returns the position of the cause
/// and a message.
pub(crate) fn syntax_cause(text: &str, span: &SourceSpan) -> Option<(SourceSpan, String)> {
    let start = text.get(..span.start)?.rfind('\n').map_or(0, |at| at + 1);
    let line = text[start..].lines().next()?;
    if line.trim_start().starts_with(CODE_FENCE) {
        let message = "this line is a code fence of Markdown; remove it";
        return Some((start..start + line.len(), message.into()));
    }
    let (at, found) = misplaced_character(line)?;
    let message = match is_invisible(found) {
        true => format!("this is {}; write a plain space, or remove it", name_of(found)),
        false => format!("`{found}` is a curly quote; write `\"`"),
    };
    Some((start + at..start + at + found.len_utf8(), message))
}

/// The first curly quote or invisible character outside strings and comments, or else a curly quote
/// in a string that never ends.
fn misplaced_character(line: &str) -> Option<(usize, char)> {
    let (mut open, mut curly) = (None, None);
    let mut characters = line.char_indices();
    while let Some((at, c)) = characters.next() {
        match (open, c) {
            (None, '#') => break,
            (None, '"' | '\'') => open = Some(c),
            (None, _) if is_invisible(c) || CURLY_QUOTES.contains(&c) => return Some((at, c)),
            (Some('"'), '\\') => _ = characters.next(),
            (Some(quote), _) if c == quote => (open, curly) = (None, None),
            (Some(_), _) if CURLY_QUOTES.contains(&c) => curly = Some((at, c)),
            _ => {}
        }
    }
    curly
}

/// Warns about the strings of a valid file that probably differ from the intended ones.
///
/// A warning gives the line and not the string, because keys must stay out of the log.
pub(crate) fn string_warnings(root: &DeTable<'_>, lines: &LineIndex<'_>) -> Vec<String> {
    let mut found = Vec::new();
    for (table, value) in root {
        let table = table.get_ref().as_ref();
        visit_strings(table, value, &mut |setting, text, offset| {
            let doubt = doubt_about(table, setting, text);
            found.extend(doubt.map(|doubt| (offset, format!("`{setting}` has {doubt}"))));
        });
    }
    found.compact_sort();
    let shown = found.iter().take(WARNINGS_MAX);
    let shown =
        shown.map(|(offset, warning)| format!("line {}: {warning}", lines.line_at(*offset)));
    let more = found.len().saturating_sub(WARNINGS_MAX);
    shown.chain((more > 0).then(|| format!("{more} more warnings about strings"))).collect()
}

/// Calls `visit` with the setting, text and offset of each string, including names of attributes.
/// The tables of a valid file bound the recursion.
fn visit_strings(
    setting: &str,
    value: &Spanned<DeValue<'_>>,
    visit: &mut impl FnMut(&str, &str, usize),
) {
    match value.get_ref() {
        DeValue::String(text) => visit(setting, text, value.span().start),
        DeValue::Array(items) => items.iter().for_each(|item| visit_strings(setting, item, visit)),
        DeValue::Table(table) if setting == "attributes" => {
            for (name, item) in table {
                visit(setting, name.get_ref(), name.span().start);
                visit_strings(setting, item, visit);
            }
        }
        DeValue::Table(table) => {
            table.iter().for_each(|(name, item)| visit_strings(name.get_ref(), item, visit));
        }
        _ => {}
    }
}

/// Says what is odd about the value `text` of `setting`, which is within the top-level `table`.
fn doubt_about(table: &str, setting: &str, text: &str) -> Option<String> {
    if QUANTITIES.contains(&setting) {
        return None;
    }
    if let Some(stray) = stray_character(setting, text) {
        return Some(format!(
            "{stray}, which counts as a part of it; retype it unless that is intended"
        ));
    }
    match (table, setting) {
        ("limit", "key") => {
            let lower = text.to_ascii_lowercase();
            let meant =
                PLACEHOLDERS.iter().find(|it| lower.contains(**it) && !text.contains(**it))?;
            Some(format!("a name with capitals, which is an attribute of its own; write `{meant}`"))
        }
        (_, "unit") if text != DEFAULT_UNIT => {
            let is_near = [DEFAULT_UNIT, "request"].iter().any(|it| it.eq_ignore_ascii_case(text));
            is_near
                .then(|| format!("`{text}`, which is not the default unit; write `{DEFAULT_UNIT}`"))
        }
        _ => None,
    }
}

fn stray_character(setting: &str, text: &str) -> Option<String> {
    if let Some(found) = text.chars().find(|c| is_invisible(*c)) {
        return Some(name_of(found));
    }
    let is_padded = |text: &str| text.trim() != text;
    let entry = text.split_once('=').filter(|_| setting == "descriptor");
    let stray = if is_padded(text) {
        "white space at the start or end of a string"
    } else if entry.is_some_and(|(name, value)| is_padded(name) || is_padded(value)) {
        "white space next to the `=` of an entry"
    } else if text.starts_with(CURLY_QUOTES) {
        "a curly quote at the start of a string"
    } else if text.contains(|c| matches!(c, '\u{300}'..='\u{36f}')) {
        "an accent that is stored apart from its letter"
    } else if text.contains(char::REPLACEMENT_CHARACTER) {
        "the mark of a failed conversion between encodings (U+FFFD)"
    } else {
        return None;
    };
    Some(stray.into())
}

fn name_of(invisible: char) -> String {
    let name = match invisible {
        '\u{a0}' | '\u{202f}' => "a no-break space",
        '\u{feff}' => "a byte order mark",
        _ if invisible.is_whitespace() => "a typographic space",
        _ => "an invisible character",
    };
    format!("{name} (U+{:04X})", u32::from(invisible))
}
