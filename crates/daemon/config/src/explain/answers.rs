//! The three answers that begin each rule: what a key usually gets, the most that it gets at once,
//! and what a host passes while it is cut off.

use limiter::internals::{CountedEvent, unknown_variant};
use limiter::{Quota, Rate, WhenIsolated};

use super::ExplainedRule;
use super::accuracy::Deployment;
use super::quota::describe_quota;
use super::worst_found::estimated_overshoot;
use crate::syntax::value::{show_rate, show_time};
use crate::warnings::Capacity;

const ASK_FOR_MEMBERS: &str = "give --members for a figure";

impl ExplainedRule<'_> {
    /// The labelled answers. A rule that counts nothing has none.
    pub(super) fn answers(&self) -> Vec<(&'static str, String)> {
        let Some(Capacity { units, .. }) = Capacity::of(self.quota) else { return Vec::new() };
        let mut answers = vec![
            ("usually", self.usual(units)),
            ("at most", self.most(units)),
            ("cut off", self.cut_off(units)),
        ];
        answers.extend(self.sampled().map(|words| ("sampled", words)));
        if self.limit.is_shadow() {
            answers.push(("", "all that only without `shadow`; today everything passes".into()));
        }
        answers
    }

    fn usual(&self, capacity: u64) -> String {
        let who = if self.limit.key() == "*" { "all callers together get" } else { "a key gets" };
        let place = if self.is_per_node { ", on each host" } else { "" };
        let Some(rate) = refill_of(self.quota) else {
            return format!("{who} {}{place}", describe_quota(self.quota));
        };
        let what = match self.quota {
            Quota::LeakyBucket { queue: true, .. } => "places in a queue",
            _ if self.event.is_some() => "of what the limit counts",
            _ => "at once",
        };
        format!("{who} {capacity} {what}, and then {}{place}", show_rate(rate))
    }

    fn most(&self, capacity: u64) -> String {
        if matches!(self.event, Some(CountedEvent::Response { .. })) {
            return "no bound, because a request counts only after its response".into();
        }
        let edge = match self.quota {
            Quota::FixedWindow { .. } => "; as many again as soon as the next window begins",
            _ => "",
        };
        if self.is_exact || self.is_alone() {
            return format!("{capacity} at once{edge}");
        }
        let Deployment::Cluster(cluster, profile) = &self.deployment else {
            return format!("more than {capacity} at once, from several hosts; {ASK_FOR_MEMBERS}");
        };
        let members = profile.members;
        let attack = format!("in an attack on all {members} connected hosts");
        // No member admits more than its own copy of the bucket has.
        let of_all_copies = capacity.saturating_mul(members as u64);
        if self.is_per_node {
            let rate = refill_of(self.quota)
                .map(|it| Rate { count: it.count.saturating_mul(members as u64), ..it });
            let then = rate.map_or(String::new(), |it| format!(", and then {}", show_rate(it)));
            return format!("{of_all_copies} at once{then}, on all {members} hosts together{edge}");
        }
        // With `count`, the members do not divide the units.
        if self.event.is_some() {
            return format!("{of_all_copies} at once, {attack}{edge}");
        }
        let skips = !cluster.member.wait_for_late_peers;
        let most_with = |overshoot| profile.most_at_once(self.leeway, capacity, overshoot, skips);
        if let Some(ceiling) = profile.ceiling(self.leeway, self.quota) {
            return format!("{} at once, {attack}", most_with(ceiling));
        }
        let price = self.leeway.price(members, capacity);
        let most = most_with(estimated_overshoot(members, capacity).saturating_add(price));
        format!("about {most} at once, {attack} (an estimate, and no bound){edge}")
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn cut_off(&self, capacity: u64) -> String {
        let Some(cluster) = self.deployment.cluster().filter(|_| !self.is_alone()) else {
            return "a single node has no peer to lose; give --members for a cluster".into();
        };
        if self.is_per_node {
            return "a lone host keeps its whole limit".into();
        }
        let passed = match self.limit.when_isolated() {
            WhenIsolated::Allow => "everything".into(),
            WhenIsolated::Deny => "nothing".into(),
            WhenIsolated::Split if self.event.is_some() => {
                return "a lone host allows the whole count".into();
            }
            WhenIsolated::Split => self.partition_quota(capacity),
            _ => unknown_variant(),
        };
        if self.is_exact {
            return format!("a host without a leader passes {passed}");
        }
        let mut text = format!("a lone host passes {passed}");
        if let Some(time) = cluster.member.forget_isolated_after {
            text += &format!("; after {}, the whole limit", show_time(time.as_nanos(), 1));
        }
        // Of two equal halves, the one with the first name is not isolated.
        let forget_after = cluster.member.forget_after;
        let are_alike = self.limit.when_isolated() == WhenIsolated::Split
            && cluster.member.forget_isolated_after == Some(forget_after);
        if self.deployment.members() == Some(2) && !are_alike {
            let time = show_time(forget_after.as_nanos(), 1);
            text += &format!("; the first of the pair by name passes half, and all after {time}");
        }
        text
    }

    /// What a key can get beyond the line `at most`, while an overloaded cluster counts it by sampling.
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
                    "up to {units} more on average, with each new bucket in a flood that overloads the hosts; \
                     {on_all} if a key asks all hosts at once"
                ))
            }
            (debt, _) => Some(format!(
                "a debt of up to {debt} more, once, in and after a flood that overloads the hosts"
            )),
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
                "1 or nothing, since only {capacity} of the {members} hosts keep a unit"
            );
        }
        let at_once = if least == most { least.to_string() } else { format!("{least} or {most}") };
        let Some(rate) = refill_of(self.quota) else {
            return format!("{at_once} of the {capacity}");
        };
        format!("{at_once} at once, and then {}", describe_part(rate, members))
    }

    fn is_alone(&self) -> bool {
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
