//! Draws the SVG chart: the checks that each node gets, and then one row per contender. A row shows
//! where the contender admits more or fewer checks than an exact central limiter. Equal data gives
//! equal bytes.

use lab::number::grouped;
use lab::svg::{PALE_INK, Svg};
use load_test::clock::NS_PER_MS;

use super::measure::central;
use super::report::{ContenderRuns, OvershootRun};
use super::schedule::{LimitParameters, WorkloadSpec};
use crate::picture::{BAR_NS, Panel, Text, draw_legend, grouped_whole, step_of, steps};
use crate::traffic::playback::ScheduledFrame;

const WIDTH: u32 = 860;
/// Height of title, subtitle and the labels of the phases.
const HEAD: u32 = 96;
/// Height of the traffic's row, and of each contender's.
const ROW: u32 = 132;
/// Height of the bars' panel within a row.
const PANEL: f64 = 96.0;
/// Height of the legend.
const FOOT: u32 = 30;
/// The nodes' colours, which also differ in brightness.
const NODE_COLORS: [&str; 6] = ["#1d4e79", "#2f8f9d", "#8cb369", "#7d5ba6", "#9ecae1", "#4d4d4d"];
const EXACT_COLOR: &str = "#b6c2cf";
const OVER_COLOR: &str = "#b3261e";
const UNDER_COLOR: &str = "#f0a202";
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

/// The checks that were admitted, of those that were due in the time of one bar.
#[derive(Clone, Copy, Debug, Default)]
struct Bar {
    contender: u64,
    central: u64,
}

impl Bar {
    fn common(&self) -> u64 {
        self.contender.min(self.central)
    }

    fn over(&self) -> u64 {
        self.contender - self.common()
    }

    fn under(&self) -> u64 {
        self.central - self.common()
    }
}

