//! `rlnode demo`: shows an in-process cluster that enforces one limit.

use std::io::{IsTerminal, stdin, stdout};
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use lab::demo::{self, DemoError, DemoMode, DemoOptions, Interrupt, MEMBERS_MAX, MEMBERS_MIN};
use serving::host::environment;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{SignalKind, signal};

use super::Console;
use crate::exit::Exit;

/// Watch a cluster enforce one limit through partitions and crashes
///
/// Starts real nodes on loopback with temporary certificates, sends them uneven traffic at 1.5
/// times the limit, and plots the admitted requests against the limit. It needs no files and leaves
/// none behind. On a terminal, you can trigger events from the keyboard; otherwise it prints one
/// line per second and per event.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 on success, 1 if the demo fails, 2 if an option is \
                        invalid.")]
pub(crate) struct DemoArgs {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = parse_members)]
    members: usize,
    /// Events to play: `auto`, `none`, or steps such as
    /// `2s burst, 4s cut c, 8s heal c, 10s kill b, 13s join b, 15s lull, 16s quit`
    #[arg(long, value_name = "STEPS", default_value = "auto")]
    script: String,
    /// Stop after N seconds [default: after the script, or on a terminal when you quit]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: Option<u64>,
    /// Random seed for the traffic
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Write the final chart to an SVG file
    #[arg(long, value_name = "FILE")]
    picture: Option<PathBuf>,
    /// Print plain lines, even on a terminal
    #[arg(long)]
    plain: bool,
}

fn parse_members(text: &str) -> Result<usize, String> {
    let members = text.parse().ok().filter(|it| (MEMBERS_MIN..=MEMBERS_MAX).contains(it));
    members.ok_or_else(|| format!("give a number from {MEMBERS_MIN} to {MEMBERS_MAX}"))
}

impl DemoArgs {
    /// Runs the demo until it ends.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let is_terminal = stdout().is_terminal() && stdin().is_terminal();
        let colours = environment::text(environment::NO_COLOR).is_none();
        let mode =
            if is_terminal && !self.plain { DemoMode::Screen { colours } } else { DemoMode::Lines };
        let options = DemoOptions {
            members: self.members,
            seed: self.seed,
            seconds: self.seconds,
            script: self.script,
            mode,
            picture: self.picture,
        };
        let interrupt = Arc::new(Interrupt::default());
        let result = end_on_signals(&interrupt)
            .map_err(|error| DemoError::System("signal handler", error))
            .and_then(|_signals| demo::run(&options, output.out, &interrupt));
        match result {
            Ok(()) => Exit::Success,
            Err(error @ DemoError::Script(_)) => {
                output.print_error(&error);
                Exit::Error
            }
            Err(error) => {
                output.print_error(&error);
                Exit::Refused
            }
        }
    }
}

/// Forwards termination signals to `interrupt` until the returned runtime is dropped.
fn end_on_signals(interrupt: &Arc<Interrupt>) -> std::io::Result<Runtime> {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let context = runtime.enter();
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
        let mut signal = signal(kind)?;
        let interrupt = Arc::clone(interrupt);
        runtime.spawn(async move {
            signal.recv().await;
            interrupt.request();
        });
    }
    drop(context);
    Ok(runtime)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_two_to_five_members() {
        assert_eq!(["2", "5"].map(parse_members), [Ok(2), Ok(5)]);
        for text in ["1", "6", "x", "-3", ""] {
            let error = parse_members(text).expect_err(text);
            assert_eq!(error, "give a number from 2 to 5");
        }
    }
}
