//! Sets up logging, and throttles repeated warnings.
//!
//! Lines go through a bounded queue to a dedicated thread, so that no other thread blocks on
//! standard error. The log counts and reports the lines that do not fit or cannot be written.

mod queue;
mod writer;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::{self, PanicHookInfo};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fmt, io, thread};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

pub use self::queue::Dropped;
use self::queue::LogQueue;

/// A warning that could repeat with every request is written at most once in this time.
pub const REPEAT_NS: u64 = 60 * 1_000_000_000;
/// The default log filter.
pub const DEFAULT_FILTER: &str = "info";
/// How long the process waits, before it exits, for its last lines to be written.
const FLUSH_AT_EXIT: Duration = Duration::from_millis(500);
/// How long a panicking thread waits for its message to be written, since an abort may follow.
const FLUSH_AT_PANIC: Duration = Duration::from_millis(50);

/// The process has one standard error, so it has one queue.
static QUEUE: LogQueue = LogQueue::new();

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// One line of text and fields per event.
    Text,
    /// One JSON object per line.
    Json,
}

/// The open log of the process. Dropping it flushes the last lines, for half a second at most.
#[derive(Debug)]
pub struct Logger {
    format: LogFormat,
}

impl Logger {
    /// Starts the thread that writes to standard error, and routes panic messages through it.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn open(format: LogFormat) -> io::Result<Self> {
        writer::start(&QUEUE, format)?;
        panic::set_hook(Box::new(log_panic));
        Ok(Self { format })
    }

    /// Logs the events that `filter` lets through.
    ///
    /// # Errors
    /// `filter` is not a list of `level` or `target=level`. No event is logged then.
    pub fn log_events(&self, filter: &str) -> Result<(), ParseError> {
        // The consensus engine logs every lost message as an error, so it must be asked for by name.
        let filter = if filter.is_empty() { "error" } else { filter };
        let builder = tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::try_new(format!("openraft=off,{filter}"))?)
            // The subscriber would print its own errors directly to standard error, which may
            // block.
            .log_internal_errors(false)
            .with_writer(|| EventWriter);
        // An error means that the process already has a subscriber, which stays installed.
        let _ = match self.format {
            LogFormat::Text => {
                builder.with_ansi(io::IsTerminal::is_terminal(&io::stderr())).try_init()
            }
            LogFormat::Json => builder.json().flatten_event(true).try_init(),
        };
        Ok(())
    }

    /// Logs `text` verbatim, after all earlier lines.
    pub fn write(&self, text: Vec<u8>) {
        QUEUE.push(text);
    }
}

impl Drop for Logger {
    fn drop(&mut self) {
        QUEUE.flush(FLUSH_AT_EXIT);
    }
}

/// Log lines that this process dropped since its start.
pub fn dropped() -> Dropped {
    QUEUE.dropped()
}

/// Adds events to the queue. The subscriber makes one write for each.
struct EventWriter;

impl io::Write for EventWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        QUEUE.push(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Logs a panic like the default hook, which would block on standard error.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = thread::current();
    let mut text = format!("\nthread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
    // This captures nothing unless `RUST_BACKTRACE` enables it.
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text.push_str(&format!("stack backtrace:\n{backtrace}"));
    }
    QUEUE.push(text.into_bytes());
    QUEUE.flush(FLUSH_AT_PANIC);
}

/// Allows a warning once a minute, and counts the suppressed ones.
#[derive(Debug, Default)]
pub struct Throttle {
    /// The earliest time for the next warning, in nanoseconds of the daemon's clock.
    next_ns: AtomicU64,
    suppressed: AtomicU64,
}

impl Throttle {
    /// Creates a throttle that lets the first warning pass.
    pub const fn new() -> Self {
        Self { next_ns: AtomicU64::new(0), suppressed: AtomicU64::new(0) }
    }

    /// If the caller may log the warning now, returns how many were suppressed since the last one.
    pub fn pass(&self, now_ns: u64) -> Option<u64> {
        let next_ns = self.next_ns.load(Ordering::Relaxed);
        let may_pass = now_ns >= next_ns
            && self
                .next_ns
                .compare_exchange(
                    next_ns,
                    now_ns.saturating_add(REPEAT_NS),
                    Ordering::Relaxed,
                    Ordering::Relaxed,
                )
                .is_ok();
        if may_pass {
            return Some(self.suppressed.swap(0, Ordering::Relaxed));
        }
        self.suppressed.fetch_add(1, Ordering::Relaxed);
        None
    }
}

/// Maximum number of bytes of a key in a log line.
const SHOWN_BYTES_MAX: usize = 1024;

/// A key as the log shows it: its text if the operator allows that, else a hash that is stable
/// while the node runs.
#[derive(Clone, Copy, Debug)]
pub enum ShownKey<'k> {
    /// The key itself.
    Text(&'k [u8]),
    /// A keyed hash of it.
    Hash(u64),
}

impl fmt::Display for ShownKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(key) => match key.get(..SHOWN_BYTES_MAX) {
                Some(start) if start.len() < key.len() => write!(f, "{}...", start.escape_ascii()),
                _ => write!(f, "{}", key.escape_ascii()),
            },
            Self::Hash(hash) => write!(f, "#{hash:016x}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_throttle_passes_one_warning_a_minute_and_counts_the_rest() {
        let throttle = Throttle::default();
        assert_eq!(throttle.pass(1), Some(0));
        assert_eq!(throttle.pass(2), None);
        assert_eq!(throttle.pass(REPEAT_NS), None);
        assert_eq!(throttle.pass(1 + REPEAT_NS), Some(2));
    }

    #[test]
    fn a_shown_key_cannot_break_the_line() {
        assert_eq!(ShownKey::Text(b"a\nb\xff").to_string(), "a\\nb\\xff");
        let long = ShownKey::Text(&[b'k'; SHOWN_BYTES_MAX + 1]).to_string();
        assert_eq!(long, format!("{}...", "k".repeat(SHOWN_BYTES_MAX)));
        assert_eq!(ShownKey::Hash(7).to_string(), "#0000000000000007");
    }
}
