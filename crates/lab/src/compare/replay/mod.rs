//! Replays a trace against a configuration, to find which keys each limit would deny, and when.

mod bans;
mod entries;
mod node;
mod report;
#[cfg(test)]
pub(super) mod tests;
mod text;

use std::io;

use compact::{SortedMap, SortedSet};
use config::Config;
use limiter::internals::{Counts, Rule};
use limiter::{Plan, Reason};
use sim::compare::Series;

use self::bans::BanCounts;
use self::entries::EntryCounts;
use self::node::ReplayNode;
pub use self::report::ReplayReport;
pub use self::text::replay_to_text;
use crate::compare::suggest::{Demands, Suggestions};
use crate::compare::trace::{CallKind, Masks, SortedCalls, TraceCall, response_selector};

/// The most (limit, key) pairs with their own denial count. Further keys share one count per limit.
pub const DENIED_KEYS_MAX: usize = 100_000;

const HOUR_NS: u64 = 3_600_000_000_000;

/// The result of a replay.
#[derive(Debug)]
pub struct Replay {
    /// The Unix time of the first call, in nanoseconds.
    pub from_unix_ns: u64,
    /// The Unix time of the last call, in nanoseconds.
    pub until_unix_ns: u64,
    /// Calls that all enforcing limits allowed.
    pub allowed: u64,
    /// Calls that were denied.
    pub denied: u64,
    /// Calls that were denied because no limit matched.
    pub unmatched_denied: u64,
    /// Calls that were denied with 400, before any limit saw them.
    pub invalid: u64,
    /// The limiter's own counters, with the rules indexed by slot.
    pub counts: Counts,
    /// Names of the rules, by slot, and whether each is a shadow.
    pub rules: Vec<(String, bool)>,
    /// The names of the concurrency limits and overrides. A trace has no durations, so its calls
    /// are plain checks, which take no slot.
    pub concurrency_rules: SortedSet<String>,
    /// The name of the first limit that each node keeps for itself. A trace does not name hosts.
    pub per_node_limit: Option<String>,
    masks: Masks,
    entries: EntryCounts,
    bans: BanCounts,
    suggestions: Option<Suggestions>,
    /// The denials, by rule name.
    pub denials: SortedMap<String, Denials>,
    /// All calls and allowed calls, by hour.
    pub hours: Series,
    /// Like `hours`, but the second count is the calls that a shadow limit would have denied.
    pub shadow_hours: Series,
    /// The endpoint of the first call, if rules name endpoints and none of them decided a call.
    pub unmatched_endpoint: Option<Vec<u8>>,
}

/// The calls that one rule denied, or would have denied if it is a shadow.
#[derive(Clone, Debug, Default)]
pub struct Denials {
    /// The Unix time of the first denial, in nanoseconds.
    pub first_unix_ns: u64,
    /// The number of denials and the time of the first, by key.
    pub keys: SortedMap<Vec<u8>, (u64, u64)>,
    /// Denials of keys beyond [`DENIED_KEYS_MAX`].
    pub untracked: u64,
}

impl Denials {
    /// Counts a denial of `key`. `pairs` is the number of keys that all such tables track.
    fn add(&mut self, key: Vec<u8>, at_ns: u64, pairs: &mut usize) {
        if let Some((count, _)) = self.keys.get_mut(&key) {
            *count += 1;
        } else if *pairs < DENIED_KEYS_MAX {
            *pairs += 1;
            self.keys.insert(key, (1, at_ns));
        } else {
            self.untracked += 1;
        }
    }
}

/// Returns whether any decision under `config` depends on the endpoint.
pub fn needs_endpoints(config: &Config) -> bool {
    let plan = &config.plan;
    plan.rules().iter().any(|rule| names_endpoint(plan, rule))
        || plan.rules().iter().filter_map(response_selector).any(|it| it.endpoint().is_some())
        || plan.limits().iter().any(|limit| limit.key().contains("{endpoint}"))
}

