//! Writes left-aligned and right-aligned text into a terminal buffer, clipped to an area.

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Modifier, Style};

/// Writes one piece of text after the other, and stops at the edge.
pub(super) struct Pen<'b> {
    x: u16,
    y: u16,
    end: u16,
    buffer: &'b mut Buffer,
}

impl<'b> Pen<'b> {
    /// Starts at the top left of `area`.
    pub(super) fn new(area: Rect, buffer: &'b mut Buffer) -> Self {
        Self { x: area.x, y: area.y, end: area.right(), buffer }
    }

    /// Moves right by `columns`.
    pub(super) fn skip(&mut self, columns: u16) -> &mut Self {
        self.x = self.x.saturating_add(columns).min(self.end);
        self
    }

    /// Returns the number of columns that are left.
    pub(super) fn space(&self) -> usize {
        usize::from(self.end - self.x)
    }

    /// Writes `text`, and ends it with `…` if it does not fit.
    pub(super) fn put(&mut self, text: &str, style: Style) -> &mut Self {
        let space = self.space();
        let is_truncated = text.chars().count() > space;
        let shown = if is_truncated { space.saturating_sub(1) } else { space };
        (self.x, _) = self.buffer.set_stringn(self.x, self.y, text, shown, style);
        if is_truncated && space > 0 {
            self.buffer.set_string(self.x, self.y, "…", style);
            self.x = self.end;
        }
        self
    }
}

/// Right-aligns `text` in `area`, truncating its end if needed. Returns the area to its left, minus
/// a gap of one column.
pub(super) fn right(area: Rect, text: &str, style: Style, buffer: &mut Buffer) -> Rect {
    let width = u16::try_from(text.chars().count()).expect("labels are short");
    let x = area.right().saturating_sub(width).max(area.x);
    let space = usize::from(area.right().saturating_sub(x));
    buffer.set_stringn(x, area.y, text, space, style);
    Rect { width: (x - area.x).saturating_sub(1), ..area }
}

/// Returns the style of emphasised text.
pub(super) fn bold() -> Style {
    Style::new().add_modifier(Modifier::BOLD).remove_modifier(Modifier::DIM)
}

/// Returns the style of secondary text.
pub(super) fn dim() -> Style {
    Style::new().add_modifier(Modifier::DIM)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drawn(act: impl FnOnce(Rect, &mut Buffer)) -> String {
        let mut buffer = Buffer::empty(Rect::new(0, 0, 8, 1));
        act(buffer.area, &mut buffer);
        (0..8).map(|x| buffer[(x, 0)].symbol()).collect()
    }

    #[test]
    fn truncated_text_ends_in_an_ellipsis() {
        let put = |texts: [&str; 3]| {
            drawn(|area, buffer| {
                let mut pen = Pen::new(area, buffer);
                for text in texts {
                    pen.put(text, bold());
                }
            })
        };
        assert_eq!(put(["abc", "defgh", ""]), "abcdefgh");
        assert_eq!(put(["abc", "defghi", "j"]), "abcdefg…");
        assert_eq!(put(["abcdefgh", "i", "j"]), "abcdefgh", "there is no room for anything");
    }

    #[test]
    fn right_alignment_returns_the_remaining_area() {
        let mut before = Rect::default();
        let text = drawn(|area, buffer| before = right(area, "abc", dim(), buffer));
        assert_eq!((text.as_str(), before.width), ("     abc", 4));
        let text = drawn(|area, buffer| before = right(area, "abcdefghijk", dim(), buffer));
        assert_eq!((text.as_str(), before.width), ("abcdefgh", 0));
    }
}
