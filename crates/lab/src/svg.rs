//! Writes SVG documents. The writer escapes all text and attribute values.

use std::fmt::Display;

/// The colour of text on a [card](Svg::card).
pub const INK: &str = "#1f2328";
/// The colour of secondary text on a card.
pub const PALE_INK: &str = "#656d76";

/// The name and the value of an attribute.
pub type SvgAttribute<'a> = (&'static str, &'a dyn Display);

/// A document under construction, with one element per line.
#[derive(Debug)]
pub struct Svg(String);

impl Svg {
    /// Starts a document of `width` by `height` pixels, with `scale` coordinate units per pixel.
    ///
    /// Screen readers announce `title`. All elements inherit the attributes in `style`.
    pub fn new(
        width: u64,
        height: u64,
        scale: u64,
        title: &str,
        style: &[SvgAttribute<'_>],
    ) -> Self {
        let view_box = format!("0 0 {} {}", width * scale, height * scale);
        let root: &[SvgAttribute<'_>] = &[
            ("xmlns", &"http://www.w3.org/2000/svg"),
            ("width", &width),
            ("height", &height),
            ("viewBox", &view_box),
            ("role", &"img"),
        ];
        let mut svg = Self(String::new());
        svg.start_tag("svg", &[root, style].concat());
        svg.0.extend([">\n<title>", &escape(title), "</title>\n"]);
        svg
    }

    /// Like [`Svg::new`], but on a white card, which is legible on both light and dark pages.
    pub fn card(width: u64, height: u64, scale: u64, title: &str) -> Self {
        let font = "system-ui, -apple-system, 'Segoe UI', sans-serif";
        let style: &[SvgAttribute<'_>] = &[("font-family", &font), ("font-size", &(12 * scale))];
        let mut svg = Self::new(width, height, scale, title, style);
        // A stroke is centred on its outline, so the border needs an inset of half a pixel.
        let inset = format!("{}.{}", scale / 2, scale % 2 * 5);
        svg.rect(&[
            ("x", &inset),
            ("y", &inset),
            ("width", &(width.saturating_sub(1) * scale)),
            ("height", &(height.saturating_sub(1) * scale)),
            ("rx", &(10 * scale)),
            ("fill", &"#fff"),
            ("stroke", &"#d0d7de"),
            ("stroke-width", &scale),
        ]);
        svg
    }

    /// Adds a rectangle.
    pub fn rect(&mut self, attributes: &[SvgAttribute<'_>]) {
        self.start_tag("rect", attributes);
        self.0.push_str("/>\n");
    }

    /// Adds a path.
    pub fn path(&mut self, attributes: &[SvgAttribute<'_>]) {
        self.start_tag("path", attributes);
        self.0.push_str("/>\n");
    }

    /// Adds a line of text.
    pub fn text(&mut self, text: &str, attributes: &[SvgAttribute<'_>]) {
        self.start_tag("text", attributes);
        self.0.extend([">", &escape(text), "</text>\n"]);
    }

    /// Closes the document and returns it.
    pub fn finish(self) -> String {
        self.0 + "</svg>\n"
    }

    /// Writes a tag without its closing bracket.
    fn start_tag(&mut self, element: &str, attributes: &[SvgAttribute<'_>]) {
        self.0.extend(["<", element]);
        for (name, value) in attributes {
            self.0.extend([" ", name, "=\"", &escape(&value.to_string()), "\""]);
        }
    }
}

/// Escapes `text` for use between tags or double quotes, in XML or HTML.
pub fn escape(text: &str) -> String {
    // XML cannot express these characters, and a reader would refuse the whole document.
    let is_illegal =
        |it| matches!(it, '\0'..='\u{1f}' | '\u{fffe}' | '\u{ffff}') && !"\t\n\r".contains(it);
    let text = text.replace(is_illegal, "\u{fffd}");
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_escaped() {
        assert_eq!(escape("a<b>&\"c\""), "a&lt;b&gt;&amp;&quot;c&quot;");
    }

    #[test]
    fn escapes_the_title_the_text_and_attribute_values() {
        let mut svg = Svg::new(3, 2, 10, "<", &[]);
        svg.text("&", &[("x", &1), ("fill", &'"')]);
        let want = "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"3\" height=\"2\" \
                    viewBox=\"0 0 30 20\" role=\"img\">\n<title>&lt;</title>\n\
                    <text x=\"1\" fill=\"&quot;\">&amp;</text>\n</svg>\n";
        assert_eq!(svg.finish(), want);
    }
}
