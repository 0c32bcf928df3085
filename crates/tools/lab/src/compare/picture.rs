//! Draws the units that each algorithm admitted over time, on top of the requested units in grey.
//!
//! Equal reports give equal bytes. Lengths are tenths of a pixel, so all arithmetic uses integers.

use std::fmt::Write;

use config::display::duration_ms;
use config::show_rate;

use super::report::{AlgorithmFigures, ComparisonReport};
use super::text::duration_ns;
use crate::number::grouped;
use crate::svg::{INK, PALE_INK, Svg};

const WIDTH: u64 = 9_600;
const LEFT: u64 = 1_700;
const RIGHT: u64 = 9_400;
const TOP: u64 = 700;
const ROW: u64 = 900;
/// The height of a chart. The rest of its row is padding.
const CHART: u64 = 680;
const BOTTOM: u64 = 420;
const REQUESTED_COLOR: &str = "#d0d7de";
const COLORS: [&str; 6] = ["#0969da", "#1a7f37", "#4d8f9e", "#cf222e", "#bc7a00", "#8250df"];
/// The smallest height of a non-zero count.
const HEIGHT_MIN: u64 = 12;
/// The most period boundaries that get a grid line.
const PERIODS_MAX: u64 = 40;

/// Renders `report` as SVG, for a file or for embedding in HTML.
pub fn picture(report: &ComparisonReport) -> String {
    let rows = report.algorithms.len() as u64;
    let height = TOP + rows * ROW + BOTTOM;
    let title = format!("{} through {} algorithms", report.traffic, rows);
    let mut svg = Svg::card(WIDTH / 10, height / 10, 10, &title);
    let scale = ChartScale::of(report);
    draw_head(&mut svg, report, &scale);
    draw_periods(&mut svg, report, &scale, TOP + rows * ROW);
    for (index, algorithm) in report.algorithms.iter().enumerate() {
        let base = TOP + index as u64 * ROW + CHART;
        text(&mut svg, 160, base - CHART / 2, 130, INK, algorithm.algorithm);
        match &algorithm.alone {
            Some(figures) => {
                let color = COLORS[index % COLORS.len()];
                draw_row(&mut svg, figures, &scale, base, color);
                let under = format!(
                    "{} passed, {} denied",
                    grouped(figures.units),
                    grouped(figures.denied)
                );
                text(&mut svg, 160, base - CHART / 2 + 160, 105, PALE_INK, &under);
                let worst = format!("worst 2 s: {}", grouped(figures.worst_two_seconds));
                text(&mut svg, 160, base - CHART / 2 + 310, 105, PALE_INK, &worst);
            }
            None => {
                text(&mut svg, LEFT, base - CHART / 2, 110, PALE_INK, "unsupported parameters");
            }
        }
    }
    svg.finish()
}

/// Maps times and counts to coordinates.
struct ChartScale {
    bins: u64,
    bin_ns: u64,
    /// Count at the top of a chart; above 0.
    most: u64,
}

impl ChartScale {
    fn of(report: &ComparisonReport) -> Self {
        let figures = || report.algorithms.iter().filter_map(|algorithm| algorithm.alone.as_ref());
        let bin_ns = figures().map(|it| it.bin_ns).max().unwrap_or(1).max(1);
        let lengths = figures().flat_map(|it| [it.asked.len(), it.passed.len()]);
        // The chart includes idle time at the end.
        let by_time = (report.duration_ms.saturating_mul(1_000_000)).div_ceil(bin_ns);
        let bins = lengths.map(|len| len as u64).max().unwrap_or(0);
        let bins = bins.max(by_time.min(sim::compare::BINS_MAX as u64)).max(1);
        let counts = figures().flat_map(|it| it.asked.iter().chain(&it.passed));
        Self { bins, bin_ns, most: counts.copied().max().unwrap_or(0).max(1) }
    }

    fn x(&self, bin: u64) -> u64 {
        LEFT + (RIGHT - LEFT) * bin.min(self.bins) / self.bins
    }

    fn height(&self, count: u64) -> u64 {
        let height = u128::from(CHART) * u128::from(count) / u128::from(self.most);
        let height = u64::try_from(height).expect("no count exceeds the maximum");
        if count > 0 { height.max(HEIGHT_MIN) } else { 0 }
    }

    /// The outline of `counts` above the line at `base`.
    fn outline(&self, counts: &[u64], base: u64) -> String {
        let mut path = format!("M{LEFT} {base}");
        let mut before = 0;
        for (bin, count) in (0..).zip(counts) {
            let height = self.height(*count);
            if height != before {
                let _ = write!(path, "H{}V{}", self.x(bin), base - height);
                before = height;
            }
        }
        let _ = write!(path, "H{}V{base}z", self.x(counts.len() as u64));
        path
    }
}

