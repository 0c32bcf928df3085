//! Lays out the dashboard: the chart, the table of nodes, the totals, the events and the keys.

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Modifier, Style};

use super::MEMBERS_MAX;
use super::chart::{Chart, Palette, rows_below_line};
use super::event_log::DemoEventLog;
use super::format::{letter, seconds, tenths};
use super::pen::{Pen, bold, dim, right};
use super::script::Action;
use super::table::NodeTable;
use super::tally::{BIN_NS, BINS_PER_S, DemoFigures};
use super::view::FleetView;
use crate::number::grouped;

/// From this terminal width on, a chart column is one bin of 100 ms instead of two.
const WIDE: u16 = 100;
/// The dashboard is unreadable below this width.
const WIDTH_MIN: u16 = 44;
/// The width of the axis labels left of the chart.
const GUTTER: u16 = 7;
/// The rows that every layout has: title, legend, marks, table header and total, two summary lines,
/// two blank lines, and keys.
const ROWS_FIXED: u16 = 10;
/// The fewest rows for the chart and the events together.
const ROWS_LEFT_MIN: u16 = 4;
/// The rows that a 24-row terminal leaves for the chart and the events.
const ROWS_LEFT_SMALL: u16 = 11;
const KEYS: [(&str, &str); 8] = [
    ("b", "burst"),
    ("l", "lull"),
    ("c", "cut"),
    ("h", "heal"),
    ("k", "kill"),
    ("j", "join"),
    ("Tab", "node"),
    ("q", "quit"),
];

/// The data of one frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dashboard<'a> {
    pub(super) now_ns: u64,
    /// The clients' statistics.
    pub(super) figures: &'a DemoFigures,
    /// The nodes' own status.
    pub(super) fleet_view: FleetView<'a>,
    pub(super) event_log: &'a DemoEventLog,
    /// The script's next action and its time in milliseconds, if any.
    pub(super) next: Option<(u64, Action)>,
    /// Whether the traffic has started.
    pub(super) has_begun: bool,
}

/// The presentation of the dashboard.
#[derive(Clone, Copy, Debug)]
pub(super) struct DashboardStyle {
    pub(super) palette: Palette,
    /// The node that key presses apply to. `None` means that the output is not interactive.
    pub(super) selected: Option<usize>,
}

