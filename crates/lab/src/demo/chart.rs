//! Draws the admitted calls over time, stacked by node, with the refill rate as a line.
//!
//! The line is no ceiling: a column may exceed it by the units that the bucket has saved.

use compact::CompactSort;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};

use super::MEMBERS_MAX;

/// The colour-blind-safe palette of Okabe and Ito, approximated in the 256 terminal colours.
const COLOURS: [Color; MEMBERS_MAX] = [
    Color::Indexed(32),
    Color::Indexed(214),
    Color::Indexed(36),
    Color::Indexed(175),
    Color::Indexed(227),
];
/// Shades that distinguish the nodes without colour.
const SHADES: [&str; MEMBERS_MAX] = ["█", "▒", "░", "▓", "▚"];
/// Blocks that fill a cell from below by eighths.
pub(super) const LOWER: [&str; 9] = [" ", "▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"];
const EIGHTHS: u64 = 8;

/// The styles that the terminal may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Palette {
    /// Colours, bold and dim.
    Colour,
    /// Only bold and dim.
    Plain,
}

impl Palette {
    /// Returns the style of node `index`.
    pub(super) fn node(self, index: usize) -> Style {
        match self {
            Self::Colour => Style::new().fg(COLOURS[index % MEMBERS_MAX]),
            Self::Plain => Style::new(),
        }
    }

    /// Returns the symbol for a full cell of node `index`.
    pub(super) fn block(self, index: usize) -> &'static str {
        match self {
            Self::Colour => LOWER[8],
            Self::Plain => SHADES[index % MEMBERS_MAX],
        }
    }

    /// Returns the style of a healthy value.
    pub(super) fn healthy(self) -> Style {
        match self {
            Self::Colour => Style::new().fg(Color::Indexed(36)),
            Self::Plain => Style::new(),
        }
    }

    /// Returns the style of a value that needs attention.
    pub(super) fn alarming(self) -> Style {
        match self {
            Self::Colour => Style::new().fg(Color::Indexed(203)).add_modifier(Modifier::BOLD),
            Self::Plain => Style::new().add_modifier(Modifier::BOLD),
        }
    }
}

/// A chart of stacked columns.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chart<'a> {
    /// The admitted calls per column and node, oldest first. The chart shows the newest that fit.
    pub(super) columns: &'a [[u64; MEMBERS_MAX]],
    /// The units that the bucket regains per column.
    pub(super) refill: u64,
    pub(super) palette: Palette,
}

/// Returns the number of rows below the refill rate's line: half of `height`.
pub(super) fn rows_below_line(height: u16) -> u16 {
    height.div_ceil(2)
}

impl Chart<'_> {
    /// Draws the chart with the newest column at the right edge.
    pub(super) fn draw(&self, area: Rect, buffer: &mut Buffer) {
        if area.is_empty() {
            return;
        }
        let line = rows_below_line(area.height);
        if line < area.height {
            let y = area.bottom() - 1 - line;
            for x in area.left()..area.right() {
                buffer.set_string(x, y, LOWER[1], Style::new());
            }
        }
        let width = usize::from(area.width);
        let columns = &self.columns[self.columns.len().saturating_sub(width)..];
        // Draw the labels last, so that neighbouring columns do not overwrite them.
        for (x, column) in (area.left()..area.right()).rev().zip(columns.iter().rev()) {
            self.draw_column(area, x, column, buffer);
        }
        let mut free = area.right();
        for (x, column) in (area.left()..area.right()).rev().zip(columns.iter().rev()) {
            let total: u64 = column.iter().sum();
            if self.eighths(total, area.height) > u64::from(area.height) * EIGHTHS {
                free = draw_label(area, x, free, total, buffer);
            }
        }
    }

    /// Converts `units` to the nearest number of eighths of a row. A non-zero count gets at least
    /// one.
    fn eighths(&self, units: u64, height: u16) -> u64 {
        let refill = self.refill.max(1);
        let scaled = units.saturating_mul(EIGHTHS * u64::from(rows_below_line(height)));
        (scaled.saturating_add(refill / 2) / refill).max(u64::from(units > 0))
    }

    fn draw_column(&self, area: Rect, x: u16, column: &[u64; MEMBERS_MAX], buffer: &mut Buffer) {
        let mut tops = [0; MEMBERS_MAX];
        // A column that is too tall shrinks to fit. Cutting it off would hide the upper nodes.
        let room = u64::from(area.height) * EIGHTHS;
        let needed = self.eighths(column.iter().sum(), area.height).max(room);
        let mut sum = 0;
        for (top, units) in tops.iter_mut().zip(column) {
            sum += units;
            *top = self.eighths(sum, area.height) * room / needed;
        }
        for row in 0..area.height {
            let floor = u64::from(row) * EIGHTHS;
            let Some(cell) = StackCell::of(&tops, floor) else { break };
            let (symbol, style) = cell.appearance(self.palette);
            buffer.set_string(x, area.bottom() - 1 - row, symbol, style);
        }
    }
}

