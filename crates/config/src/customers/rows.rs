//! Finds the header of a table, and yields the wanted cells of each row with its line.

use std::borrow::Cow;
use std::path::Path;

use super::KEY;
use crate::csv::{SEPARATORS, TOO_WIDE, first_row};
use crate::encoding::{NOT_TEXT, is_stray};
use crate::syntax::error::{ConfigErrors, ERRORS_MAX, quoted};

/// The header must be among this many lines. Titles and empty rows may precede it.
const HEADER_LINES_MAX: usize = 50;
/// A longer line is no header. This bounds the search in a file without line breaks.
const HEADER_BYTES_MAX: usize = 64 << 10;

/// A column to read.
#[derive(Clone, Copy)]
pub(super) struct Column<'c> {
    /// Its name in `columns`.
    pub(super) role: &'static str,
    /// Its name in the header.
    pub(super) name: &'c str,
    pub(super) is_required: bool,
}

/// What is wrong with a row.
pub(super) struct Fault {
    /// The index of the [`Column`] at fault. `None` means that no further row can succeed.
    column: Option<usize>,
    why: String,
}

impl Fault {
    pub(super) fn at(column: usize, why: impl Into<String>) -> Self {
        Self { column: Some(column), why: why.into() }
    }

    pub(super) fn last(why: String) -> Self {
        Self { column: None, why }
    }
}

/// A row that was not read.
struct BadRow {
    /// It begins with the position.
    message: String,
    /// The faults of further rows may only follow from this one.
    spoils_rest: bool,
}

