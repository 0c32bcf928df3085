//! The table below the chart: a line for each node, and one for all.

use limiter::Freshness;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::Style;

use super::MEMBERS_MAX;
use super::chart::Palette;
use super::dashboard::{Dashboard, DashboardStyle};
use super::format::{letter, percent};
use super::pen::{Pen, bold, dim, right};
use super::tally::BinCounts;
use super::view::{NodeView, RunState};
use crate::number::grouped;

/// Where the columns before the bars end.
const NODE_END: u16 = 7;
const CALLS_END: u16 = 15;
const ADMITTED_END: u16 = 25;
/// Where the bars begin.
const BARS_AT: u16 = 26;
/// A wider bar would add no information.
const BAR_WIDTH_MAX: u16 = 40;
/// The widths of the fixed columns after the bars.
const SHARE: u16 = 6;
const LEVEL: u16 = 6;
const STATE: u16 = 10;
const HEARD: u16 = 8;
/// Blocks that fill a cell from the left by eighths.
pub(super) const LEFT: [&str; 9] = [" ", "▏", "▎", "▍", "▌", "▋", "▊", "▉", "█"];
const EIGHTHS: u64 = 8;

/// The dashboard's table of nodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeTable<'a> {
    pub(super) dashboard: &'a Dashboard<'a>,
    pub(super) appearance: DashboardStyle,
}

/// The cells of one row. A cell that does not fit is empty.
#[derive(Clone, Copy, Debug)]
struct RowLayout {
    node: Rect,
    calls: Rect,
    admitted: Rect,
    bar: Rect,
    share: Rect,
    level: Rect,
    state: Rect,
    reaches: Rect,
    heard: Rect,
}

impl RowLayout {
    /// Lays out the row `area` for a cluster of `nodes` nodes.
    fn new(area: Rect, nodes: usize) -> Self {
        let up_to = |end: u16| Rect { width: end.min(area.width), ..area };
        // `A B C 3/3`.
        let reach = u16::try_from(2 * nodes + 5).expect("a demo has few nodes");
        let after = SHARE + LEVEL + STATE + reach + HEARD + 1;
        let width = area.width.saturating_sub(BARS_AT.saturating_add(after)).min(BAR_WIDTH_MAX);
        let mut x = area.x + BARS_AT.min(area.width);
        let mut next = |width: u16| {
            let fits = x.saturating_add(width) <= area.right();
            let column = Rect { x, width: if fits { width } else { 0 }, ..area };
            x = x.saturating_add(width);
            column
        };
        Self {
            node: up_to(NODE_END),
            calls: up_to(CALLS_END),
            admitted: up_to(ADMITTED_END),
            bar: next(width),
            share: next(SHARE),
            level: next(LEVEL),
            state: next(STATE),
            reaches: next(reach),
            heard: next(HEARD),
        }
    }
}

