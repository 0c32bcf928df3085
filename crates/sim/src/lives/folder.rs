//! Saves a node's usage as a journal or a handover does, in the same encodings, and loads it again.

use limiter::{Limiter, LoadMode, SaveScope, SavedBucket, SavedHistory, StorePart};
use wire::history::{read_history, write_history};
use wire::saved::{read_saved, write_saved};

const EVERYTHING: (StorePart, usize) = (StorePart::START, usize::MAX);

/// Encoded lists, each with the time of its save on the node's clock.
type SavedLists = Vec<(u64, Vec<u8>)>;

/// What a node has saved, up to some step.
#[derive(Clone, Debug, Default)]
pub(super) struct SimFolder {
    buckets: SavedLists,
    origins: SavedLists,
    rows: SavedLists,
    /// The node's clock at the last step, if there was any.
    pub(super) saved_ns: Option<u64>,
}

impl SimFolder {
    /// Appends the buckets that have changed.
    pub(super) fn save_buckets(&mut self, limiter: &Limiter, local_ns: u64, scope: SaveScope) {
        let mut buckets = Vec::new();
        limiter.saver().save_changes(local_ns, scope, EVERYTHING, &mut buckets);
        append(&mut self.buckets, local_ns, &buckets, write_saved);
    }

    /// Appends the buckets and the history that have changed.
    pub(super) fn step(&mut self, limiter: &Limiter, local_ns: u64, scope: SaveScope) {
        self.save_buckets(limiter, local_ns, scope);
        let (mut origins, mut rows) = (Vec::new(), Vec::new());
        limiter.saver().save_origins(scope, &mut origins);
        limiter.saver().save_tail(scope, (0, usize::MAX), &mut rows);
        let write =
            |out: &mut Vec<u8>, pieces: &[SavedHistory]| write_history(out, local_ns, pieces);
        append(&mut self.origins, local_ns, &origins, write);
        append(&mut self.rows, local_ns, &rows, write);
        self.saved_ns = Some(local_ns);
    }

    /// Replaces everything by a complete round.
    pub(super) fn round(&mut self, limiter: &Limiter, local_ns: u64) {
        let mut buckets: Vec<SavedBucket> = Vec::new();
        *self = Self::default();
        limiter.saver().resave_history();
        limiter.saver().save_lasting(local_ns, EVERYTHING, &mut buckets);
        append(&mut self.buckets, local_ns, &buckets, write_saved);
        self.step(limiter, local_ns, SaveScope::Lasting);
    }

    pub(super) fn load(&self, limiter: &Limiter, local_ns: u64, mode: LoadMode) {
        for (saved_ns, list) in &self.buckets {
            let buckets = read_saved(list).expect("the list is whole");
            limiter.saver().load(local_ns, local_ns - saved_ns, &buckets, mode);
        }
        for (saved_ns, list) in self.origins.iter().chain(&self.rows) {
            let pieces = read_history(list, *saved_ns).expect("the list is whole");
            limiter.saver().load_history(local_ns, &pieces);
        }
    }
}

fn append<T>(
    lists: &mut SavedLists,
    local_ns: u64,
    mut rest: &[T],
    write: impl Fn(&mut Vec<u8>, &[T]) -> usize,
) {
    while !rest.is_empty() {
        let mut list = Vec::new();
        rest = &rest[write(&mut list, rest)..];
        lists.push((local_ns, list));
    }
}