impl Picture<'_> {
    /// Renders the chart.
    pub(super) fn to_svg(self) -> String {
        let rows = 1 + u32::try_from(self.sides.len()).expect("there are few contenders");
        let bottom = HEAD + ROW * rows;
        let members = self.spec.members;
        let title = format!("One limit on {members} nodes: who admits too many, and who too few?");
        let mut svg = Svg::card(WIDTH.into(), (bottom + FOOT).into(), 1, &title);
        self.draw_head(&mut svg, &title);
        // All rows have the scale of the traffic, so that their bars can be compared.
        let most = self.sent(|_| true).into_iter().fold(1, u64::max) as f64;
        let seconds = self.spec.seconds as f64;
        let panel = |row: u32| {
            let top = f64::from(HEAD + ROW * row);
            Panel { left: 250.0, right: 832.0, top, bottom: top + PANEL, seconds, most }
        };
        self.draw_traffic(&mut svg, &panel(0));
        for (row, side) in (1..).zip(self.sides) {
            // Independent nodes run rlnode too, and its version would say nothing about them.
            let name = if row > 1 && side.version == self.sides[0].version {
                side.name.to_owned()
            } else {
                format!("{} {}", side.name, side.version)
            };
            self.draw_contender(&mut svg, &panel(row), &name, &side.runs[0]);
        }
        let legend = [
            ("admitted", EXACT_COLOR),
            ("more than an exact limiter admits", OVER_COLOR),
            ("fewer than an exact limiter admits", UNDER_COLOR),
        ];
        draw_legend(&mut svg, panel(0).left, bottom.into(), legend);
        svg.finish()
    }

    fn draw_head(&self, svg: &mut Svg, title: &str) {
        let LimitParameters { per_s, burst } = self.spec.limit;
        Text { size: 17, weight: 600, ..Text::at(20.0, 34.0) }.push(svg, title);
        let checks: u64 = self.frames.iter().map(|frame| frame.checks).sum();
        let subtitle = format!(
            "Limit {}/s, burst {}. Every limiter gets the same {} checks (workload {}). \
             A bar covers {} ms.",
            grouped(per_s),
            grouped(burst),
            grouped(checks),
            self.spec.workload.as_str(),
            BAR_NS / NS_PER_MS
        );
        Text { fill: PALE_INK, ..Text::at(20.0, 55.0) }.push(svg, &subtitle);
    }

    fn draw_traffic(&self, svg: &mut Svg, panel: &Panel) {
        draw_name(svg, panel, "checks sent");
        let note = Text { fill: PALE_INK, ..Text::at(20.0, panel.top + 44.0) };
        note.push(svg, "coloured by node");
        panel.draw_axes(svg);
        let mut bottoms = vec![0; steps(self.spec.seconds, BAR_NS)];
        for (node, color) in (0..self.spec.members).zip(NODE_COLORS.into_iter().cycle()) {
            panel.draw_layer(svg, color, &mut bottoms, self.sent(|to| to == node).into_iter());
        }
        let phases = self.spec.workload.phases();
        for (number, phase) in phases.iter().enumerate() {
            let x = panel.x(panel.seconds * (number as f64 + 0.5) / phases.len() as f64);
            Text { anchor: "middle", weight: 600, ..Text::at(x, panel.top - 8.0) }.push(svg, phase);
        }
    }

    fn draw_contender(&self, svg: &mut Svg, panel: &Panel, name: &str, run: &OvershootRun) {
        draw_name(svg, panel, name);
        panel.draw_axes(svg);
        let bars = self.bars(run);
        let mut bottoms = vec![0; bars.len()];
        panel.draw_layer(svg, EXACT_COLOR, &mut bottoms, bars.iter().map(Bar::common));
        panel.draw_layer(svg, OVER_COLOR, &mut bottoms, bars.iter().map(Bar::over));
        panel.draw_layer(svg, UNDER_COLOR, &mut bottoms, bars.iter().map(Bar::under));
        let over = format!("{} more than exact", grouped(bars.iter().map(Bar::over).sum()));
        let under = format!("{} fewer than exact", grouped(bars.iter().map(Bar::under).sum()));
        draw_legend(svg, 20.0, panel.top + 34.0, [(over.as_str(), OVER_COLOR)]);
        draw_legend(svg, 20.0, panel.top + 53.0, [(under.as_str(), UNDER_COLOR)]);
        // A limiter that admits a check later than the exact one need not exceed the limit.
        let overshoot = match run.figures.excess.certain {
            Some(worst) if worst.units > SMALL_EXCESS => {
                format!("worst overshoot: {}", grouped_whole(worst.units))
            }
            Some(_) => "no overshoot".to_owned(),
            None => "nothing admitted".to_owned(),
        };
        Text { fill: PALE_INK, ..Text::at(20.0, panel.top + 83.0) }.push(svg, &overshoot);
    }

    /// The checks that are due in each bar at the selected nodes.
    fn sent(&self, is_selected: impl Fn(usize) -> bool) -> Vec<u64> {
        let mut bars = vec![0; steps(self.spec.seconds, BAR_NS)];
        for frame in self.frames.iter().filter(|frame| is_selected(frame.node)) {
            *step_of(&mut bars, frame.at_ns / BAR_NS) += frame.checks;
        }
        bars
    }

    /// Groups the admitted checks by their due time, so that a slow reply counts as no error.
    fn bars(&self, run: &OvershootRun) -> Vec<Bar> {
        let central = central(self.spec, run.unix_ns, self.frames, &run.seen);
        let mut bars = vec![Bar::default(); steps(self.spec.seconds, BAR_NS)];
        for ((frame, seen), by_central) in self.frames.iter().zip(&run.seen).zip(central) {
            let bar = step_of(&mut bars, frame.at_ns / BAR_NS);
            bar.contender += seen.answered.allowed;
            bar.central += by_central;
        }
        bars
    }
}

fn draw_name(svg: &mut Svg, panel: &Panel, name: &str) {
    Text { weight: 600, size: 14, ..Text::at(20.0, panel.top + 22.0) }.push(svg, name);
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
    fn errors_at_different_times_do_not_cancel() {
        let spec = spec();
        let frames = draw(&spec, 1);
        let mut side = side(&spec, &frames, true);
        // The contender admits twice the rate for a second, and then nothing.
        for seen in side.runs[0].seen.iter_mut().filter(|seen| seen.sent_ns >= Some(2 * BAR_NS)) {
            seen.answered.denied = std::mem::take(&mut seen.answered.allowed);
        }
        let picture = Picture { spec: &spec, frames: &frames, sides: std::slice::from_ref(&side) };
        let bars = picture.bars(&side.runs[0]);
        let errors: Vec<_> = bars.iter().map(|bar| (bar.over() > 0, bar.under() > 0)).collect();
        assert_eq!(errors, [(true, false), (true, false), (false, true), (false, true)]);
        let admitted: Vec<_> = bars.iter().map(|bar| bar.common() + bar.over()).collect();
        assert_eq!(admitted[..2], picture.sent(|_| true)[..2]);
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
        assert_eq!(svg.matches("worst overshoot").count(), 1);
        assert!(svg.contains(&format!("height=\"{}\"", HEAD + 3 * ROW + FOOT)));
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