impl NodeTable<'_> {
    /// Draws the header, the nodes and their total.
    pub(super) fn draw(&self, area: Rect, buffer: &mut Buffer) {
        let Dashboard { now_ns, figures, fleet_view, .. } = *self.dashboard;
        let last_second = figures.last_second(now_ns);
        let mut y = area.y;
        let mut next = || {
            let line = Rect { y, height: 1, ..area };
            y += 1;
            RowLayout::new(line, fleet_view.nodes.len())
        };
        self.draw_head(&next(), buffer);
        for (node, view) in fleet_view.nodes.iter().enumerate() {
            self.draw_node(&next(), node, view, &last_second, buffer);
        }
        let columns = next();
        Pen::new(columns.node, buffer).skip(3).put("all", bold());
        let sum = |counts: [u64; MEMBERS_MAX]| counts.iter().sum::<u64>();
        let (calls, admitted) = (sum(last_second.calls), sum(last_second.admitted));
        self.draw_rates(&columns, calls, admitted, bold(), buffer);
        self.draw_bar(columns.bar, admitted, "█", dim(), buffer);
    }

    fn draw_head(&self, columns: &RowLayout, buffer: &mut Buffer) {
        Pen::new(columns.node, buffer).skip(3).put("node", dim());
        right(columns.calls, "calls/s", dim(), buffer);
        right(columns.admitted, "admitted", dim(), buffer);
        let of = format!("of {}/s", self.dashboard.figures.limit().per_s);
        Pen::new(columns.bar, buffer).put(&of, dim());
        right(columns.level, "level", dim(), buffer);
        Pen::new(columns.state, buffer).skip(2).put("state", dim());
        Pen::new(columns.reaches, buffer).skip(1).put("reaches", dim());
        right(columns.heard, "heard", dim(), buffer);
    }

    fn draw_node(
        &self,
        columns: &RowLayout,
        node: usize,
        view: &NodeView,
        last_second: &BinCounts,
        buffer: &mut Buffer,
    ) {
        let palette = self.appearance.palette;
        let is_selected = self.appearance.selected == Some(node);
        let (mark, style) = if is_selected { ("▸", bold()) } else { (" ", Style::new()) };
        let mut pen = Pen::new(columns.node, buffer);
        pen.skip(1).put(mark, style).skip(1).put(palette.block(node), palette.node(node));
        pen.skip(1).put(letter(node), style);

        let (calls, admitted) = (last_second.calls[node], last_second.admitted[node]);
        self.draw_rates(columns, calls, admitted, Style::new(), buffer);
        self.draw_bar(columns.bar, admitted, palette.block(node), palette.node(node), buffer);

        let is_up = view.state == RunState::Up;
        let level = view.level.filter(|_| is_up).map_or("-".to_owned(), grouped);
        right(columns.level, &level, Style::new(), buffer);
        let is_healthy = is_up && view.freshness == Freshness::Synced;
        let style = if is_healthy { palette.healthy() } else { palette.alarming() };
        Pen::new(columns.state, buffer).skip(2).put(view.state_name(), style);
        let reach = self.dashboard.fleet_view.reach(node);
        let reach = if view.members > 0 {
            format!("{reach} {}/{}", view.reached, view.members)
        } else {
            reach
        };
        Pen::new(columns.reaches, buffer).skip(1).put(&reach, Style::new());
        let heard = view.heard_ms.map_or("-".to_owned(), |ms| format!("{} ms", grouped(ms)));
        right(columns.heard, &heard, Style::new(), buffer);
    }

    fn draw_rates(
        &self,
        columns: &RowLayout,
        calls: u64,
        admitted: u64,
        style: Style,
        buffer: &mut Buffer,
    ) {
        right(columns.calls, &grouped(calls), style, buffer);
        right(columns.admitted, &grouped(admitted), style, buffer);
        let share = percent(admitted, self.dashboard.figures.limit().per_s);
        right(columns.share, &format!("{share} %"), style, buffer);
    }

    /// Draws the rate `admitted` as a bar whose full width is the limit.
    fn draw_bar(
        &self,
        area: Rect,
        admitted: u64,
        block: &'static str,
        style: Style,
        buffer: &mut Buffer,
    ) {
        let per_s = self.dashboard.figures.limit().per_s.max(1);
        let eighths = admitted.saturating_mul(EIGHTHS * u64::from(area.width)) / per_s;
        for (position, x) in (0..).zip(area.left()..area.right()) {
            let filled = eighths.saturating_sub(EIGHTHS * position).min(EIGHTHS);
            let symbol = match (self.appearance.palette, filled) {
                (_, EIGHTHS) => block,
                (Palette::Plain, 4..) => block,
                (Palette::Plain, _) => " ",
                (Palette::Colour, _) => LEFT[usize::try_from(filled).expect("at most 8 eighths")],
            };
            buffer.set_string(x, area.y, symbol, style);
        }
    }
}
