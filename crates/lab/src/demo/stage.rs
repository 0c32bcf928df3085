//! The demo's main loop: waits for the cluster, starts the traffic, and applies actions.

use std::io::{self, Write};
use std::time::Duration;

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use server::clock;

use super::chart::Ink;
use super::fleet::Fleet;
use super::picture::{Look, Picture};
use super::plain::{self, Plain};
use super::screen::Screen;
use super::script::{Action, Script};
use super::story::Story;
use super::view::{NodeView, World};
use super::words::letter;
use super::{DemoError, Interrupt, WHOLE_WITHIN_NS, svg};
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
pub(super) enum Face<'a> {
    /// A terminal.
    Screen(Box<Screen>),
    /// Plain lines. `interrupt` ends the wait between frames early.
    Lines { plain: Plain, out: &'a mut dyn Write, interrupt: &'a Interrupt },
}

impl Face<'_> {
    fn show(&mut self, picture: &Picture<'_>) -> io::Result<()> {
        match self {
            Self::Screen(screen) => screen.show(picture),
            Self::Lines { plain, out, .. } => plain.write(picture, out),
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
pub(super) struct Stage<'a> {
    fleet: Fleet,
    script: Script,
    story: Story,
    face: Face<'a>,
    interrupt: &'a Interrupt,
    /// When it ends, in milliseconds since the calls began.
    end_ms: Option<u64>,
    has_begun: bool,
    has_ended: bool,
}

impl<'a> Stage<'a> {
    /// Prepares a run on `fleet`, without starting the traffic.
    pub(super) fn new(
        fleet: Fleet,
        script: Script,
        face: Face<'a>,
        interrupt: &'a Interrupt,
        seconds: Option<u64>,
    ) -> Self {
        let end_ms = seconds.map(|seconds| seconds.saturating_mul(1_000));
        let story = Story::default();
        Self { fleet, script, story, face, interrupt, end_ms, has_begun: false, has_ended: false }
    }

    /// Waits until the nodes have found each other.
    pub(super) fn gather(&mut self) -> Result<(), DemoError> {
        let deadline_ns = clock::boot_ns().saturating_add(WHOLE_WITHIN_NS);
        while !self.has_ended && !self.is_whole() {
            if clock::boot_ns() > deadline_ns {
                return Err(DemoError::NotWhole);
            }
            self.look()?;
            self.has_ended |= self.face.wait().map_err(DemoError::Show)? == Some(Action::Quit);
        }
        Ok(())
    }

    fn is_whole(&self) -> bool {
        let nodes = self.fleet.views();
        let world = World { nodes: &nodes, cut: self.fleet.cut_off() };
        let is_whole = |view: &NodeView| view.reached == nodes.len() && view.members == nodes.len();
        world.is_settled() && nodes.iter().all(is_whole)
    }

    /// Runs the traffic and the script until the demo ends.
    pub(super) fn play(&mut self) -> Result<(), DemoError> {
        if self.has_ended {
            return Ok(());
        }
        self.fleet.board().open();
        self.has_begun = true;
        while !self.has_ended {
            let now_ms = self.elapsed_ms();
            while let Some(action) = self.script.due(now_ms) {
                self.act(action)?;
            }
            self.look()?;
            if let Some(action) = self.face.wait().map_err(DemoError::Show)? {
                if action != Action::Quit {
                    // A key press hands control from the script to the user.
                    self.script.stop();
                }
                self.act(action)?;
            }
            self.has_ended |= self.is_over();
        }
        self.look()
    }

    fn is_over(&self) -> bool {
        let elapsed_ms = self.elapsed_ms();
        match (self.end_ms, &self.face) {
            (Some(end_ms), _) => elapsed_ms >= end_ms,
            (None, Face::Screen(_)) => false,
            (None, Face::Lines { .. }) => {
                let end_ms = self.script.end_ms().max(UNATTENDED_MS_MIN);
                let is_open = self.story.is_open() && elapsed_ms < end_ms + OPEN_MS_MAX;
                elapsed_ms >= end_ms && !is_open
            }
        }
    }

    /// Polls the nodes and shows one frame.
    fn look(&mut self) -> Result<(), DemoError> {
        if let Some(index) = self.fleet.failed() {
            return Err(DemoError::Failed(index));
        }
        self.has_ended |= self.interrupt.is_told();
        let nodes = self.fleet.views();
        let world = World { nodes: &nodes, cut: self.fleet.cut_off() };
        let (now_ns, figures) = self.fleet.board().figures();
        self.story.observe(figures.elapsed_ms(now_ns), &world, figures.burst());
        self.face
            .show(&Picture {
                now_ns,
                figures: &figures,
                world,
                story: &self.story,
                next: self.script.next(),
                has_begun: self.has_begun,
            })
            .map_err(DemoError::Show)
    }

    fn elapsed_ms(&self) -> u64 {
        self.fleet.board().elapsed_ms()
    }

    /// Applies `action`, or logs why it is impossible.
    fn act(&mut self, action: Action) -> Result<(), DemoError> {
        let now_ms = self.elapsed_ms();
        let is_possible = match action {
            Action::Cut(node) => self.fleet.is_running(node) && !self.fleet.cut_off()[node],
            Action::Heal(node) => self.fleet.is_running(node) && self.fleet.cut_off()[node],
            Action::Kill(node) => self.fleet.is_running(node),
            Action::Join(node) => !self.fleet.is_running(node),
            Action::Burst => {
                let runs = |node: usize| self.fleet.is_running(node);
                !self.story.is_in_burst() && (0..self.fleet.cut_off().len()).any(runs)
            }
            Action::Lull | Action::Quit => true,
        };
        if !is_possible {
            self.story.tell(now_ms, format!("{action}: {}", why_not(action)));
            return Ok(());
        }
        let mut calls = 0;
        match action {
            Action::Lull => {
                self.fleet.board().rest(clock::boot_ns().saturating_add(LULL_NS));
            }
            Action::Burst => {
                self.fleet.board().with_tally(|_, tally| tally.begin_burst());
                calls = self.fleet.burst();
                self.fleet.board().with_tally(|_, tally| tally.expect_of_burst(calls));
            }
            Action::Cut(node) => self.fleet.cut(node),
            Action::Heal(node) => self.fleet.heal(node),
            Action::Kill(node) => self.fleet.kill(node),
            Action::Join(node) => self.fleet.join(node)?,
            Action::Quit => self.has_ended = true,
        }
        self.story.begin(now_ms, action, what_happens(action, calls));
        Ok(())
    }

    /// Stops the demo, and returns the summary and the last frame as SVG. `None` means that the
    /// traffic never started.
    pub(super) fn end(self) -> Option<(String, String)> {
        if !self.has_begun {
            return None;
        }
        self.fleet.board().close();
        let nodes = self.fleet.views();
        let world = World { nodes: &nodes, cut: self.fleet.cut_off() };
        let (now_ns, figures) = self.fleet.board().figures();
        let (figures, story) = (&figures, &self.story);
        let picture = Picture { now_ns, figures, world, story, next: None, has_begun: true };
        let look = Look { ink: Ink::Colour, selected: None };
        let mut buffer = Buffer::empty(Rect::new(0, 0, PAGE_SIZE.0, PAGE_SIZE.1));
        picture.draw(look, buffer.area, &mut buffer);
        let title = format!("{} nodes hold one limit", nodes.len());
        Some((plain::summary(figures, story, now_ns), svg::svg(&buffer, &title)))
    }
}

/// Describes `action` for the event log. `calls` is the size of a burst.
fn what_happens(action: Action, calls: u64) -> String {
    match action {
        Action::Lull => "lull: the clients pause, and the bucket fills".to_owned(),
        Action::Burst => format!("burst: {} calls at once", grouped(calls)),
        Action::Cut(node) => format!("cut {} off", letter(node)),
        Action::Heal(node) => format!("heal {}", letter(node)),
        Action::Kill(node) => format!("kill {}", letter(node)),
        Action::Join(node) => format!("start {} again", letter(node)),
        Action::Quit => "quit".to_owned(),
    }
}

fn why_not(action: Action) -> &'static str {
    match action {
        Action::Cut(_) => "it is not running, or is cut off already",
        Action::Heal(_) => "it is not running, or is not cut off",
        Action::Kill(_) => "it is not running",
        Action::Join(_) => "it is already running",
        Action::Burst => "no node is running, or the previous burst has not finished",
        Action::Lull | Action::Quit => unreachable!("`{action}` is always possible"),
    }
}
