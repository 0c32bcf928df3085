//! Finds the usage that a new file *loses*: its bucket is retired, or its caller gets another bucket.
//! Such usage stops counting. Unless the secret changes, it counts again if the edit is undone.
//!
//! A caller whom a new exemption or denial takes from a rule loses nothing, because no other bucket
//! starts. Neither does a customer who changes plans, unless the plans have other fixed windows.

use std::collections::{HashMap, HashSet};
use std::fmt;

use limiter::internals::{ROUTE_FIELD, Rule};
use limiter::{BillingDay, Plan, Quota, Window};

use super::reading::ChangedFields;
use super::{by_limit, moves, selector_of};
use crate::display::count;
use crate::file::{Config, LiveSettings};
use crate::lint::{Budget, has_bucket};
use crate::table::selector::key_fields;

/// Usage that no longer counts under the new file.
#[derive(Debug)]
pub struct Loss<'p> {
    /// The rule of the old file that has the usage.
    pub rule: &'p Rule,
    /// The keys that lose it. Empty if no list names them.
    pub keys: Vec<&'p [u8]>,
    /// Why it is lost.
    pub cause: Cause<'p>,
}

/// Why usage is lost.
#[derive(Clone, Debug)]
pub enum Cause<'p> {
    /// The new file lacks the rule.
    Removed,
    /// The new file lacks the override, but has a new one that could take over its usage.
    Renamed,
    /// This setting gives the rule another identity.
    Redefined(&'static str),
    /// The rule becomes `deny` or `unlimited`.
    Uncounted,
    /// A fixed window gets another period, time zone or billing day, and so is another counter.
    OtherWindow,
    /// This rule of the new file may decide some of the requests instead.
    Moved(&'p Rule),
    /// The same request may have another value of this field.
    Reread(&'p str),
    /// The buckets get another secret, because the node gains or loses `[cluster]`.
    Cluster,
    /// The buckets get another secret, because the cluster secret differs.
    Secret,
    /// Too many overrides differ to rule out a move.
    Unknown,
}

impl Cause<'_> {
    /// The word for programs.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Removed | Self::Renamed => "removed",
            Self::Redefined(_) | Self::Uncounted | Self::OtherWindow => "redefined",
            Self::Moved(_) => "moved",
            Self::Reread(_) => "reread",
            Self::Cluster | Self::Secret => "cluster",
            Self::Unknown => "unknown",
        }
    }
}

impl Loss<'_> {
    /// The `original_name` with which a new override would keep this usage. It may contain keys.
    pub fn original_name(&self) -> Option<&str> {
        let (_, name) = self.rule.name().split_once('/')?;
        matches!(self.cause, Cause::Renamed).then(|| self.rule.original_name().unwrap_or(name))
    }
}

impl fmt::Display for Loss<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whose = match (self.keys.len(), &self.cause) {
            (0, Cause::Moved(_) | Cause::Reread(_) | Cause::Unknown) => "some callers".into(),
            (0, _) => "all callers".into(),
            (keys, _) => count(keys, "listed key"),
        };
        write!(f, "{whose} of `{}`: ", self.rule.label())?;
        match self.cause {
            Cause::Removed => f.write_str("it is removed or renamed"),
            Cause::Renamed => f.write_str("its name changes, or the conditions that name it"),
            Cause::Redefined(setting) => write!(f, "its `{setting}` changes"),
            Cause::Uncounted => f.write_str("it no longer counts"),
            Cause::OtherWindow => f.write_str("another period or billing day begins a fresh quota"),
            Cause::Moved(to) => write!(f, "requests that move to `{}` count anew", to.label()),
            Cause::Reread(field) => write!(f, "`{}` is read in another way", field.escape_debug()),
            Cause::Cluster => f.write_str("the restart adds or removes [cluster]"),
            Cause::Secret => {
                f.write_str("the cluster secret differs, for which all nodes must stop")
            }
            Cause::Unknown => f.write_str("too many overrides differ to tell who moves"),
        }
    }
}

/// Returns what a reload with `new` loses on a node that has `plan` and `live`.
pub fn losses<'p>(plan: &'p Plan, live: &LiveSettings, new: &'p Config) -> Vec<Loss<'p>> {
    find(plan, &new.plan, &ChangedFields::between(live, &new.live))
}

/// Like [`losses`], for two files that read requests in the same way.
pub fn lost_usage<'p>(old: &'p Plan, new: &'p Plan) -> Vec<Loss<'p>> {
    find(old, new, &ChangedFields::default())
}

fn find<'p>(old: &'p Plan, new: &'p Plan, fields: &ChangedFields) -> Vec<Loss<'p>> {
    let dropped: HashSet<u64> = old.dropped_by(new).into_iter().map(Rule::id).collect();
    let is_dropped = |rule: &&Rule| dropped.contains(&rule.id());
    let successors: HashMap<_, _> = by_limit(new).map(|rules| (rules[0].name(), rules)).collect();
    let budget = Budget::new();
    let mut losses = Vec::new();
    for before in by_limit(old) {
        let Some(after) = successors.get(before[0].name()) else {
            losses.extend(of_all(before, &Cause::Removed));
            continue;
        };
        let limit = ChangedLimit { old, new, before, after };
        let (gone, kept): (Vec<_>, Vec<_>) =
            before.iter().filter(|rule| has_bucket(rule)).partition(is_dropped);
        losses.extend(limit.dropped(&gone));
        losses.extend(limit.in_other_windows(&kept));
        let regrouped =
            limit.regroups_addresses().then_some("ip").or_else(|| limit.lost_path_field());
        if let Some(field) = regrouped.or_else(|| fields.read_by(old, before, &budget)) {
            losses.extend(of_all(kept, &Cause::Reread(field)));
        } else if let Some(moves) = moves::find(&limit, &kept, &budget) {
            losses.extend(moves);
        } else {
            losses.extend(of_all(kept, &Cause::Unknown));
        }
    }
    losses.extend(of_all(old.block_logs().iter().filter(is_dropped), &Cause::Removed));
    losses
}

