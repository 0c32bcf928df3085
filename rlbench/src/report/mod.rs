//! Prints the report of a command. A report names its columns once, in its [`Page`], and one writer
//! prints that as text or Markdown. `rlbench/core` includes this module too.

mod goal;
mod page;
mod statistics;
pub(crate) mod table;

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Args;
use serde::Serialize;

pub(crate) use self::goal::GoalResult;
pub(crate) use self::page::Page;
pub(crate) use self::statistics::median;
pub(crate) use self::table::Table;

/// The results of a command.
pub(crate) trait Report: Serialize {
    /// The results for people.
    fn page(&self) -> Page;

    /// Whether the run counts, and has met its targets.
    fn holds(&self) -> bool;
}

/// The format of a report.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct OutputOptions {
    /// Print JSON, with every figure
    #[arg(long)]
    json: bool,
    /// Print the main figures as Markdown
    #[arg(long, conflicts_with = "json")]
    markdown: bool,
}

impl OutputOptions {
    /// Renders `report` in this format.
    pub(crate) fn render(self, report: &impl Report) -> Output {
        let text = match self {
            Self { json: true, .. } => {
                serde_json::to_string_pretty(report).expect("every key of a report is text")
            }
            Self { markdown: true, .. } => report.page().to_markdown(),
            _ => report.page().to_text(),
        };
        Output { text, holds: report.holds() }
    }
}

/// What a command prints, and whether it succeeds.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) text: String,
    pub(crate) holds: bool,
}

impl Output {
    /// Prints the text, and returns the exit code.
    pub(crate) fn print(self) -> ExitCode {
        // A reader may close the pipe early, which is not an error.
        let _ = writeln!(io::stdout(), "{}", self.text);
        ExitCode::from(u8::from(!self.holds))
    }
}