/// The rows of a table with `N` columns of interest.
pub(super) struct Rows<'t, const N: usize> {
    rest: &'t str,
    /// The line on which `rest` begins.
    line: u32,
    /// The character that ends a line.
    line_end: u8,
    separator: char,
    /// Empty if the table has none.
    header: Vec<Cow<'t, str>>,
    /// Each column that the table has, with its position.
    columns: [Option<(Column<'t>, usize)>; N],
}

impl<'t, const N: usize> Rows<'t, N> {
    /// Finds the first line that has all required `columns`, under any separator.
    pub(super) fn after_header(
        text: &'t str,
        columns: &[Option<Column<'t>>; N],
    ) -> Result<Self, String> {
        let mut rows = Self::without_header(text, [None; N]);
        let mut nearest = (0, columns.iter().flatten().next());
        for line in text.split_inclusive(char::from(rows.line_end)).take(HEADER_LINES_MAX) {
            (rows.rest, rows.line) = (&rows.rest[line.len()..], rows.line + 1);
            for separator in SEPARATORS.into_iter().filter(|_| line.len() <= HEADER_BYTES_MAX) {
                if first_row(line.trim_start_matches('#'), separator, &mut rows.header).is_err() {
                    continue;
                }
                let position = |it: &Column<'_>| {
                    rows.header.iter().position(|name| is_same_name(name, it.name))
                };
                let found = columns.iter().flatten().filter_map(position).count();
                let lacking =
                    columns.iter().flatten().find(|it| it.is_required && position(it).is_none());
                if lacking.is_none() {
                    rows.columns = columns.map(|it| it.and_then(|it| Some((it, position(&it)?))));
                    rows.separator = separator;
                    rows.refuse_unreadable_names()?;
                    return rows.refuse_repeated_columns().map(|()| rows);
                } else if found > nearest.0 {
                    nearest = (found, lacking);
                }
            }
        }
        let Column { role, name, .. } = nearest.1.expect("a column is required");
        let why = format!(
            "no header in the first {HEADER_LINES_MAX} lines has the column {}; add it, or name \
             the right one in the limit with `columns = {{ {role} = \"NAME\" }}`",
            quoted(name)
        );
        // The name may have an accent, or the file may be a workbook.
        Err(match text.lines().take(HEADER_LINES_MAX).position(|it| it.contains(is_stray)) {
            Some(index) => format!("line {} {NOT_TEXT}. As it is, {why}", index + 1),
            None => why,
        })
    }

    /// A stray byte may be a no-break space after `rate`, or the `€` of a price that is no quota.
    fn refuse_unreadable_names(&self) -> Result<(), String> {
        for (column, position) in self.columns.iter().flatten() {
            if self.header[*position].contains(is_stray) {
                return Err(format!(
                    "line {}, column {}: this name, which may mean {}, {NOT_TEXT}",
                    self.line - 1,
                    position + 1,
                    quoted(column.name)
                ));
            }
        }
        Ok(())
    }

    /// The rows of a text that has only the first of `columns`.
    pub(super) fn without_header(text: &'t str, columns: [Option<Column<'t>>; N]) -> Self {
        let line_end = if text.contains('\n') { b'\n' } else { b'\r' };
        let columns = columns.map(|it| it.map(|it| (it, 0)));
        Self { rest: text, line: 1, line_end, separator: ',', header: Vec::new(), columns }
    }

    /// Whether the header has a column `name`.
    pub(super) fn has_column(&self, name: &str) -> bool {
        self.header.iter().any(|it| is_same_name(it, name))
    }

    /// Whether the header, which was just read, has one column and is not the first line.
    pub(super) fn is_list_with_titles(&self) -> bool {
        self.header.len() == 1 && self.line > 2
    }

    fn refuse_repeated_columns(&self) -> Result<(), String> {
        for (column, first) in self.columns.iter().flatten() {
            let mut later = self.header.iter().enumerate().skip(first + 1);
            if let Some((second, _)) = later.find(|(_, name)| is_same_name(name, column.name)) {
                let (line, first, second, name) =
                    (self.line - 1, first + 1, second + 1, quoted(column.name));
                return Err(format!(
                    "line {line}, column {second}: column {first} is {name} too; rename one"
                ));
            }
        }
        Ok(())
    }

    /// Whether any line below the header is a comment.
    pub(super) fn has_comment(&self) -> bool {
        self.rest.split(char::from(self.line_end)).any(|line| line.starts_with("# "))
    }

    /// Calls `read` with the line and the cells of each row. A cell that the row lacks is empty.
    pub(super) fn read_each(
        &mut self,
        file: &Path,
        mut read: impl FnMut(u32, [&str; N]) -> Result<(), Fault>,
    ) -> Result<(), ConfigErrors> {
        let (mut cells, mut errors) = (Vec::new(), Vec::new());
        while !self.rest.is_empty() && errors.len() < ERRORS_MAX {
            if let Err(BadRow { message, spoils_rest }) = self.read_row(&mut cells, &mut read) {
                errors.push(message);
                if spoils_rest {
                    break;
                }
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(ConfigErrors::about_rows(file, errors)) }
    }

    /// Like [`Self::read_each`], but skips the bad rows. Returns their number and the first fault.
    pub(super) fn read_valid(
        &mut self,
        mut read: impl FnMut(u32, [&str; N]) -> Result<(), Fault>,
    ) -> Option<(usize, String)> {
        let mut cells = Vec::new();
        let mut skipped = None;
        while !self.rest.is_empty() {
            if let Err(BadRow { message, .. }) = self.read_row(&mut cells, &mut read) {
                skipped.get_or_insert((0, message)).0 += 1;
            }
        }
        skipped
    }

    /// Passes the next row to `read`, and moves on in any case.
    fn read_row(
        &mut self,
        cells: &mut Vec<Cow<'t, str>>,
        read: &mut impl FnMut(u32, [&str; N]) -> Result<(), Fault>,
    ) -> Result<(), BadRow> {
        let line = self.line;
        if let Err(why) = self.advance(cells) {
            let remedy = match why {
                TOO_WIDE => "export only the columns that the limit reads",
                _ => "write a quote inside a quoted cell twice, and close the cell",
            };
            self.rest = self.rest.split_once(char::from(self.line_end)).map_or("", |it| it.1);
            self.line = line.saturating_add(1);
            let message = format!("line {line}, column {}: {why}; {remedy}", cells.len() + 1);
            return Err(BadRow { message, spoils_rest: true });
        }
        // Exports that were joined repeat their header.
        if cells.iter().all(|cell| cell.is_empty()) || *cells == self.header {
            return Ok(());
        }
        if let Some((position, why)) = self.misfit(cells) {
            let message = format!("line {line}, column {}: {why}", position + 1);
            return Err(BadRow { message, spoils_rest: false });
        }
        let cell = |column: Option<(_, usize)>| column.and_then(|(_, at)| cells.get(at));
        let wanted = self.columns.map(|it| cell(it).map_or("", |it| it));
        read_text(wanted, |it| read(line, it)).map_err(|Fault { column, why }| {
            let Some((column, position)) = column.and_then(|index| self.columns[index]) else {
                return BadRow { message: format!("line {line}: {why}"), spoils_rest: true };
            };
            let name = quoted(column.name);
            let message = format!("line {line}, column {} ({name}): {why}", position + 1);
            BadRow { message, spoils_rest: false }
        })
    }

    /// Splits the next row. A comment has no cells.
    fn advance(&mut self, cells: &mut Vec<Cow<'t, str>>) -> Result<(), &'static str> {
        let text = self.rest;
        self.rest = if text.starts_with("# ") {
            cells.clear();
            text.split_once(char::from(self.line_end)).map_or("", |(_, rest)| rest)
        } else {
            first_row(text, self.separator, cells)?
        };
        let row = &text.as_bytes()[..text.len() - self.rest.len()];
        let line_ends = row.iter().filter(|byte| **byte == self.line_end).count();
        self.line = self.line.saturating_add(u32::try_from(line_ends).unwrap_or(u32::MAX));
        Ok(())
    }

    /// The position and the cause, if the row does not fit the header.
    fn misfit(&self, cells: &[Cow<'_, str>]) -> Option<(usize, &'static str)> {
        let width = self.header.len().max(1);
        if let Some(extra) = cells.iter().skip(width).position(|cell| !cell.is_empty()) {
            let why = match self.header.is_empty() {
                true => "the file has several columns, but none is `key`; name it with --column",
                false => {
                    "the row has more cells than the header; put a cell with a separator in quotes"
                }
            };
            return Some((width + extra, why));
        }
        // Some tools leave out empty cells at the end, but a row that was cut off must not pass.
        let is_cut =
            self.columns.iter().flatten().any(|(it, at)| it.is_required && *at >= cells.len());
        is_cut.then_some((
            cells.len(),
            "the row ends early; export the file again without a footer, or complete the row",
        ))
    }
}

/// Calls `read`, and blames a stray byte if that spoils the key or the cell that `read` refuses.
fn read_text<const N: usize>(
    cells: [&str; N],
    read: impl FnOnce([&str; N]) -> Result<(), Fault>,
) -> Result<(), Fault> {
    let stray = |column| Fault::at(column, format!("this cell {NOT_TEXT}"));
    if cells[KEY].contains(is_stray) {
        return Err(stray(KEY));
    }
    read(cells).map_err(|fault| match fault.column {
        Some(column) if cells[column].contains(is_stray) => stray(column),
        _ => fault,
    })
}

/// Compares the names of columns. `API Key`, `api_key` and `apiKey` are the same. A stray byte must
/// not hide a column of quotas.
fn is_same_name(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        name.chars()
            .filter(|c| !c.is_whitespace() && !matches!(c, '_' | '-' | '\u{fffd}'))
            .flat_map(char::to_lowercase)
    }
    letters(one).eq(letters(other))
}

/// The text of a cell. A database writes a missing value in one of several ways.
pub(super) fn value_of(cell: &str) -> &str {
    match cell.trim() {
        "\\N" | "NULL" | "null" => "",
        value => value,
    }
}

/// The key in a cell, unless it is missing or a spreadsheet has changed it.
pub(super) fn key_of(cell: &str) -> Result<&str, &'static str> {
    // This formula is how an export makes a spreadsheet keep a number as text.
    if let Some(key) = cell.strip_prefix("=\"").and_then(|it| it.strip_suffix('"')) {
        return Some(key).filter(|key| !key.is_empty()).ok_or(NO_KEY);
    }
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_decimal = |text: &str| text.splitn(2, ['.', ',']).all(is_digits);
    if value_of(cell).is_empty() {
        Err(NO_KEY)
    } else if FORMULA_ERRORS.contains(&cell) {
        Err("a formula of the spreadsheet has failed here; repair it, and export the table again")
    } else if cell.strip_prefix('\'').is_some_and(is_digits) {
        Err("this number begins with the `'` that marks text in a spreadsheet; drop it, or write \
             the key as `=\"KEY\"`")
    } else if !cell.starts_with(|c: char| c.is_ascii_digit()) {
        Ok(cell)
    } else if cell.split_once(['E', 'e']).is_some_and(|(number, exponent)| {
        // `12e15` may be a hexadecimal key, but `1.2e15` and `1E+15` are numbers.
        is_decimal(number)
            && exponent
                .strip_prefix('+')
                .map_or(is_digits(exponent) && !is_digits(number), is_digits)
    }) {
        Err("a spreadsheet has turned this key into a number like `1.2E+15`, and lost digits; \
             export it again, and import that column as text")
    } else if cell.strip_suffix(".0").is_some_and(is_digits) {
        Err("a tool has turned this key into a decimal number like `42.0`; export it again, with \
             that column as text")
    } else if has_thousands(cell) {
        Err("a spreadsheet has grouped the digits of this key, like `1,234,567`; export it again, \
             with that column as text, or write the key as `=\"KEY\"`, which a file with commas \
             must quote: `\"=\"\"KEY\"\"\"`")
    } else {
        Ok(cell)
    }
}

/// Whether `cell` is a number in groups of three. Dots do not count, because an address has them.
fn has_thousands(cell: &str) -> bool {
    let mut groups = cell.split([',', '\'', '’', '\u{a0}', '\u{202f}']);
    let is_digits = |group: &str| group.bytes().all(|byte| byte.is_ascii_digit());
    groups.next().is_some_and(|first| first.len() <= 3 && first != cell && is_digits(first))
        && groups.all(|group| group.len() == 3 && is_digits(group))
}

const NO_KEY: &str = "the row has no key; fill it in, or drop the row";
const FORMULA_ERRORS: [&str; 8] =
    ["#N/A", "#REF!", "#VALUE!", "#NAME?", "#DIV/0!", "#NUM!", "#NULL!", "#ERROR!"];
