//! The first pass over audit files: finds their nodes, the time they cover, and any damage.
//!
//! It keeps no individual usage records.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use compact::{CompactSort, SortedMap};
use limiter::internals::SpendKind;
use serving::disk::audit::record::{
    AuditRecord, Begin, ClusterStateRecord, Gap, LimitRecord, OtherRecord, PeerRecord, Records,
    Removed, SpanRecord,
};

use super::reader::{BlockReader, DamageKind, FileDamage};

/// The most incarnations in one audit. Aligning their clocks takes quadratic time.
pub const INCARNATIONS_MAX: usize = 4_096;
/// The most separate spans per incarnation. Later ones merge into the last.
const SPANS_MAX: usize = 4_096;
/// How long a state record may lag behind the change that it reports.
const STATE_MARGIN_NS: u64 = 1_000_000_000;
/// A longer gap between two blocks means that records are missing.
const CONTINUOUS_NS: u64 = 1_000_000;

/// Sorted spans of time, as (start, end). Adjacent spans merge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spans(Vec<(u64, u64)>);

impl Spans {
    /// Adds a span, which must not start before the previous one.
    pub fn push(&mut self, from_ns: u64, until_ns: u64) {
        let is_full = self.0.len() >= SPANS_MAX;
        match self.0.last_mut() {
            Some(last) if is_full || from_ns <= last.1.saturating_add(CONTINUOUS_NS) => {
                last.1 = last.1.max(until_ns);
            }
            _ => self.0.push((from_ns, until_ns.max(from_ns))),
        }
    }

    /// The spans.
    pub fn iter(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.0.iter().copied()
    }

    /// Returns the total length in nanoseconds.
    pub fn total_ns(&self) -> u64 {
        self.iter().map(|(from, until)| until - from).sum()
    }

    /// Returns the start of the first span and the end of the last, if any.
    pub fn ends(&self) -> Option<(u64, u64)> {
        Some((self.0.first()?.0, self.0.last()?.1))
    }
}

/// One incarnation's measurements of a peer's wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockMeasurement {
    /// The smallest measured value of the peer's wall clock minus the local clock, in nanoseconds.
    /// It ignores the transit time of the hello.
    pub least_ns: i64,
    /// The largest such value.
    pub most_ns: i64,
    /// Longest round trip that was measured between the two, in nanoseconds.
    pub rtt_ns: Option<u64>,
}

/// An audit file whose first block is readable.
#[derive(Clone, Debug)]
pub struct AuditFile {
    /// The path of the file.
    pub path: PathBuf,
    /// Its sequence number within the incarnation.
    pub number: u64,
}

/// The summary of one incarnation's files.
#[derive(Clone, Debug)]
pub struct RecordedIncarnation {
    /// The header record of the first file.
    pub begin: Begin,
    /// Its files by number.
    pub files: Vec<AuditFile>,
    /// The time that the files cover, in nanoseconds on the incarnation's clock.
    pub covered: Spans,
    /// Its wall clock minus its monotonic clock at the start, in nanoseconds.
    pub wall_offset_ns: i64,
    /// The largest later change of that offset, caused by setting the wall clock.
    pub wall_step_ns: u64,
    /// Whether it recorded a clean shutdown.
    pub has_end: bool,
    /// The number of usage records.
    pub spends: u64,
    /// The window and log limits, by identity. The audit does not judge them.
    pub unjudged: SortedMap<u64, Unjudged>,
    /// The periods in which the node lost records.
    pub gaps: Vec<Gap>,
    /// The number of the last file deleted to stay within the size limit, or 0.
    pub removed: u64,
    /// The periods of known or possible partition.
    pub partitions: Spans,
    /// The largest member count that it reported, or 0 if it reported none.
    pub members: u16,
    /// When it first saw and last reached each peer, in nanoseconds on its clock. The key is the
    /// peer's name and incarnation id.
    pub peers: SortedMap<(String, u64), (u64, u64)>,
    /// Its clock measurements, with the same key.
    pub measurements: SortedMap<(String, u64), ClockMeasurement>,
}

/// The totals of a limit that the audit does not judge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unjudged {
    /// `name`, or `name/override`.
    pub name: String,
    /// The name of the algorithm.
    pub algorithm: String,
    /// The number of usage records.
    pub spends: u64,
    /// Units of allowed checks.
    pub admitted: u64,
}

