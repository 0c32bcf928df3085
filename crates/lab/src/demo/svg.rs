//! Renders a terminal buffer as SVG. Equal buffers give equal bytes.

use std::fmt::Write;

use compact::SortedMap;
use ratatui::buffer::{Buffer, Cell};
use ratatui::style::{Color, Modifier};

use super::chart::LOWER;
use super::table::LEFT;
use crate::svg::{Svg, SvgAttribute};

/// The size of a cell. Both sides divide by eight, as the partial blocks require.
const WIDTH: usize = 8;
const HEIGHT: usize = 16;
/// The distance from the top of a cell to the text baseline.
const BASELINE: usize = 12;
const MARGIN: usize = 16;
const PAPER: &str = "#14161c";
const INK: &str = "#d7dae0";
const FONT: &str = "ui-monospace, SFMono-Regular, Menlo, Consolas, 'DejaVu Sans Mono', monospace";

/// Renders `buffer`, with `title` for screen readers.
pub(super) fn svg(buffer: &Buffer, title: &str) -> String {
    let (columns, rows) = (usize::from(buffer.area.width), usize::from(buffer.area.height));
    let (width, height) = (columns * WIDTH + 2 * MARGIN, rows * HEIGHT + 2 * MARGIN);
    let style: &[SvgAttribute<'_>] = &[("font-family", &FONT), ("font-size", &13)];
    let mut svg = Svg::new(width as u64, height as u64, 1, title, style);
    svg.rect(&[("width", &width), ("height", &height), ("rx", &8), ("fill", &PAPER)]);
    for (fill, path) in paths(buffer) {
        svg.path(&[("fill", &fill), ("shape-rendering", &"crispEdges"), ("d", &path)]);
    }
    for (row, cells) in buffer.content.chunks(columns.max(1)).enumerate() {
        write_row(&mut svg, row, cells);
    }
    svg.finish()
}

/// Converts the block characters to one path per colour.
fn paths(buffer: &Buffer) -> SortedMap<String, String> {
    let mut paths: SortedMap<String, String> = SortedMap::new();
    let columns = usize::from(buffer.area.width).max(1);
    for (position, cell) in buffer.content.iter().enumerate() {
        let (x, y) = (position % columns * WIDTH + MARGIN, position / columns * HEIGHT + MARGIN);
        let mut add = |fill: String, (x, y): (usize, usize), (width, height): (usize, usize)| {
            let path = paths.entry(fill).or_default();
            // Writing to a string does not fail.
            let _ = write!(path, "M{x} {y}h{width}v{height}h-{width}z");
        };
        let (filled, size) = match block(cell) {
            Some(PartialBlock::Lower(eighths)) => {
                (eighths * HEIGHT / 8, (WIDTH, eighths * HEIGHT / 8))
            }
            Some(PartialBlock::Left(eighths)) => (HEIGHT, (eighths, HEIGHT)),
            None => continue,
        };
        if filled < HEIGHT && cell.bg != Color::Reset {
            add(hex(cell.bg), (x, y), (WIDTH, HEIGHT - filled));
        }
        let fill =
            if cell.modifier.contains(Modifier::DIM) { "#8b909b".to_owned() } else { hex(cell.fg) };
        add(fill, (x, y + HEIGHT - filled), size);
    }
    paths
}

/// A block that fills a part of its cell.
enum PartialBlock {
    Lower(usize),
    Left(usize),
}

fn block(cell: &Cell) -> Option<PartialBlock> {
    let eighths = |blocks: &[&str]| blocks.iter().skip(1).position(|it| *it == cell.symbol());
    let lower = eighths(&LOWER).map(|position| PartialBlock::Lower(position + 1));
    lower.or_else(|| eighths(&LEFT).map(|position| PartialBlock::Left(position + 1)))
}

/// Writes the text of a row, with one element per run of equal style.
fn write_row(svg: &mut Svg, row: usize, cells: &[Cell]) {
    let style = |cell: &Cell| (cell.fg, cell.modifier, block(cell).is_some());
    let mut column = 0;
    for piece in cells.chunk_by(|a, b| style(a) == style(b)) {
        let letters: String = piece.iter().map(Cell::symbol).collect();
        let start = column;
        column += piece.len();
        let lead = letters.len() - letters.trim_start().len();
        let letters = letters.trim();
        let Some(first) = piece.first().filter(|cell| !letters.is_empty() && block(cell).is_none())
        else {
            continue;
        };
        let (x, y) = ((start + lead) * WIDTH + MARGIN, row * HEIGHT + BASELINE + MARGIN);
        let length = letters.chars().count() * WIDTH;
        let fill = hex(first.fg);
        let mut attributes: Vec<SvgAttribute<'_>> = vec![("x", &x), ("y", &y), ("fill", &fill)];
        if first.modifier.contains(Modifier::BOLD) {
            attributes.push(("font-weight", &"bold"));
        }
        if first.modifier.contains(Modifier::DIM) {
            attributes.push(("opacity", &"0.6"));
        }
        if letters.contains("  ") {
            // Chromium does not inherit this attribute from the root.
            attributes.push(("xml:space", &"preserve"));
        }
        attributes.push(("textLength", &length));
        svg.text(letters, &attributes);
    }
}

/// Converts a colour of the terminal's 6x6x6 cube. Any other colour becomes [`INK`].
fn hex(color: Color) -> String {
    let Color::Indexed(index @ 16..=231) = color else { return INK.to_owned() };
    let position = u32::from(index) - 16;
    let level = |position: u32| if position == 0 { 0 } else { 55 + 40 * position };
    format!(
        "#{:02x}{:02x}{:02x}",
        level(position / 36),
        level(position / 6 % 6),
        level(position % 6)
    )
}

#[cfg(test)]
mod tests {
    use ratatui::layout::Rect;
    use ratatui::style::Style;

    use super::*;

    #[test]
    fn letters_and_blocks_are_drawn_where_they_are() {
        let mut buffer = Buffer::empty(Rect::new(0, 0, 6, 2));
        buffer.set_string(1, 0, "a<b", Style::new().add_modifier(Modifier::BOLD));
        let style = Style::new().fg(Color::Indexed(32)).bg(Color::Indexed(214));
        buffer.set_string(0, 1, "▂", style);
        buffer.set_string(1, 1, "▌", Style::new());
        let text = svg(&buffer, "A & B");
        assert!(text.starts_with("<svg xmlns"), "{text}");
        for part in [
            "viewBox=\"0 0 80 64\"",
            "<title>A &amp; B</title>",
            "<path fill=\"#0087d7\" shape-rendering=\"crispEdges\" d=\"M16 44h8v4h-8z\"/>",
            "<path fill=\"#ffaf00\" shape-rendering=\"crispEdges\" d=\"M16 32h8v12h-8z\"/>",
            "d=\"M24 32h4v16h-4z\"",
            "<text x=\"24\" y=\"28\" fill=\"#d7dae0\" font-weight=\"bold\" \
             textLength=\"24\">a&lt;b</text>",
        ] {
            assert!(text.contains(part), "{part}:\n{text}");
        }
        assert_eq!(text.matches("<text").count(), 1);
        assert_eq!(text.matches("<path").count(), 3);
    }

    /// Browsers collapsed the spaces between columns, and spread the digits over the gap.
    #[test]
    fn text_keeps_its_runs_of_spaces() {
        let text = svg(&Buffer::with_lines(["1  2"]), "");
        assert!(text.contains("xml:space=\"preserve\" textLength=\"32\">1  2<"), "{text}");
    }

    #[test]
    fn an_empty_buffer_gives_a_complete_document() {
        assert!(svg(&Buffer::empty(Rect::new(0, 0, 0, 0)), "").ends_with("</svg>\n"));
    }
}
