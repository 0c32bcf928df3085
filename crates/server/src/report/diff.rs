//! The preview of a new file, as JSON.

use config::Config;
use config::diff::{Baseline, Diff, ListChange, Loss};
use serde::{Deserialize, Serialize};

/// The longest request for a preview, which contains the lists and tables.
pub const REQUEST_BYTES_MAX: usize = 64 << 20;
/// The most keys that one loss shows. A list from a file can have a million.
const KEYS_MAX: usize = 100;

/// What a new file would change.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiffJson {
    /// The limits and overrides that differ.
    pub limits: Vec<LimitChangeJson>,
    /// What `[allow]`, `[ban]` and `trusted_proxies` gain and lose, for people.
    pub lists: Vec<String>,
    /// The usage that would stop counting.
    pub losses: Vec<LossJson>,
    /// The other settings that a reload would change.
    pub also_changed: Vec<String>,
    /// The settings that only a restart would change.
    pub needs_restart: Vec<String>,
}

/// A limit or override that differs.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitChangeJson {
    /// Its name, as in the metrics.
    pub name: String,
    /// `appears`, `vanishes`, `tightens`, `loosens` or `changes`.
    pub change: String,
    /// What differs, for people.
    pub details: Vec<String>,
}

/// Usage that would stop counting.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossJson {
    /// The old limit or override, as in the metrics.
    pub name: String,
    /// See [`config::diff::Cause::as_str`].
    pub cause: String,
    /// Whose usage is lost and why, for people.
    pub text: String,
    /// How long a spent bucket of it takes to become full.
    pub lasts_ms: u64,
    /// The number of keys that lose usage, if the files list them.
    pub key_count: Option<usize>,
    /// The first of those keys, if the caller has asked for them and they are no credentials.
    pub keys: Vec<String>,
    /// Whether a new override could keep the usage with `original_name`.
    pub can_be_kept: bool,
    /// The value for that setting. If it may contain keys, the caller must ask for those.
    pub original_name: Option<String>,
}

impl DiffJson {
    /// Compares `new` with `old`. The result has no key, unless `show_keys` is set.
    pub fn between(old: Baseline<'_>, new: &Config, show_keys: bool) -> Self {
        let Diff { limits, lists, losses, also_changed, needs_restart } = Diff::between(old, new);
        let describe = |change: &ListChange<'_>| change.describe(show_keys);
        let limits = limits.into_iter().map(|it| LimitChangeJson {
            name: it.name.into(),
            change: it.change.as_str().into(),
            details: it.details.into_iter().chain(it.lists.iter().map(describe)).collect(),
        });
        let losses = losses.iter().map(|loss| {
            let has_credentials =
                [old.plan, &new.plan].iter().any(|it| it.counts_by_secret(loss.rule));
            let json = LossJson::new(loss, show_keys);
            if has_credentials { LossJson { keys: Vec::new(), ..json } } else { json }
        });
        Self {
            limits: limits.collect(),
            lists: lists.iter().map(describe).collect(),
            losses: losses.collect(),
            also_changed,
            needs_restart,
        }
    }
}

impl LossJson {
    fn new(loss: &Loss<'_>, show_keys: bool) -> Self {
        let Loss { rule, keys, cause } = loss;
        let shown = keys.iter().take(if show_keys { KEYS_MAX } else { 0 });
        let has_public_name = rule.label() == rule.name() && rule.original_name().is_none();
        Self {
            name: rule.label().into(),
            cause: cause.as_str().into(),
            text: loss.to_string(),
            lasts_ms: rule.refill_ns().div_ceil(1_000_000),
            key_count: (!keys.is_empty()).then_some(keys.len()),
            keys: shown.map(|key| String::from_utf8_lossy(key).into()).collect(),
            can_be_kept: loss.original_name().is_some(),
            original_name: loss
                .original_name()
                .filter(|_| show_keys || has_public_name)
                .map(Into::into),
        }
    }
}