impl Dashboard<'_> {
    /// Draws as much of the dashboard as fits into `area`.
    pub(super) fn draw(&self, appearance: DashboardStyle, area: Rect, buffer: &mut Buffer) {
        let nodes = u16::try_from(self.fleet_view.nodes.len()).expect("a demo has few nodes");
        let fixed = ROWS_FIXED.saturating_add(nodes);
        let left = area.height.saturating_sub(fixed);
        if area.width < WIDTH_MIN || left < ROWS_LEFT_MIN {
            if !area.is_empty() {
                let least = format!("{WIDTH_MIN} x {} is the minimum size", fixed + ROWS_LEFT_MIN);
                Pen::new(area, buffer).put(&least, Style::new());
            }
            return;
        }
        // A taller terminal gets a blank line below the chart.
        let gap = u16::from(left > ROWS_LEFT_SMALL);
        // An even number of rows, so that the top of the chart is twice the refill rate.
        let chart = (left - left / 3 - gap) / 2 * 2;
        let events = left - chart - gap;
        let heights = [1, 1, chart, 1, gap, nodes + 2, 1, 2, 1, events, 1];
        let mut top = area.top();
        let rows = heights.map(|height| {
            let row = Rect { y: top, height, ..area };
            top += height;
            row
        });
        let [title, legend, chart, marks, _, table, _, sums, _, events, keys] = rows;
        self.draw_title(title, buffer);
        self.draw_legend(appearance.palette, legend, buffer);
        self.draw_chart(appearance.palette, chart, buffer);
        self.draw_marks(marks, buffer);
        NodeTable { dashboard: self, appearance }.draw(table, buffer);
        self.draw_sums(appearance.palette, sums, buffer);
        self.draw_events(events, buffer);
        if appearance.selected.is_some() {
            draw_keys(keys, buffer);
        }
    }

    fn draw_title(&self, area: Rect, buffer: &mut Buffer) {
        let limit = self.figures.limit();
        let nodes = self.fleet_view.nodes.len();
        let what = format!(
            "{nodes} nodes in this process hold one limit: {}/s, burst {}",
            limit.per_s, limit.burst
        );
        let time = if self.has_begun {
            seconds(self.figures.elapsed_ms(self.now_ns))
        } else {
            "forming the cluster ...".to_owned()
        };
        let before = right(inner(area), &time, bold(), buffer);
        let mut pen = Pen::new(before, buffer);
        pen.skip(1).put("rlnode demo", bold()).skip(3).put(&what, Style::new());
    }

    fn draw_legend(&self, palette: Palette, area: Rect, buffer: &mut Buffer) {
        let ms = bins_per_column(area) * BIN_NS / 1_000_000;
        let next = self.next.map(|(at_ms, action)| format!("next: {} {action}", seconds(at_ms)));
        let before = next.map_or(area, |next| right(inner(area), &next, dim(), buffer));
        let mut pen = Pen::new(before, buffer);
        pen.skip(1).put(&format!("admitted per {ms} ms"), dim()).skip(2);
        for node in 0..self.fleet_view.nodes.len() {
            pen.put(palette.block(node), palette.node(node))
                .skip(1)
                .put(letter(node), Style::new())
                .skip(2);
        }
        pen.put("▁ refill rate", Style::new());
        let hint = "; taller bars spend the saved burst";
        if hint.len() <= pen.space() {
            pen.put(hint, Style::new());
        }
    }

    fn draw_chart(&self, palette: Palette, area: Rect, buffer: &mut Buffer) {
        let per_s = self.figures.limit().per_s;
        let line = rows_below_line(area.height);
        let top = per_s * u64::from(area.height) / u64::from(line);
        for (row, value) in [(0, 0), (line, per_s), (area.height - 1, top)] {
            let text = if value == 0 { "0".to_owned() } else { format!("{value}/s") };
            let style = if row == line { Style::new() } else { dim() };
            let y = area.bottom() - 1 - row;
            right(Rect { y, height: 1, width: GUTTER - 1, ..area }, &text, style, buffer);
        }
        let bins = bins_per_column(area);
        let area = chart_area(area);
        let columns = self.columns(bins, area.width);
        Chart { columns: &columns, refill: per_s * bins / BINS_PER_S, palette }.draw(area, buffer);
    }

    /// Sums the admitted calls into completed columns of `bins` bins each, oldest first.
    fn columns(&self, bins: u64, width: u16) -> Vec<[u64; MEMBERS_MAX]> {
        let over = self.figures.number(self.now_ns) / bins;
        let from = over.saturating_sub(u64::from(width));
        let column = |column: u64| {
            let mut sum = [0; MEMBERS_MAX];
            for number in column * bins..(column + 1) * bins {
                let admitted = self.figures.bin_at(number).admitted;
                sum.iter_mut().zip(admitted).for_each(|(sum, units)| *sum += units);
            }
            sum
        };
        if self.has_begun { (from..over).map(column).collect() } else { Vec::new() }
    }

    /// Marks each event below the column of its time.
    fn draw_marks(&self, area: Rect, buffer: &mut Buffer) {
        let bins = bins_per_column(area);
        let area = chart_area(area);
        for x in area.left()..area.right() {
            buffer.set_string(x, area.y, "─", dim());
        }
        let over = self.figures.number(self.now_ns) / bins;
        let mut free = area.right();
        for event in self.event_log.events().rev() {
            let Some(mark) = &event.mark else { continue };
            let column = event.at_ms * 1_000_000 / (BIN_NS * bins);
            let age = over.saturating_sub(column);
            let Some(x) = u16::try_from(age).ok().and_then(|age| area.right().checked_sub(age))
            else {
                break;
            };
            // A very recent event has no completed column yet.
            let x = x.min(area.right() - 1);
            if x < area.left() {
                break;
            }
            let text = format!("▴{mark}");
            let width = u16::try_from(text.chars().count()).expect("labels are short");
            // Omit the label rather than truncate it.
            let text = if width <= free.saturating_sub(x) { text.as_str() } else { "▴" };
            if x < free {
                buffer.set_string(x, area.y, text, bold());
                free = x;
            }
        }
    }

    fn draw_sums(&self, palette: Palette, area: Rect, buffer: &mut Buffer) {
        let limit = self.figures.limit();
        let totals = self.figures.totals();
        let allowance = self.figures.allowance(self.now_ns);
        let worst = self.figures.worst_overshoot_milli();
        let mut pen = Pen::new(Rect { height: 1, ..area }, buffer);
        let style =
            if totals.admitted > allowance { palette.alarming() } else { palette.healthy() };
        pen.skip(1).put(&grouped(totals.admitted), style.add_modifier(Modifier::BOLD));
        let of = format!(
            " admitted, of {} = {} + {}/s x {}; a central limiter {}",
            grouped(allowance),
            limit.burst,
            limit.per_s,
            seconds(self.figures.elapsed_ms(self.now_ns)),
            grouped(self.figures.central_admitted())
        );
        pen.put(&of, Style::new());
        let mut pen = Pen::new(Rect { y: area.y + 1, height: 1, ..area }, buffer);
        let style = if worst > 0 { palette.alarming() } else { palette.healthy() };
        pen.skip(1).put(&tenths(worst), style.add_modifier(Modifier::BOLD));
        let rest = format!(
            " above burst + refill in the worst window; {} denied, {} waited for peers",
            grouped(totals.denied_limit + totals.denied_share),
            grouped(totals.deferred)
        );
        pen.put(&rest, Style::new());
    }

    fn draw_events(&self, area: Rect, buffer: &mut Buffer) {
        let count = usize::from(area.height);
        let mut latest: Vec<_> = self.event_log.events().rev().take(count).collect();
        latest.reverse();
        let rows = area.top()..area.bottom();
        let last = latest.len().saturating_sub(1);
        for (position, (y, event)) in rows.zip(latest).enumerate() {
            let style = if position == last { Style::new() } else { dim() };
            Pen::new(Rect { y, height: 1, ..area }, buffer).put(&event.whole_line(), style);
        }
    }
}