/// The part of a stacked column that falls into one cell.
#[derive(Debug, PartialEq, Eq)]
struct StackCell {
    /// Eighths that are filled.
    filled: u64,
    /// The lower node and its height in eighths.
    lower: (usize, u64),
    /// The upper node, if the cell shows two.
    upper: Option<usize>,
}

impl StackCell {
    /// Returns the cell that starts at height `floor`, where `tops` are the nodes' upper edges.
    /// `None` means that the stack ends below it.
    fn of(tops: &[u64; MEMBERS_MAX], floor: u64) -> Option<Self> {
        let inside = |top: u64| top.clamp(floor, floor + EIGHTHS) - floor;
        let mut parts = [(0, 0); MEMBERS_MAX];
        let mut below = 0;
        for (node, (part, top)) in parts.iter_mut().zip(tops).enumerate() {
            *part = (node, inside(*top).saturating_sub(below));
            below = below.max(inside(*top));
        }
        // A cell has only two colours, so it shows the two nodes that fill most of it.
        let mut largest = parts;
        largest.compact_sort_by_key(|(node, size)| (std::cmp::Reverse(*size), *node));
        let (first, second) = (largest[0], largest[1]);
        if first.1 == 0 {
            return None;
        }
        let is_mixed = second.1 > 0;
        let lower = if is_mixed && second.0 < first.0 { second } else { first };
        let upper = is_mixed.then_some(if lower.0 == first.0 { second.0 } else { first.0 });
        Some(Self { filled: below, lower, upper })
    }

    fn appearance(&self, palette: Palette) -> (&'static str, Style) {
        let (lower, size) = self.lower;
        let block = |eighths: u64| LOWER[usize::try_from(eighths).expect("at most 8 eighths")];
        match (palette, self.upper) {
            // Shades have no partial blocks.
            (Palette::Plain, upper) => {
                let node = upper.filter(|_| size * 2 < self.filled).unwrap_or(lower);
                let symbol =
                    if self.filled * 2 >= EIGHTHS { palette.block(node) } else { LOWER[1] };
                (symbol, palette.node(node))
            }
            (Palette::Colour, None) => (block(self.filled), palette.node(lower)),
            (Palette::Colour, Some(upper)) if self.filled == EIGHTHS => {
                let background = COLOURS[upper % MEMBERS_MAX];
                (block(size), palette.node(lower).bg(background))
            }
            // The empty top needs the background colour, so only the larger node shows.
            (Palette::Colour, Some(upper)) => {
                let node = if size * 2 < self.filled { upper } else { lower };
                (block(self.filled), palette.node(node))
            }
        }
    }
}

