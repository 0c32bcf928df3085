//! Reads lists and tables of customers once they have stopped changing, and notices when they change.
//!
//! The first half of an export is valid CSV. It counts as whole after a pause in the writing, and
//! only once a local writer has closed it.
//! The files may be large, so this module compares their metadata and not their content.
//!
//! The pause is that of the opened file, and not of its path. Finished files may therefore replace
//! each other at any pace.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use config::{Config, ConfigErrors, HostContext};
use limiter::Plan;
use parking_lot::Mutex;
use serving::host::clock;

use super::watch::{FileStamp, stamp};
use super::writers::OpenWriters;

/// A table counts as complete once it has not changed for this long.
const QUIET_NS: u64 = 2_000_000_000;
/// How long a start or a reload waits for that.
const WAIT_NS_MAX: u64 = 5_000_000_000;
/// After a pause this long in a file that is still open, a reload is tried, which fails and reports it.
const OPEN_NS_MAX: u64 = 60_000_000_000;
/// The pause between two looks during that wait.
const WAIT_STEP: Duration = Duration::from_millis(100);
/// A reload warns if more than this part of a table's keys have vanished.
const VANISHED_PERCENT: usize = 10;

/// Polls the tables and lists of one configuration.
#[derive(Clone, Debug, Default)]
pub struct TableWatcher {
    tables: Vec<WatchedTable>,
    lists: Vec<WatchedTable>,
    writers: Arc<Mutex<OpenWriters>>,
}

#[derive(Clone, Debug, Default)]
struct WatchedTable {
    path: PathBuf,
    /// What the last poll saw. `None` stands for a missing file.
    stamp: Option<FileStamp>,
    /// When a poll first saw `stamp`, by the node's clock.
    since_ns: u64,
    /// Whether a reload has dealt with `stamp`.
    is_read: bool,
    /// Whether another file has replaced one that was not read.
    is_overtaken: bool,
    /// `None` until the file has been read once, so that no writer prevents a start.
    writers: Option<Arc<Mutex<OpenWriters>>>,
}

impl TableWatcher {
    /// Parses `bytes`, the content of `file`, with the lists and tables that it names, and watches
    /// those from now on. This blocks for up to five seconds for one that is being written.
    ///
    /// # Errors
    /// A file is invalid or keeps changing. The next poll after a change reports it.
    pub fn load(
        &mut self,
        bytes: &[u8],
        file: &Path,
        host: &HostContext,
    ) -> Result<Config, ConfigErrors> {
        let config = self.parse(bytes, file, host)?;
        let read =
            read_complete(&mut self.tables, |files| config::read_customers_from(config, files));
        self.watch_writers();
        read
    }

    /// Like [`Self::load`], but skips the bad rows of tables. A node that starts has no other tables.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub fn load_valid_rows(
        &mut self,
        bytes: &[u8],
        file: &Path,
        host: &HostContext,
    ) -> Result<Config, ConfigErrors> {
        let config = self.parse(bytes, file, host)?;
        let read = read_complete(&mut self.tables, |files| config.with_valid_rows(files));
        self.watch_writers();
        read
    }

    fn watch_writers(&mut self) {
        for file in self.tables.iter_mut().chain(&mut self.lists) {
            self.writers.lock().watch(&file.path);
            file.writers = Some(Arc::clone(&self.writers));
        }
    }

    /// Parses the file with its lists, and notes its tables.
    fn parse(
        &mut self,
        bytes: &[u8],
        file: &Path,
        host: &HostContext,
    ) -> Result<Config, ConfigErrors> {
        self.skip();
        let known = std::mem::take(&mut self.lists);
        let config = config::parse_with_lists(bytes, file, host, &mut |path| {
            let list = known.iter().find(|it| it.path == path).cloned();
            let mut list = [list.unwrap_or_else(|| WatchedTable::new(path))];
            let bytes = read_complete(&mut list, |files| config::read_list(&files[0], path));
            self.lists.extend(list);
            bytes
        })?;
        let paths = || config.customer_sources().map(|(_, it)| &it.file);
        if !paths().eq(self.tables.iter().map(|it| &it.path)) {
            self.tables = paths().map(|path| WatchedTable::new(path)).collect();
        }
        Ok(config)
    }

    /// Returns whether a table has changed since it was read, and a reload need not wait for a writer.
    pub(super) fn poll(&mut self, now_ns: u64) -> bool {
        self.files().for_each(|it| it.look(now_ns));
        self.files().any(|it| !it.is_read) && self.files().all(|it| it.is_due(now_ns))
    }

    /// Notes a reload that has dealt with the tables as they are. Repeating it would not help.
    pub(super) fn skip(&mut self) {
        self.files().for_each(WatchedTable::mark_read);
    }

    fn files(&mut self) -> impl Iterator<Item = &mut WatchedTable> {
        self.tables.iter_mut().chain(&mut self.lists)
    }
}

