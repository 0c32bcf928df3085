//! Defines the suggestions in the JSON output. Texts of callers are shortened and made printable.

use serde::Serialize;

/// The limits that the callers of a trace need.
#[derive(Clone, Debug, Serialize)]
pub struct Suggestions {
    /// Each limit, override and plan that has counted a call.
    pub limits: Vec<Suggestion>,
    /// What is left out and why, as sentences.
    pub notes: Vec<String>,
}

/// What the callers of one limit, override or plan need.
#[derive(Clone, Debug, Serialize)]
pub struct Suggestion {
    /// `name`, or `name/override`.
    pub limit: String,
    /// The plan in the limit's table of customers.
    pub plan: Option<String>,
    /// What it counts.
    pub unit: String,
    /// Whether all callers share its buckets. A "caller" is then one of those buckets.
    pub shared: bool,
    /// The callers of whom it has counted something.
    pub callers: u64,
    /// The limit in the file.
    pub configured: Candidate,
    /// The smallest limit that spares 99 % of the callers.
    pub spares_99: Candidate,
    /// The same for 99.9 %.
    pub spares_99_9: Candidate,
    /// The same for all, which is the highest peak.
    pub spares_all: Candidate,
    /// The first of the callers above `spares_99`, by peak. If there are none, the first of all.
    pub busiest: Vec<CallerReport>,
    /// Rising limits, each with the number of callers that it would hit.
    pub curve: Vec<(u64, u64)>,
    /// Why the figures may mislead, as sentences.
    pub warnings: Vec<String>,
}

/// A limit that the file could have.
#[derive(Clone, Debug, Serialize)]
pub struct Candidate {
    /// The units per period.
    pub count: u64,
    /// The units that can pass at once.
    pub burst: u64,
    /// Both for people, such as `100/min`.
    pub text: String,
    /// The callers that it would deny at least once.
    pub hits: u64,
}

/// One of the busiest callers.
#[derive(Clone, Debug, Serialize)]
pub struct CallerReport {
    /// The key template with the caller's values.
    pub key: String,
    /// The smallest [`Candidate::count`] that spares the caller.
    pub peak: u64,
    /// The calls that the limit has counted.
    pub calls: u64,
    /// The most frequent endpoint, if the trace has it.
    pub endpoint: Option<String>,
    /// Its part of the calls. A scraper rarely repeats a path.
    pub endpoint_percent: u64,
    /// The most frequent user agent, if the trace has it.
    pub agent: Option<String>,
}

impl Suggestion {
    pub(super) fn title(&self) -> String {
        match &self.plan {
            Some(plan) => format!("{} (plan {plan})", self.limit),
            None => self.limit.clone(),
        }
    }
}
