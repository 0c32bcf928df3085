//! Follows the sessions of one page, and remembers which are left.

use testkit::time::PATIENCE;
use testkit::{Stopwatch, wait_until};

use super::terminal::Terminal;
use crate::output::Leeway;
use crate::page::{Block, Page, Step};

/// A page, and the steps that have not been run yet.
pub(super) struct Reader {
    pub(super) page: Page,
    unread: Vec<(Block, Step)>,
}

impl Reader {
    pub(super) fn new(page: Page) -> Self {
        let steps = |block: &Block| {
            block.steps().into_iter().map(|step| (block.clone(), step)).collect::<Vec<_>>()
        };
        let unread = page.blocks_in("console").flat_map(steps).collect();
        Self { page, unread }
    }

    /// The sessions that have a step left.
    pub(super) fn unread(&self) -> impl Iterator<Item = &Block> {
        self.unread.chunk_by(|a, b| a.0 == b.0).map(|steps| &steps[0].0)
    }

    /// Runs the rest of the session with this `marker`.
    #[track_caller]
    pub(super) fn follow(&mut self, marker: &str, terminal: &Terminal) {
        self.follow_with(marker, terminal, Leeway::LIVE);
    }

    /// Like [`Self::follow`], for a session in which more or less may differ.
    #[track_caller]
    pub(super) fn follow_with(&mut self, marker: &str, terminal: &Terminal, leeway: Leeway) {
        let session = self.unread[self.position(marker, "")].0.clone();
        while self.unread().any(|block| *block == session) {
            self.follow_step(marker, "", terminal, leeway);
        }
    }

    /// Runs only the next step of that session whose command begins with `start`.
    #[track_caller]
    pub(super) fn follow_step(
        &mut self,
        marker: &str,
        start: &str,
        terminal: &Terminal,
        leeway: Leeway,
    ) {
        self.expect(marker, start, leeway, |command| terminal.run(command));
    }

    /// Like [`Self::follow_step`], for a command that no terminal can run, because it leaves a node
    /// behind. `run` gets the command, and returns its output.
    #[track_caller]
    pub(super) fn expect(
        &mut self,
        marker: &str,
        start: &str,
        leeway: Leeway,
        mut run: impl FnMut(&str) -> String,
    ) {
        let (block, Step { command, shown }) = self.unread.remove(self.position(marker, start));
        // A reader types more slowly than a cluster settles, so a command that only reads may wait.
        let only_reads = READS.iter().any(|it| command.contains(it));
        let stopwatch = Stopwatch::start();
        wait_until("the output that the page shows", 2 * PATIENCE, || {
            let printed = run(&command);
            let is_shown = leeway.accepts(&shown, &printed);
            let may_wait = only_reads && stopwatch.elapsed() < PATIENCE;
            assert!(is_shown || may_wait, "{block}: $ {command}shows:\n{shown}printed:\n{printed}");
            is_shown
        });
    }

    #[track_caller]
    fn position(&self, marker: &str, start: &str) -> usize {
        let is_wanted =
            |it: &(Block, Step)| it.0.marker == marker && it.1.command.starts_with(start);
        let Some(position) = self.unread.iter().position(is_wanted) else {
            panic!("{}: no `$ {start}` is left in `{marker}`", self.page.path)
        };
        position
    }
}

/// Parts of the commands that can be repeated, and whose output may lag behind an event.
const READS: [&str; 6] =
    ["rlnode status", "rlnode top", "rlnode why", "/metrics", "/voterz", "jq -r .freshness"];

#[test]
#[should_panic(expected = "a.md:2: $ echo denied")]
fn finds_a_step_that_prints_something_else() {
    let markdown = "<!--test:task-->\n```console\n$ echo done\ndone\n$ echo denied\nallowed\n```\n";
    Reader::new(Page::parse("a.md", markdown)).follow("task", &Terminal::without_node());
}
