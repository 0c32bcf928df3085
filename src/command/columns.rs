//! Aligns rows of text in columns.

use config::display::escaped;

/// Returns a line for each row, with `indent` before it. The columns in `numbers` are aligned to
/// the right. Cells may come from callers, so their control characters are escaped.
pub(super) fn align(indent: &str, rows: &[Vec<String>], numbers: &[usize]) -> String {
    let escape = |row: &Vec<String>| row.iter().map(|cell| escaped(cell)).collect();
    let rows: Vec<Vec<_>> = rows.iter().map(escape).collect();
    let mut widths = vec![0; rows.iter().map(Vec::len).max().unwrap_or(0)];
    // The last cell of a row may run on, so it widens no column.
    for (at, cell) in rows.iter().flat_map(|row| row.iter().enumerate().rev().skip(1)) {
        widths[at] = widths[at].max(cell.chars().count());
    }
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).enumerate().map(|(at, (cell, width))| match at {
            _ if at + 1 == row.len() => cell.clone(),
            _ if numbers.contains(&at) => format!("{cell:>width$}"),
            _ => format!("{cell:<width$}"),
        });
        format!("{indent}{}\n", cells.collect::<Vec<_>>().join("  "))
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_row_runs_on_and_control_characters_stay_text() {
        let rows = [&["a", "1", "x"][..], &["bbb", "200", "\x1b[2J\n"], &["c", "a long remark"]];
        let rows = rows.map(|row| row.iter().map(|cell| (*cell).to_owned()).collect());
        let want = "> a      1  x\n> bbb  200  \\u{1b}[2J\\n\n> c    a long remark\n";
        assert_eq!(align("> ", &rows, &[1]), want);
    }
}
