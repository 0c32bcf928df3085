//! What `rlnode bench` says and asks while it runs, and how it learns of a signal.

use std::io::{self, BufRead, IsTerminal, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use lab::number::grouped;
use load_test::clock::NS_PER_S;
use load_test::load_test::Progress;
use tokio::signal::unix::{SignalKind, signal};

use crate::command::Console;

/// A log gets at most about this many lines of progress.
const LOGGED_LINES: u64 = 10;
/// An answer is a word.
const ANSWER_BYTES_MAX: u64 = 64;

/// Asks whether to start. The end of the input means no.
pub(super) fn confirm(output: &mut Console<'_>) -> bool {
    let _ = write!(output.err, "Start? [y/N] ");
    let mut answer = String::new();
    let read = io::stdin().lock().take(ANSWER_BYTES_MAX).read_line(&mut answer);
    if !answer.ends_with('\n') || !io::stdin().is_terminal() {
        let _ = writeln!(output.err);
    }
    read.is_ok() && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}

/// Shows the progress on standard error: in one line on a terminal, and now and then in a log.
pub(super) struct ProgressLine<'c, 'w> {
    output: &'c mut Console<'w>,
    is_terminal: bool,
    /// The step of the run that the log has last heard of.
    logged: Option<u64>,
}

impl<'c, 'w> ProgressLine<'c, 'w> {
    pub(super) fn new(output: &'c mut Console<'w>) -> Self {
        Self { output, is_terminal: io::stderr().is_terminal(), logged: None }
    }

    pub(super) fn show(&mut self, Progress { elapsed_ns, length_ns, admitted, denied }: Progress) {
        let (length_s, seconds) =
            (length_ns.div_ceil(NS_PER_S), elapsed_ns.unsigned_abs() / NS_PER_S);
        let is_waiting = elapsed_ns < 0;
        let line = match is_waiting {
            true => format!("starting in {seconds} s"),
            false => format!(
                "{} of {length_s} s: {} admitted, {} denied",
                seconds.min(length_s),
                grouped(admitted),
                grouped(denied)
            ),
        };
        let step =
            if is_waiting { 0 } else { seconds.min(length_s) / length_s.div_ceil(LOGGED_LINES) };
        if self.is_terminal {
            let _ = write!(self.output.err, "\r\x1b[K{line}");
        } else if self.logged.replace(step) != Some(step) && seconds > 0 {
            let _ = writeln!(self.output.err, "{line}");
        }
    }
}

impl Drop for ProgressLine<'_, '_> {
    fn drop(&mut self) {
        if self.is_terminal {
            let _ = write!(self.output.err, "\r\x1b[K");
        }
    }
}

/// Turns the signals that end a process into a flag. The test can then stop its nodes first.
pub(super) struct Interruption {
    pub(super) has_come: Arc<AtomicBool>,
    _runtime: tokio::runtime::Runtime,
}

impl Interruption {
    pub(super) fn catch() -> io::Result<Self> {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_io().build()?;
        let (has_come, context) = (Arc::new(AtomicBool::new(false)), runtime.enter());
        for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
            let (mut signal, has_come) = (signal(kind)?, Arc::clone(&has_come));
            runtime.spawn(async move {
                signal.recv().await;
                has_come.store(true, Ordering::Relaxed);
            });
        }
        drop(context);
        Ok(Self { has_come, _runtime: runtime })
    }
}
