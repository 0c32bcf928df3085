//! The thread that writes the log to standard error, so that no other thread blocks on it.

use std::fmt::Write as _;
use std::io::{self, ErrorKind, Stderr, Write};
use std::thread;
use std::time::Duration;

use tracing_subscriber::fmt::format;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

use super::LogFormat;
use super::queue::{LogQueue, QueuedLogLine};

const LOG_TARGET: &str = "rlnode::log::writer";

/// Name of the thread, as process tools show it.
const THREAD_NAME: &str = "rlnode-log";
/// Delay before a retry if standard error is full and another program has made it non-blocking.
const RETRY_AFTER: Duration = Duration::from_millis(5);

/// Starts the thread that writes the lines of `queue` until the process exits.
///
/// # Errors
/// The thread cannot be spawned.
pub(super) fn start(queue: &'static LogQueue, format: LogFormat) -> io::Result<()> {
    let writer = LogWriter::new(queue, format, StandardError(io::stderr()));
    let thread = thread::Builder::new().name(THREAD_NAME.to_owned());
    // The thread is never joined, because a write to a stalled reader never returns. The process
    // flushes the queue, for a bounded time, before it exits.
    thread.spawn(move || writer.run()).map(drop)
}

/// Writes the lines of a queue, and inserts a notice where lines were dropped.
#[derive(Debug)]
struct LogWriter<'q, W> {
    queue: &'q LogQueue,
    format: LogFormat,
    out: WholeLines<W>,
    /// Lines dropped since the last that was written.
    dropped: u64,
}

impl<'q, W: Write> LogWriter<'q, W> {
    fn new(queue: &'q LogQueue, format: LogFormat, out: W) -> Self {
        Self { queue, format, out: WholeLines { out, rest: Vec::new() }, dropped: 0 }
    }

    fn run(mut self) {
        loop {
            self.write_next();
        }
    }

    /// Waits for a line and writes it.
    fn write_next(&mut self) {
        let QueuedLogLine { dropped, text } = self.queue.next();
        self.dropped += dropped;
        let is_line = !text.is_empty();
        let text = match self.dropped {
            0 => text,
            dropped => [notice(self.format, dropped).into_bytes(), text].concat(),
        };
        match self.out.write(text) {
            Ok(()) => self.dropped = 0,
            Err(_) if is_line => {
                self.dropped += 1;
                self.queue.count_failed_write();
            }
            // Only the notice failed. The writer retries it with the next line.
            Err(_) => {}
        }
    }
}

/// Formats the notice about `dropped` missing lines.
fn notice(format: LogFormat, dropped: u64) -> String {
    const TEXT: &str = "log lines are missing before this one";
    let mut time = String::new();
    // A write to a string does not fail.
    let _ = SystemTime.format_time(&mut format::Writer::new(&mut time));
    let target = LOG_TARGET;
    let mut line = String::new();
    let _ = match format {
        LogFormat::Text => writeln!(line, "{time}  WARN {target}: {TEXT} lines={dropped}"),
        LogFormat::Json => writeln!(
            line,
            r#"{{"timestamp":"{time}","level":"WARN","message":"{TEXT}","lines":{dropped},"target":"{target}"}}"#
        ),
    };
    line
}

/// Keeps lines intact. If the disk fills up in the middle of a line, this writes the rest before
/// the next line.
#[derive(Debug)]
struct WholeLines<W> {
    out: W,
    rest: Vec<u8>,
}

impl<W: Write> WholeLines<W> {
    /// Writes `text`, or writes its beginning and keeps the rest for the next call.
    ///
    /// # Errors
    /// An I/O error occurred before any byte of `text` was written.
    fn write(&mut self, text: Vec<u8>) -> io::Result<()> {
        self.write_rest()?;
        let bytes = text.len();
        self.rest = text;
        match self.write_rest() {
            Err(error) if self.rest.len() == bytes => {
                self.rest = Vec::new();
                Err(error)
            }
            _ => Ok(()),
        }
    }

    fn write_rest(&mut self) -> io::Result<()> {
        while !self.rest.is_empty() {
            match self.out.write(&self.rest) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(bytes) => drop(self.rest.drain(..bytes)),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Standard error without the standard library's lock, which a stalled write would hold forever.
#[derive(Debug)]
struct StandardError(Stderr);

impl Write for StandardError {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            match rustix::io::write(&self.0, bytes) {
                Err(rustix::io::Errno::AGAIN) => thread::park_timeout(RETRY_AFTER),
                written => return Ok(written?),
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::log::Dropped;

    /// A disk with `free` bytes of space.
    #[derive(Debug, Default)]
    struct Disk {
        free: usize,
        text: Vec<u8>,
    }

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let written = bytes.len().min(self.free);
            if written == 0 {
                return Err(ErrorKind::StorageFull.into());
            }
            self.free -= written;
            self.text.extend(&bytes[..written]);
            Ok(written)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl LogWriter<'_, Disk> {
        /// Frees `free` bytes on the disk, then writes a line.
        fn free_and_write(&mut self, free: usize, line: &str) {
            self.out.out.free += free;
            self.queue.push(line.into());
            self.write_next();
        }

        fn text(&self) -> &str {
            std::str::from_utf8(&self.out.out.text).expect("text")
        }
    }

    #[test]
    fn after_a_full_disk_lines_are_whole_and_the_loss_is_reported() {
        let queue = LogQueue::new();
        let mut writer = LogWriter::new(&queue, LogFormat::Text, Disk::default());
        writer.free_and_write(8, "one\n");
        writer.free_and_write(0, "two and three\n");
        assert_eq!(writer.text(), "one\ntwo ", "the disk is full in the middle of a line");
        writer.free_and_write(0, "four\n");
        writer.free_and_write(0, "five\n");
        assert_eq!(queue.dropped(), Dropped { queue: 0, write: 2 });
        writer.free_and_write(1_000, "six\n");
        writer.free_and_write(0, "seven\n");
        let lines: Vec<_> = writer.text().lines().collect();
        let [one, two, notice, six, seven] = lines[..] else { panic!("{lines:?}") };
        assert_eq!([one, two, six, seven], ["one", "two and three", "six", "seven"]);
        assert!(notice.contains(" WARN ") && notice.ends_with(" lines=2"), "{notice}");
    }

    #[test]
    fn the_notice_has_the_format_of_the_log() {
        let json: serde_json::Value =
            serde_json::from_str(&notice(LogFormat::Json, 7)).expect("an object");
        assert_eq!((&json["level"], &json["lines"]), (&"WARN".into(), &7.into()));
        let time = json["timestamp"].as_str().expect("a time");
        assert!(time.ends_with('Z') && time.contains('T'), "{time}");
        let text = notice(LogFormat::Text, 7);
        assert!(text.contains("Z  WARN rlnode::log") && text.ends_with(" lines=7\n"), "{text}");
    }
}
