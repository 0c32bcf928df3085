//! Counts a response that a gateway reports.
//!
//! The node remembers nothing of the request. It gives the gateway a token that names the buckets:
//! a rule's id and a bucket's hash for each, and then a keyed checksum, all as little-endian `u64`.
//! So a token holds no value of the request, and outlasts a reload or a handover.

use crate::check::callers::Callers;
use crate::check::context::Stages;
use crate::check::intent::{Intent, RuleMatch, RuleMatches};
use crate::handle::Limiter;
use crate::model::{Ambiguity, CountedEvent, Objection, Op, ResponsePart};
use crate::plan::{BucketHasher, Rule};

/// A token must fit into the frames of every gateway.
const BUCKETS_MAX: usize = 32;
/// The size of the longest token.
pub const REPORT_TOKEN_BYTES_MAX: usize =
    BUCKETS_MAX * size_of::<NamedBucket>() + size_of::<Word>();

type Word = [u8; 8];
type NamedBucket = [Word; 2];

/// What a gateway needs to report a response.
#[derive(Clone, Debug, Default)]
pub struct WantedReport {
    /// The token for [`Limiter::report`]. It is empty if no limit counts the response.
    pub token: Vec<u8>,
    /// Whether a limit counts bytes. Otherwise a report of the head is enough.
    pub needs_bytes: bool,
    /// The statuses that count, sorted. Without any, all do.
    pub statuses: Vec<u16>,
}

/// A token that is being written.
#[derive(Default)]
pub(in crate::check) struct ReportToken {
    /// Those of enforced limits come first, so that a shadow limit takes none of their places.
    buckets: Vec<NamedBucket>,
    enforced_len: usize,
    needs_bytes: bool,
    statuses: Vec<u16>,
    counts_any_status: bool,
}

impl ReportToken {
    /// Adds a bucket, and objects if the token is too small for all.
    pub(super) fn add(&mut self, rule: &Rule, hash: u64) -> Option<Objection> {
        if let Some(CountedEvent::Response { statuses, by_bytes, .. }) = rule.counted_event() {
            self.needs_bytes |= by_bytes;
            self.counts_any_status |= statuses.is_empty();
            self.statuses.extend(statuses);
        }
        let bucket = [rule.id(), hash].map(u64::to_le_bytes);
        if self.buckets.contains(&bucket) {
            return None;
        }
        if rule.shadow {
            self.buckets.push(bucket);
        } else if self.enforced_len == BUCKETS_MAX {
            return Some(Objection::Enforced(Ambiguity::TooManyValues));
        } else {
            self.buckets.insert(self.enforced_len, bucket);
            self.enforced_len += 1;
        }
        if self.buckets.len() <= BUCKETS_MAX {
            return None;
        }
        self.buckets.pop();
        Some(Objection::Shadow(Ambiguity::TooManyValues))
    }

    pub(in crate::check) fn contains(&self, rule: &Rule, hash: u64) -> bool {
        self.buckets.contains(&[rule.id(), hash].map(u64::to_le_bytes))
    }

    pub(super) fn seal(self, hasher: &BucketHasher) -> WantedReport {
        let mut token = self.buckets.into_flattened().into_flattened();
        if !token.is_empty() {
            token.extend(checksum(hasher, &token));
        }
        let mut statuses = if self.counts_any_status { Vec::new() } else { self.statuses };
        statuses.sort_unstable();
        statuses.dedup();
        WantedReport { token, needs_bytes: self.needs_bytes, statuses }
    }
}

/// # Reports
impl Limiter {
    /// Counts a `part` of a response with `status` in the limits that have asked for it
    /// with `token`. It skips those that a reload has removed.
    ///
    /// # Errors
    /// Fails if the token is damaged, or comes from a limiter with another secret.
    #[doc(hidden)]
    pub fn report(
        &self,
        now_ns: u64,
        token: &[u8],
        status: u16,
        part: ResponsePart,
    ) -> Result<(), InvalidToken> {
        self.report_as(now_ns, token, &[status], part)
    }

    /// Like [`Limiter::report`], for a response that stands for several `statuses`. It counts once
    /// in each limit that lists any of them.
    ///
    /// # Errors
    /// See [`Limiter::report`].
    #[doc(hidden)]
    pub fn report_as(
        &self,
        now_ns: u64,
        token: &[u8],
        statuses: &[u16],
        part: ResponsePart,
    ) -> Result<(), InvalidToken> {
        let (body, sum) = token.split_last_chunk().ok_or(InvalidToken)?;
        if token.len() > REPORT_TOKEN_BYTES_MAX || *sum != checksum(&self.state.hasher, body) {
            return Err(InvalidToken);
        }
        let buckets: &[NamedBucket] = body.as_chunks().0.as_chunks().0;
        let intent = Intent { op: Op::Debit, is_settlement: true, ..Intent::CHECK };
        loop {
            let plan = self.state.plan();
            let to_match = |bucket: &NamedBucket| {
                let [rule_id, hash] = bucket.map(u64::from_le_bytes);
                let rule = plan.rule_by_id(rule_id).filter(|it| it.parameters().is_some())?;
                let event = rule.counted_event()?;
                let costs = statuses.iter().map(|status| event.cost_of_response(*status, part));
                let cost = costs.max()?;
                (cost > 0).then_some(RuleMatch { rule, hash: Some(hash), cost, place: None })
            };
            let matches: RuleMatches<'_> = buckets.iter().filter_map(to_match).collect();
            let stages = Stages { state: &self.state, plan: &plan, now_ns };
            let debited = stages.with_locks(&intent, &matches, |request, rule_checks| {
                let callers = Callers::Requests(&[]);
                stages.test_and_commit(request, callers, rule_checks, false, &mut |_| {})
            });
            if debited.is_ok() {
                return Ok(());
            }
        }
    }
}

fn checksum(hasher: &BucketHasher, body: &[u8]) -> Word {
    hasher.hash_token(body).to_le_bytes()
}

/// This limiter has not issued the token of a report. Nothing was counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the token of a report is damaged, or comes from another cluster")]
pub struct InvalidToken;
