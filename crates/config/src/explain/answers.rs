//! The answers that begin each rule: what a key gets, the most that it gets at once, and what a
//! partition or an overload changes.

use limiter::internals::{CountedEvent, unknown_variant};
use limiter::{Quota, Rate, WhenIsolated};

use super::ExplainedRule;
use super::accuracy::Deployment;
use super::quota::describe_quota;
use super::worst_found::WorstCase;
use crate::syntax::value::{show_rate, show_time};
use crate::warnings::Capacity;

const ASK_FOR_MEMBERS: &str = "give --members for a figure";

impl ExplainedRule<'_> {
    /// The labelled answers, without those that would repeat the first.
    pub(super) fn answers(&self) -> Vec<(&'static str, String)> {
        let mut answers = vec![("allows", self.allowed())];
        if self.limit.is_shadow() {
            let words = "only counts and reports, so every request passes";
            answers.insert(0, ("shadow", words.into()));
        }
        if let Some(Capacity { units, .. }) = Capacity::of(self.quota) {
            answers.extend(self.worst_case(units).map(|words| ("worst case", words)));
            answers.extend(self.partition(units).map(|words| ("partition", words)));
            answers.extend(self.sampled().map(|words| ("overload", words)));
        }
        answers
    }

    fn allowed(&self) -> String {
        let Some(Capacity { units, .. }) = Capacity::of(self.quota) else {
            return describe_quota(self.quota);
        };
        let scope = if self.limit.key() == "*" { "in total" } else { "per key" };
        let place = if self.is_per_node { " on each node" } else { "" };
        let Some(rate) = refill_of(self.quota) else {
            return format!("{}, {scope}{place}", describe_quota(self.quota));
        };
        let what = match self.quota {
            Quota::LeakyBucket { queue: true, .. } => "places in a queue",
            _ if self.event.is_some() => "of what the limit counts",
            _ => "at once",
        };
        format!("{units} {what}, then {}, {scope}{place}", show_rate(rate))
    }

    fn worst_case(&self, capacity: u64) -> Option<String> {
        if matches!(self.event, Some(CountedEvent::Response { .. })) {
            return Some("no bound, because a request counts only after its response".into());
        }
        let edge = match self.quota {
            Quota::FixedWindow { .. } => "; as many again as soon as the next window begins",
            _ => "",
        };
        if self.is_alone() {
            return (!edge.is_empty()).then(|| format!("{capacity} at once{edge}"));
        }
        if self.is_exact {
            return Some(format!("{capacity} at once, because the limit is exact{edge}"));
        }
        let Deployment::Cluster(cluster, profile) = &self.deployment else {
            return Some(format!("more than {capacity} at once; {ASK_FOR_MEMBERS}"));
        };
        let members = profile.members;
        let attack = format!("in an attack on all {members} connected nodes");
        // No member admits more than its own copy of the bucket has.
        let of_all_copies = capacity.saturating_mul(members as u64);
        if self.is_per_node {
            let rate = refill_of(self.quota)
                .map(|it| Rate { count: it.count.saturating_mul(members as u64), ..it });
            let then = rate.map_or(String::new(), |it| format!(", then {}", show_rate(it)));
            return Some(format!(
                "{of_all_copies} at once{then}, on all {members} nodes together{edge}"
            ));
        }
        // With `count`, the members do not divide the units.
        if self.event.is_some() {
            return Some(format!("{of_all_copies} at once, {attack}{edge}"));
        }
        let worst = WorstCase::of(cluster, profile, self.leeway, self.quota)?;
        let doubt = if worst.is_estimate { " (an estimate, not a bound)" } else { "" };
        Some(format!("{worst} at once, {attack}{doubt}{edge}"))
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn partition(&self, capacity: u64) -> Option<String> {
        let cluster = self.deployment.cluster().filter(|_| !self.is_alone())?;
        if self.is_per_node {
            return Some("an isolated node keeps its whole limit".into());
        }
        let allowed = match self.limit.when_isolated() {
            WhenIsolated::Allow => "everything".into(),
            WhenIsolated::Deny => "nothing".into(),
            WhenIsolated::Split if self.event.is_some() => {
                return Some("an isolated node allows the whole count".into());
            }
            WhenIsolated::Split => self.partition_quota(capacity),
            _ => unknown_variant(),
        };
        if self.is_exact {
            return Some(format!("a node without a Raft leader allows {allowed}"));
        }
        let mut text = format!("an isolated node allows {allowed}");
        if let Some(time) = cluster.member.forget_isolated_after {
            text += &format!("; after {}, the whole limit", show_time(time.as_nanos(), 1));
        }
        // Of two equal halves, the one with the first name is not isolated.
        let forget_after = cluster.member.forget_after;
        let are_alike = self.limit.when_isolated() == WhenIsolated::Split
            && cluster.member.forget_isolated_after == Some(forget_after);
        if self.deployment.members() == Some(2) && !are_alike {
            let time = show_time(forget_after.as_nanos(), 1);
            text += &format!("; the first of the pair by name allows half, and all after {time}");
        }
        Some(text)
    }

    /// What a key can get beyond the line `worst case`, while an overloaded cluster counts it by sampling.
    fn sampled(&self) -> Option<String> {
        match (self.tolerated_debt_max, self.uncounted_units_max) {
            (0, 0) => None,
            (0, units) => {
                // Each host draws for a key until it hears of a peer's bucket.
                let on_all = match self.deployment.members() {
                    Some(members) => (units * members as u64).to_string(),
                    None => "N times that".into(),
                };
                Some(format!(
                    "a flood can add {units} on average to each new bucket, or {on_all} if a key \
                     uses all nodes"
                ))
            }
            (debt, _) => Some(format!("a flood can add up to {debt} to the worst case, once")),
        }
    }

    /// What one member has of a full bucket, and of its refill.
    fn partition_quota(&self, capacity: u64) -> String {
        let Some(members) = self.deployment.members() else {
            return format!("1/N of the limit ({ASK_FOR_MEMBERS})");
        };
        let members = members as u64;
        // Each key gives the remainder of the division to other members.
        let [least, most] = [capacity / members, capacity.div_ceil(members)]
            .map(|units| units.max(self.leeway.overdraft.into()));
        if least == 0 {
            return format!(
                "1 or nothing, since only {capacity} of the {members} nodes keep a unit"
            );
        }
        let at_once = if least == most { least.to_string() } else { format!("{least} or {most}") };
        let Some(rate) = refill_of(self.quota) else {
            return format!("{at_once} of the {capacity}");
        };
        format!("{at_once} at once, then {}", describe_part(rate, members))
    }

    pub(super) fn is_alone(&self) -> bool {
        matches!(self.deployment, Deployment::Standalone) || self.deployment.members() == Some(1)
    }
}

fn refill_of(quota: &Quota) -> Option<Rate> {
    match *quota {
        Quota::TokenBucket { rate, .. } | Quota::LeakyBucket { rate, .. } => Some(rate),
        _ => None,
    }
}

/// The part of `rate` that one of so many `members` has.
fn describe_part(rate: Rate, members: u64) -> String {
    if rate.count.is_multiple_of(members) {
        return show_rate(Rate { count: rate.count / members, ..rate });
    }
    let scaled_ns = u128::from(rate.period_ns) * u128::from(members);
    format!("one per {}", show_time(scaled_ns, rate.count.into()))
}
