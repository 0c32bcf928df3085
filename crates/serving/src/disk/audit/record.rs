//! Encodes and decodes the records of an audit file. The decoder trusts no input.
//!
//! A record has the length of its fields (u16, little-endian), its kind (u8), and the fields. The
//! length lets a reader skip fields and kinds that a later version adds.

use limiter::WhenLate;
use limiter::internals::{Leeway, Spend, SpendKind};

/// Maximum length of a string in a record, in bytes. The encoder truncates longer ones.
pub const TEXT_BYTES_MAX: usize = 255;
/// Latest time that a record may carry, in nanoseconds: 292 years after the machine started.
pub const TIME_MAX_NS: u64 = i64::MAX.cast_unsigned();

/// One record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuditRecord {
    /// Identifies the writer. The first block of every file has one.
    Begin(Begin),
    /// The first record of every block: the time that it covers.
    Span(SpanRecord),
    /// Defines a token or leaky bucket limit, before its first spend in the file.
    Limit(LimitRecord),
    /// Defines any other limit, before its first spend in the file.
    Other(OtherRecord),
    /// Units taken or given back.
    Spend(Spend),
    /// The node's view of its cluster.
    State(ClusterStateRecord),
    /// Spends that are missing.
    Gap(Gap),
    /// Older files of the node were removed to keep within the bound.
    Removed(Removed),
    /// The node stopped cleanly. No records follow.
    End,
}

/// Identifies the node and the incarnation that wrote a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Begin {
    /// The random id of the incarnation.
    pub incarnation: u64,
    /// The file's sequence number within the incarnation, from 1.
    pub file: u64,
    /// Identifies the secret of the bucket hashes: see [`limiter::Limiter::fingerprint`].
    pub fingerprint: u64,
    /// The node records one key in this many.
    pub sample: u32,
    /// The machine's boot id, or zeros if unknown. Processes with the same id share a clock.
    pub boot: [u8; 16],
    /// Nanoseconds between sync rounds, or 0 for a standalone node.
    pub sync_interval_ns: u64,
    /// The node's name.
    pub node: String,
    /// The cluster's name, or empty for a standalone node.
    pub cluster: String,
    /// Version of the program.
    pub version: String,
}

/// The interval that a block covers, and the wall clock at its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpanRecord {
    /// The start, in nanoseconds of the node's clock.
    pub from_ns: u64,
    /// The end, on the same clock.
    pub until_ns: u64,
    /// Unix time at `until_ns`, in nanoseconds.
    pub wall_ns: u64,
}

/// A limit or an override, as configured on the recording node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LimitRecord {
    /// The number by which the spends in this file refer to the rule.
    pub rule_number: u16,
    /// Its identity, the same on all nodes.
    pub id: u64,
    /// Units refilled per period.
    pub count: u64,
    /// The period, in nanoseconds.
    pub period_ns: u64,
    /// Capacity, in units.
    pub burst: u64,
    /// Whether it is a shadow limit, which denies nothing.
    pub shadow: bool,
    /// Whether it had `accuracy = "fast"`, which only releases up to 0.8.0 accept.
    pub fast: bool,
    /// `name`, or `name/override`.
    pub name: String,
    /// Its overdraft. Releases before 0.5.0 write none.
    pub leeway: Leeway,
}

/// A limit or an override that counts by windows or a log. The node records its spends, but
/// overshoot above `burst + rate * t` is not defined for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OtherRecord {
    /// The number by which the spends in this file refer to the rule.
    pub rule_number: u16,
    /// Its identity, the same on all nodes.
    pub id: u64,
    /// Whether it is a shadow limit, which denies nothing.
    pub shadow: bool,
    /// Whether it had `accuracy = "fast"`, which only releases up to 0.8.0 accept.
    pub fast: bool,
    /// The algorithm, as the configuration spells it.
    pub algorithm: String,
    /// `name`, or `name/override`.
    pub name: String,
}

/// A node's view of its cluster at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterStateRecord {
    /// The time of this observation, in nanoseconds of the node's clock.
    pub at_ns: u64,
    /// The time of the previous observation. Any change happened after it.
    pub since_ns: u64,
    /// Members, this node included.
    pub members: u16,
    /// Reachable members, this node included.
    pub reached: u16,
    /// How often the node has lost members since it started.
    pub splits: u64,
    /// How often the node has discarded its state and rejoined since it started.
    pub joins: u64,
    /// The peers that it knows by name.
    pub peers: Vec<PeerRecord>,
}