fn draw_head(svg: &mut Svg, report: &ComparisonReport, scale: &ChartScale) {
    let rate = limiter::Rate { count: report.limit, period_ns: report.period_ns };
    let head = format!(
        "{}: {} calls under {}, burst {}",
        report.traffic,
        grouped(report.calls),
        show_rate(rate),
        grouped(report.burst)
    );
    text(svg, 160, 290, 160, INK, &head);
    let legend = format!(
        "units in each {}, {} at the top; requested in grey, admitted in colour",
        duration_ns(scale.bin_ns),
        grouped(scale.most)
    );
    text(svg, 160, 500, 110, PALE_INK, &legend);
}

/// Draws the period boundaries, labelled with the time since the traffic started.
fn draw_periods(svg: &mut Svg, report: &ComparisonReport, scale: &ChartScale, bottom: u64) {
    let (length_ns, period_ns) =
        (u128::from(scale.bins) * u128::from(scale.bin_ns), u128::from(report.period_ns.max(1)));
    let periods = u64::try_from(length_ns / period_ns).unwrap_or(u64::MAX);
    if periods > PERIODS_MAX || report.trace.is_some() {
        text(svg, LEFT, bottom + 150, 110, PALE_INK, "0");
        let end = duration_ms(u64::try_from(length_ns / 1_000_000).unwrap_or(u64::MAX));
        anchored(svg, RIGHT, bottom + 150, "end", &end);
        return;
    }
    let mut lines = String::new();
    for period in 0..=periods {
        let at_ns = u128::from(period) * period_ns;
        let x = u128::from(RIGHT - LEFT) * at_ns / length_ns;
        let x = LEFT + u64::try_from(x).expect("the period starts within the chart");
        let _ = write!(lines, "M{x} {TOP}V{bottom}");
        let at_ms = u64::try_from(at_ns / 1_000_000).unwrap_or(u64::MAX);
        anchored(svg, x, bottom + 150, "middle", &mark(at_ms));
    }
    svg.path(&[("d", &lines), ("stroke", &"#eaeef2"), ("stroke-width", &10)]);
}

/// Formats an axis label in the largest unit that divides the time.
fn mark(at_ms: u64) -> String {
    const UNITS: [(u64, &str); 4] =
        [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")];
    match UNITS.into_iter().find(|(unit_ms, _)| at_ms.is_multiple_of(*unit_ms)) {
        _ if at_ms == 0 => "0".to_owned(),
        Some((unit_ms, unit)) => format!("{} {unit}", at_ms / unit_ms),
        None => format!("{at_ms} ms"),
    }
}

fn draw_row(svg: &mut Svg, figures: &AlgorithmFigures, scale: &ChartScale, base: u64, color: &str) {
    svg.path(&[("d", &scale.outline(&figures.asked, base)), ("fill", &REQUESTED_COLOR)]);
    svg.path(&[("d", &scale.outline(&figures.passed, base)), ("fill", &color)]);
    let axis = format!("M{LEFT} {base}H{RIGHT}");
    svg.path(&[("d", &axis), ("stroke", &"#afb8c1"), ("stroke-width", &10)]);
}

fn text(svg: &mut Svg, x: u64, y: u64, size: u64, fill: &str, label: &str) {
    svg.text(label, &[("x", &x), ("y", &y), ("font-size", &size), ("fill", &fill)]);
}

fn anchored(svg: &mut Svg, x: u64, y: u64, anchor: &str, label: &str) {
    svg.text(
        label,
        &[("x", &x), ("y", &y), ("font-size", &110), ("fill", &PALE_INK), ("text-anchor", &anchor)],
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outline_goes_up_and_down_and_comes_back() {
        let scale = ChartScale { bins: 7, bin_ns: 1, most: 10 };
        let path = scale.outline(&[0, 10, 10, 5, 0, 1], 1_000);
        // Each of the seven bins is 1,100 wide, and a count of ten is 680 high.
        let want = "M1700 1000H2800V320H5000V660H6100V1000H7200V932H8300V1000z";
        assert_eq!(path, want);
        assert_eq!(scale.height(1), 68);
        assert_eq!(ChartScale { most: 10_000, ..scale }.height(1), HEIGHT_MIN, "stays visible");
    }

    #[test]
    fn marks_are_whole_numbers() {
        let marks = [0, 1_500, 60_000, 90_000, 7_200_000].map(mark);
        assert_eq!(marks, ["0", "1500 ms", "1 min", "90 s", "2 h"]);
    }
}
