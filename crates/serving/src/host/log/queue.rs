//! The bounded queue between the logging threads and the writer. A full queue drops lines.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Maximum queued lines: enough for a busy node at `debug` while the reader pauses for a few
/// milliseconds.
const LINES_MAX: usize = 4_096;
/// Maximum queued bytes, which bounds the memory that a stalled reader costs.
const BYTES_MAX: usize = 1 << 20;

/// Once full, the queue accepts no line until it is half empty. The log then has one long gap
/// instead of thousands of short ones.
#[derive(Debug)]
pub(super) struct LogQueue {
    state: Mutex<LogQueueState>,
    /// Signalled when there is something to write.
    filled: Condvar,
    /// Signalled when everything is written.
    emptied: Condvar,
}

#[derive(Debug)]
struct LogQueueState {
    lines: VecDeque<QueuedLogLine>,
    bytes: usize,
    is_full: bool,
    /// The writer has taken a line and has not returned for the next yet.
    is_writing: bool,
    /// Lines dropped since the last that was accepted.
    dropped: u64,
    total: Dropped,
}

/// An entry of the queue.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct QueuedLogLine {
    /// Lines dropped just before this one.
    pub(super) dropped: u64,
    /// The line, including its newline. Empty if the entry only reports dropped lines.
    pub(super) text: Vec<u8>,
}

/// Lines dropped since the start of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    /// The queue was full: the reader of the log is slow or stalled.
    pub queue: u64,
    /// The write failed: the disk is full or the reader is gone.
    pub write: u64,
}

impl LogQueue {
    pub(super) const fn new() -> Self {
        let state = LogQueueState {
            lines: VecDeque::new(),
            bytes: 0,
            is_full: false,
            is_writing: false,
            dropped: 0,
            total: Dropped { queue: 0, write: 0 },
        };
        Self { state: Mutex::new(state), filled: Condvar::new(), emptied: Condvar::new() }
    }

    /// Adds a line, or drops and counts it if it does not fit.
    pub(super) fn push(&self, text: Vec<u8>) {
        let mut state = self.state.lock();
        let bytes = state.bytes.saturating_add(text.len());
        if state.is_full || state.lines.len() >= LINES_MAX || bytes > BYTES_MAX {
            // A single oversized line must not close the queue to other lines.
            state.is_full = !state.is_half_empty();
            state.dropped += 1;
            state.total.queue += 1;
        } else {
            state.bytes = bytes;
            let dropped = std::mem::take(&mut state.dropped);
            state.lines.push_back(QueuedLogLine { dropped, text });
        }
        drop(state);
        self.filled.notify_one();
    }

    /// Marks the previous line as written, and waits for the next.
    pub(super) fn next(&self) -> QueuedLogLine {
        let mut state = self.state.lock();
        state.is_writing = false;
        while state.is_idle() {
            self.emptied.notify_all();
            self.filled.wait(&mut state);
        }
        state.is_writing = true;
        let Some(line) = state.lines.pop_front() else {
            return QueuedLogLine { dropped: std::mem::take(&mut state.dropped), text: Vec::new() };
        };
        state.bytes -= line.text.len();
        state.is_full = state.is_full && !state.is_half_empty();
        line
    }

    /// Counts a line whose write failed.
    pub(super) fn count_failed_write(&self) {
        self.state.lock().total.write += 1;
    }

    /// Waits until every line is written, but no longer than `timeout`.
    pub(super) fn flush(&self, timeout: Duration) {
        let mut state = self.state.lock();
        // On a timeout the rest is lost: nothing more can be done about it.
        let _ = self.emptied.wait_while_for(&mut state, |state| !state.is_idle(), timeout);
    }

    /// Lines dropped since the start.
    pub(super) fn dropped(&self) -> Dropped {
        self.state.lock().total
    }
}

impl LogQueueState {
    fn is_idle(&self) -> bool {
        self.lines.is_empty() && self.dropped == 0 && !self.is_writing
    }

    fn is_half_empty(&self) -> bool {
        self.lines.len() <= LINES_MAX / 2 && self.bytes <= BYTES_MAX / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(dropped: u64, text: &str) -> QueuedLogLine {
        QueuedLogLine { dropped, text: text.into() }
    }

    #[test]
    fn lines_keep_their_order() {
        let queue = LogQueue::new();
        for text in ["a\n", "b\n"] {
            queue.push(text.into());
        }
        assert_eq!([queue.next(), queue.next()], [line(0, "a\n"), line(0, "b\n")]);
        assert_eq!(queue.dropped(), Dropped::default());
    }

    #[test]
    fn a_full_queue_drops_lines_in_one_place_and_counts_them() {
        let queue = LogQueue::new();
        for _ in 0..LINES_MAX + 7 {
            queue.push("old\n".into());
        }
        for _ in 0..LINES_MAX / 2 {
            assert_eq!(queue.next(), line(0, "old\n"));
            queue.push("new\n".into());
        }
        // Only the last new line found the queue half empty.
        let dropped = 7 + LINES_MAX as u64 / 2 - 1;
        assert_eq!(queue.dropped(), Dropped { queue: dropped, write: 0 });
        for _ in 0..LINES_MAX / 2 {
            assert_eq!(queue.next(), line(0, "old\n"));
        }
        assert_eq!(queue.next(), line(dropped, "new\n"));
    }

    #[test]
    fn a_line_larger_than_the_queue_is_dropped_alone() {
        let queue = LogQueue::new();
        let too_large = || vec![b'x'; BYTES_MAX + 1];
        queue.push(too_large());
        queue.push("small\n".into());
        queue.push(too_large());
        assert_eq!(queue.next(), line(1, "small\n"));
        assert_eq!(queue.next(), line(1, ""), "no line follows the last that was dropped");
    }

    #[test]
    fn the_bytes_in_the_queue_are_bounded() {
        let queue = LogQueue::new();
        for _ in 0..20 {
            queue.push(vec![b'x'; BYTES_MAX / 8]);
        }
        assert_eq!(queue.dropped().queue, 12);
    }

    #[test]
    fn a_flush_includes_the_line_that_is_being_written() {
        static QUEUE: LogQueue = LogQueue::new();
        QUEUE.flush(Duration::MAX);
        QUEUE.push("a\n".into());
        let _being_written = QUEUE.next();
        let flush = std::thread::spawn(|| QUEUE.flush(Duration::from_secs(3_600)));
        QUEUE.flush(Duration::from_millis(20));
        assert!(!flush.is_finished(), "it is not written yet");
        std::thread::spawn(|| QUEUE.next());
        flush.join().expect("no panic");
    }
}
