//! Splits the rows of CSV with any common separator, and writes cells that a spreadsheet takes as
//! text.
//!
//! Unlike RFC 4180, it ignores spaces around a cell. Spaces inside quotes count. `csv_core`
//! finds the cells. It accepts any quotes, so this module refuses those that could hide a row.

use std::borrow::Cow;
use std::cell::RefCell;

use csv_core::{Reader, ReaderBuilder};

/// The comma comes last, because tables with other separators may have decimal commas.
pub const SEPARATORS: [char; 4] = ['\t', ';', '|', ','];
/// The error for a row that ends inside quotes.
pub const UNCLOSED: &str = "a quoted field has no closing quote";
/// The error for a row with more than [`CELLS_MAX`] cells.
pub(crate) const TOO_WIDE: &str = "the row has more than 16,384 cells";
/// The width of a sheet in Excel. It bounds the memory of a row.
const CELLS_MAX: usize = 16_384;

thread_local! {
    /// One for each separator. Building a reader takes as long as reading a hundred rows.
    static READERS: RefCell<[Reader; 4]> =
        RefCell::new(SEPARATORS.map(|it| ReaderBuilder::new().delimiter(it as u8).build()));
}

/// Splits one `row`. A quoted cell may contain separators, line breaks and doubled quotes.
///
/// # Errors
/// The quotes are unbalanced, or the row is too wide.
pub fn cells(row: &str, separator: char) -> Result<Vec<Cow<'_, str>>, &'static str> {
    let mut cells = Vec::new();
    first_row(row, separator, &mut cells).map(|_| cells)
}

/// Replaces `cells` by those of the first row of `text`, and returns the text after its line end.
///
/// # Errors
/// As [`cells`]. The cells before the faulty one stay in `cells`.
pub(crate) fn first_row<'t>(
    mut text: &'t str,
    separator: char,
    cells: &mut Vec<Cow<'t, str>>,
) -> Result<&'t str, &'static str> {
    let index = SEPARATORS.iter().position(|it| *it == separator).expect("a known separator");
    let ends_cell = |c: char| c == separator || c == '\r' || c == '\n';
    // Exports of fixed-width records pad with zeros, and pasted text brings characters without
    // width.
    let is_padding = |c: char| {
        !c.is_ascii_graphic()
            && (c.is_whitespace() || matches!(c, '\0' | '\u{200b}' | '\u{feff}'))
            && !ends_cell(c)
    };
    cells.clear();
    READERS.with_borrow_mut(|readers| {
        let reader = &mut readers[index];
        reader.reset();
        while cells.len() < CELLS_MAX {
            text = text.trim_start_matches(is_padding);
            // The reader would skip an empty line, but the caller counts it.
            let len = if text.starts_with(ends_cell) { 0 } else { cell_len(reader, text)? };
            let (cell, after) = text.split_at(len);
            cells.push(unquoted(cell.trim_end_matches(is_padding))?);
            let Some(more) = after.strip_prefix(separator) else {
                let after = after.strip_prefix('\r').unwrap_or(after);
                return Ok(after.strip_prefix('\n').unwrap_or(after));
            };
            text = more;
        }
        Err(TOO_WIDE)
    })
}

/// The bytes of the first cell of `text`, with its quotes.
fn cell_len(reader: &mut Reader, text: &str) -> Result<usize, &'static str> {
    // The cells borrow from `text`, so the reader's copy is not needed.
    let mut copy = [0; 64];
    let mut len = 0;
    while len < text.len() {
        // With room for one end, this reads one cell, and is faster than `read_field`.
        let (_, read, _, ends) = reader.read_record(&text.as_bytes()[len..], &mut copy, &mut [0]);
        len += read;
        if ends == 1 {
            return Ok(len - 1);
        }
    }
    // Only inside quotes does the reader copy a line end.
    let (_, _, copied, _) = reader.read_record(b"\n", &mut copy, &mut [0]);
    if copied == 0 { Ok(len) } else { Err(UNCLOSED) }
}

fn unquoted(cell: &str) -> Result<Cow<'_, str>, &'static str> {
    let Some(quoted) = cell.strip_prefix('"') else { return Ok(cell.into()) };
    match quoted.strip_suffix('"') {
        Some(text) if !text.contains('"') => Ok(text.into()),
        Some(text) if !text.replace("\"\"", "").contains('"') => {
            Ok(text.replace("\"\"", "\"").into())
        }
        _ => Err("there is text after a closing quote"),
    }
}

