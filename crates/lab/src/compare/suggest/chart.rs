//! Draws how many callers each limit would hit. Both axes are logarithmic, because a site has
//! thousands of light callers and a handful of heavy ones.

use std::fmt::Write;

use super::report::{Candidate, Suggestion, Suggestions};
use crate::compare::trace::printable;
use crate::number::grouped;
use crate::svg::{INK, PALE_INK, Svg};

// Lengths are pixels.
const WIDTH: u64 = 960;
const MARGIN: u64 = 16;
const HEAD: u64 = 64;
const PANEL: u64 = 290;
const LINE: u64 = 18;
const LEFT: u64 = 84;
const RIGHT: u64 = 640;
const LEGEND: u64 = 676;
const PLOT: u64 = 190;
/// A logarithm has no zero, so "nobody" lies this far below one caller.
const ZERO_GAP: u64 = 22;
const CURVE_COLOR: &str = "#0969da";
const FILE_COLOR: &str = "#cf222e";
const FIGURE_COLORS: [&str; 3] = ["#bc7a00", "#8250df", "#1a7f37"];
/// A file can have thousands of overrides.
const PANELS_MAX: usize = 24;
/// The labels that fit along an axis.
const TICKS_MAX: u32 = 6;

/// Renders a chart for each limit that counts by caller.
pub fn suggestions_to_svg(suggestions: &Suggestions) -> String {
    let mut limits: Vec<_> = suggestions.limits.iter().filter(|it| !it.shared).collect();
    let note = match limits.len() {
        0 => "No limit that counts by caller has counted a call.".into(),
        1..=PANELS_MAX => {
            "A caller is hit if it is denied at least once. Each limit is judged alone.".into()
        }
        all => format!("These are the first {PANELS_MAX} of {all} limits. Each is judged alone."),
    };
    limits.truncate(PANELS_MAX);
    let height_of = |limit: &Suggestion| PANEL + LINE * limit.warnings.len() as u64;
    let title = "How many callers each limit would hit";
    let height = HEAD + limits.iter().copied().map(height_of).sum::<u64>();
    let mut svg = Svg::card(WIDTH, height, 1, title);
    svg.text(title, &[("x", &MARGIN), ("y", &29), ("font-size", &16), ("fill", &INK)]);
    label(&mut svg, (MARGIN, 49), "start", PALE_INK, &note);
    let mut top = HEAD;
    for limit in limits {
        draw_panel(&mut svg, limit, top);
        top += height_of(limit);
    }
    svg.finish()
}

/// Maps limits and callers to coordinates. The bounds are powers of ten.
struct Axes {
    base: u64,
    first_decade: u32,
    last_decade: u32,
    caller_decades: u32,
}

impl Axes {
    fn new(limit: &Suggestion, base: u64) -> Self {
        let configured = limit.configured.count;
        Self {
            base,
            first_decade: limit.curve[0].0.min(configured).ilog10(),
            last_decade: limit.spares_all.count.max(configured).ilog10() + 1,
            caller_decades: limit.callers.ilog10() + 1,
        }
    }

    fn x(&self, limit: u64) -> u64 {
        let [first, last] = [self.first_decade, self.last_decade].map(|it| log(power(it)));
        LEFT + (RIGHT - LEFT) * (log(limit) - first) / (last - first)
    }

    fn y(&self, callers: u64) -> u64 {
        if callers == 0 {
            return self.base;
        }
        self.base - ZERO_GAP - (PLOT - ZERO_GAP) * log(callers) / log(power(self.caller_decades))
    }
}

fn power(decade: u32) -> u64 {
    10_u64.saturating_pow(decade)
}

/// The binary logarithm, with ten binary places. Integers give equal pictures on every machine.
fn log(number: u64) -> u64 {
    let mut log = u64::from(number.ilog2());
    // The mantissa lies between 1 and 2, and has 31 places. Each squaring yields a place of the result.
    let mut mantissa = number << number.leading_zeros() >> 32;
    for _ in 0..10 {
        mantissa = (mantissa * mantissa) >> 31;
        let place = mantissa >> 32;
        mantissa >>= place;
        log = 2 * log + place;
    }
    log
}

