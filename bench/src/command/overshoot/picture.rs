//! Draws the SVG chart, with one row per contender. A row shows each node's admissions per 100 ms,
//! and the running total next to that of an exact central limiter. Equal data gives equal bytes.

use bench::clock::NS_PER_S;
use lab::number::grouped;
use lab::svg::{INK, PALE_INK, Svg};

use super::measure::central;
use super::report::{ContenderRuns, OvershootRun};
use super::schedule::{LimitParameters, WorkloadSpec};
use crate::picture::{BAR_NS, Panel, Text, draw_legend, step_of, steps};
use crate::traffic::playback::ScheduledFrame;

const WIDTH: u32 = 860;
/// Height of title, subtitle and legend.
const HEAD: u32 = 106;
/// Height of a contender.
const ROW: u32 = 178;
const FOOT: u32 = 14;
/// The nodes' colours, which also differ in brightness.
const NODE_COLORS: [&str; 6] = ["#1d4e79", "#2f8f9d", "#8cb369", "#e9b44c", "#c8553d", "#7d5ba6"];
const OVER_COLOR: &str = "#b3261e";
const LEFT_PANEL: (f64, f64) = (50.0, 540.0);
const RIGHT_PANEL: (f64, f64) = (606.0, 832.0);
/// Time between two points of the curve.
const POINT_NS: u64 = NS_PER_S / 50;
/// The chart reports no overshoot up to this many units.
const SMALL_EXCESS: f64 = 0.5;

/// A chart of each contender's first run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Picture<'p> {
    /// The workload and the limit.
    pub(super) spec: &'p WorkloadSpec,
    /// The schedule of the first run.
    pub(super) frames: &'p [ScheduledFrame],
    /// The contenders.
    pub(super) sides: &'p [ContenderRuns],
}

/// Each node's admitted checks in the time of one bar.
type Bar = Vec<u64>;

