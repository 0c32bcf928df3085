//! Tables that are defined column by column, and the text of their cells.

/// A table with one row for each `T`.
#[derive(Debug)]
pub(crate) struct Table<T> {
    rows: Vec<T>,
    columns: Vec<Column>,
}

#[derive(Debug)]
pub(super) struct Column {
    /// The heading, and then one cell for each row.
    pub(super) cells: Vec<String>,
    pub(super) is_label: bool,
}

impl<T> Table<T> {
    /// Starts a table without columns.
    pub(crate) fn of(rows: impl IntoIterator<Item = T>) -> Self {
        Self { rows: rows.into_iter().collect(), columns: Vec::new() }
    }

    /// Adds a column of text.
    pub(crate) fn label<C: Cell>(self, heading: &str, cell: impl Fn(&T) -> C) -> Self {
        self.with(heading, true, cell)
    }

    /// Adds a column of figures, unless no row has one.
    pub(crate) fn column<C: Cell>(self, heading: &str, cell: impl Fn(&T) -> C) -> Self {
        self.with(heading, false, cell)
    }

    fn with<C: Cell>(mut self, heading: &str, is_label: bool, cell: impl Fn(&T) -> C) -> Self {
        let cells: Vec<_> = self.rows.iter().map(|row| cell(row).text()).collect();
        if cells.iter().any(Option::is_some) {
            let cells = cells.into_iter().map(|it| it.unwrap_or_else(|| "-".into()));
            let cells = std::iter::once(heading.into()).chain(cells).collect();
            self.columns.push(Column { cells, is_label });
        }
        self
    }

    /// Returns `None` if the table is empty.
    pub(super) fn into_columns(self) -> Option<Vec<Column>> {
        Some(self.columns).filter(|columns| !columns.is_empty())
    }
}

/// A value in a table.
pub(crate) trait Cell {
    /// Returns `None` if the row has no such figure.
    fn text(self) -> Option<String>;
}

impl Cell for f64 {
    fn text(self) -> Option<String> {
        Some(decimals(self))
    }
}

impl Cell for u64 {
    fn text(self) -> Option<String> {
        Some(grouped(&self.to_string()))
    }
}

impl Cell for usize {
    fn text(self) -> Option<String> {
        (self as u64).text()
    }
}

impl Cell for bool {
    fn text(self) -> Option<String> {
        if self { "yes" } else { "NO" }.text()
    }
}

impl Cell for &str {
    fn text(self) -> Option<String> {
        Some(self.into())
    }
}

impl Cell for String {
    fn text(self) -> Option<String> {
        Some(self)
    }
}

impl<C: Cell> Cell for Option<C> {
    fn text(self) -> Option<String> {
        self?.text()
    }
}

/// Formats `number` with about three significant digits: `0.123`, `1.23`, `12.3`, `1,234`.
pub(crate) fn decimals(number: f64) -> String {
    match number.abs() {
        0.0 => "0".into(),
        ..0.9995 => format!("{number:.3}"),
        ..9.995 => format!("{number:.2}"),
        ..99.95 => format!("{number:.1}"),
        _ => grouped(&format!("{number:.0}")),
    }
}

/// Separates the thousands of a whole number.
fn grouped(number: &str) -> String {
    match number.split_at_checked(number.len().saturating_sub(3)) {
        Some((head, last)) if head.ends_with(|c: char| c.is_ascii_digit()) => {
            format!("{},{last}", grouped(head))
        }
        _ => number.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_three_digits() {
        for (number, text) in [
            (0.0, "0"),
            (0.1234, "0.123"),
            (0.9999, "1.00"),
            (1.234, "1.23"),
            (9.999, "10.0"),
            (99.99, "100"),
            (12345.6, "12,346"),
            (-123456.0, "-123,456"),
        ] {
            assert_eq!(decimals(number), text);
        }
    }
}
