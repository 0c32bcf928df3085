//! Draws the units that each algorithm admitted over time, on top of the requested units in grey.
//! The left chart covers only the time in which calls arrive, and the right one has running totals.
//!
//! Equal reports give equal bytes. Lengths are tenths of a pixel, so all arithmetic uses integers.

use std::fmt::Write;
use std::ops::Range;

use config::display::duration_ms;
use config::show_rate;

use super::report::ComparisonReport;
use super::text::duration_ns;
use crate::number::grouped;
use crate::svg::{INK, PALE_INK, Svg};

const WIDTH: u64 = 9_600;
const LEFT: u64 = 1_700;
const RIGHT: u64 = 6_700;
const TOTALS_LEFT: u64 = 7_100;
const TOTALS_RIGHT: u64 = 9_400;
const TOP: u64 = 900;
const ROW: u64 = 900;
/// The height of a row that only refers to an earlier one.
const SHORT_ROW: u64 = 360;
/// The height of a chart. The rest of its row is padding.
const CHART: u64 = 680;
const BOTTOM: u64 = 420;
const REQUESTED_COLOR: &str = "#d0d7de";
const COLORS: [&str; 6] = ["#0969da", "#1a7f37", "#4d8f9e", "#cf222e", "#bc7a00", "#8250df"];
/// The smallest height of a non-zero count.
const HEIGHT_MIN: u64 = 12;
/// The room that the label at each end of a chart needs.
const END_LABEL: u64 = 1_200;
/// The most period boundaries that get a grid line.
const PERIODS_MAX: u64 = 40;