/// A loss for each of `rules` that has usage.
pub(super) fn of_all<'p>(
    rules: impl IntoIterator<Item = &'p Rule>,
    cause: &Cause<'p>,
) -> Vec<Loss<'p>> {
    let counting = rules.into_iter().filter(|rule| has_bucket(rule));
    counting.map(|rule| Loss { rule, keys: Vec::new(), cause: cause.clone() }).collect()
}

/// A limit that both files have, with its rules in each.
pub(super) struct ChangedLimit<'p> {
    pub(super) old: &'p Plan,
    pub(super) new: &'p Plan,
    pub(super) before: &'p [Rule],
    pub(super) after: &'p [Rule],
}

impl<'p> ChangedLimit<'p> {
    /// Explains why the reload retires the rules that are `gone`.
    fn dropped(&self, gone: &[&'p Rule]) -> Vec<Loss<'p>> {
        let known: HashSet<u64> = self.before.iter().map(Rule::id).collect();
        let added = self.after[1..].iter().filter(|rule| !known.contains(&rule.id()));
        let added_algorithms: HashSet<_> = added.map(|rule| rule.quota().algorithm()).collect();
        let namesakes: HashMap<_, _> = self.after.iter().map(|rule| (rule.name(), rule)).collect();
        let explain = |rule: &Rule| {
            let algorithm = rule.quota().algorithm();
            match namesakes.get(rule.name()).map(|it| it.quota().algorithm()) {
                _ if let Some(setting) = self.redefined_setting() => Cause::Redefined(setting),
                Some(None) => Cause::Uncounted,
                Some(other) if other != algorithm => Cause::Redefined("algorithm"),
                _ if added_algorithms.contains(&algorithm) => Cause::Renamed,
                _ => Cause::Removed,
            }
        };
        let keys = |rule| selector_of(self.old, rule).keys().iter().map(Vec::as_slice).collect();
        gone.iter().map(|&rule| Loss { rule, keys: keys(rule), cause: explain(rule) }).collect()
    }

    /// Finds the callers of the `kept` rules who get other fixed windows. A row that comes or goes is
    /// mostly a customer who does, and is left out.
    fn in_other_windows(&self, kept: &[&'p Rule]) -> Vec<Loss<'p>> {
        let successors: HashMap<_, _> = self.after.iter().map(|rule| (rule.id(), rule)).collect();
        let loss_of = |&rule: &&'p Rule| {
            let new = successors.get(&rule.id()).filter(|_| window_of(rule.quota()).is_some())?;
            let mut keys = Vec::new();
            if !has_other_window([rule.quota(), new.quota()]) {
                let rows = rule.customers()?.shared_with(new.customers()?);
                keys.extend(rows.filter(|(_, both)| has_other_window(*both)).map(|(key, _)| key));
                keys.first()?;
            }
            Some(Loss { rule, keys, cause: Cause::OtherWindow })
        };
        kept.iter().filter_map(loss_of).collect()
    }

    /// A changed setting that is part of the identity of all the limit's rules.
    fn redefined_setting(&self) -> Option<&'static str> {
        let [old, new] = self.versions();
        let settings = [
            ("key", old.key() != new.key()),
            ("unit", old.unit() != new.unit()),
            ("exact", self.before[0].is_exact() != self.after[0].is_exact()),
            ("per_node", self.before[0].is_per_node() != self.after[0].is_per_node()),
        ];
        settings.into_iter().find_map(|(name, differs)| differs.then_some(name))
    }

    fn regroups_addresses(&self) -> bool {
        let [old, new] = self.versions();
        let differs = old.ipv6_prefix() != new.ipv6_prefix()
            || self.before[0].ipv4_prefix() != self.after[0].ipv4_prefix();
        differs && key_fields(old.key()).any(|field| field == "ip")
    }

    /// A field of the key that the path no longer fills, or `route` if a pattern is gone.
    fn lost_path_field(&self) -> Option<&'p str> {
        let kept: HashSet<_> = self.after.iter().flat_map(Rule::path_fields).collect();
        let [old, new] = self.versions();
        let routes: HashSet<_> = new.selector().endpoints().collect();
        let lacks_route = || old.selector().endpoints().any(|it| !routes.contains(it));
        let mut fields = self.before.iter().flat_map(Rule::path_fields);
        fields.find(|it| !kept.contains(it) || (*it == ROUTE_FIELD && lacks_route()))
    }

    fn versions(&self) -> [&'p limiter::Limit; 2] {
        [
            &self.old.limits()[self.before[0].at().limit],
            &self.new.limits()[self.after[0].at().limit],
        ]
    }
}

pub(super) fn has_other_window([old, new]: [&Quota; 2]) -> bool {
    old != new && window_of(old).zip(window_of(new)).is_some_and(|(old, new)| old != new)
}

/// The windows of a fixed `quota`. A calendar without a billing day has the first.
fn window_of(quota: &Quota) -> Option<Window> {
    let Quota::FixedWindow { window, .. } = quota else { return None };
    Some(match window {
        Window::Calendar(it) if it.billing_day().is_none() => {
            Window::Calendar(it.clone().with_billing_day(BillingDay::FIRST))
        }
        other => other.clone(),
    })
}