/// The summary of a set of audit files.
#[derive(Debug, Default)]
pub struct Survey {
    /// All incarnations, sorted by cluster, secret, node and id.
    pub incarnations: Vec<RecordedIncarnation>,
    /// The limits by identity. Where nodes disagree, the most generous parameters apply.
    pub limits: SortedMap<u64, LimitRecord>,
    /// The identities of limits whose parameters varied.
    pub differing: HashSet<u64>,
    /// The files that could not be read to their end.
    pub damages: Vec<(PathBuf, FileDamage)>,
    /// The files that were skipped as duplicates.
    pub copies: Vec<PathBuf>,
    /// The number of the last deleted file, by node and incarnation id.
    removed: HashMap<(String, u64), u64>,
}

impl Survey {
    /// Reads the files at `paths`.
    ///
    /// # Errors
    /// Fails if there are more than [`INCARNATIONS_MAX`] incarnations.
    pub fn of(paths: &[PathBuf]) -> Result<Self, String> {
        let mut survey = Self::default();
        let mut begins = Vec::new();
        for path in paths {
            match read_begin(path) {
                Ok(begin) => begins.push((begin, path)),
                Err(damage) => survey.damages.push((path.clone(), damage)),
            }
        }
        let key = |begin: &Begin| {
            let Begin { cluster, fingerprint, node, incarnation, .. } = begin;
            (cluster.clone(), *fingerprint, node.clone(), *incarnation)
        };
        begins.compact_sort_by_key(|(begin, _)| (key(begin), begin.file));
        let mut at = HashMap::new();
        for (begin, path) in begins {
            let index = *at.entry(key(&begin)).or_insert_with(|| {
                survey.incarnations.push(RecordedIncarnation::new(begin.clone()));
                survey.incarnations.len() - 1
            });
            let incarnation = &mut survey.incarnations[index];
            if incarnation.files.iter().any(|file| file.number == begin.file) {
                survey.copies.push(path.clone());
                continue;
            }
            incarnation.files.push(AuditFile { path: path.clone(), number: begin.file });
        }
        if survey.incarnations.len() > INCARNATIONS_MAX {
            return Err(format!("more than {INCARNATIONS_MAX} incarnations; pass fewer files"));
        }
        let mut incarnations = std::mem::take(&mut survey.incarnations);
        for incarnation in &mut incarnations {
            survey.read(incarnation);
        }
        for incarnation in &mut incarnations {
            let key = (incarnation.begin.node.clone(), incarnation.begin.incarnation);
            incarnation.removed = survey.removed.get(&key).copied().unwrap_or(0);
        }
        survey.incarnations = incarnations;
        Ok(survey)
    }

    fn read(&mut self, incarnation: &mut RecordedIncarnation) {
        let mut cursor = SurveyCursor::default();
        for file in incarnation.files.clone() {
            // Rule numbers are local to a file.
            cursor.others.clear();
            let read = for_each_block(&file.path, |records| {
                for record in records {
                    self.handle_record(incarnation, &mut cursor, record);
                }
            });
            if let Err(damage) = read {
                self.damages.push((file.path, damage));
            }
        }
        let Some((from_ns, until_ns)) = incarnation.covered.ends() else { return };
        let partition_from_ns = match &cursor.state {
            Some(last) if last.reached == last.members => return,
            Some(last) => last.at_ns,
            None if incarnation.begin.cluster.is_empty() => return,
            None => from_ns,
        };
        incarnation.partitions.push(partition_from_ns, until_ns.saturating_add(STATE_MARGIN_NS));
    }

