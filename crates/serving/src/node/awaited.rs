//! Notes whether any check has had the values that the rules need.
//!
//! A sample would miss a rare value, so this sees every check until all have come.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use compact::SortedMap;
use config::LiveSettings;
use limiter::internals::ATTRIBUTES_MAX;
use serde::{Deserialize, Serialize};
use wire::forwarded::Source;

use super::Node;

/// More than a check can have, because each application may send its own attributes.
const AWAITED_MAX: usize = 2 * ATTRIBUTES_MAX;

#[derive(Debug, Default)]
pub(super) struct AwaitedValues {
    /// Spares a check the list once nothing is awaited.
    is_waiting: AtomicBool,
    values: ArcSwap<Vec<Arc<Awaited>>>,
}

#[derive(Debug)]
struct Awaited {
    name: String,
    source: Option<String>,
    /// Whether the node reads it from forwarded requests.
    is_read: bool,
    checks_without: AtomicU64,
    has_come: AtomicBool,
}

/// What one member knows of a value that its rules need. Members exchange this as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NeededValue {
    /// `key`, or the name of an attribute.
    pub name: String,
    /// Its source in `[request]`, as the file writes it.
    pub source: Option<String>,
    /// The checks that should have had it. `None` means that some member has had it.
    pub checks_without: Option<u64>,
}

impl AwaitedValues {
    /// Awaits the values that `settings` need. One whose source has changed must come again.
    pub(super) fn replace(&self, settings: &LiveSettings) {
        let known = self.values.load();
        let mut values = Vec::new();
        for name in settings.needs.values.keys().take(AWAITED_MAX) {
            let source = settings.request.sources().find(|(field, _)| field == name);
            let is_read = source.is_some_and(|(_, source)| *source != Source::Gateway);
            let source = source.map(|(_, source)| source.to_string());
            values.push(match known.iter().find(|it| it.name == *name && it.source == source) {
                Some(awaited) => Arc::clone(awaited),
                None => Arc::new(Awaited {
                    name: name.clone(),
                    source,
                    is_read,
                    checks_without: AtomicU64::new(0),
                    has_come: AtomicBool::new(false),
                }),
            });
        }
        self.values.store(Arc::new(values));
        self.is_waiting.store(true, Ordering::SeqCst);
    }

    /// `have` says whether the checks at hand have the value with a name. Unless they `are_forwarded`,
    /// they prove nothing about a header's name, and an operator's trial must not hide a typo in it.
    #[inline]
    pub(super) fn note(&self, are_forwarded: bool, have: impl Fn(&str) -> bool) {
        if self.is_waiting.load(Ordering::Relaxed) {
            self.inspect(&|awaited| (are_forwarded || !awaited.is_read) && have(&awaited.name));
        }
    }

    #[inline(never)]
    fn inspect(&self, has_come: &dyn Fn(&Awaited) -> bool) {
        let values = self.values.load();
        for awaited in values.iter().filter(|it| !it.has_come() && has_come(it)) {
            awaited.has_come.store(true, Ordering::Relaxed);
        }
        if !values.iter().all(|it| it.has_come()) {
            return;
        }
        self.is_waiting.store(false, Ordering::SeqCst);
        // A reload may have added a name since the list was read.
        if !self.values.load().iter().all(|it| it.has_come()) {
            self.is_waiting.store(true, Ordering::SeqCst);
        }
    }
}

impl Awaited {
    fn has_come(&self) -> bool {
        self.has_come.load(Ordering::Relaxed)
    }
}

impl Node {
    /// The values that the rules need, and whether they have come.
    pub fn needed_values(&self) -> Vec<NeededValue> {
        let values = self.evidence.awaited.values.load();
        let describe = |awaited: &Arc<Awaited>| NeededValue {
            name: awaited.name.clone(),
            source: awaited.source.clone(),
            checks_without: (!awaited.has_come())
                .then(|| awaited.checks_without.load(Ordering::Relaxed)),
        };
        values.iter().map(describe).collect()
    }

    /// Adds to the checks without each value that has never come. `count` gets its name, and whether
    /// only forwarded requests can have it.
    pub fn count_checks_without(&self, count: impl Fn(&str, bool) -> u64) {
        for awaited in self.evidence.awaited.values.load().iter().filter(|it| !it.has_come()) {
            awaited
                .checks_without
                .fetch_add(count(&awaited.name, awaited.is_read), Ordering::Relaxed);
        }
    }

    /// Stops awaiting the values that a peer has had from the same source.
    pub fn learn_values(&self, of_peers: &[NeededValue]) {
        self.evidence.awaited.inspect(&|awaited| {
            let mut have_come = of_peers.iter().filter(|it| it.checks_without.is_none());
            have_come.any(|it| it.name == awaited.name && it.source == awaited.source)
        });
    }

    /// The attributes without a source that no check has had, although gateways forward requests.
    /// Each has the first limit that needs it.
    pub fn undeclared_attributes(&self) -> SortedMap<String, String> {
        let is_forwarding = self.counters().gateways().forwarded >= super::evidence::CHECKS_MIN;
        let mut lacking = self.needed_values();
        lacking.retain(|value| is_forwarding && value.checks_without.is_some());
        let mut undeclared = self.settings().needs.undeclared.clone();
        undeclared.retain(|name, _| lacking.iter().any(|value| value.name == *name));
        undeclared
    }
}