/// Renders `report` as SVG, for a file or for embedding in HTML.
pub fn picture(report: &ComparisonReport) -> String {
    let rows = report.algorithms.len();
    let twins: Vec<_> = (0..rows).map(|index| earlier_twin(report, index)).collect();
    let bottom =
        TOP + twins.iter().map(|it| if it.is_some() { SHORT_ROW } else { ROW }).sum::<u64>();
    let height = bottom + BOTTOM;
    let title = format!("{} through {} algorithms", report.traffic, rows);
    let mut svg = Svg::card(WIDTH / 10, height / 10, 10, &title);
    let totals = ChartScale::of_totals(report);
    let scale = ChartScale::of_calls(report, &totals);
    draw_head(&mut svg, report, &scale, &totals);
    draw_ends(&mut svg, &totals, bottom);
    draw_periods(&mut svg, report, &scale, bottom);
    let mut top = TOP;
    for (index, algorithm) in report.algorithms.iter().enumerate() {
        if let Some(twin) = twins[index] {
            text(&mut svg, 160, top + 130, 130, INK, algorithm.algorithm);
            let same = format!("admits the same as {twin} under this traffic");
            text(&mut svg, LEFT + 60, top + 130, 110, PALE_INK, &same);
            top += SHORT_ROW;
            continue;
        }
        let base = top + CHART;
        top += ROW;
        text(&mut svg, 160, base - CHART / 2, 130, INK, algorithm.algorithm);
        match &algorithm.alone {
            Some(figures) => {
                let color = COLORS[index % COLORS.len()];
                draw_chart(&mut svg, &figures.asked, &figures.passed, &scale, base, color);
                let asked = running_totals(&figures.asked, totals.bins);
                let passed = running_totals(&figures.passed, totals.bins);
                draw_chart(&mut svg, &asked, &passed, &totals, base, color);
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

/// The first algorithm above the row `index` with the same charts and figures, if there is one.
/// A reader would search equal charts for a difference.
fn earlier_twin(report: &ComparisonReport, index: usize) -> Option<&str> {
    let shown = |index: usize| {
        let figures = report.algorithms[index].alone.as_ref()?;
        Some((&figures.passed, figures.denied, figures.worst_two_seconds))
    };
    let own = shown(index)?;
    (0..index).find(|it| shown(*it) == Some(own)).map(|it| report.algorithms[it].algorithm)
}

/// Maps times and counts to coordinates.
struct ChartScale {
    left: u64,
    right: u64,
    /// The bin at the left edge.
    first: u64,
    /// The number of bins shown; above 0.
    bins: u64,
    bin_ns: u64,
    /// Count at the top of a chart; above 0.
    most: u64,
}

impl ChartScale {
    /// The scale of the running totals, which covers the whole time.
    fn of_totals(report: &ComparisonReport) -> Self {
        let figures = || report.algorithms.iter().filter_map(|algorithm| algorithm.alone.as_ref());
        let bin_ns = figures().map(|it| it.bin_ns).max().unwrap_or(1).max(1);
        let lengths = figures().flat_map(|it| [it.asked.len(), it.passed.len()]);
        // The chart includes idle time at the end.
        let by_time = (report.duration_ms.saturating_mul(1_000_000)).div_ceil(bin_ns);
        let bins = lengths.map(|len| len as u64).max().unwrap_or(0);
        let bins = bins.max(by_time.min(sim::compare::BINS_MAX as u64)).max(1);
        let counts = figures().flat_map(|it| [&it.asked, &it.passed]);
        let most = counts.flat_map(|counts| running_totals(counts, bins)).fold(1, u64::max);
        Self { left: TOTALS_LEFT, right: TOTALS_RIGHT, first: 0, bins, bin_ns, most }
    }

    /// The scale of the bars, which leaves out the idle time at both ends of `whole`.
    fn of_calls(report: &ComparisonReport, whole: &Self) -> Self {
        let figures = || report.algorithms.iter().filter_map(|algorithm| algorithm.alone.as_ref());
        // Every algorithm gets the same calls.
        let shown = figures().next().and_then(|it| busy_bins(&it.asked)).unwrap_or(0..whole.bins);
        let bins = shown.end.min(whole.bins) - shown.start;
        let counts = figures().flat_map(|it| it.asked.iter().chain(&it.passed));
        let most = counts.copied().fold(1, u64::max);
        Self { left: LEFT, right: RIGHT, first: shown.start, bins, bin_ns: whole.bin_ns, most }
    }

    /// Bins outside the chart collapse onto its edges.
    fn x(&self, bin: u64) -> u64 {
        let shown = bin.saturating_sub(self.first).min(self.bins);
        self.left + (self.right - self.left) * shown / self.bins
    }

    fn height(&self, count: u64) -> u64 {
        let height = u128::from(CHART) * u128::from(count) / u128::from(self.most);
        let height = u64::try_from(height).expect("no count exceeds the maximum");
        if count > 0 { height.max(HEIGHT_MIN) } else { 0 }
    }

    /// The outline of `counts` above the line at `base`.
    fn outline(&self, counts: &[u64], base: u64) -> String {
        let mut path = format!("M{} {base}", self.left);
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

/// The bins from the first call to the last, with one more on each side, if there is a call.
fn busy_bins(asked: &[u64]) -> Option<Range<u64>> {
    let first = asked.iter().position(|units| *units > 0)? as u64;
    let last = asked.iter().rposition(|units| *units > 0)? as u64;
    Some(first.saturating_sub(1)..last + 2)
}

/// The sum of `counts` up to each of `bins` bins.
fn running_totals(counts: &[u64], bins: u64) -> Vec<u64> {
    let mut totals = Vec::new();
    let mut sum = 0_u64;
    for (_, count) in (0..bins).zip(counts.iter().chain(std::iter::repeat(&0))) {
        sum = sum.saturating_add(*count);
        totals.push(sum);
    }
    totals
}

fn draw_head(svg: &mut Svg, report: &ComparisonReport, scale: &ChartScale, totals: &ChartScale) {
    let rate = limiter::Rate { count: report.limit, period_ns: report.period_ns };
    let head = format!(
        "{}: {} calls under {}, burst {}",
        report.traffic,
        grouped(report.calls),
        show_rate(rate),
        grouped(report.burst)
    );
    text(svg, 160, 290, 160, INK, &head);
    text(svg, 160, 500, 110, PALE_INK, "requested in grey, admitted in colour");
    let each =
        format!("units in each {}, {} at the top", duration_ns(scale.bin_ns), grouped(scale.most));
    text(svg, scale.left, TOP - 120, 110, INK, &each);
    let total = format!("running total, {} at the top", grouped(totals.most));
    text(svg, totals.left, TOP - 120, 110, INK, &total);
}

/// Labels both ends of a chart with the time since the traffic started.
fn draw_ends(svg: &mut Svg, scale: &ChartScale, bottom: u64) {
    for (bin, anchor) in [(scale.first, "start"), (scale.first + scale.bins, "end")] {
        let at_ms = bin.saturating_mul(scale.bin_ns) / 1_000_000;
        let label = if bin == 0 { "0".to_owned() } else { duration_ms(at_ms) };
        anchored(svg, scale.x(bin), bottom + 150, anchor, &label);
    }
}

/// Draws the period boundaries, labelled with the time since the traffic started.
fn draw_periods(svg: &mut Svg, report: &ComparisonReport, scale: &ChartScale, bottom: u64) {
    let (length_ns, period_ns) =
        (u128::from(scale.bins) * u128::from(scale.bin_ns), u128::from(report.period_ns.max(1)));
    let periods = u64::try_from(length_ns / period_ns).unwrap_or(u64::MAX);
    if periods > PERIODS_MAX || report.trace.is_some() {
        draw_ends(svg, scale, bottom);
        return;
    }
    // A single boundary would not tell how long the chart is.
    if periods == 0 {
        draw_ends(svg, scale, bottom);
    }
    let mut lines = String::new();
    let from_ns = u128::from(scale.first) * u128::from(scale.bin_ns);
    for period in from_ns.div_ceil(period_ns)..=(from_ns + length_ns) / period_ns {
        let at_ns = period * period_ns;
        let x = u128::from(RIGHT - LEFT) * (at_ns - from_ns) / length_ns;
        let x = LEFT + u64::try_from(x).expect("the period starts within the chart");
        let _ = write!(lines, "M{x} {TOP}V{bottom}");
        let at_ms = u64::try_from(at_ns / 1_000_000).unwrap_or(u64::MAX);
        if periods > 0 || (LEFT + END_LABEL..RIGHT - END_LABEL).contains(&x) {
            anchored(svg, x, bottom + 150, "middle", &mark(at_ms));
        }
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

fn draw_chart(
    svg: &mut Svg,
    asked: &[u64],
    passed: &[u64],
    scale: &ChartScale,
    base: u64,
    color: &str,
) {
    svg.path(&[("d", &scale.outline(asked, base)), ("fill", &REQUESTED_COLOR)]);
    svg.path(&[("d", &scale.outline(passed, base)), ("fill", &color)]);
    let axis = format!("M{} {base}H{}", scale.left, scale.right);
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
        let scale =
            ChartScale { left: 1_700, right: 9_400, first: 0, bins: 7, bin_ns: 1, most: 10 };
        let path = scale.outline(&[0, 10, 10, 5, 0, 1], 1_000);
        // Each of the seven bins is 1,100 wide, and a count of ten is 680 high.
        let want = "M1700 1000H2800V320H5000V660H6100V1000H7200V932H8300V1000z";
        assert_eq!(path, want);
        assert_eq!(scale.height(1), 68);
        assert_eq!(ChartScale { most: 10_000, ..scale }.height(1), HEIGHT_MIN, "stays visible");
    }

    /// The default traffic fills two of 96 bins, which left its picture almost empty.
    #[test]
    fn the_bars_leave_out_idle_time_at_both_ends() {
        assert_eq!(busy_bins(&[0, 0, 0, 5, 5, 0, 0, 0]), Some(2..6));
        assert_eq!(busy_bins(&[5]), Some(0..2));
        assert_eq!(busy_bins(&[0]), None);
        let scale = ChartScale { left: 100, right: 500, first: 2, bins: 4, bin_ns: 1, most: 5 };
        assert_eq!([0, 3, 8].map(|bin| scale.x(bin)), [100, 200, 500]);
    }

    #[test]
    fn a_running_total_lasts_to_the_end() {
        assert_eq!(running_totals(&[1, 0, 2], 5), [1, 1, 3, 3, 3]);
    }

    #[test]
    fn marks_are_whole_numbers() {
        let marks = [0, 1_500, 60_000, 90_000, 7_200_000].map(mark);
        assert_eq!(marks, ["0", "1500 ms", "1 min", "90 s", "2 h"]);
    }
}
