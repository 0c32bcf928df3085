//! Finds the rules that cannot work with the checks that the node really gets.
//!
//! Each module judges one cause from counters, once a second. A cause that lasts becomes a notice
//! until it ends. Where a correct setup would look the same, a module stays silent.

mod alarm;
mod lost_keys;
mod proxy;
mod slotless;
#[cfg(test)]
mod tests;
mod uncharged;
mod unforwarded;
mod unknown_plans;

use std::sync::Arc;
use std::time::Duration;

use compact::SortedMap;
use config::LiveSettings;
use config::display::escaped;
use limiter::Plan;
use limiter::internals::RuleCounts;
use serving::host::shutdown::{Shutdown, ShutdownPhase};
use serving::node::Node;
use serving::node::counters::GatewayCounts;
use serving::node::evidence::RequestSample;
use serving::node::findings::{CHECKS_MIN, Finding, FindingKind, describe_undeclared};
use tokio::time::MissedTickBehavior;

use self::lost_keys::LostKeys;
use self::proxy::ProxyAddress;
use self::slotless::Slotless;
use self::uncharged::Uncharged;
use self::unforwarded::Unforwarded;
use self::unknown_plans::UnknownPlans;
use super::LOG_TARGET;

const INTERVAL: Duration = Duration::from_secs(1);
/// A notice names this many limits, and counts the others.
const NAMES_MAX: usize = 5;

/// Keeps the findings of `node` up to date, and logs the warnings.
pub(super) async fn watch(node: Arc<Node>, mut shutdown: Shutdown) {
    let mut diagnosis = Diagnosis::default();
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shutdown.reached(ShutdownPhase::Closing) => return,
        }
        for warning in diagnosis.poll(&node, node.clock().now_ns()) {
            tracing::warn!(target: LOG_TARGET, "{warning}");
        }
    }
}

#[derive(Default)]
struct Diagnosis {
    proxy: ProxyAddress,
    unforwarded: Unforwarded,
    uncharged: Uncharged,
    slotless: Slotless,
    lost_keys: LostKeys,
    unknown_plans: UnknownPlans,
    /// The attributes of which the log has warned.
    undeclared: SortedMap<String, String>,
}

impl Diagnosis {
    /// Replaces the findings of `node`, and returns the new warnings for the log.
    fn poll(&mut self, node: &Node, now_ns: u64) -> Vec<String> {
        let plan = node.limiter().plan();
        let seen = Observation {
            now_ns,
            plan: &plan,
            settings: &node.settings(),
            rules: &node.limiter().counts_of(&plan).rules,
            gateways: node.counters().gateways(),
            sample: node.evidence().take_sample(),
            has_endpoints: node.evidence().has_endpoints(),
        };
        let mut found = Found::default();
        self.proxy.poll(&seen, &mut found);
        self.unforwarded.poll(&seen, &mut found);
        self.uncharged.poll(&seen, &mut found);
        self.slotless.poll(node, &seen, &mut found);
        self.lost_keys.poll(&seen, &mut found);
        self.unknown_plans.poll(&seen, &mut found);
        let undeclared = node.undeclared_attributes();
        for (name, limit) in undeclared.iter().filter(|(it, _)| !self.undeclared.contains_key(*it))
        {
            let [problem, remedy] = describe_undeclared(name, limit);
            found.warnings.push(format!("{problem}; {remedy}"));
        }
        self.undeclared = undeclared;
        node.set_findings(found.findings);
        found.warnings
    }
}

/// The node at one moment. All counts but the sample's are totals.
struct Observation<'n> {
    now_ns: u64,
    plan: &'n Plan,
    settings: &'n LiveSettings,
    /// In the order of the plan's rules.
    rules: &'n [RuleCounts],
    gateways: GatewayCounts,
    sample: RequestSample,
    has_endpoints: bool,
}

#[derive(Default)]
struct Found {
    /// All that hold now.
    findings: Vec<Finding>,
    /// Each is given once.
    warnings: Vec<String>,
}

impl Found {
    /// Adds a finding, unless it concerns no limit. `describe` gets the limits as a phrase.
    fn add(
        &mut self,
        kind: FindingKind,
        limits: &[impl AsRef<str>],
        describe: impl FnOnce(&str) -> String,
    ) {
        let shown = limits.iter().take(NAMES_MAX).map(|it| format!("`{}`", escaped(it.as_ref())));
        let shown = Vec::from_iter(shown).join(", ");
        let text = match limits.len() {
            0 => return,
            1..=NAMES_MAX => describe(&shown),
            count => describe(&format!("{shown} and {} more", count - NAMES_MAX)),
        };
        self.findings.push(Finding { kind, text });
    }
}
