//! Merges the usage records of several incarnations in the order of the common clock.
//!
//! Only a few blocks per incarnation are in memory, however long the files are.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};
use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;

use limiter::internals::{Spend, SpendKind};
use serving::disk::audit::record::AuditRecord;

use super::clocks::Alignment;
use super::reader::BlockReader;
use super::survey::{RecordedIncarnation, next_records, open};

/// The reordering window: a thread may submit a record this long after its decision.
const LATE_NS: u64 = 1_000_000_000;
/// The most records in one incarnation's reorder buffer.
const WAITING_MAX: usize = 1 << 18;

/// A usage record on the common clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UsageEvent {
    /// Nanoseconds on the common clock. Never less than in the previous event.
    pub at_ns: i64,
    /// The index of the incarnation.
    pub incarnation: usize,
    /// Identity of the limit.
    pub limit: u64,
    /// The hash of the bucket.
    pub hash: u64,
    /// The units used. A refund is negative.
    pub units: i64,
    /// Whether this is an allowed check rather than a debit or refund.
    pub is_check: bool,
}

/// An iterator over the merged usage records.
#[derive(Debug)]
pub struct Timeline<'a> {
    alignment: &'a Alignment,
    streams: Vec<UsageStream>,
    /// The earliest event of each stream that has not ended.
    heads: BinaryHeap<Reverse<UsageEvent>>,
    last_ns: i64,
    late: u64,
}

impl<'a> Timeline<'a> {
    /// Merges the records of `incarnations`, converting their times with `alignment`.
    pub fn new(incarnations: &[&RecordedIncarnation], alignment: &'a Alignment) -> Self {
        let streams =
            incarnations.iter().map(|incarnation| UsageStream::new(incarnation)).collect();
        let mut timeline =
            Self { alignment, streams, heads: BinaryHeap::new(), last_ns: i64::MIN, late: 0 };
        (0..incarnations.len()).for_each(|incarnation| timeline.pull(incarnation));
        timeline
    }

    /// Returns how many records came too late to be sorted. Each took its predecessor's time.
    pub fn late(&self) -> u64 {
        self.late
    }

    fn pull(&mut self, incarnation: usize) {
        if let Some((limit, spend)) = self.streams[incarnation].next() {
            let units = i64::try_from(spend.units).unwrap_or(i64::MAX);
            self.heads.push(Reverse(UsageEvent {
                at_ns: self.alignment.common(incarnation, spend.at_ns),
                incarnation,
                limit,
                hash: spend.hash,
                units: if spend.kind == SpendKind::Refund { -units } else { units },
                is_check: spend.kind == SpendKind::Check,
            }));
        }
    }
}

impl Iterator for Timeline<'_> {
    type Item = UsageEvent;

    fn next(&mut self) -> Option<UsageEvent> {
        let Reverse(mut event) = self.heads.pop()?;
        self.pull(event.incarnation);
        if event.at_ns < self.last_ns {
            self.late += 1;
            event.at_ns = self.last_ns;
        }
        self.last_ns = event.at_ns;
        Some(event)
    }
}

/// A record in the reorder buffer.
#[derive(Debug, PartialEq, Eq)]
struct BufferedUsage {
    limit: u64,
    spend: Spend,
}

impl Ord for BufferedUsage {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        // Reversed, because `BinaryHeap` is a max-heap. The order of ties does not matter.
        let key = |it: &Self| (it.spend.at_ns, it.limit, it.spend.hash);
        key(other).cmp(&key(self))
    }
}

impl PartialOrd for BufferedUsage {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// The usage records of one incarnation, sorted by time.
#[derive(Debug)]
struct UsageStream {
    files: VecDeque<PathBuf>,
    reader: Option<BlockReader<BufReader<File>>>,
    /// The identities of the current file's limits, by rule number.
    limits: HashMap<u16, u64>,
    waiting: BinaryHeap<BufferedUsage>,
    read_until_ns: u64,
}

impl UsageStream {
    fn new(incarnation: &RecordedIncarnation) -> Self {
        Self {
            files: incarnation.files.iter().map(|file| file.path.clone()).collect(),
            reader: None,
            limits: HashMap::new(),
            waiting: BinaryHeap::new(),
            read_until_ns: 0,
        }
    }

    fn next(&mut self) -> Option<(u64, Spend)> {
        let is_complete = |stream: &Self| {
            stream.waiting.len() >= WAITING_MAX
                || stream.waiting.peek().is_some_and(|first| {
                    first.spend.at_ns.saturating_add(LATE_NS) < stream.read_until_ns
                })
        };
        while !is_complete(self) && self.read_block() {}
        self.waiting.pop().map(|waiting| (waiting.limit, waiting.spend))
    }

    /// Reads one more block, or returns false at the end. The survey has already reported any
    /// damage.
    fn read_block(&mut self) -> bool {
        loop {
            if self.reader.is_none() {
                let Some(path) = self.files.pop_front() else { return false };
                self.reader = open(&path).ok();
                self.limits.clear();
            }
            let Some(reader) = &mut self.reader else { continue };
            if let Ok(Some(records)) = next_records(reader) {
                records.into_iter().for_each(|record| self.handle_record(record));
                return true;
            }
            self.reader = None;
        }
    }

    fn handle_record(&mut self, record: AuditRecord) {
        match record {
            AuditRecord::Span(span) => self.read_until_ns = self.read_until_ns.max(span.until_ns),
            AuditRecord::Limit(limit) => drop(self.limits.insert(limit.rule_number, limit.id)),
            AuditRecord::Spend(spend) => {
                if let Some(limit) = self.limits.get(&spend.rule_number) {
                    self.waiting.push(BufferedUsage { limit: *limit, spend });
                }
            }
            _ => {}
        }
    }
}