/// A peer as a node saw it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerRecord {
    /// The peer's incarnation.
    pub incarnation: u64,
    /// Whether the peer is reachable.
    pub counted: bool,
    /// The peer's wall clock minus this node's in milliseconds, measured when they linked.
    pub skew_ms: Option<i64>,
    /// Smoothed round trip in microseconds.
    pub rtt_us: Option<u64>,
    /// Its name.
    pub name: String,
}

/// Spends that are missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gap {
    /// The start of the gap, in nanoseconds of the node's clock.
    pub from_ns: u64,
    /// The end of the gap, on the same clock.
    pub until_ns: u64,
    /// The number of missing spends.
    pub spends: u64,
}

/// Files that the rotation removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removed {
    /// The incarnation that wrote them.
    pub incarnation: u64,
    /// The number of the last removed file. All earlier ones are gone too.
    pub file: u64,
}

const BEGIN: u8 = 1;
const SPAN: u8 = 2;
const LIMIT: u8 = 3;
const CHECK: u8 = 4;
const DEBIT: u8 = 5;
const REFUND: u8 = 6;
const STATE: u8 = 7;
const GAP: u8 = 8;
const REMOVED: u8 = 9;
const END: u8 = 10;
const OTHER: u8 = 11;

const IS_SHADOW: u8 = 1;
const IS_FAST: u8 = 2;
const PASSES_LATE: u8 = 4;
const IS_COUNTED: u8 = 1;
const HAS_SKEW: u8 = 2;
const HAS_RTT: u8 = 4;

/// Bytes of the length and the kind before the fields of a record.
const HEADER_BYTES: usize = 3;

impl AuditRecord {
    /// Appends the record to `out`.
    pub fn append(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&[0, 0, self.kind()]);
        match self {
            Self::Begin(begin) => append_begin(begin, out),
            Self::Span(SpanRecord { from_ns, until_ns, wall_ns }) => {
                append_numbers(out, &[*from_ns, *until_ns, *wall_ns]);
            }
            Self::Limit(limit) => append_limit(limit, out),
            Self::Other(other) => append_other(other, out),
            Self::Spend(spend) => {
                out.extend_from_slice(&spend.rule_number.to_le_bytes());
                append_numbers(out, &[spend.hash, spend.at_ns, spend.units]);
            }
            Self::State(state) => append_state(state, out),
            Self::Gap(Gap { from_ns, until_ns, spends }) => {
                append_numbers(out, &[*from_ns, *until_ns, *spends]);
            }
            Self::Removed(Removed { incarnation, file }) => {
                append_numbers(out, &[*incarnation, *file]);
            }
            Self::End => {}
        }
        let length = u16::try_from(out.len() - start - HEADER_BYTES)
            .expect("the largest record has 64 peers of 300 bytes");
        out[start..start + 2].copy_from_slice(&length.to_le_bytes());
    }

    fn kind(&self) -> u8 {
        match self {
            Self::Begin(_) => BEGIN,
            Self::Span(_) => SPAN,
            Self::Limit(_) => LIMIT,
            Self::Other(_) => OTHER,
            Self::Spend(Spend { kind: SpendKind::Check, .. }) => CHECK,
            Self::Spend(Spend { kind: SpendKind::Debit, .. }) => DEBIT,
            Self::Spend(Spend { kind: SpendKind::Refund, .. }) => REFUND,
            Self::State(_) => STATE,
            Self::Gap(_) => GAP,
            Self::Removed(_) => REMOVED,
            Self::End => END,
        }
    }
}

fn append_numbers(out: &mut Vec<u8>, numbers: &[u64]) {
    numbers.iter().for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
}

fn append_text(out: &mut Vec<u8>, text: &str) {
    let bytes = text.as_bytes().get(..TEXT_BYTES_MAX).unwrap_or(text.as_bytes());
    out.push(u8::try_from(bytes.len()).expect("the text was truncated to 255 bytes"));
    out.extend_from_slice(bytes);
}

fn append_begin(begin: &Begin, out: &mut Vec<u8>) {
    append_numbers(out, &[begin.incarnation, begin.file, begin.fingerprint]);
    out.extend_from_slice(&begin.sample.to_le_bytes());
    out.extend_from_slice(&begin.boot);
    append_numbers(out, &[begin.sync_interval_ns]);
    for text in [&begin.node, &begin.cluster, &begin.version] {
        append_text(out, text);
    }
}

