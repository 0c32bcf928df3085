//! The paragraphs and tables of a report, as text or Markdown.

use super::table::{Column, Table};

/// A report for people. Text has every block, and Markdown only the main figures.
#[derive(Debug, Default)]
pub(crate) struct Page(Vec<Block>);

#[derive(Debug)]
enum Block {
    Note(String),
    Table(Vec<Column>),
    Detail(Vec<Column>),
}

impl Page {
    /// Starts a page with the description of its method.
    pub(crate) fn new(method: impl Into<String>) -> Self {
        Self::default().notes([method])
    }

    /// Adds a paragraph of lines to the text, unless there are none.
    pub(crate) fn notes(mut self, lines: impl IntoIterator<Item: Into<String>>) -> Self {
        let lines: Vec<String> = lines.into_iter().map(Into::into).collect();
        self.0.extend((!lines.is_empty()).then(|| Block::Note(lines.join("\n"))));
        self
    }

    /// Adds a table of main figures, unless it has no rows.
    pub(crate) fn table<T>(mut self, table: Table<T>) -> Self {
        self.0.extend(table.into_columns().map(Block::Table));
        self
    }

    /// Adds a table to the text, unless it has no rows.
    pub(crate) fn detail<T>(mut self, table: Table<T>) -> Self {
        self.0.extend(table.into_columns().map(Block::Detail));
        self
    }

    pub(crate) fn to_text(&self) -> String {
        let blocks = self.0.iter().map(|block| match block {
            Block::Note(text) => text.clone(),
            Block::Table(columns) | Block::Detail(columns) => aligned(columns),
        });
        blocks.collect::<Vec<_>>().join("\n\n")
    }

    pub(crate) fn to_markdown(&self) -> String {
        let tables = self.0.iter().filter_map(|block| match block {
            Block::Table(columns) => Some(markdown(columns)),
            Block::Note(_) | Block::Detail(_) => None,
        });
        tables.collect::<Vec<_>>().join("\n\n")
    }
}

/// Aligns labels on the left and figures on the right.
fn aligned(columns: &[Column]) -> String {
    let cell = |column: &Column, row: usize| {
        let width = column.cells.iter().map(|it| it.chars().count()).fold(0, usize::max);
        let cell = &column.cells[row];
        if column.is_label { format!("{cell:<width$}") } else { format!("{cell:>width$}") }
    };
    let line = |row| columns.iter().map(|it| cell(it, row)).collect::<Vec<_>>().join("  ");
    let lines = (0..columns[0].cells.len()).map(|row| line(row).trim_end().to_owned());
    lines.collect::<Vec<_>>().join("\n")
}

fn markdown(columns: &[Column]) -> String {
    let line = |row: usize| {
        columns.iter().map(|it| format!("| {} ", it.cells[row])).collect::<String>() + "|"
    };
    let mut lines: Vec<_> = (0..columns[0].cells.len()).map(line).collect();
    lines.insert(1, "|---".repeat(columns.len()) + "|");
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page() -> Page {
        let table = |rows: &[(&'static str, Option<f64>)]| {
            Table::of(rows.to_vec()).label("name", |it| it.0).column("µs", |it| it.1)
        };
        Page::new("method")
            .table(table(&[("seqpacket", Some(7.5)), ("udp", None)]))
            .table(table(&[]))
            .detail(table(&[("http", Some(1234.0))]))
            .notes(None::<String>)
    }

    #[test]
    fn text_aligns_labels_left_and_figures_right() {
        let tables =
            "name         µs\nseqpacket  7.50\nudp           -\n\nname     µs\nhttp  1,234";
        assert_eq!(page().to_text(), format!("method\n\n{tables}"));
    }

    #[test]
    fn markdown_has_only_the_main_figures() {
        let table = "| name | µs |\n|---|---|\n| seqpacket | 7.50 |\n| udp | - |";
        assert_eq!(page().to_markdown(), table);
    }
}
