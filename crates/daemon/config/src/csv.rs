//! Splits the rows of CSV with any common separator, and writes cells that a spreadsheet takes as
//! text.
//!
//! Unlike RFC 4180, it ignores spaces around a cell. Spaces inside quotes count.

use std::borrow::Cow;

/// The comma comes last, because tables with other separators may have decimal commas.
pub const SEPARATORS: [char; 4] = ['\t', ';', '|', ','];
/// The error for a row that ends inside quotes.
pub const UNCLOSED: &str = "a quoted field has no closing quote";

/// Splits all of `row`. A quoted cell may contain separators, line breaks and doubled quotes.
///
/// # Errors
/// The quotes are unbalanced.
pub fn cells(row: &str, separator: char) -> Result<Vec<Cow<'_, str>>, &'static str> {
    let mut cells = Vec::new();
    split(row, separator, |_| false, &mut cells).map(|_| cells)
}

/// Replaces `cells` by those of the first row of `text`, and returns the text after its line end.
///
/// # Errors
/// As [`cells`]. The cells before the faulty one stay in `cells`.
pub(crate) fn first_row<'t>(
    text: &'t str,
    separator: char,
    cells: &mut Vec<Cow<'t, str>>,
) -> Result<&'t str, &'static str> {
    cells.clear();
    let rest = split(text, separator, |c| c == '\n' || c == '\r', cells)?;
    let rest = rest.strip_prefix('\r').unwrap_or(rest);
    Ok(rest.strip_prefix('\n').unwrap_or(rest))
}

/// Appends cells up to the first unquoted character that `is_end`, and returns the text from there.
fn split<'t>(
    mut rest: &'t str,
    separator: char,
    is_end: impl Fn(char) -> bool,
    cells: &mut Vec<Cow<'t, str>>,
) -> Result<&'t str, &'static str> {
    let ends_cell = |c: char| c == separator || is_end(c);
    // Exports of fixed-width records pad with zeros, and pasted text brings characters without
    // width.
    let is_padding = |c: char| {
        (c.is_whitespace() || matches!(c, '\0' | '\u{200b}' | '\u{feff}')) && !ends_cell(c)
    };
    loop {
        let (cell, after) = match rest.trim_start_matches(is_padding).strip_prefix('"') {
            Some(quoted) => unquote(quoted)?,
            None => {
                let (cell, after) = rest.split_at(rest.find(ends_cell).unwrap_or(rest.len()));
                (cell.trim_matches(is_padding).into(), after)
            }
        };
        let after = after.trim_start_matches(is_padding);
        if !after.is_empty() && !after.starts_with(ends_cell) {
            return Err("there is text after a closing quote");
        }
        cells.push(cell);
        match after.strip_prefix(separator) {
            Some(more) => rest = more,
            None => return Ok(after),
        }
    }
}

/// Splits `text` at its closing quote.
fn unquote(mut text: &str) -> Result<(Cow<'_, str>, &str), &'static str> {
    let mut cell = Cow::from("");
    loop {
        let (part, after) = text.split_once('"').ok_or(UNCLOSED)?;
        cell += part;
        let Some(more) = after.strip_prefix('"') else { return Ok((cell, after)) };
        cell += "\"";
        text = more;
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
    let mut cell = String::from(if is_number && !is_formula(&text) { "'" } else { "" });
    // A spreadsheet that expects semicolons begins a new cell after one, whatever the quotes say.
    for part in text.split_inclusive(';') {
        cell.extend([if is_formula(part) { "'" } else { "" }, part]);
    }
    match cell.contains([',', ';', '|', '"', ' ']) {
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
        for text in ["\"a", "\"a\"b,c", "a,\""] {
            assert!(cells(text, ',').is_err(), "{text}");
        }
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