/// Labels a clipped column with its total: on the right if that fits before `free`, else on the
/// left. Returns the new right edge of the free space.
fn draw_label(area: Rect, x: u16, free: u16, total: u64, buffer: &mut Buffer) -> u16 {
    let text = total.to_string();
    let width = u16::try_from(text.len()).expect("a u64 has at most 20 digits");
    let style = Style::new().add_modifier(Modifier::BOLD);
    let right = x.saturating_add(1);
    if right.saturating_add(width) <= free {
        buffer.set_string(right, area.top(), text, style);
        return x;
    }
    if let Some(left) = x.checked_sub(width).filter(|left| *left >= area.left() && x < free) {
        buffer.set_string(left, area.top(), text, style);
        return left;
    }
    free
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drawn(columns: &[[u64; MEMBERS_MAX]], width: u16, height: u16, palette: Palette) -> Buffer {
        let mut buffer = Buffer::empty(Rect::new(0, 0, width, height));
        Chart { columns, refill: 20, palette }.draw(buffer.area, &mut buffer);
        buffer
    }

    fn lines(buffer: &Buffer) -> Vec<String> {
        let row = |y: u16| (0..buffer.area.width).map(|x| buffer[(x, y)].symbol()).collect();
        (0..buffer.area.height).map(row).collect()
    }

    #[test]
    fn a_column_at_the_refill_rate_touches_the_line() {
        let buffer =
            drawn(&[[20, 0, 0, 0, 0], [10, 0, 0, 0, 0], [1, 0, 0, 0, 0]], 4, 4, Palette::Colour);
        assert_eq!(lines(&buffer), ["    ", "▁▁▁▁", " █  ", " ██▁"]);
    }

    #[test]
    fn the_latest_columns_stand_at_the_right_edge() {
        let columns: Vec<_> = (1..=9).map(|units| [units * 2, 0, 0, 0, 0]).collect();
        let buffer = drawn(&columns, 3, 2, Palette::Colour);
        assert_eq!(lines(&buffer), ["▁▁▁", "▆▆▇"]);
    }

    #[test]
    fn two_nodes_share_a_cell_by_eighths() {
        let buffer = drawn(&[[5, 15, 0, 0, 0]], 1, 2, Palette::Colour);
        let cell = &buffer[(0, 1)];
        assert_eq!(cell.symbol(), "▂");
        assert_eq!((cell.fg, cell.bg), (COLOURS[0], COLOURS[1]));
    }

    #[test]
    fn of_three_nodes_in_a_cell_the_smallest_is_not_shown() {
        let buffer = drawn(&[[10, 2, 8, 0, 0]], 1, 2, Palette::Colour);
        let cell = &buffer[(0, 1)];
        assert_eq!((cell.symbol(), cell.fg, cell.bg), ("▄", COLOURS[0], COLOURS[2]));
        let buffer = drawn(&[[2, 10, 8, 0, 0]], 1, 2, Palette::Colour);
        let cell = &buffer[(0, 1)];
        assert_eq!((cell.symbol(), cell.fg, cell.bg), ("▄", COLOURS[1], COLOURS[2]));
    }

    #[test]
    fn the_top_of_a_stack_has_the_colour_of_its_larger_part() {
        let buffer = drawn(&[[2, 8, 0, 0, 0]], 1, 2, Palette::Colour);
        let cell = &buffer[(0, 1)];
        assert_eq!((cell.symbol(), cell.fg, cell.bg), ("▄", COLOURS[1], Color::Reset));
    }

    #[test]
    fn a_column_above_the_chart_says_how_high_it_is() {
        let columns = [[100, 50, 0, 0, 0], [0; 5], [0; 5], [0; 5], [0; 5], [0, 200, 0, 0, 0]];
        let buffer = drawn(&columns, 6, 2, Palette::Colour);
        assert_eq!(lines(&buffer)[0], "▂▁200█", "the later one has the room");
        let buffer = drawn(&columns[5..], 1, 2, Palette::Colour);
        assert_eq!(lines(&buffer), ["█", "█"], "no room for a word");
    }

    #[test]
    fn without_colour_the_nodes_differ_by_shade() {
        let buffer = drawn(&[[20, 20, 20, 0, 0]], 1, 6, Palette::Plain);
        assert_eq!(lines(&buffer), ["░", "░", "▒", "▒", "█", "█"]);
        assert_eq!(buffer[(0, 0)].fg, Color::Reset);
    }

    #[test]
    fn a_tiny_area_does_not_panic() {
        for (width, height) in [(0, 0), (0, 3), (3, 0), (1, 1)] {
            drawn(&[[500; 5], [3; 5]], width, height, Palette::Colour);
        }
    }
}
