//! Renders a verdict as one page without scripts, which loads nothing.
//!
//! A chart is an SVG that stretches to its box. Its labels are HTML, so they keep their size.

use std::fmt::Write;

use lab::svg::escape;

use super::figures::Slice;
use super::text::{figure, printable, seconds};
use super::verdict::{Outcome, RuleVerdict, Verdict};
use crate::clock::NS_PER_MS;

const STYLE: &str = include_str!("page.css");
/// The height of a chart in its own units. A slice is one unit wide.
const HEIGHT: f64 = 100.0;
/// A few honest checks that were denied can fail a run, so their bar must not vanish in a flood.
const NEEDLESS_HEIGHT_MIN: f64 = 4.0;

/// A series of a chart: its class in the style sheet, its name, and a value for each slice.
type Series = (&'static str, &'static str, Vec<f64>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum ChartKind {
    StackedBars,
    Lines,
}

impl Verdict {
    /// Renders the report as a page with charts.
    pub fn to_html(&self) -> String {
        let (word, summary, class) =
            (self.outcome.word(), text(&self.summary()), class(self.outcome));
        let mut html = format!(
            "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
             <meta http-equiv=\"Content-Security-Policy\" \
             content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
             <title>{word}: rlnode bench</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n\
             <header class=\"{class}\">\n<p>rlnode bench</p>\n<h1><b>{word}</b> {summary}</h1>\n"
        );
        // Writing to a string does not fail.
        for problem in &self.problems {
            let _ = writeln!(html, "<p class=\"bad\">{}</p>", text(problem));
        }
        let left_out = self.left_out.iter().map(|it| format!("left out: {it}"));
        for line in self.setting().into_iter().chain(left_out) {
            let _ = writeln!(html, "<p>{}</p>", text(&line));
        }
        html.push_str("</header>\n<main>\n");
        let mut limits: Vec<_> = self.limits.iter().collect();
        limits.sort_by_key(|it| it.verdict == Outcome::Holds);
        limits.into_iter().for_each(|limit| self.write_limit(&mut html, limit));
        let _ = writeln!(html, "<p>{}</p>", text(&self.legend().join(" ")));
        html + "</main>\n</body>\n</html>\n"
    }

    fn write_limit(&self, html: &mut String, limit: &RuleVerdict) {
        let _ = writeln!(
            html,
            "<section class=\"{}\">\n<h2><b>{}</b> {} <small>{}</small></h2>\n<dl>",
            class(limit.verdict),
            limit.verdict.word(),
            text(&limit.name),
            text(&limit.description())
        );
        for it in limit.findings() {
            let class = if it.is_bad { " class=\"bad\"" } else { "" };
            let _ = writeln!(html, "<dt>{}</dt><dd{class}>{}</dd>", it.label, text(&it.text));
        }
        html.push_str("</dl>\n<div class=\"charts\">\n");
        let slices = &limit.figures.timeline;
        let each = |value: fn(&Slice) -> f64| slices.iter().map(value).collect::<Vec<_>>();
        let per_s = |value| {
            let step_s = self.run.length_ms as f64 / 1e3 / slices.len() as f64;
            each(value).into_iter().map(|count| count / step_s).collect()
        };
        let so_far = |value| {
            let add = |sum: &mut f64, units| {
                *sum += units;
                Some(*sum)
            };
            each(value).into_iter().scan(0.0, add).collect()
        };
        let checks = [
            ("needless", "legitimate, but denied", per_s(|it| it.honest_denied as f64)),
            ("admitted", "admitted", per_s(|it| it.admitted as f64)),
            ("denied", "denied", per_s(|it| it.denied as f64)),
        ];
        self.write_chart(html, "Checks per second", ChartKind::StackedBars, &checks);
        if limit.figures.keys_above.keys > 0 {
            let units = [
                ("admitted", "this cluster", so_far(|it| it.units_above as f64)),
                ("exact", "an exact limiter", so_far(|it| it.exact_units_above as f64)),
            ];
            self.write_chart(html, "Admitted so far to flooding keys", ChartKind::Lines, &units);
        }
        let latency = [("admitted", "p99", each(|it| it.p99_ms))];
        self.write_chart(html, "Latency in ms", ChartKind::StackedBars, &latency);
        html.push_str("</div>\n</section>\n");
    }

    fn write_chart(&self, html: &mut String, title: &str, kind: ChartKind, series: &[Series]) {
        let width = series[0].2.len();
        let highest = |slice: usize| {
            let values = series.iter().map(|(.., values)| values[slice]);
            if kind == ChartKind::Lines { values.fold(0.0, f64::max) } else { values.sum() }
        };
        let top = round_up((0..width).map(highest).fold(0.0, f64::max));
        let _ = writeln!(
            html,
            "<figure>\n<figcaption>{title}</figcaption>\n\
             <div class=\"y\"><span>{}</span><span>{}</span><span>0</span></div>\n\
             <svg viewBox=\"0 0 {width} {HEIGHT}\" preserveAspectRatio=\"none\" role=\"img\" \
             aria-label=\"{title}, over time\">",
            figure(top),
            figure(top / 2.0)
        );
        let x = |ms: u64| ms as f64 * width as f64 / self.run.length_ms as f64;
        for fault in &self.cluster.faults {
            let (from, to, what) = (x(fault.from_ms), x(fault.to_ms), text(&fault.to_string()));
            let _ = writeln!(
                html,
                "<path class=\"fault\" d=\"M{from:.2} 0H{to:.2}V{HEIGHT}H{from:.2}z\">\
                 <title>{what}</title></path>"
            );
        }
        let _ =
            writeln!(html, "<path class=\"grid\" d=\"M0 0H{width}M0 {}H{width}\"/>", HEIGHT / 2.0);
        let (mut floors, mut legend) = (vec![HEIGHT; width], String::new());
        for (class, name, values) in series {
            let least = if *class == "needless" { NEEDLESS_HEIGHT_MIN } else { 0.0 };
            let height =
                |value: &f64| if *value > 0.0 { (value * HEIGHT / top).max(least) } else { 0.0 };
            let heights = values.iter().map(height);
            let (shape, path) = match kind {
                ChartKind::StackedBars => ("bars", bars(&mut floors, heights)),
                ChartKind::Lines => ("line", line(heights)),
            };
            let _ = writeln!(html, "<path class=\"{shape} {class}\" d=\"{path}\"/>");
            let _ = write!(legend, "<li class=\"{class}\">{name}</li>");
        }
        legend.extend(self.cluster.faults.first().map(|_| "<li class=\"fault\">fault</li>"));
        let [middle, end] = [2, 1].map(|part| seconds(self.run.length_ms * NS_PER_MS / part));
        let _ = writeln!(
            html,
            "</svg>\n<div class=\"x\"><span>0 s</span><span>{middle}</span><span>{end}</span></div>\n\
             <ul>{legend}</ul>\n</figure>"
        );
    }
}

/// Stacks a bar on each of `floors`, and raises them.
fn bars(floors: &mut [f64], heights: impl Iterator<Item = f64>) -> String {
    let bars = floors.iter_mut().zip(heights).enumerate().filter(|(_, (_, height))| *height > 0.0);
    let bar = |(slice, (floor, height)): (usize, (&mut f64, f64))| {
        *floor -= height;
        format!("M{slice}.1 {floor:.1}h.8v{height:.1}h-.8z")
    };
    bars.map(bar).collect()
}

fn line(heights: impl Iterator<Item = f64>) -> String {
    let points =
        (1..).zip(heights).map(|(end, height): (u64, _)| format!("L{end} {:.1}", HEIGHT - height));
    format!("M0 {HEIGHT}{}", points.collect::<String>())
}

/// The next round number whose half is round too.
fn round_up(most: f64) -> f64 {
    let power = 10_f64.powf(most.max(0.1).log10().floor());
    let steps = [1.0, 2.0, 3.0, 4.0, 6.0, 8.0].into_iter().map(|it| it * power);
    steps.into_iter().find(|it| *it >= most).unwrap_or(10.0 * power)
}

fn class(outcome: Outcome) -> String {
    outcome.word().to_lowercase()
}

/// Escapes text for HTML, and sets what stands in backticks as code.
fn text(text: &str) -> String {
    let escaped = escape(&printable(text));
    let parts = escaped.split('`').zip([false, true].into_iter().cycle());
    parts
        .map(|(part, is_code)| if is_code { format!("<code>{part}</code>") } else { part.into() })
        .collect()
}
