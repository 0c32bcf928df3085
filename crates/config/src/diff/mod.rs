//! What a new file would change, and whose usage it would lose.
//!
//! A reload warns of the same [`losses`] that a preview shows. Texts name a rule by its label and
//! repeat no condition, so they contain no key. Only a [`ListChange`] can name keys, on request.

mod limits;
mod lists;
mod loss;
mod moves;
mod reading;

use limiter::internals::Rule;
use limiter::{Plan, Selector};

pub use self::limits::{Change, LimitChange};
pub use self::lists::ListChange;
pub use self::loss::{Cause, Loss, losses, lost_usage};
use crate::file::{Config, LiveSettings};
use crate::syntax::schema::{Applied, SettingValues};

/// The configuration that a new file would replace.
#[derive(Clone, Copy, Debug)]
pub struct Baseline<'c> {
    /// The active limits.
    pub plan: &'c Plan,
    /// How requests are read.
    pub live: &'c LiveSettings,
    /// The settings of the active file.
    pub active: &'c SettingValues,
    /// The settings that the node started with.
    pub started: &'c SettingValues,
    /// Whether the new file is known to name another cluster secret.
    pub has_other_secret: bool,
}

/// The effects of a new file.
#[derive(Debug)]
pub struct Diff<'c> {
    /// The limits and overrides that differ.
    pub limits: Vec<LimitChange<'c>>,
    /// What `[allow]`, `[ban]` and `trusted_proxies` gain and lose.
    pub lists: Vec<ListChange<'c>>,
    /// The usage that would be lost.
    pub losses: Vec<Loss<'c>>,
    /// The other settings that a reload would change.
    pub also_changed: Vec<String>,
    /// The settings that only a restart would change.
    pub needs_restart: Vec<String>,
}

impl<'c> Diff<'c> {
    /// Compares `new` with `old`.
    pub fn between(old: Baseline<'c>, new: &'c Config) -> Self {
        let values = new.setting_values();
        let needs_restart = old.started.differing(&values, Applied::AtRestart);
        let mut losses = losses(old.plan, old.live, new);
        if needs_restart.iter().any(|name| name == "cluster") {
            losses.extend(loss::of_all(configured(old.plan), &Cause::Cluster));
        }
        if old.has_other_secret {
            losses.extend(loss::of_all(configured(old.plan), &Cause::Secret));
        }
        Self {
            limits: limits::changes(old.plan, new),
            lists: lists::global_changes(old, new),
            losses,
            also_changed: old.active.differing(&values, Applied::AtReload),
            needs_restart,
        }
    }
}

/// The rules of `plan` without the per-request limit, which no file has.
fn configured(plan: &Plan) -> &[Rule] {
    let len = plan.rules().partition_point(|rule| !rule.is_carried());
    &plan.rules()[..len]
}

/// The rules of each limit: its own, and then its overrides.
fn by_limit(plan: &Plan) -> impl Iterator<Item = &[Rule]> {
    configured(plan).chunk_by(|a, b| a.at().limit == b.at().limit)
}

fn selector_of<'p>(plan: &'p Plan, rule: &Rule) -> &'p Selector {
    let limit = &plan.limits()[rule.at().limit];
    rule.at().override_index.map_or(limit.selector(), |index| &limit.overrides()[index].selector)
}
