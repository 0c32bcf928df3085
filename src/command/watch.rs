//! `--watch`: repeats a report until the process is interrupted.

use std::io::{IsTerminal, stdout};
use std::time::Duration;

use config::display::escaped_json;

use super::Console;
use crate::exit::Exit;

const INTERVAL: Duration = Duration::from_secs(2);
/// Moves the cursor to the top, and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

pub(super) const WATCH_HELP: &str =
    "Repeat every two seconds until interrupted; with --json, print one line each time";

/// How a command prints its report.
#[derive(Clone, Copy)]
pub(super) struct Presentation {
    pub(super) is_json: bool,
    pub(super) is_watching: bool,
}

impl Presentation {
    /// Prints the result of `fetch`, once or until nobody reads it. `judge` returns its text, and
    /// whether it is good news. An error does not end a watch, because nodes restart.
    pub(super) fn show<T: serde::Serialize>(
        self,
        output: &mut Console<'_>,
        fetch: impl Fn() -> Result<T, String>,
        judge: impl Fn(&T) -> (bool, String),
    ) -> Exit {
        let report = || {
            let report = fetch()?;
            let (is_good, text) = judge(&report);
            let text = match (self.is_json, self.is_watching) {
                (false, _) => Ok(text),
                (true, false) => serde_json::to_string_pretty(&report).map(|it| escaped_json(&it)),
                (true, true) => serde_json::to_string(&report).map(|it| escaped_json(&it)),
            };
            Ok((is_good, text.map_err(|error| error.to_string())?))
        };
        if !self.is_watching {
            return output.print_verdict(report());
        }
        let (before, after) = match (self.is_json, stdout().is_terminal()) {
            (true, _) => ("", ""),
            (false, true) => (CLEAR, ""),
            (false, false) => ("", "\n"),
        };
        loop {
            let written = match report() {
                Ok((_, text)) => writeln!(output.out, "{before}{}{after}", text.trim_end()),
                Err(error) => {
                    // The last report must not pass for the current one.
                    output.print(before.as_bytes());
                    let flushed = output.out.flush();
                    output.print_error(&error);
                    flushed
                }
            };
            if written.is_err() {
                return Exit::Success;
            }
            #[expect(clippy::disallowed_methods, reason = "only a signal ends the watch")]
            std::thread::sleep(INTERVAL);
        }
    }
}
