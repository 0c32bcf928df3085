//! Collects the standard error of a process, and waits for lines in it.

use std::io::{BufRead, BufReader, Read};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use crate::time::{PATIENCE, wait_until};

/// The lines so far, and whether there will be more.
#[derive(Debug, Default)]
struct Lines {
    lines: Vec<String>,
    is_closed: bool,
}

#[derive(Debug, Default)]
struct Shared {
    lines: Mutex<Lines>,
    changed: Condvar,
}

/// A log that is read as it grows.
#[derive(Debug)]
pub struct Log {
    shared: Arc<Shared>,
}

impl Log {
    /// Reads `source` in a background thread until the writer closes it.
    pub fn read(source: impl Read + Send + 'static) -> Self {
        let shared = Arc::<Shared>::default();
        let written = Arc::clone(&shared);
        std::thread::spawn(move || {
            for line in BufReader::new(source).lines().map_while(Result::ok) {
                written.lock().lines.push(line);
                written.changed.notify_all();
            }
            written.lock().is_closed = true;
            written.changed.notify_all();
        });
        Self { shared }
    }

    /// Every line so far.
    pub fn lines(&self) -> Vec<String> {
        self.shared.lock().lines.clone()
    }

    /// Every line so far, as one string.
    pub fn text(&self) -> String {
        self.lines().join("\n")
    }

    /// Counts the lines so far that contain `word`.
    pub fn count(&self, word: &str) -> usize {
        self.shared.lock().lines.iter().filter(|line| line.contains(word)).count()
    }

    /// Waits for a line that contains `word`. Returns false if the log ends or `timeout` passes
    /// first.
    pub fn wait_for(&self, word: &str, timeout: Duration) -> bool {
        self.wait_for_any(&[word], timeout)
    }

    /// Like [`Self::wait_for`], for a line that contains one of `words`.
    pub fn wait_for_any(&self, words: &[&str], timeout: Duration) -> bool {
        let is_wanted = |line: &String| words.iter().any(|word| line.contains(word));
        let is_missing = |lines: &mut Lines| !lines.is_closed && !lines.lines.iter().any(is_wanted);
        let (lines, _) = self
            .shared
            .changed
            .wait_timeout_while(self.shared.lock(), timeout, is_missing)
            .expect("the reader of the log does not panic");
        lines.lines.iter().any(is_wanted)
    }

    /// Waits until every process that writes the log has ended, and returns all of it.
    #[track_caller]
    pub fn whole_text(&self) -> String {
        wait_until("the end of the log", PATIENCE, || self.shared.lock().is_closed);
        self.text()
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Lines> {
        self.lines.lock().expect("the lock is not poisoned")
    }
}