/// Runs `trace` through the limits of `config`, on one exact node that starts at the first call.
/// With `listed_callers`, it also suggests limits, and lists up to that many callers for each.
///
/// # Errors
/// Fails if the trace is unreadable or contains no valid call.
pub fn replay(
    trace: &mut SortedCalls,
    config: Config,
    listed_callers: Option<usize>,
) -> io::Result<Replay> {
    let first = trace.first_call()?;
    let mut demands = listed_callers.map(|listed| Demands::new(&config, first.unix_ns, listed));
    let bans = BanCounts::new(config.live.ban_lines.clone());
    let mut node = ReplayNode::new(config, first.unix_ns);
    let plan = node.limiter().plan();
    let hour_ns = first.unix_ns - first.unix_ns % HOUR_NS;
    let mut replay = Replay {
        from_unix_ns: first.unix_ns,
        until_unix_ns: first.unix_ns,
        allowed: 0,
        denied: 0,
        unmatched_denied: 0,
        invalid: 0,
        counts: Counts::default(),
        rules: Vec::new(),
        concurrency_rules: SortedSet::new(),
        per_node_limit: plan.rules().iter().find(|it| it.is_per_node()).map(|it| it.name().into()),
        masks: Masks::default(),
        entries: EntryCounts::new(&plan),
        bans,
        suggestions: None,
        denials: SortedMap::new(),
        unmatched_endpoint: Some(first.endpoint.clone()),
        hours: Series::new(hour_ns, HOUR_NS),
        shadow_hours: Series::new(hour_ns, HOUR_NS),
    };
    let mut pairs = 0;
    let mut call = first;
    loop {
        replay.handle_call(&mut node, &plan, &call, &mut pairs);
        if let Some(demands) = &mut demands {
            demands.handle_call(&plan, &call, &node.applied_rules(&call))?;
        }
        if !trace.advance(&mut call)? {
            break;
        }
    }
    replay.counts = node.limiter().counts();
    // An eviction changes the result too.
    let evicted = node.limiter().plan().rules().iter().map(Rule::evicted_count).sum::<u64>();
    replay.counts.full += evicted;
    drop(node);
    replay.suggestions = demands.map(|it| it.suggest(&plan, trace, &replay.masks)).transpose()?;
    let is_shadow =
        |rule: &Rule| plan.limits().get(rule.at().limit).is_some_and(|it| it.is_shadow());
    let rules = plan.rules().iter();
    replay.rules = rules.map(|rule| (rule.label().to_owned(), is_shadow(rule))).collect();
    let with_slots = plan.rules().iter().filter(|rule| rule.has_slots());
    replay.concurrency_rules = with_slots.map(|rule| rule.label().to_owned()).collect();
    let counts = plan.rules().iter().zip(&replay.counts.rules);
    let counts = counts.filter(|(rule, _)| names_endpoint(&plan, rule));
    let calls_max = counts.map(|(_, it)| it.allowed + it.denied + it.shadow_denied).max();
    replay.unmatched_endpoint.take_if(|_| calls_max != Some(0));
    Ok(replay)
}

/// Who `rule_name` has denied. A forwarded request often has no key, so the values by which the
/// limit counts stand for its caller.
fn denied_key(plan: &Plan, rule_name: &str, call: &TraceCall, masks: &Masks) -> Vec<u8> {
    let rule = plan.rules().iter().find(|it| it.label() == rule_name);
    let in_path = rule.map(|it| masks.shown_in_path(plan, call, it)).unwrap_or_default();
    if call.kind == CallKind::Check && in_path.is_empty() {
        return masks.shown_caller(plan, call);
    }
    let limit = rule.and_then(|it| plan.limits().get(it.at().limit));
    let names = limit.into_iter().flat_map(|it| it.key().split(['{', '}']).skip(1).step_by(2));
    let shown = |name: &str| match in_path.iter().find(|(it, _)| it == name) {
        Some((_, value)) => Some(value.clone()),
        None => masks.shown(plan, call, name),
    };
    let values: Vec<_> = names.filter_map(shown).collect();
    if values.is_empty() { masks.shown_caller(plan, call) } else { values.join(&b' ') }
}

fn names_endpoint(plan: &Plan, rule: &Rule) -> bool {
    plan.limits().get(rule.at().limit).is_some_and(|limit| {
        let selector = rule.at().override_index.map(|index| &limit.overrides()[index].selector);
        selector.into_iter().chain([limit.selector()]).any(|it| it.endpoint().is_some())
    })
}

impl Replay {
    fn handle_call(
        &mut self,
        node: &mut ReplayNode,
        plan: &Plan,
        call: &TraceCall,
        pairs: &mut usize,
    ) {
        let at_ns = call.unix_ns;
        self.until_unix_ns = at_ns;
        self.hours.requested(at_ns, 1);
        self.shadow_hours.requested(at_ns, 1);
        let Some(decision) = node.decide(call) else {
            self.denied += 1;
            self.invalid += 1;
            return;
        };
        if decision.verdict.allowed {
            self.allowed += 1;
            self.hours.admitted(at_ns, 1);
        } else {
            self.denied += 1;
            self.unmatched_denied += u64::from(decision.verdict.reason == Reason::Unmatched);
        }
        self.entries.handle_decision(plan, call, &decision, &self.masks);
        let mut by_shadow = false;
        for verdict in decision.details.iter().filter(|verdict| !verdict.allowed) {
            by_shadow |= verdict.shadow;
            if !self.denials.contains_key(verdict.limit_name) {
                let first = Denials { first_unix_ns: at_ns, ..Denials::default() };
                self.denials.insert(verdict.limit_name.to_owned(), first);
            }
            let denials = self.denials.get_mut(verdict.limit_name).expect("inserted above");
            denials.add(denied_key(plan, verdict.limit_name, call, &self.masks), at_ns, pairs);
        }
        self.shadow_hours.admitted(at_ns, u64::from(by_shadow));
        let is_banned = decision.verdict.reason == Reason::Banned;
        drop(decision);
        if is_banned {
            let ban = node.matched_ban(call).expect("a ban has denied the call");
            self.bans.handle_denial(ban, call, (plan, &self.masks), pairs);
        }
    }
}