fn draw_panel(svg: &mut Svg, limit: &Suggestion, top: u64) {
    let axes = Axes::new(limit, top + 44 + PLOT);
    let base = axes.base;
    let title = format!("{}: {}", limit.title(), callers(limit.callers));
    svg.text(&title, &[("x", &MARGIN), ("y", &(top + 20)), ("font-size", &14), ("fill", &INK)]);
    draw_grid(svg, &axes);
    let middle = base - PLOT / 2;
    let turn = format!("translate({} {middle}) rotate(-90)", MARGIN + 8);
    svg.text(
        "callers hit",
        &[("transform", &turn), ("text-anchor", &"middle"), ("fill", &PALE_INK)],
    );
    let per_period = limit.configured.text.trim_start_matches(|it: char| it.is_ascii_digit());
    let per_period = per_period.split_once(" burst").map_or(per_period, |(it, _)| it);
    let unit = format!("limit in {}{per_period}", limit.unit);
    label(svg, (LEFT.midpoint(RIGHT), base + 36), "middle", PALE_INK, &unit);

    let mut steps = format!("M{LEFT} {}", axes.y(limit.callers));
    for &(count, hits) in &limit.curve {
        let _ = write!(steps, "H{}V{}", axes.x(count), axes.y(hits));
    }
    svg.path(&[("d", &format!("{steps}H{LEFT}z")), ("fill", &CURVE_COLOR), ("opacity", &"0.1")]);
    svg.path(&[("d", &steps), ("fill", &"none"), ("stroke", &CURVE_COLOR), ("stroke-width", &2)]);
    draw_marks(svg, limit, &axes);
    for (line, warning) in (0..).zip(&limit.warnings) {
        // The terminal has room for the advice too.
        let fault = warning.split_once(';').map_or(warning.as_str(), |(fault, _)| fault);
        let place = (MARGIN, base + 58 + LINE * line);
        label(svg, place, "start", FILE_COLOR, &format!("Warning: {fault}."));
    }
}

fn draw_grid(svg: &mut Svg, axes: &Axes) {
    let ticks = |first: u32, last: u32| {
        (first..=last).step_by((last - first).div_ceil(TICKS_MAX) as usize).map(power)
    };
    let mut lines = String::new();
    for limit in ticks(axes.first_decade, axes.last_decade) {
        let _ = write!(lines, "M{} {}v-{PLOT}", axes.x(limit), axes.base);
        label(svg, (axes.x(limit), axes.base + 18), "middle", PALE_INK, &tick(limit));
    }
    for callers in ticks(0, axes.caller_decades).chain([0]) {
        let _ = write!(lines, "M{LEFT} {}H{RIGHT}", axes.y(callers));
        label(svg, (LEFT - 8, axes.y(callers) + 4), "end", PALE_INK, &tick(callers));
    }
    svg.path(&[("d", &lines), ("stroke", &"#eaeef2")]);
}

fn tick(number: u64) -> String {
    if number < 1_000_000 { grouped(number) } else { format!("{number:.0e}") }
}

/// Marks the file's limit and the three figures, and explains them in a legend.
fn draw_marks(svg: &mut Svg, limit: &Suggestion, axes: &Axes) {
    let top = axes.base - PLOT;
    let x = axes.x(limit.configured.count);
    let line = format!("M{x} {top}v{PLOT}");
    svg.path(&[("d", &line), ("stroke", &FILE_COLOR), ("stroke-dasharray", &"5 3")]);
    label(svg, (x, top - 6), "middle", FILE_COLOR, "in the file");
    let marks = [
        (&limit.configured, FILE_COLOR, "is in the file"),
        (&limit.spares_99, FIGURE_COLORS[0], "spares 99 %"),
        (&limit.spares_99_9, FIGURE_COLORS[1], "spares 99.9 %"),
        (&limit.spares_all, FIGURE_COLORS[2], "spares all"),
    ];
    for (row, (Candidate { count, text, hits, .. }, color, meaning)) in (0..).zip(marks) {
        let y = top + 10 + 42 * row;
        let dots = format!("M{} {}h0M{LEGEND} {}h0", axes.x(*count), axes.y(*hits), y - 4);
        svg.path(&[
            ("d", &dots),
            ("stroke", &color),
            ("stroke-width", &10),
            ("stroke-linecap", &"round"),
        ]);
        label(svg, (LEGEND + 14, y), "start", INK, text);
        let effect = format!("{meaning}, and hits {}", callers(*hits));
        label(svg, (LEGEND + 14, y + 16), "start", PALE_INK, &effect);
    }
    if let Some(busiest) = limit.busiest.first() {
        let text = format!("busiest: {}", printable(&busiest.key, 28));
        label(svg, (LEGEND + 14, axes.base), "start", PALE_INK, &text);
    }
}

fn callers(count: u64) -> String {
    match count {
        0 => "nobody".into(),
        1 => "1 caller".into(),
        _ => format!("{} callers", grouped(count)),
    }
}

fn label(svg: &mut Svg, (x, y): (u64, u64), anchor: &str, fill: &str, text: &str) {
    svg.text(text, &[("x", &x), ("y", &y), ("text-anchor", &anchor), ("fill", &fill)]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logarithm_has_ten_binary_places() {
        assert_eq!([1, 2, 10, 1_000, u64::MAX].map(log), [0, 1_024, 3_401, 10_204, 65_535]);
    }
}
