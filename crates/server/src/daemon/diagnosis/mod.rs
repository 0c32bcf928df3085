//! Finds the rules that cannot work with the checks that the node really gets.
//!
//! Each module judges one cause from counters, once a second. A cause that lasts becomes a finding
//! until it ends. Where a correct setup would look the same, a module stays silent.

mod alarm;
mod missing_values;
mod proxy;
mod slotless;
#[cfg(test)]
mod tests;
mod unforwarded;
mod units;
mod unknown_plans;

use std::sync::Arc;
use std::time::Duration;

use config::LiveSettings;
use config::display::{self, escaped};
use limiter::Plan;
use limiter::internals::RuleCounts;
use serving::host::shutdown::{Shutdown, ShutdownPhase};
use serving::node::Node;
use serving::node::counters::GatewayCounts;
use serving::node::evidence::{CHECKS_MIN, RequestSample};
use serving::node::findings::{Finding, FindingKind};
use tokio::time::MissedTickBehavior;

use self::missing_values::MissingValues;
use self::proxy::ProxyAddress;
use self::slotless::Slotless;
use self::unforwarded::Unforwarded;
use self::units::Units;
use self::unknown_plans::UnknownPlans;
use super::LOG_TARGET;
use crate::report::query::ask_for_values;

const INTERVAL: Duration = Duration::from_secs(1);
/// A finding names this many limits, and counts the others.
const NAMES_MAX: usize = 5;

/// Keeps the findings of `node` up to date, and logs the warnings.
pub(super) async fn watch(node: Arc<Node>, mut shutdown: Shutdown) {
    let mut diagnosis = Diagnosis::default();
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let tick = async {
            ticks.tick().await;
            let missing = &mut diagnosis.missing_values;
            if missing.take_question(node.clock().now_ns(), &node.needed_values()) {
                missing.of_peers = ask_for_values(&node).await;
                node.learn_values(&missing.of_peers);
            }
        };
        tokio::select! {
            () = tick => {}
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
    slotless: Slotless,
    missing_values: MissingValues,
    unknown_plans: UnknownPlans,
    units: Units,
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
        self.slotless.poll(node, &seen, &mut found);
        self.missing_values.poll(node, &seen, &mut found);
        self.unknown_plans.poll(&seen, &mut found);
        self.units.poll(&seen, &mut found);
        found.findings.extend(node.traffic_stopped_s().map(describe_stop));
        let known = node.findings();
        for finding in &mut found.findings {
            finding.subjects = vec![node.name().to_owned()];
            if !known.contains(finding) {
                found.warnings.push(finding.text());
            }
        }
        node.set_findings(found.findings);
        found.warnings
    }
}

/// This is only a notice, because a pipeline that drains a host waits for the exit code 0.
fn describe_stop(unix_s: u64) -> Finding {
    let problem = format!(
        "its checks stopped at {} UTC, so its requests pass unchecked unless the host is drained",
        display::utc(unix_s * 1_000)
    );
    let remedy = "see in the gateway's log whether it reaches the node";
    Finding::new(FindingKind::NoChecks, "", &problem, remedy)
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
    /// What only the log says. Each is given once.
    warnings: Vec<String>,
}

impl Found {
    /// Adds a finding, unless it concerns no limit. `describe` gets the limits as a phrase, and returns
    /// the problem.
    fn add(
        &mut self,
        kind: FindingKind,
        limits: &[impl AsRef<str>],
        remedy: &str,
        describe: impl FnOnce(&str) -> String,
    ) {
        let shown = limits.iter().take(NAMES_MAX).map(|it| format!("`{}`", escaped(it.as_ref())));
        let shown = Vec::from_iter(shown).join(", ");
        let problem = match limits.len() {
            0 => return,
            1..=NAMES_MAX => describe(&shown),
            count => describe(&format!("{shown} and {} more", count - NAMES_MAX)),
        };
        self.findings.push(Finding::new(kind, "", &problem, remedy));
    }
}