    fn handle_record(
        &mut self,
        incarnation: &mut RecordedIncarnation,
        cursor: &mut SurveyCursor,
        record: &AuditRecord,
    ) {
        match record {
            AuditRecord::Span(span) => incarnation.handle_span(cursor, *span),
            AuditRecord::Limit(limit) => self.handle_limit(limit),
            AuditRecord::Other(other) => {
                cursor.others.insert(other.rule_number, other.id);
                let OtherRecord { name, algorithm, .. } = other.clone();
                let unjudged = Unjudged { name, algorithm, ..Unjudged::default() };
                incarnation.unjudged.entry(other.id).or_insert(unjudged);
            }
            AuditRecord::Spend(spend) => {
                incarnation.spends += 1;
                let other = cursor.others.get(&spend.rule_number);
                if let Some(unjudged) = other.and_then(|id| incarnation.unjudged.get_mut(id)) {
                    unjudged.spends += 1;
                    let is_check = spend.kind == SpendKind::Check;
                    let units = if is_check { spend.units } else { 0 };
                    unjudged.admitted = unjudged.admitted.saturating_add(units);
                }
            }
            AuditRecord::State(state) => incarnation.handle_state(cursor, state),
            AuditRecord::Gap(gap) => incarnation.handle_gap(*gap),
            AuditRecord::Removed(Removed { incarnation: of, file }) => {
                let last = self.removed.entry((incarnation.begin.node.clone(), *of)).or_default();
                *last = (*last).max(*file);
            }
            AuditRecord::End => incarnation.has_end = true,
            AuditRecord::Begin(_) => {}
        }
    }

    fn handle_limit(&mut self, limit: &LimitRecord) {
        let known = self.limits.entry(limit.id).or_insert_with(|| limit.clone());
        // Nodes with different overdrafts stay within the ceiling of the largest.
        known.leeway.overdraft = known.leeway.overdraft.max(limit.leeway.overdraft);
        known.leeway.when_late = known.leeway.when_late.max(limit.leeway.when_late);
        let rate = |limit: &LimitRecord| (limit.count, limit.period_ns);
        let (known_rate, new_rate) = (rate(known), rate(limit));
        if (known_rate, known.burst, known.fast) != (new_rate, limit.burst, limit.fast) {
            self.differing.insert(limit.id);
            known.burst = known.burst.max(limit.burst);
            known.fast |= limit.fast;
            let product = |a: u64, b: u64| u128::from(a) * u128::from(b);
            if product(new_rate.0, known_rate.1) > product(known_rate.0, new_rate.1) {
                (known.count, known.period_ns) = new_rate;
            }
        }
    }
}

/// The state carried from record to record within one incarnation.
#[derive(Debug, Default)]
struct SurveyCursor {
    wall_offset_ns: Option<i64>,
    state: Option<ClusterStateRecord>,
    /// The identities of the current file's unjudged limits, by rule number.
    others: HashMap<u16, u64>,
}

impl RecordedIncarnation {
    fn new(begin: Begin) -> Self {
        Self {
            begin,
            files: Vec::new(),
            covered: Spans::default(),
            wall_offset_ns: 0,
            wall_step_ns: 0,
            has_end: false,
            spends: 0,
            unjudged: SortedMap::new(),
            gaps: Vec::new(),
            removed: 0,
            partitions: Spans::default(),
            members: 0,
            peers: SortedMap::new(),
            measurements: SortedMap::new(),
        }
    }

    fn handle_span(&mut self, cursor: &mut SurveyCursor, span: SpanRecord) {
        self.covered.push(span.from_ns, span.until_ns);
        let offset = signed(span.wall_ns) - signed(span.until_ns);
        if cursor.wall_offset_ns.is_none() {
            self.wall_offset_ns = offset;
            if !self.begin.cluster.is_empty() {
                // The cluster may be partitioned until the first state record.
                self.partitions.push(span.from_ns, span.from_ns);
            }
        }
        cursor.wall_offset_ns = Some(offset);
        self.wall_step_ns = self.wall_step_ns.max(offset.abs_diff(self.wall_offset_ns));
    }

    fn handle_state(&mut self, cursor: &mut SurveyCursor, state: &ClusterStateRecord) {
        self.members = self.members.max(state.members);
        let is_whole = |state: &ClusterStateRecord| state.reached == state.members;
        let last = cursor.state.as_ref();
        let is_quiet = last.is_some_and(|last| {
            is_whole(last) && (last.splits, last.joins) == (state.splits, state.joins)
        });
        if !(is_quiet && is_whole(state)) {
            let start = self.covered.ends().map_or(state.at_ns, |(start, _)| start);
            let from = match last {
                Some(last) if is_whole(last) => state.since_ns.saturating_sub(STATE_MARGIN_NS),
                Some(last) => last.at_ns,
                None => start,
            };
            self.partitions.push(from, state.at_ns.saturating_add(STATE_MARGIN_NS));
        }
        self.handle_peers(last, state);
        for peer in &state.peers {
            let Some(skew_ms) = peer.skew_ms else { continue };
            let offset = cursor.wall_offset_ns.unwrap_or(0);
            let at_ns = skew_ms.saturating_mul(1_000_000).saturating_add(offset);
            let new = ClockMeasurement { least_ns: at_ns, most_ns: at_ns, rtt_ns: None };
            let key = (peer.name.clone(), peer.incarnation);
            let measurement = self.measurements.entry(key).or_insert(new);
            measurement.least_ns = measurement.least_ns.min(at_ns);
            measurement.most_ns = measurement.most_ns.max(at_ns);
            let rtt_ns = peer.rtt_us.map(|us| us.saturating_mul(1_000));
            measurement.rtt_ns = measurement.rtt_ns.max(rtt_ns);
        }
        cursor.state = Some(state.clone());
    }