/// Writes `text` as one cell that stays text in a spreadsheet and in a terminal.
///
/// Control characters are escaped. An apostrophe precedes whatever a spreadsheet would compute or
/// convert: a formula, and a number or date.
pub fn text_cell(text: &str) -> String {
    let text = crate::display::escaped(text);
    let is_formula =
        |part: &str| part.trim_start_matches([' ', '"']).starts_with(['=', '+', '-', '@']);
    let is_number =
        !text.is_empty() && text.chars().all(|c| c.is_ascii_digit() || "eE+-.,:/ ".contains(c));
    let needs_quotes = text.bytes().any(|byte| matches!(byte, b',' | b';' | b'|' | b'"' | b' '));
    if !needs_quotes && !is_number && !is_formula(&text) {
        return text;
    }
    let mut cell = String::from(if is_number && !is_formula(&text) { "'" } else { "" });
    // A spreadsheet that expects semicolons begins a new cell after one, whatever the quotes say.
    for part in text.split_inclusive(';') {
        cell.extend([if is_formula(part) { "'" } else { "" }, part]);
    }
    match needs_quotes {
        true => format!("\"{}\"", cell.replace('"', "\"\"")),
        false => cell,
    }
}

/// Removes the apostrophes that [`text_cell`] has added to `cell`. `None` means that it has added none.
pub(crate) fn unmarked(cell: &str) -> Option<String> {
    let parts = cell.split_inclusive(';').map(|part| part.strip_prefix('\'').unwrap_or(part));
    let text: String = parts.collect();
    let is_marked = text != cell && cells(&text_cell(&text), ',').is_ok_and(|it| it == [cell]);
    is_marked.then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_keep_separators_and_spaces() {
        let parse = |text| cells(text, ',').expect(text);
        assert_eq!(parse("a,\"b,\"\"c\"\"\",d"), ["a", "b,\"c\"", "d"]);
        assert_eq!(parse("\"\",,"), ["", "", ""]);
        assert_eq!(parse(" 5\0 , \" a,b\" "), ["5", " a,b"]);
        assert_eq!(cells("a\t\t\"b\"\t", '\t').unwrap(), ["a", "", "b", ""]);
        for text in ["\"a", "\"a\"b,c", "a,\"", "\"a\"\"", "\"a\"b\"", "\"a\" \"b\""] {
            assert!(cells(text, ',').is_err(), "{text}");
        }
    }

    #[test]
    fn a_cell_may_have_any_length_but_a_row_is_bounded() {
        for len in 0..200 {
            let cell = "x".repeat(len);
            let row = format!("{cell},\"{cell}\",{cell}");
            assert_eq!(cells(&row, ',').unwrap(), [cell.as_str(); 3]);
            assert_eq!(cells(&format!("\"{cell}"), ','), Err(UNCLOSED));
        }
        assert_eq!(cells(&",".repeat(CELLS_MAX - 1), ',').unwrap().len(), CELLS_MAX);
        assert_eq!(cells(&",".repeat(CELLS_MAX), ','), Err(TOO_WIDE));
    }

    #[test]
    fn a_row_ends_at_a_line_end_outside_quotes() {
        let mut cells = Vec::new();
        for end in ["\n", "\r\n", "\r"] {
            let text = format!("a,\"b{end}c\" {end}{end}d");
            let mut cells = Vec::new();
            assert_eq!(first_row(&text, ',', &mut cells), Ok(&*format!("{end}d")));
            assert_eq!(cells, ["a", &format!("b{end}c")]);
        }
        assert_eq!(first_row("a,\"b\nc", ',', &mut cells), Err(UNCLOSED));
        assert_eq!(cells, ["a"]);
    }

    #[test]
    fn a_cell_is_never_a_formula_or_a_number() {
        let expected = [
            ("alice", "alice"),
            ("", ""),
            ("=1+1", "'=1+1"),
            ("@SUM(A1)", "'@SUM(A1)"),
            ("-5", "'-5"),
            (" +A1", "\"' +A1\""),
            ("\t=A1", "\\t=A1"),
            ("a;=A1", "\"a;'=A1\""),
            ("a,\"b\"", "\"a,\"\"b\"\"\""),
            ("001200000000000000", "'001200000000000000"),
            ("a\u{1b}[2J\n", "a\\u{1b}[2J\\n"),
        ];
        for (text, cell) in expected {
            assert_eq!(text_cell(text), cell);
        }
    }
}
