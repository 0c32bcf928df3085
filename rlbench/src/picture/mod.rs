//! The parts of a chart: axes, bars, labels and a legend. Equal data gives equal bytes.

mod panel;

use lab::svg::{INK, Svg};

pub(crate) use panel::{BAR_NS, Panel, grouped_whole, step_of, steps};

/// Width of a letter of the legend, at most, in 12-pixel type.
const LETTER_WIDTH: f64 = 6.3;

/// Draws a row of colour swatches with names, whose top left corner is at `x` and `top`.
pub(crate) fn draw_legend<'n>(
    svg: &mut Svg,
    mut x: f64,
    top: f64,
    styles: impl IntoIterator<Item = (&'n str, &'n str)>,
) {
    for (name, color) in styles {
        svg.rect(&[
            ("x", &format!("{x:.1}")),
            ("y", &top),
            ("width", &11),
            ("height", &11),
            ("rx", &2),
            ("fill", &color),
        ]);
        Text::at(x + 16.0, top + 10.0).push(svg, name);
        x += 16.0 + LETTER_WIDTH * name.chars().count() as f64 + 16.0;
    }
}

/// The position and style of a label.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Text {
    /// The position of the anchor.
    pub(crate) x: f64,
    /// The baseline.
    pub(crate) y: f64,
    /// The font size.
    pub(crate) size: u32,
    /// 400, or 600 for headings.
    pub(crate) weight: u32,
    /// Its colour.
    pub(crate) fill: &'static str,
    /// `start`, `middle` or `end`: which part of it is at `x`.
    pub(crate) anchor: &'static str,
}

impl Text {
    /// The default style, starting at `x` on the baseline `y`.
    pub(crate) fn at(x: f64, y: f64) -> Self {
        Self { x, y, size: 12, weight: 400, fill: INK, anchor: "start" }
    }

    /// Draws `text` in this style.
    pub(crate) fn push(self, svg: &mut Svg, text: &str) {
        svg.text(
            text,
            &[
                ("x", &format!("{:.1}", self.x)),
                ("y", &format!("{:.1}", self.y)),
                ("font-size", &self.size),
                ("font-weight", &self.weight),
                ("fill", &self.fill),
                ("text-anchor", &self.anchor),
            ],
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_escaped() {
        let mut svg = Svg::new(1, 1, 1, "", &[]);
        Text::at(0.0, 0.0).push(&mut svg, "a < b && c > d");
        let svg = svg.finish();
        assert!(svg.contains(">a &lt; b &amp;&amp; c &gt; d</text>"), "{svg}");
    }
}