fn append_limit(limit: &LimitRecord, out: &mut Vec<u8>) {
    out.extend_from_slice(&limit.rule_number.to_le_bytes());
    append_numbers(out, &[limit.id, limit.count, limit.period_ns, limit.burst]);
    let passes_late = u8::from(limit.leeway.when_late == WhenLate::Allow) * PASSES_LATE;
    out.push(flags(limit.shadow, limit.fast) | passes_late);
    append_text(out, &limit.name);
    if limit.leeway.overdraft > 0 {
        out.extend_from_slice(&limit.leeway.overdraft.to_le_bytes());
    }
}

fn append_other(other: &OtherRecord, out: &mut Vec<u8>) {
    out.extend_from_slice(&other.rule_number.to_le_bytes());
    append_numbers(out, &[other.id]);
    out.push(flags(other.shadow, other.fast));
    append_text(out, &other.algorithm);
    append_text(out, &other.name);
}

fn flags(shadow: bool, fast: bool) -> u8 {
    (u8::from(shadow) * IS_SHADOW) | (u8::from(fast) * IS_FAST)
}

fn append_state(state: &ClusterStateRecord, out: &mut Vec<u8>) {
    append_numbers(out, &[state.at_ns, state.since_ns]);
    out.extend_from_slice(&state.members.to_le_bytes());
    out.extend_from_slice(&state.reached.to_le_bytes());
    append_numbers(out, &[state.splits, state.joins]);
    let peers = state.peers.get(..usize::from(u8::MAX)).unwrap_or(&state.peers);
    out.push(u8::try_from(peers.len()).expect("the list was truncated to 255 peers"));
    for peer in peers {
        append_numbers(out, &[peer.incarnation]);
        let counted = u8::from(peer.counted) * IS_COUNTED;
        let skew = u8::from(peer.skew_ms.is_some()) * HAS_SKEW;
        let rtt = u8::from(peer.rtt_us.is_some()) * HAS_RTT;
        out.push(counted | skew | rtt);
        out.extend_from_slice(&peer.skew_ms.unwrap_or(0).to_le_bytes());
        append_numbers(out, &[peer.rtt_us.unwrap_or(0)]);
        append_text(out, &peer.name);
    }
}

/// The records of one block.
#[derive(Clone, Debug)]
pub struct Records<'b>(&'b [u8]);

/// A block has a valid checksum but invalid records, so another program must have written it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

impl<'b> Records<'b> {
    /// The records in `body`, a block without its header.
    pub fn new(body: &'b [u8]) -> Self {
        Self(body)
    }

    /// Returns the next record of a known kind, or `None` at the end of the block.
    ///
    /// # Errors
    /// The bytes are not a valid record. The rest of the block is then discarded.
    pub fn next_record(&mut self) -> Result<Option<AuditRecord>, Malformed> {
        while !self.0.is_empty() {
            let mut fields = Fields(std::mem::take(&mut self.0));
            let (length, kind) = (fields.u16()?, fields.u8()?);
            let payload = fields.take(usize::from(length))?;
            let record = read(kind, Fields(payload))?;
            self.0 = fields.0;
            if record.is_some() {
                return Ok(record);
            }
        }
        Ok(None)
    }
}

fn read(kind: u8, mut fields: Fields<'_>) -> Result<Option<AuditRecord>, Malformed> {
    Ok(Some(match kind {
        BEGIN => AuditRecord::Begin(read_begin(&mut fields)?),
        SPAN => AuditRecord::Span(SpanRecord {
            from_ns: fields.time()?,
            until_ns: fields.time()?,
            wall_ns: fields.time()?,
        }),
        LIMIT => AuditRecord::Limit(read_limit(&mut fields)?),
        OTHER => AuditRecord::Other(read_other(&mut fields)?),
        CHECK => AuditRecord::Spend(read_spend(SpendKind::Check, &mut fields)?),
        DEBIT => AuditRecord::Spend(read_spend(SpendKind::Debit, &mut fields)?),
        REFUND => AuditRecord::Spend(read_spend(SpendKind::Refund, &mut fields)?),
        STATE => AuditRecord::State(read_state(&mut fields)?),
        GAP => AuditRecord::Gap(Gap {
            from_ns: fields.time()?,
            until_ns: fields.time()?,
            spends: fields.u64()?,
        }),
        REMOVED => {
            AuditRecord::Removed(Removed { incarnation: fields.u64()?, file: fields.u64()? })
        }
        END => AuditRecord::End,
        _ => return Ok(None),
    }))
}

