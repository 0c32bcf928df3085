//! The demo's main loop: waits for the cluster, starts the traffic, and applies actions.

use std::io::{self, Write};
use std::time::Duration;

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use serving::host::clock;

use super::chart::Palette;
use super::dashboard::{Dashboard, DashboardStyle};
use super::event_log::DemoEventLog;
use super::fleet::DemoFleet;
use super::format::letter;
use super::plain::{self, LineReporter};
use super::screen::Screen;
use super::script::{Action, Script};
use super::view::{FleetView, NodeView};
use super::{CLUSTER_TIMEOUT_NS, DemoError, Interrupt, svg};
use crate::number::grouped;

/// The length of a lull, enough to refill the bucket.
const LULL_NS: u64 = 1_200_000_000;
/// The time between two frames.
const FRAME: Duration = Duration::from_millis(50);
/// The shortest run with plain output and without `--seconds`.
const UNATTENDED_MS_MIN: u64 = 5_000;
/// How much longer such a run waits for the outcome of an event.
const OPEN_MS_MAX: u64 = 10_000;
/// The columns and rows of the SVG. At this width, a chart column is 100 ms.
const PAGE_SIZE: (u16, u16) = (120, 32);

/// The destination of the demo's output.
pub(super) enum DemoOutput<'a> {
    /// A terminal.
    Screen(Box<Screen>),
    /// Plain lines. `interrupt` ends the wait between frames early.
    Lines { plain: LineReporter, out: &'a mut dyn Write, interrupt: &'a Interrupt },
}

impl DemoOutput<'_> {
    fn show(&mut self, dashboard: &Dashboard<'_>) -> io::Result<()> {
        match self {
            Self::Screen(screen) => screen.show(dashboard),
            Self::Lines { plain, out, .. } => plain.write(dashboard, out),
        }
    }

    fn wait(&mut self) -> io::Result<Option<Action>> {
        match self {
            Self::Screen(screen) => screen.wait(FRAME),
            Self::Lines { interrupt, .. } => {
                interrupt.wait(FRAME);
                Ok(None)
            }
        }
    }
}

/// The demo while it runs.
pub(super) struct DemoRunner<'a> {
    fleet: DemoFleet,
    script: Script,
    event_log: DemoEventLog,
    output: DemoOutput<'a>,
    interrupt: &'a Interrupt,
    /// When it ends, in milliseconds since the calls began.
    end_ms: Option<u64>,
    has_begun: bool,
    has_ended: bool,
}

impl<'a> DemoRunner<'a> {
    /// Prepares a run on `fleet`, without starting the traffic.
    pub(super) fn new(
        fleet: DemoFleet,
        script: Script,
        output: DemoOutput<'a>,
        interrupt: &'a Interrupt,
        seconds: Option<u64>,
    ) -> Self {
        let end_ms = seconds.map(|seconds| seconds.saturating_mul(1_000));
        let event_log = DemoEventLog::default();
        Self {
            fleet,
            script,
            event_log,
            output,
            interrupt,
            end_ms,
            has_begun: false,
            has_ended: false,
        }
    }

    /// Waits until the nodes have found each other.
    pub(super) fn wait_for_cluster(&mut self) -> Result<(), DemoError> {
        let deadline_ns = clock::boot_ns().saturating_add(CLUSTER_TIMEOUT_NS);
        while !self.has_ended && !self.is_connected() {
            if clock::boot_ns() > deadline_ns {
                return Err(DemoError::NoCluster);
            }
            self.refresh()?;
            self.has_ended |= self.output.wait().map_err(DemoError::Show)? == Some(Action::Quit);
        }
        Ok(())
    }

    fn is_connected(&self) -> bool {
        let nodes = self.fleet.views();
        let fleet_view = FleetView { nodes: &nodes, isolated: self.fleet.isolated() };
        let is_connected =
            |view: &NodeView| view.reached == nodes.len() && view.members == nodes.len();
        fleet_view.is_steady() && nodes.iter().all(is_connected)
    }

    /// Runs the traffic and the script until the demo ends.
    pub(super) fn play(&mut self) -> Result<(), DemoError> {
        if self.has_ended {
            return Ok(());
        }
        self.fleet.shared().open();
        self.has_begun = true;
        while !self.has_ended {
            let now_ms = self.elapsed_ms();
            while let Some(action) = self.script.due(now_ms) {
                self.act(action)?;
            }
            self.refresh()?;
            if let Some(action) = self.output.wait().map_err(DemoError::Show)? {
                if action != Action::Quit {
                    // A key press hands control from the script to the user.
                    self.script.stop();
                }
                self.act(action)?;
            }
            self.has_ended |= self.is_over();
        }
        self.refresh()
    }

    fn is_over(&self) -> bool {
        let elapsed_ms = self.elapsed_ms();
        match (self.end_ms, &self.output) {
            (Some(end_ms), _) => elapsed_ms >= end_ms,
            (None, DemoOutput::Screen(_)) => false,
            (None, DemoOutput::Lines { .. }) => {
                let end_ms = self.script.end_ms().max(UNATTENDED_MS_MIN);
                let is_open = self.event_log.is_open() && elapsed_ms < end_ms + OPEN_MS_MAX;
                elapsed_ms >= end_ms && !is_open
            }
        }
    }

