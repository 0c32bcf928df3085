//! Looks up the keys, paths and user agents of the busiest callers, in a second pass over the trace.
//! Keeping those texts for every caller would take gigabytes.

use std::cmp::Reverse;
use std::io;

use compact::{CompactSort, SortedMap};
use limiter::internals::Rule;
use limiter::{Plan, Request};

use super::report::CallerReport;
use super::tally::{Rank, Tally};
use crate::compare::trace::{IP, Masks, SortedCalls, TraceCall, printable, printable_excerpt};

/// Describes the [listed](Tally::listed) callers of each tally.
pub(super) fn describe(
    tallies: &[Tally<'_>],
    plan: &Plan,
    trace: &mut SortedCalls,
    masks: &Masks,
) -> io::Result<Vec<Vec<CallerReport>>> {
    let mut profiles = Vec::new();
    let mut wanted = Vec::new();
    for (index, tally) in tallies.iter().enumerate() {
        for (rank, samples) in tally.listed() {
            wanted.extend(samples.iter().map(|position| (*position, profiles.len())));
            profiles.push(Profile::new(index, rank));
        }
    }
    wanted.compact_sort();

    trace.rewind("looking up the busiest callers")?;
    let mut call = TraceCall::default();
    let mut next_position = 0;
    for (position, profile) in wanted {
        // One call can count in several limits.
        if position >= next_position {
            trace.skip(position - next_position)?;
            trace.advance(&mut call)?;
            next_position = position + 1;
        }
        let profile = &mut profiles[profile];
        if profile.samples == 0 {
            profile.key = key_of(plan, tallies[profile.tally].rule, &call, masks);
        }
        profile.add(&call);
    }

    let mut callers = vec![Vec::new(); tallies.len()];
    for profile in profiles {
        callers[profile.tally].push(profile.into_report());
    }
    Ok(callers)
}

fn key_of(plan: &Plan, rule: &Rule, call: &TraceCall, masks: &Masks) -> String {
    let names = call.attributes().map(|it| it.name.as_str()).chain([IP]);
    let mut values = masks.shown_in_path(plan, call, rule);
    values.extend(names.filter_map(|it| Some((it.to_owned(), masks.shown(plan, call, it)?))));
    let key = masks.shown_caller(plan, call);
    let mut request = Request::check(&call.endpoint, &key);
    let attributes = values.iter().map(|(name, value)| (name.as_bytes(), &value[..]));
    request.attributes.extend(attributes.take(limiter::internals::ATTRIBUTES_MAX));
    printable_excerpt(&String::from_utf8_lossy(&rule.key_text(&request)))
}

/// What the sampled calls of one caller show.
struct Profile {
    /// The index of its tally.
    tally: usize,
    rank: Rank,
    key: String,
    samples: u64,
    endpoints: SortedMap<String, u64>,
    agents: SortedMap<String, u64>,
}

impl Profile {
    fn new(tally: usize, rank: Rank) -> Self {
        let key = String::new();
        Self { tally, rank, key, samples: 0, endpoints: SortedMap::new(), agents: SortedMap::new() }
    }

    fn add(&mut self, call: &TraceCall) {
        self.samples += 1;
        let endpoint = printable_excerpt(&String::from_utf8_lossy(&call.endpoint));
        *self.endpoints.entry(endpoint).or_default() += 1;
        *self.agents.entry(String::from_utf8_lossy(&call.agent).into_owned()).or_default() += 1;
    }

    fn into_report(self) -> CallerReport {
        let (endpoint, count) = most_frequent(self.endpoints);
        let (agent, _) = most_frequent(self.agents);
        CallerReport {
            key: self.key,
            peak: self.rank.peak,
            calls: self.rank.calls,
            endpoint: (!endpoint.is_empty()).then_some(endpoint),
            endpoint_percent: (count * 100).div_ceil(self.samples),
            agent: (!agent.is_empty()).then(|| printable(&agent, usize::MAX)),
        }
    }
}

fn most_frequent(counts: SortedMap<String, u64>) -> (String, u64) {
    counts.into_iter().min_by_key(|(_, count)| Reverse(*count)).expect("a caller has a call")
}
