//! Reads the tables of customers once they have stopped changing, and notices when they change.
//!
//! The first half of an export is valid CSV. Only a pause in the writing tells it from the whole.
//! The files may be large, so this module compares their metadata and not their content.

use std::path::PathBuf;
use std::time::Duration;

use config::{Config, ConfigErrors};
use limiter::Plan;

use super::watch::{FileStamp, stamp};
use crate::host::clock;

/// A table counts as complete once it has not changed for this long.
const QUIET_NS: u64 = 2_000_000_000;
/// How long a start or a reload waits for that.
const WAIT_NS_MAX: u64 = 5_000_000_000;
/// The pause between two looks during that wait.
const WAIT_STEP: Duration = Duration::from_millis(100);
/// A reload warns if more than this part of a table's keys have vanished.
const VANISHED_PERCENT: usize = 10;

/// Polls the tables of one configuration.
#[derive(Clone, Debug, Default)]
pub struct TableWatcher {
    files: Vec<PathBuf>,
    /// What the last poll saw. `None` stands for a missing file.
    stamps: Vec<Option<FileStamp>>,
    /// When a poll first saw `stamps`, by the node's clock.
    since_ns: u64,
    /// Whether a reload has dealt with `stamps`.
    is_read: bool,
}

impl TableWatcher {
    /// Watches the tables of `config` from now on, and adds them to it. This blocks for up to five
    /// seconds while one is being written.
    ///
    /// # Errors
    /// A table is invalid or keeps changing. The next poll after a change reports it.
    pub fn read(&mut self, config: Config) -> Result<Config, ConfigErrors> {
        let files: Vec<_> = config.customer_sources().map(|(_, it)| it.file.clone()).collect();
        if files != self.files {
            *self = Self { files, ..Self::default() };
        }
        let started_ns = clock::node_ns();
        loop {
            let (now_ns, unix_ns) = (clock::node_ns(), clock::unix_ns());
            self.look(now_ns);
            let is_recent =
                |stamp: &Option<FileStamp>| stamp.is_some_and(|it| it.age_ns(unix_ns) < QUIET_NS);
            // A file server's clock may be ahead, so what the polls saw counts too.
            let Some(index) =
                self.stamps.iter().position(is_recent).filter(|_| !self.is_quiet(now_ns))
            else {
                break;
            };
            if now_ns - started_ns >= WAIT_NS_MAX {
                self.is_read = false;
                return Err(self.refuse_changing(index));
            }
            #[expect(clippy::disallowed_methods, reason = "a short, bounded wait off the workers")]
            std::thread::sleep(WAIT_STEP);
        }
        let (before, read) = (self.stamps.clone(), config::read_customers(config));
        self.is_read = true;
        self.look(clock::node_ns());
        match before.iter().zip(&self.stamps).position(|(before, after)| before != after) {
            Some(index) => Err(self.refuse_changing(index)),
            None => read,
        }
    }

    /// Returns whether a table has changed since it was read, and all have been quiet since.
    pub(super) fn poll(&mut self, now_ns: u64) -> bool {
        self.look(now_ns);
        !self.is_read && !self.files.is_empty() && self.is_quiet(now_ns)
    }

    /// Notes a reload that failed before it came to the tables. Repeating it would not help.
    pub(super) fn skip(&mut self) {
        self.is_read = true;
    }

    fn look(&mut self, now_ns: u64) {
        let stamps: Vec<_> = self.files.iter().map(|file| stamp(file)).collect();
        if stamps != self.stamps {
            (self.stamps, self.since_ns, self.is_read) = (stamps, now_ns, false);
        }
    }

    fn is_quiet(&self, now_ns: u64) -> bool {
        now_ns.saturating_sub(self.since_ns) >= QUIET_NS
    }

    fn refuse_changing(&self, index: usize) -> ConfigErrors {
        let why = "the file is still being written; wait for its end, or write under another name \
                   and rename the finished file";
        ConfigErrors::about_file(&self.files[index], why)
    }
}

/// Warns about each table of `new` that lacks many keys of its predecessor in `old`.
pub(super) fn vanished_rows(old: &Plan, new: &Plan) -> Vec<String> {
    let tables = new.rules().iter().filter_map(|rule| Some((rule.name(), rule.customers()?)));
    let warnings = tables.filter_map(|(name, after)| {
        let before = old.rules().iter().find(|rule| rule.name() == name)?.customers()?;
        let (vanished, rows) = (before.count_missing_in(after), before.len());
        (vanished * 100 > rows * VANISHED_PERCENT).then(|| {
            format!(
                "{vanished} of {rows} customers have vanished from the table of `{name}`, and now \
                 have the limit's own quota; check that the export is complete"
            )
        })
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_a_change_only_after_the_writing_has_paused() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("customers.csv");
        let mut watcher = TableWatcher { files: vec![file.clone()], ..TableWatcher::default() };
        let mut text = String::from("key,plan\n");
        for step in 0..10 {
            text.push_str(&format!("k{step},pro\n"));
            std::fs::write(&file, &text).unwrap();
            assert!(!watcher.poll(step * QUIET_NS));
            assert!(!watcher.poll((step + 1) * QUIET_NS - 1));
        }
        assert!(watcher.poll(10 * QUIET_NS));
        watcher.skip();
        assert!(!watcher.poll(20 * QUIET_NS));

        std::fs::remove_file(&file).unwrap();
        assert!(!watcher.poll(21 * QUIET_NS));
        assert!(watcher.poll(22 * QUIET_NS));
    }
}