impl Picture<'_> {
    /// Renders the chart.
    pub(super) fn to_svg(self) -> String {
        let rows: Vec<_> = self.sides.iter().map(|side| (side, &side.runs[0])).collect();
        let height =
            HEAD + ROW * u32::try_from(rows.len()).expect("there are few contenders") + FOOT;
        let members = self.spec.members;
        let title = format!("One limit on {members} nodes: checks admitted per 100 ms, by node");
        let mut svg = Svg::card(WIDTH.into(), height.into(), 1, &title);
        self.draw_head(&mut svg, &title);
        // One scale for all, so that bars can be compared.
        let bars: Vec<_> = rows.iter().map(|(_, run)| self.bars(run)).collect();
        let tallest = bars.iter().flatten().map(|bar| bar.iter().sum::<u64>()).max();
        let tallest = tallest.expect("a chart has at least one bar");
        let curves: Vec<_> = rows.iter().map(|(_, run)| self.curves(run)).collect();
        let most = curves.iter().flatten().filter_map(|curve| curve.last()).max();
        let most = most.copied().expect("a curve has at least one point").max(1) as f64;
        for (place, ((side, run), (bars, curves))) in
            (0..).zip(rows.iter().zip(bars.iter().zip(&curves)))
        {
            let top = f64::from(HEAD + ROW * place);
            draw_row_head(&mut svg, side, run, top);
            self.draw_bars(&mut svg, bars, tallest.max(1) as f64, top);
            self.draw_curves(&mut svg, curves, most, top);
        }
        svg.finish()
    }

    fn draw_head(&self, svg: &mut Svg, title: &str) {
        let LimitParameters { per_s, burst } = self.spec.limit;
        let members = self.spec.members;
        let heading = Text { size: 17, weight: 600, ..Text::at(20.0, 34.0) };
        heading.push(svg, title);
        let checks: u64 = self.frames.iter().map(|frame| frame.checks).sum();
        let subtitle = format!(
            "Limit {}/s, burst {}; workload {}: {} checks in {} s, the same for all. \
             Dashed: the limit.",
            grouped(per_s),
            grouped(burst),
            self.spec.workload.as_str(),
            grouped(checks),
            self.spec.seconds
        );
        Text { fill: PALE_INK, ..Text::at(20.0, 55.0) }.push(svg, &subtitle);
        let names: Vec<_> = (0..members).map(bench::local::node_name).collect();
        let styles = names.iter().enumerate().map(|(node, name)| (name.as_str(), color(node)));
        draw_legend(svg, 20.0, 70.0, styles);
    }

    fn draw_bars(&self, svg: &mut Svg, bars: &[Bar], most: f64, top: f64) {
        let (left, right) = LEFT_PANEL;
        let panel = self.panel(left, right, most, top);
        panel.draw_axes(svg);
        let mut bottoms = vec![0; bars.len()];
        for node in 0..self.spec.members {
            panel.draw_layer(svg, color(node), &mut bottoms, bars.iter().map(|bar| bar[node]));
        }
        let per_bar = self.spec.limit.per_s as f64 * BAR_NS as f64 / NS_PER_S as f64;
        let y = panel.y(per_bar.min(most));
        draw_dashed(svg, &format!("M{left:.1} {y:.1}H{right:.1}"));
        let label = Text { anchor: "end", size: 11, ..Text::at(right, y - 4.0) };
        label.push(svg, &format!("{}/s", grouped(self.spec.limit.per_s)));
    }

    /// Draws the running total as a filled curve, and the central limiter's as a dashed one.
    fn draw_curves(&self, svg: &mut Svg, curves: &[Vec<u64>; 2], most: f64, top: f64) {
        let (left, right) = RIGHT_PANEL;
        let panel = self.panel(left, right, most, top);
        panel.draw_axes(svg);
        let [passed, central] = curves.each_ref().map(|points| line(&panel, points));
        let (color, bottom) = (NODE_COLORS[0], panel.bottom);
        let area = format!("{passed}V{bottom:.1}H{left:.1}Z");
        svg.path(&[("d", &area), ("fill", &color), ("fill-opacity", &".12")]);
        svg.path(&[("d", &passed), ("fill", &"none"), ("stroke", &color), ("stroke-width", &2)]);
        draw_dashed(svg, &central);
        let last = |points: &[u64]| {
            grouped(points.last().copied().expect("a curve has at least one point"))
        };
        let end = Text { anchor: "end", size: 11, ..Text::at(right - 6.0, bottom - 24.0) };
        Text { fill: color, ..end }.push(svg, &format!("{} admitted", last(&curves[0])));
        let end = Text { y: bottom - 9.0, ..end };
        end.push(svg, &format!("{} exact, central", last(&curves[1])));
    }

    fn panel(&self, left: f64, right: f64, most: f64, top: f64) -> Panel {
        let seconds = self.spec.seconds as f64;
        Panel { left, right, top: top + 30.0, bottom: top + 148.0, seconds, most }
    }

    /// Groups the admitted checks by 100 ms. Replies after the end count in the last bar.
    fn bars(&self, run: &OvershootRun) -> Vec<Bar> {
        let mut bars = vec![vec![0; self.spec.members]; steps(self.spec.seconds, BAR_NS)];
        for (frame, seen) in self.frames.iter().zip(&run.seen) {
            if let Some(received_ns) = seen.received_ns {
                step_of(&mut bars, received_ns / BAR_NS)[frame.node] += seen.answered.allowed;
            }
        }
        bars
    }

    /// The running totals of the contender and of the central limiter, in steps of [`POINT_NS`].
    fn curves(&self, run: &OvershootRun) -> [Vec<u64>; 2] {
        let central = central(self.spec, run.unix_ns, self.frames, &run.seen);
        let mut curves = [(); 2].map(|()| vec![0; steps(self.spec.seconds, POINT_NS)]);
        for (seen, by_central) in run.seen.iter().zip(central) {
            if let (Some(sent_ns), Some(received_ns)) = (seen.sent_ns, seen.received_ns) {
                *step_of(&mut curves[0], received_ns / POINT_NS) += seen.answered.allowed;
                *step_of(&mut curves[1], sent_ns / POINT_NS) += by_central;
            }
        }
        for curve in &mut curves {
            let mut sum = 0;
            for count in curve {
                sum += *count;
                *count = sum;
            }
        }
        curves
    }
}

/// Draws the contender's name, overshoot and utilisation.
fn draw_row_head(svg: &mut Svg, side: &ContenderRuns, run: &OvershootRun, top: f64) {
    let y = top + 16.0;
    let name = Text { weight: 600, size: 13, ..Text::at(20.0, y) };
    name.push(svg, &format!("{} {}", side.name, side.version));
    let (words, fill) = match run.figures.excess.certain {
        Some(over) if over.units > SMALL_EXCESS => {
            let percent = over.percent_of_burst;
            (
                format!(
                    "{:.0} too many in the worst window: {percent:.0} % of the burst",
                    over.units
                ),
                OVER_COLOR,
            )
        }
        Some(_) => ("no overshoot".to_owned(), INK),
        None => ("nothing admitted".to_owned(), INK),
    };
    let use_of = format!("{words}; utilisation {:.1} %", run.figures.usage.percent);
    Text { fill, anchor: "end", ..Text::at(RIGHT_PANEL.1, y) }.push(svg, &use_of);
}