    fn handle_peers(&mut self, last: Option<&ClusterStateRecord>, state: &ClusterStateRecord) {
        let key = |peer: &PeerRecord| (peer.name.clone(), peer.incarnation);
        for peer in state.peers.iter().filter(|peer| peer.incarnation != 0) {
            let seen = self.peers.entry(key(peer)).or_insert((state.at_ns, state.at_ns));
            seen.0 = seen.0.min(state.at_ns);
            if peer.counted {
                seen.1 = seen.1.max(state.at_ns);
            }
        }
        // A peer that was reachable in the previous state stayed so until `since_ns`, the last poll
        // before this state.
        for peer in last.iter().flat_map(|last| &last.peers).filter(|peer| peer.counted) {
            if let Some(seen) = self.peers.get_mut(&key(peer)) {
                seen.1 = seen.1.max(state.since_ns);
            }
        }
    }

    fn handle_gap(&mut self, gap: Gap) {
        let is_full = self.gaps.len() >= SPANS_MAX;
        match self.gaps.last_mut() {
            Some(last) if is_full => {
                last.until_ns = last.until_ns.max(gap.until_ns);
                last.spends = last.spends.saturating_add(gap.spends);
            }
            _ => self.gaps.push(gap),
        }
    }
}

fn signed(ns: u64) -> i64 {
    i64::try_from(ns).unwrap_or(i64::MAX)
}

/// Reads the record that identifies the node.
fn read_begin(path: &Path) -> Result<Begin, FileDamage> {
    let mut reader = open(path)?;
    let damage = |what| FileDamage { at_byte: 8, what };
    let Some(block) = reader.next_block()? else { return Err(damage(DamageKind::NoBegin)) };
    let mut records = Records::new(block);
    loop {
        match records.next_record() {
            Ok(Some(AuditRecord::Begin(begin))) => return Ok(begin),
            Ok(Some(_)) => {}
            Ok(None) => return Err(damage(DamageKind::NoBegin)),
            Err(_) => return Err(damage(DamageKind::Malformed)),
        }
    }
}

/// Opens the audit file at `path`.
///
/// # Errors
/// Fails on an I/O error or a wrong header.
pub fn open(path: &Path) -> Result<BlockReader<BufReader<File>>, FileDamage> {
    let file = File::open(path)
        .map_err(|error| FileDamage { at_byte: 0, what: DamageKind::System(error.to_string()) })?;
    BlockReader::new(BufReader::with_capacity(64 << 10, file))
}

/// Decodes the next block, or returns `None` at the end of the file.
///
/// # Errors
/// Fails if any part of the block is damaged, and then returns none of its records.
pub fn next_records(
    reader: &mut BlockReader<impl std::io::Read>,
) -> Result<Option<Vec<AuditRecord>>, FileDamage> {
    let at_byte = reader.at_byte();
    let Some(block) = reader.next_block()? else { return Ok(None) };
    let (mut records, mut read) = (Records::new(block), Vec::new());
    loop {
        match records.next_record() {
            Ok(Some(record)) => read.push(record),
            Ok(None) => return Ok(Some(read)),
            Err(_) => return Err(FileDamage { at_byte, what: DamageKind::Malformed }),
        }
    }
}

fn for_each_block(path: &Path, mut take: impl FnMut(&[AuditRecord])) -> Result<(), FileDamage> {
    let mut reader = open(path)?;
    while let Some(records) = next_records(&mut reader)? {
        take(&records);
    }
    Ok(())
}