    /// Polls the nodes and shows one frame.
    fn refresh(&mut self) -> Result<(), DemoError> {
        if let Some(index) = self.fleet.failed() {
            return Err(DemoError::Failed(index));
        }
        self.has_ended |= self.interrupt.is_requested();
        let nodes = self.fleet.views();
        let fleet_view = FleetView { nodes: &nodes, isolated: self.fleet.isolated() };
        let (now_ns, figures) = self.fleet.shared().figures();
        self.event_log.observe(figures.elapsed_ms(now_ns), &fleet_view, figures.burst());
        self.output
            .show(&Dashboard {
                now_ns,
                figures: &figures,
                fleet_view,
                event_log: &self.event_log,
                next: self.script.next(),
                has_begun: self.has_begun,
            })
            .map_err(DemoError::Show)
    }

    fn elapsed_ms(&self) -> u64 {
        self.fleet.shared().elapsed_ms()
    }

    /// Applies `action`, or logs why it is impossible.
    fn act(&mut self, action: Action) -> Result<(), DemoError> {
        let now_ms = self.elapsed_ms();
        let is_possible = match action {
            Action::Isolate(node) => self.fleet.is_running(node) && !self.fleet.isolated()[node],
            Action::Reconnect(node) => self.fleet.is_running(node) && self.fleet.isolated()[node],
            Action::Kill(node) => self.fleet.is_running(node),
            Action::Join(node) => !self.fleet.is_running(node),
            Action::Burst => {
                let runs = |node: usize| self.fleet.is_running(node);
                !self.event_log.is_in_burst() && (0..self.fleet.isolated().len()).any(runs)
            }
            Action::Lull | Action::Quit => true,
        };
        if !is_possible {
            self.event_log.note(now_ms, format!("{action}: {}", why_not(action)));
            return Ok(());
        }
        let mut calls = 0;
        match action {
            Action::Lull => {
                self.fleet.shared().pause(clock::boot_ns().saturating_add(LULL_NS));
            }
            Action::Burst => {
                self.fleet.shared().with_tally(|_, tally| tally.begin_burst());
                calls = self.fleet.burst();
                self.fleet.shared().with_tally(|_, tally| tally.set_burst_size(calls));
            }
            Action::Isolate(node) => self.fleet.isolate(node),
            Action::Reconnect(node) => self.fleet.reconnect(node),
            Action::Kill(node) => self.fleet.kill(node),
            Action::Join(node) => self.fleet.join(node)?,
            Action::Quit => self.has_ended = true,
        }
        self.event_log.begin(now_ms, action, describe(action, calls));
        Ok(())
    }

    /// Stops the demo, and returns the summary and the last frame as SVG. `None` means that the
    /// traffic never started.
    pub(super) fn end(self) -> Option<(String, String)> {
        if !self.has_begun {
            return None;
        }
        self.fleet.shared().close();
        let nodes = self.fleet.views();
        let fleet_view = FleetView { nodes: &nodes, isolated: self.fleet.isolated() };
        let (now_ns, figures) = self.fleet.shared().figures();
        let (figures, event_log) = (&figures, &self.event_log);
        let dashboard =
            Dashboard { now_ns, figures, fleet_view, event_log, next: None, has_begun: true };
        let appearance = DashboardStyle { palette: Palette::Colour, selected: None };
        let mut buffer = Buffer::empty(Rect::new(0, 0, PAGE_SIZE.0, PAGE_SIZE.1));
        dashboard.draw(appearance, buffer.area, &mut buffer);
        let title = format!("{} nodes hold one limit", nodes.len());
        Some((plain::summary(figures, event_log, now_ns), svg::svg(&buffer, &title)))
    }
}

/// Describes `action` for the event log. `calls` is the size of a burst.
fn describe(action: Action, calls: u64) -> String {
    match action {
        Action::Lull => "lull: the clients pause, and the bucket fills".to_owned(),
        Action::Burst => format!("burst: {} calls at once", grouped(calls)),
        Action::Isolate(node) => format!("cut {} off", letter(node)),
        Action::Reconnect(node) => format!("heal {}", letter(node)),
        Action::Kill(node) => format!("kill {}", letter(node)),
        Action::Join(node) => format!("start {} again", letter(node)),
        Action::Quit => "quit".to_owned(),
    }
}

fn why_not(action: Action) -> &'static str {
    match action {
        Action::Isolate(_) => "it is not running, or is cut off already",
        Action::Reconnect(_) => "it is not running, or is not cut off",
        Action::Kill(_) => "it is not running",
        Action::Join(_) => "it is already running",
        Action::Burst => "no node is running, or the previous burst has not finished",
        Action::Lull | Action::Quit => unreachable!("`{action}` is always possible"),
    }
}