fn draw_keys(area: Rect, buffer: &mut Buffer) {
    let mut pen = Pen::new(area, buffer);
    pen.skip(1);
    for (key, word) in KEYS {
        pen.put(key, bold()).skip(1).put(word, dim()).skip(2);
    }
}

/// Returns `area` with a right margin of one column.
fn inner(area: Rect) -> Rect {
    Rect { width: area.width.saturating_sub(1), ..area }
}

fn chart_area(area: Rect) -> Rect {
    Rect { x: area.x + GUTTER, width: area.width - GUTTER - 1, ..area }
}

/// Bins in a column of the chart, by the width of the whole screen.
fn bins_per_column(screen: Rect) -> u64 {
    if screen.width >= WIDE { 1 } else { 2 }
}

#[cfg(test)]
mod tests {
    use limiter::Reason;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::super::LIMIT;
    use super::super::tally::{CallOrigin, CallTally};
    use super::super::view::NodeView;
    use super::super::view::tests::{connected, up};
    use super::*;

    const BEGAN_NS: u64 = 5_000_000_000;
    const AFTER_NS: u64 = 4_000_000_000;
    const ISOLATED: [bool; 3] = [false, false, true];
    const STYLE: DashboardStyle = DashboardStyle { palette: Palette::Colour, selected: Some(2) };

    /// Four seconds of 30, 60 and 120 calls per second, plus 90 calls at 1.5 s and one denial.
    fn tally() -> CallTally {
        let mut tally = CallTally::new(LIMIT, BEGAN_NS).expect("a limit");
        let mut calls: Vec<(u64, usize)> = Vec::new();
        for (node, per_s) in [30, 60, 120].into_iter().enumerate() {
            calls.extend((0..per_s * 4).map(|call| (call * 1_000_000_000 / per_s, node)));
        }
        calls.extend((0..90).map(|_| (1_500_000_000, 1)));
        calls.sort_unstable();
        for (at_ns, node) in calls {
            tally.record_call(BEGAN_NS + at_ns, node, CallOrigin::Steady);
            tally.record_decision(BEGAN_NS + at_ns, node, CallOrigin::Steady, Reason::Ok, false);
        }
        tally.record_decision(BEGAN_NS + AFTER_NS, 0, CallOrigin::Steady, Reason::Share, true);
        tally
    }

    fn event_log() -> DemoEventLog {
        let mut event_log = DemoEventLog::default();
        event_log.note(0, "too early to be seen".to_owned());
        event_log.begin(1_500, Action::Burst, "burst".to_owned());
        event_log.begin(2_400, Action::Isolate(2), "cut C off".to_owned());
        event_log
    }