/// Waits until nobody writes `tables`, and passes their opened files to `read`.
fn read_complete<T>(
    tables: &mut [WatchedTable],
    read: impl FnOnce(&[File]) -> Result<T, ConfigErrors>,
) -> Result<T, ConfigErrors> {
    let started_ns = clock::node_ns();
    tables.iter_mut().for_each(|it| it.look(started_ns));
    tables.iter_mut().for_each(WatchedTable::mark_read);
    let files = tables.iter().map(|it| config::open_table(&it.path));
    let mut files: Vec<_> = files.collect::<Result<_, _>>()?;
    while let Some(table) = find_changing(tables, &mut files)? {
        if clock::node_ns() - started_ns >= WAIT_NS_MAX {
            return Err(table.refuse_changing());
        }
        #[expect(clippy::disallowed_methods, reason = "a short, bounded wait off the workers")]
        std::thread::sleep(WAIT_STEP);
    }
    let read = read(&files);
    match tables.iter_mut().zip(&files).find(|(table, file)| !table.describes(file)) {
        Some((table, _)) => Err(table.refuse_changing()),
        None => read,
    }
}

/// Returns the first table whose opened file may be incomplete.
fn find_changing<'t>(
    tables: &'t mut [WatchedTable],
    files: &mut [File],
) -> Result<Option<&'t mut WatchedTable>, ConfigErrors> {
    let (now_ns, unix_ns) = (clock::node_ns(), clock::unix_ns());
    let is_old = |stamp: Option<FileStamp>| stamp.is_some_and(|it| it.age_ns(unix_ns) >= QUIET_NS);
    let mut changing = None;
    for (table, file) in tables.iter_mut().zip(files) {
        let latest = stamp(&table.path);
        if !table.describes(file) || (latest != table.stamp && is_old(latest)) {
            table.look(now_ns);
            table.mark_read();
            *file = config::open_table(&table.path)?;
        }
        // A file server's clock may be ahead, so what the polls saw counts too.
        let has_paused = is_old(table.stamp) || table.is_quiet(now_ns);
        if !has_paused || !table.describes(file) || table.is_open() {
            changing = changing.or(Some(table));
        }
    }
    Ok(changing)
}

impl WatchedTable {
    fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), ..Self::default() }
    }

    fn look(&mut self, now_ns: u64) {
        let stamp = stamp(&self.path);
        if stamp != self.stamp {
            let is_replaced =
                self.stamp.zip(stamp).is_some_and(|(old, new)| !old.is_same_file(new));
            self.is_overtaken = is_replaced && !self.is_read;
            (self.stamp, self.since_ns, self.is_read) = (stamp, now_ns, false);
        }
    }

    fn mark_read(&mut self) {
        (self.is_read, self.is_overtaken) = (true, false);
    }

    /// Whether `file` is still as the last look saw it.
    fn describes(&self, file: &File) -> bool {
        let both = self.stamp.zip(file.metadata().ok());
        both.is_some_and(|(seen, now)| seen.is_same_content(FileStamp::of(&now)))
    }

    fn is_open(&self) -> bool {
        self.writers.as_ref().is_some_and(|it| it.lock().is_open(&self.path))
    }

    /// Whether a reload need not wait for this file any longer.
    fn is_due(&self, now_ns: u64) -> bool {
        if self.is_open() {
            return now_ns.saturating_sub(self.since_ns) >= OPEN_NS_MAX;
        }
        self.is_read || self.is_overtaken || self.is_quiet(now_ns)
    }

    fn is_quiet(&self, now_ns: u64) -> bool {
        now_ns.saturating_sub(self.since_ns) >= QUIET_NS
    }

    fn refuse_changing(&mut self) -> ConfigErrors {
        self.is_read = false;
        if self.is_open() {
            self.since_ns = clock::node_ns();
        }
        let why = "the file is still being written; wait for its end, or write under another name \
                   and rename the finished file";
        ConfigErrors::about_file(&self.path, why)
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
        let mut watcher =
            TableWatcher { tables: vec![WatchedTable::new(&file)], ..TableWatcher::default() };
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

    #[test]
    fn waits_a_minute_for_a_writer_that_has_stalled() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("customers.csv");
        std::fs::write(&file, "key,plan\n").unwrap();
        let mut watcher =
            TableWatcher { tables: vec![WatchedTable::new(&file)], ..TableWatcher::default() };
        watcher.watch_writers();
        let mut export = File::create(&file).unwrap();
        std::io::Write::write_all(&mut export, b"key").unwrap();
        assert_eq!(
            [0, OPEN_NS_MAX - 1, OPEN_NS_MAX].map(|ns| watcher.poll(ns)),
            [false, false, true]
        );
        drop(export);
        assert!(watcher.poll(QUIET_NS));
    }
}