fn draw_dashed(svg: &mut Svg, path: &str) {
    svg.path(&[
        ("d", &path),
        ("fill", &"none"),
        ("stroke", &INK),
        ("stroke-width", &"1.2"),
        ("stroke-dasharray", &"5 3"),
    ]);
}

fn color(node: usize) -> &'static str {
    NODE_COLORS[node % NODE_COLORS.len()]
}

fn line(panel: &Panel, points: &[u64]) -> String {
    let mut line = format!("M{:.1} {:.1}", panel.left, panel.bottom);
    for (number, &point) in (1..).zip(points) {
        let (x, y) = (panel.x_at(number * POINT_NS), panel.y(point as f64));
        line.push_str(&format!("L{x:.1} {y:.1}"));
    }
    line
}

#[cfg(test)]
mod tests {
    use sim::SimAlgorithm;

    use super::super::measure::RunFigures;
    use super::super::report::RunData;
    use super::super::schedule::draw;
    use super::super::workload::Workload;
    use super::*;
    use crate::traffic::codec::ReplyCounts;
    use crate::traffic::playback::FrameRecord;

    fn spec() -> WorkloadSpec {
        let limit = LimitParameters { per_s: 50, burst: 10 };
        let algorithm = SimAlgorithm::TokenBucket;
        WorkloadSpec {
            workload: Workload::Steady,
            members: 3,
            algorithm,
            limit,
            load_permille: 2000,
            seconds: 2,
        }
    }

    /// A contender that admits every frame, or every second frame.
    fn side(spec: &WorkloadSpec, frames: &[ScheduledFrame], passes_all: bool) -> ContenderRuns {
        let seen: Vec<_> = (0..)
            .zip(frames)
            .map(|(number, frame)| {
                let allowed = u64::from(passes_all || number % 2 == 0) * frame.checks;
                FrameRecord {
                    sent_ns: Some(frame.at_ns),
                    received_ns: Some(frame.at_ns + 1000),
                    answered: ReplyCounts {
                        allowed,
                        denied: frame.checks - allowed,
                        ..ReplyCounts::default()
                    },
                }
            })
            .collect();
        let run = OvershootRun::new(RunData {
            seed: 1,
            unix_ns: 0,
            figures: RunFigures::of(spec, 0, frames, &seen),
            exchange: None,
            reports_partitions: true,
            may_partition: false,
            seen,
        });
        ContenderRuns { name: "rlnode", version: "1".into(), runs: vec![run] }
    }

    #[test]
    fn bars_and_curves_cover_all_admitted_checks() {
        let spec = spec();
        let frames = draw(&spec, 1);
        let side = side(&spec, &frames, true);
        let picture = Picture { spec: &spec, frames: &frames, sides: std::slice::from_ref(&side) };
        let bars = picture.bars(&side.runs[0]);
        assert_eq!(bars.len(), 20);
        let checks: u64 = frames.iter().map(|frame| frame.checks).sum();
        assert_eq!(bars.iter().flatten().sum::<u64>(), checks);
        let [passed, central] = picture.curves(&side.runs[0]);
        assert_eq!(passed.last(), Some(&checks));
        assert!(central.last().unwrap() < &checks);
        assert!(passed.is_sorted() && central.is_sorted());
    }

    #[test]
    fn draws_a_row_per_contender_and_marks_overshoot() {
        let spec = spec();
        let frames = draw(&spec, 1);
        let sides = [side(&spec, &frames, false), side(&spec, &frames, true)];
        let picture = Picture { spec: &spec, frames: &frames, sides: &sides };
        let svg = picture.to_svg();
        assert_eq!(svg, picture.to_svg());
        assert_eq!(svg.matches("no overshoot").count(), 1, "{svg}");
        assert_eq!(svg.matches("too many in the worst window").count(), 1);
        assert!(svg.contains(&format!("height=\"{}\"", HEAD + 2 * ROW + FOOT)));
        assert!(svg.starts_with("<svg ") && svg.ends_with("</svg>\n"));
        assert!(!svg.contains("NaN") && !svg.contains("inf\""));
    }

    #[test]
    fn a_run_in_which_nothing_was_answered_is_drawn_too() {
        let spec = spec();
        let frames = draw(&spec, 1);
        let seen = vec![FrameRecord::default(); frames.len()];
        let figures = RunFigures::of(&spec, 0, &frames, &seen);
        let mut side = side(&spec, &frames, true);
        side.runs = vec![OvershootRun::new(RunData {
            seed: 1,
            unix_ns: 0,
            figures,
            exchange: None,
            reports_partitions: false,
            may_partition: false,
            seen,
        })];
        let svg = Picture { spec: &spec, frames: &frames, sides: &[side] }.to_svg();
        assert!(svg.contains("nothing admitted") && !svg.contains("NaN"));
    }
}