    /// Calls `act` with the dashboard of `nodes` after four seconds.
    fn with_dashboard<T>(
        nodes: &[NodeView],
        begun: bool,
        act: impl FnOnce(&Dashboard<'_>) -> T,
    ) -> T {
        let (tally, event_log) = (tally(), event_log());
        act(&Dashboard {
            now_ns: BEGAN_NS + AFTER_NS,
            figures: tally.figures(),
            fleet_view: FleetView { nodes, isolated: &ISOLATED },
            event_log: &event_log,
            next: Some((5_000, Action::Reconnect(2))),
            has_begun: begun,
        })
    }

    fn lines(
        dashboard: &Dashboard<'_>,
        width: u16,
        height: u16,
        appearance: DashboardStyle,
    ) -> Vec<String> {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).expect("a terminal");
        let draw = |frame: &mut ratatui::Frame<'_>| {
            dashboard.draw(appearance, frame.area(), frame.buffer_mut());
        };
        terminal.draw(draw).expect("it is drawn");
        let buffer = terminal.backend().buffer();
        let row = |y: u16| -> String { (0..width).map(|x| buffer[(x, y)].symbol()).collect() };
        (0..height).map(|y| row(y).trim_end().to_owned()).collect()
    }

    fn drawn(
        height: u16,
        appearance: DashboardStyle,
        nodes: &[NodeView],
        begun: bool,
    ) -> Vec<String> {
        with_dashboard(nodes, begun, |dashboard| lines(dashboard, 80, height, appearance))
    }

    fn split() -> [NodeView; 3] {
        [up(3, &[1]), up(3, &[0]), up(3, &[])]
    }

    #[test]
    fn the_picture_of_a_small_terminal() {
        let want = "
 rlnode demo   3 nodes in this process hold one limit: 200/s, burst 200   4.0 s
 admitted per 200 ms  █ A  █ B  █ C  ▁ refill rate           next: 5.0 s heal C
 400/s                                                            ▁132
 200/s ▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁█▁▁▁▁▁▁▁▁▁▁▁▁
                                                           ████████████████████
     0                                                     ▂▂▂▂▂▂▂▁▂▂▂▂▂▂▂▂▂▂▂▂
       ───────────────────────────────────────────────────────────▴────▴cut C──
   node calls/s  admitted of 200/s           level  state    reaches      heard
   █ A       30        30 █▊            15 %    13  split    A B · 2/3    40 ms
   █ B       60        60 ███▌          30 %    13  split    A B · 2/3    40 ms
 ▸ █ C      120       120 ███████▏      60 %    13  split    · · C 1/3        -
   all      210       210 ████████████ 105 %

 930 admitted, of 1,000 = 200 + 200/s x 4.0 s; a central limiter 930
 0 above burst + refill in the worst window; 1 denied, 1 waited for peers

  0.0 s  too early to be seen
  1.5 s  burst
  2.4 s  cut C off
 b burst  l lull  c cut  h heal  k kill  j join  Tab node  q quit";
        let lines = drawn(20, STYLE, &split(), true);
        assert_eq!(format!("\n{}", lines.join("\n")), want);
    }

    #[test]
    fn draws_at_any_terminal_size_and_node_count() {
        let nodes =
            [up(5, &[1, 2, 3, 4]), NodeView::dead(), NodeView::default(), up(5, &[]), up(5, &[])];
        for members in 2..=MEMBERS_MAX {
            with_dashboard(&nodes[..members], true, |dashboard| {
                for width in (0..130).step_by(7) {
                    for height in (0..44).step_by(3) {
                        lines(dashboard, width, height, STYLE);
                    }
                }
            });
        }
        let notice =
            with_dashboard(&connected(), true, |dashboard| lines(dashboard, 43, 30, STYLE));
        assert_eq!(notice[0], "44 x 17 is the minimum size");
    }

    #[test]
    fn a_wide_terminal_says_why_bars_exceed_the_line() {
        let lines = with_dashboard(&split(), true, |dashboard| lines(dashboard, 110, 30, STYLE));
        assert!(lines[1].contains("refill rate; taller bars spend the saved burst"), "{lines:#?}");
    }

    #[test]
    fn shows_that_the_cluster_is_forming() {
        let lines = drawn(20, STYLE, &[NodeView::default(); 3], false);
        assert!(lines[0].ends_with("forming the cluster ..."), "{lines:#?}");
        assert!(lines[9].contains("starting"), "{lines:#?}");
    }

    #[test]
    fn without_colours_the_nodes_differ_by_shade() {
        let lines =
            drawn(26, DashboardStyle { palette: Palette::Plain, ..STYLE }, &connected(), true);
        assert!(lines[1].contains("█ A  ▒ B  ░ C"), "{lines:#?}");
        let chart = lines[2..10].concat();
        assert!(["█", "▒", "░"].iter().all(|shade| chart.contains(shade)), "{lines:#?}");
    }
}