fn read_begin(fields: &mut Fields<'_>) -> Result<Begin, Malformed> {
    Ok(Begin {
        incarnation: fields.u64()?,
        file: fields.u64()?,
        fingerprint: fields.u64()?,
        sample: fields.u32()?.max(1),
        boot: fields.array()?,
        sync_interval_ns: fields.u64()?,
        node: fields.text()?,
        cluster: fields.text()?,
        version: fields.text()?,
    })
}

fn read_limit(fields: &mut Fields<'_>) -> Result<LimitRecord, Malformed> {
    let rule_number = fields.u16()?;
    let [id, count, period_ns, burst] =
        [fields.u64()?, fields.u64()?, fields.u64()?, fields.u64()?];
    let flags = fields.u8()?;
    let (shadow, fast) = (flags & IS_SHADOW != 0, flags & IS_FAST != 0);
    if count == 0 || period_ns == 0 {
        return Err(Malformed);
    }
    let name = fields.text()?;
    let leeway = Leeway {
        overdraft: if fields.0.is_empty() { 0 } else { fields.u32()? },
        when_late: if flags & PASSES_LATE == 0 { WhenLate::Deny } else { WhenLate::Allow },
    };
    Ok(LimitRecord { rule_number, id, count, period_ns, burst, shadow, fast, name, leeway })
}

fn read_other(fields: &mut Fields<'_>) -> Result<OtherRecord, Malformed> {
    let (rule_number, id, flags) = (fields.u16()?, fields.u64()?, fields.u8()?);
    let (shadow, fast) = (flags & IS_SHADOW != 0, flags & IS_FAST != 0);
    let (algorithm, name) = (fields.text()?, fields.text()?);
    Ok(OtherRecord { rule_number, id, shadow, fast, algorithm, name })
}

fn read_spend(kind: SpendKind, fields: &mut Fields<'_>) -> Result<Spend, Malformed> {
    let (rule_number, hash) = (fields.u16()?, fields.u64()?);
    Ok(Spend { rule_number, hash, at_ns: fields.time()?, units: fields.u64()?, kind })
}

fn read_state(fields: &mut Fields<'_>) -> Result<ClusterStateRecord, Malformed> {
    let mut state = ClusterStateRecord {
        at_ns: fields.time()?,
        since_ns: fields.time()?,
        members: fields.u16()?,
        reached: fields.u16()?,
        splits: fields.u64()?,
        joins: fields.u64()?,
        peers: Vec::new(),
    };
    for _ in 0..fields.u8()? {
        let (incarnation, flags) = (fields.u64()?, fields.u8()?);
        let skew_ms = i64::from_le_bytes(fields.array()?);
        let rtt_us = fields.u64()?;
        state.peers.push(PeerRecord {
            incarnation,
            counted: flags & IS_COUNTED != 0,
            skew_ms: (flags & HAS_SKEW != 0).then_some(skew_ms),
            rtt_us: (flags & HAS_RTT != 0).then_some(rtt_us),
            name: fields.text()?,
        });
    }
    Ok(state)
}

/// A cursor over the unread fields.
struct Fields<'b>(&'b [u8]);

impl<'b> Fields<'b> {
    fn take(&mut self, length: usize) -> Result<&'b [u8], Malformed> {
        let (taken, left) = self.0.split_at_checked(length).ok_or(Malformed)?;
        self.0 = left;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (taken, left) = self.0.split_first_chunk().ok_or(Malformed)?;
        self.0 = left;
        Ok(*taken)
    }

    fn u8(&mut self) -> Result<u8, Malformed> {
        self.array().map(u8::from_le_bytes)
    }

    fn u16(&mut self) -> Result<u16, Malformed> {
        self.array().map(u16::from_le_bytes)
    }

    fn u32(&mut self) -> Result<u32, Malformed> {
        self.array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Result<u64, Malformed> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads a time. The bound [`TIME_MAX_NS`] keeps differences within `i64`.
    fn time(&mut self) -> Result<u64, Malformed> {
        self.u64().and_then(|ns| if ns <= TIME_MAX_NS { Ok(ns) } else { Err(Malformed) })
    }

    /// Reads a string. Replaces invalid UTF-8 and control characters, since terminals display it.
    fn text(&mut self) -> Result<String, Malformed> {
        let length = usize::from(self.u8()?);
        let text = String::from_utf8_lossy(self.take(length)?);
        let shown = |c: char| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c };
        Ok(text.chars().map(shown).collect())
    }
}
