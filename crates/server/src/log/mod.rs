//! The log of the process: how it is set up, and how a line that repeats is held back.
//!
//! Lines go through a bounded queue to a thread of their own, so that no other thread ever waits for
//! standard error. Lines that do not fit or cannot be written are counted, and the log says so.

mod queue;
mod writer;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt;
use std::io;
use std::panic::{self, PanicHookInfo};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

pub use self::queue::Dropped;
use self::queue::Queue;

/// A warning that could repeat with every request is written at most once in this time.
pub const REPEAT_NS: u64 = 60 * 1_000_000_000;
/// What is logged unless the operator says otherwise.
pub const DEFAULT_FILTER: &str = "info";
/// How long the process waits, before it exits, for its last lines to be written.
const FLUSH_AT_EXIT: Duration = Duration::from_millis(500);
/// How long a thread that panics waits for its message to be written: the process may be about to abort.
const FLUSH_AT_PANIC: Duration = Duration::from_millis(50);

/// The process has one standard error, so it has one queue.
static QUEUE: Queue = Queue::new();

/// How a log line looks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// For people: one line of words and fields.
    #[default]
    Text,
    /// For machines: one JSON object per line.
    Json,
}

/// The open log of a process. A drop waits for the last lines, for half a second at most.
#[derive(Debug)]
pub struct Log {
    format: LogFormat,
}

impl Log {
    /// Starts the thread that writes to standard error. From now on it writes the messages of panics too.
    ///
    /// # Errors
    /// The system starts no further thread.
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
        let builder = tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::try_new(filter)?)
            // The subscriber would print its own errors to standard error, and wait for it.
            .log_internal_errors(false)
            .with_writer(|| EventWriter);
        // An error says that the process has a subscriber already. It stays.
        let _ = match self.format {
            LogFormat::Text => {
                builder.with_ansi(io::IsTerminal::is_terminal(&io::stderr())).try_init()
            }
            LogFormat::Json => builder.json().flatten_event(true).try_init(),
        };
        Ok(())
    }

    /// Logs `text` as it is, after everything that was logged before.
    pub fn write(&self, text: Vec<u8>) {
        QUEUE.push(text);
    }
}

impl Drop for Log {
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

/// Logs what the standard library says of a panic. Its own hook would wait for standard error.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = thread::current();
    let mut text = format!("\nthread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
    // It is captured where `RUST_BACKTRACE` asks for it.
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text.push_str(&format!("stack backtrace:\n{backtrace}"));
    }
    QUEUE.push(text.into_bytes());
    QUEUE.flush(FLUSH_AT_PANIC);
}

/// Lets a warning through once a minute and counts what it held back.
#[derive(Debug, Default)]
pub struct Throttle {
    /// When the next may pass, in nanoseconds of the daemon's clock.
    next_ns: AtomicU64,
    held_back: AtomicU64,
}

impl Throttle {
    /// Some, with the number held back since the last, if the warning may be written now.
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
            return Some(self.held_back.swap(0, Ordering::Relaxed));
        }
        self.held_back.fetch_add(1, Ordering::Relaxed);
        None
    }
}

/// Most bytes of a key that a line of the log shows.
const SHOWN_BYTES_MAX: usize = 1024;

/// A key as a log may show it: its text where the operator allows that, else a hash that stays the
/// same while the node runs.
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
    fn a_repeated_warning_passes_once_a_minute_and_says_how_many_were_held_back() {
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
