//! Puts a verdict into words. The terminal and the page show the same ones.

use std::fmt;

use config::display::count;
use lab::number::grouped;

use super::blocks::LockoutFigures;
use super::figures::{KeysAbove, RuleFigures};
use super::promise::Promise;
use super::recording::{Fault, FaultKind, TestedCluster};
use super::verdict::{Measure, Outcome, RuleVerdict, Verdict};
use crate::clock::{NS_PER_MS, NS_PER_S};
use crate::units::percent;

/// The verdict's line names an overshoot from this part of the burst on.
const LARGE_OVERSHOOT: f64 = 0.5;

/// The labels of the findings that say what to do.
const ADVICE: &str = "advice";
const NOT_SHOWN: &str = "not shown";

/// What the words of the findings mean.
const LEGEND: [&str; 6] = [
    "`overshoot` is the most that one key got above its limit in this run.",
    "`lasting` is the part that a node's admissions or waits still ignored when it had to know of it.",
    "An `exact limiter` is one central counter. A `legitimate` check comes from a key within its limit.",
    "`flooded` counts the keys that asked for more than their limit.",
    "A `threshold` is the highest figure with which a limit passes this test.",
    "`in theory` is no result of this run, but the worst case that `rlnode explain` gives.",
];

/// One line about a limit.
pub(super) struct Finding {
    pub(super) label: &'static str,
    pub(super) text: String,
    pub(super) is_bad: bool,
}

impl Outcome {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Holds => "HOLDS",
            Self::Fails => "FAILS",
            Self::Inconclusive => "INCONCLUSIVE",
        }
    }
}

impl Verdict {
    /// What follows the word of the outcome.
    pub(super) fn summary(&self) -> String {
        let failed: Vec<_> = self.limits.iter().filter(|it| it.verdict == Outcome::Fails).collect();
        let limits = count(self.limits.len() + self.untested.len(), "limit");
        let held = match self.limits.iter().filter(|it| it.verdict == Outcome::Holds).count() {
            // Only a user's own threshold lets a run pass without a tested limit.
            0 => "no figure is above your thresholds".into(),
            held => format!("{held} of {limits} held"),
        };
        let TestedCluster { members, loaded, file_members, .. } = &self.cluster;
        let all_members = file_members.unwrap_or(members.len());
        let summary = match (self.outcome, &failed[..]) {
            (Outcome::Inconclusive, _) => "this run cannot tell whether the limits hold".into(),
            (Outcome::Holds, _) => match &self.caveats()[..] {
                [] => held,
                caveats => format!("{held}, but {}", caveats.join(", and ")),
            },
            (Outcome::Fails, []) => "the nodes are not one cluster".into(),
            (Outcome::Fails, _) => format!("{} of {limits} did not hold", failed.len()),
        };
        match self.outcome == Outcome::Holds && loaded.len() < all_members {
            true => {
                format!("{summary}, with load on only {} of {all_members} members", loaded.len())
            }
            false => summary,
        }
    }

    /// What somebody who reads only the line `HOLDS` must know.
    fn caveats(&self) -> Vec<String> {
        let mut caveats = Vec::from_iter(self.describe_untested());
        let part = |it: &RuleVerdict| it.figures.overshoot / it.burst.max(1) as f64;
        let large = self.limits.iter().filter(|it| !it.shadow && part(it) >= LARGE_OVERSHOOT);
        if let Some(worst) = large.max_by(|a, b| part(a).total_cmp(&part(b))) {
            let amount = worst.amount(worst.figures.overshoot);
            caveats.push(format!("a key got {amount} above `{}`{}", worst.name, worst.at_once()));
        }
        let unreached = self.name_limits(RuleVerdict::is_unreached);
        caveats.extend(unreached.map(|limits| format!("no key reached {limits}")));
        let spared = self.name_limits(|limit| self.untested_bursts.contains(&limit.name));
        caveats.extend(spared.map(|limits| format!("a whole burst went untested for {limits}")));
        let lockouts = self.limits.iter().filter_map(|it| it.figures.lockout);
        let untested = lockouts.filter(|it| it.checks == 0).count();
        if untested > 0 {
            caveats.push(format!("{} went untested", count(untested, "lockout")));
        }
        let lenient = self.name_limits(|it| it.not_shown.is_some() && !it.is_unreached());
        caveats.extend(lenient.map(|limits| format!("unconnected nodes would pass {limits} too")));
        caveats
    }

    fn describe_untested(&self) -> Option<String> {
        let names = match &self.untested[..] {
            [] => return None,
            [only] => format!("`{only}`"),
            [first, second] => format!("`{first}` and `{second}`"),
            [first, second, third] => format!("`{first}`, `{second}` and `{third}`"),
            [first, second, more @ ..] => format!("`{first}`, `{second}` and {} more", more.len()),
        };
        Some(format!("{names} went untested"))
    }

    /// The name of the limit that `is_meant`, or their number if there are several.
    fn name_limits(&self, is_meant: impl Fn(&RuleVerdict) -> bool) -> Option<String> {
        let meant: Vec<_> = self.limits.iter().filter(|it| is_meant(it)).collect();
        match meant[..] {
            [] => None,
            [only] => Some(format!("`{}`", only.name)),
            _ => Some(format!("{} limits", meant.len())),
        }
    }

    /// The sentences that explain the findings, if there are any.
    pub(super) fn legend(&self) -> &'static [&'static str] {
        if self.limits.is_empty() { &[] } else { &LEGEND }
    }

    /// The nodes and the load, as sentences.
    pub(super) fn setting(&self) -> Vec<String> {
        let TestedCluster { is_local, versions, loaded, members, round_trip_us, faults, .. } =
            &self.cluster;
        let nodes = count(members.len(), if *is_local { "local node" } else { "running node" });
        let nodes = if loaded.len() < members.len() {
            format!("{} of {nodes}", loaded.len())
        } else {
            nodes
        };
        let distance =
            round_trip_us.map(|us| format!(", round trip {} ms", figure(us as f64 / 1e3)));
        let mut lines = vec![format!(
            "{} checks in {} on {nodes} (rlnode {}){}",
            grouped(self.run.checks),
            seconds(self.run.length_ms * NS_PER_MS),
            versions.join(", "),
            distance.unwrap_or_default()
        )];
        lines.extend(self.cluster.file_members.map(|all| {
            format!(
                "the file has {all} members: `in theory` is for {all}, but the figures and \
                 thresholds are for {}; raise --members",
                members.len()
            )
        }));
        if loaded.len() < members.len() {
            let line = "members without load cannot add to the overshoot; name all of them in \
                        --nodes, or run a part on each host with --start";
            lines.push(line.into());
        }
        if self.cluster.is_throttled {
            lines.push("all nodes were throttled: stopped for 30 ms of every 100".into());
        }
        lines.extend(self.run.waited_percent.map(|percent| {
            format!("{} % of the nodes' checks waited for the peers", figure(percent))
        }));
        lines.extend(faults.iter().map(|it| format!("fault: {it}")));
        if self.cluster.slow_members() > 0 {
            lines.push("denials and latency leave out the checks at a slow node".into());
        }
        let counts = [
            (self.run.split, "were decided while members were missing"),
            (self.run.unanswered, "got no decision"),
        ];
        let counts = counts.into_iter().filter(|(checks, _)| *checks > 0);
        lines.extend(counts.map(|(checks, what)| format!("{} checks {what}", grouped(checks))));
        lines
    }
}

impl RuleVerdict {
    /// Whether it counts, but no key asked for more than it allows.
    pub(super) fn is_unreached(&self) -> bool {
        self.burst > 0 && self.figures.keys_above.keys == 0
    }

    pub(super) fn description(&self) -> String {
        format!("{}{}", self.quota, if self.shadow { ", shadow" } else { "" })
    }

    /// Its line at the top of the report, with both errors.
    fn headline(&self) -> String {
        let RuleFigures { worst_window, is_by_turns, honest_denied, honest_checks, .. } =
            self.figures;
        let worst = worst_window.map_or_else(
            || "it counts nothing".into(),
            |it| {
                let (exact, passed) = (self.amount(it.exact()), figure(it.passed));
                match is_by_turns {
                    true => {
                        format!("an exact queue sends {exact} where {passed} were told to leave")
                    }
                    false => format!("an exact limiter admits {exact} where {passed} passed"),
                }
            },
        );
        format!(
            "`{}` ({}): {worst}; {} of {} legitimate checks were denied",
            self.name,
            self.description(),
            grouped(honest_denied),
            grouped(honest_checks)
        )
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let (figures, bounds) = (&self.figures, &self.thresholds);
        let denials = |label, is_bad, denied, honest: u64, bound: Option<f64>| {
            let part = figure(percent(denied, honest.max(1)));
            let text =
                format!("{} of {} legitimate checks ({part} %)", grouped(denied), grouped(honest));
            finding(label, is_bad, text, bound.map(|it| format!("{} %", figure(it))))
        };
        let latency =
            format!("p50 {} ms, p99 {} ms", figure(figures.p50_ms), figure(figures.p99_ms));
        let mut findings = self.overshoot_findings();
        findings.push(denials(
            "denied",
            bounds.denies_too_many(figures),
            figures.honest_denied,
            figures.honest_checks,
            bounds.denied_percent,
        ));
        findings.extend(figures.worst_key.map(|key| {
            let is_bad = bounds.starves_a_key(figures);
            denials(
                "worst key",
                is_bad,
                key.honest_denied,
                key.honest_checks,
                bounds.key_denied_percent,
            )
        }));
        if self.burst > 0 {
            findings.push(finding("flooded", false, self.keys_above(), None));
            findings.push(finding("in theory", false, self.promise(), None));
        }
        if let Some(lockout) = figures.lockout {
            findings.push(finding(
                "lockout",
                self.exceeded.contains(&Measure::MissedBlocks),
                missed_blocks(lockout),
                bounds.lockout.filter(|_| lockout.checks > 0).map(|it| grouped(it.missed)),
            ));
            findings.push(finding(
                "blocked",
                self.exceeded.contains(&Measure::NeedlessBlocks),
                count(grouped(lockout.honest_keys_blocked), "legitimate key"),
                bounds.lockout.map(|it| grouped(it.honest_keys_blocked)),
            ));
        }
        findings.push(finding(
            "latency",
            self.exceeded.contains(&Measure::Latency),
            latency,
            bounds.p99_ms.map(|it| format!("{} ms", figure(it))),
        ));
        findings.extend(self.advice.iter().map(|it| finding(ADVICE, false, it.clone(), None)));
        findings
    }

    fn overshoot_findings(&self) -> Vec<Finding> {
        let Self { figures, thresholds, exceeded, .. } = self;
        let mut findings = Vec::new();
        if self.burst > 0 || figures.overshoot > 0.0 {
            let is_bad = exceeded.contains(&Measure::Overshoot);
            findings.push(finding(
                "overshoot",
                is_bad,
                self.overshoot(),
                thresholds.overshoot.map(figure),
            ));
        }
        findings.extend(figures.lasting_overshoot.map(|units| {
            let is_bad = exceeded.contains(&Measure::LastingOvershoot);
            let text = format!("{} still uncounted after a sync", self.amount(units));
            finding("lasting", is_bad, text, thresholds.lasting_overshoot.map(figure))
        }));
        findings.extend(figures.unconnected_overshoot.map(|units| {
            let text = format!("unconnected nodes would overshoot by {}", self.amount(units));
            finding("baseline", false, text, None)
        }));
        findings.extend(self.not_shown.clone().map(|why| finding(NOT_SHOWN, false, why, None)));
        findings
    }

    fn overshoot(&self) -> String {
        let units = self.figures.overshoot.ceil();
        let part = (self.burst > 0).then(|| {
            format!(" ({} % of {})", figure(units * 100.0 / self.burst as f64), grouped(self.burst))
        });
        let when = self.at_once();
        format!("{} above an exact limiter{when}{}", self.amount(units), part.unwrap_or_default())
    }

    /// The words for an overshoot of which nothing has lasted.
    fn at_once(&self) -> &'static str {
        let is_brief = self.figures.lasting_overshoot.is_some_and(|units| units < 1.0);
        if is_brief && self.figures.overshoot > 0.0 { " at once" } else { "" }
    }

    /// Rounds `units` up, because an exact limiter denies a request that lacks part of a unit.
    fn amount(&self, units: f64) -> String {
        let number = figure(units.ceil());
        match self.unit.as_str() {
            "requests" => count(number, "request"),
            "slots" => count(number, "slot"),
            unit => format!("{number} {unit}"),
        }
    }

    fn keys_above(&self) -> String {
        let KeysAbove { keys, asked, admitted, exact } = self.figures.keys_above;
        let [asked, admitted, exact] = [asked, admitted, exact].map(|it| figure(it as f64));
        match keys {
            0 => "no key reached this limit, so its overshoot is untested".into(),
            _ => format!(
                "{} asked for {asked} and got {admitted}; an exact limiter gives {exact}",
                count(grouped(keys), "key")
            ),
        }
    }

    fn promise(&self) -> String {
        let Some(promised) = self.promised else {
            return "no bound, because no check waits for a shadow limit".into();
        };
        let Promise { proven, at_most, worst_found, price, setting, .. } = promised;
        let bucket = if proven.is_some() { "" } else { " on such a bucket" };
        let mut gain = match config::has_worst_found(self.burst) {
            true => format!("simulated attacks{bucket} gained up to {}", grouped(worst_found)),
            false => "the simulator has no figure for so small a limit".to_owned(),
        };
        if price > 0 {
            gain = format!(
                "a key can gain {} through `{setting}`; without an overdraft, {gain}",
                grouped(price)
            );
        }
        match (proven, at_most) {
            (Some(0), _) => "no overshoot".into(),
            _ if self.figures.is_by_turns => "no bound on the turns of a queue in a cluster".into(),
            (_, Some(most)) => format!("{gain}; a key gets at most {} at once", grouped(most)),
            (_, None) => format!("{gain}; no bound is proven"),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.kind {
            FaultKind::Partition => "partitioned",
            FaultKind::Crash => "down after a crash",
            FaultKind::Pause => "paused",
            FaultKind::Slow => "slow",
        };
        let [from, to] = [self.from_ms, self.to_ms].map(|ms| seconds(ms.saturating_mul(NS_PER_MS)));
        write!(f, "node {} was {what} from {from} to {to}", self.node)
    }
}

impl Verdict {
    /// The report without the figures that are within their thresholds. `Display` has them all.
    pub fn to_brief_text(&self) -> String {
        let mut lines = self.first_lines();
        for limit in self.limits.iter().filter(|it| it.verdict != Outcome::Holds) {
            let mut findings = limit.findings();
            findings.retain(|it| it.is_bad || matches!(it.label, ADVICE | NOT_SHOWN));
            lines.extend(limit.section(&findings));
        }
        lines.extend([String::new(), format!("{}; --verbose shows more", self.setting()[0])]);
        to_text(&lines)
    }

    fn first_lines(&self) -> Vec<String> {
        let mut lines: Vec<_> = self.limits.iter().map(RuleVerdict::headline).collect();
        lines.push(format!("{}: {}", self.outcome.word(), self.summary()));
        lines.extend(self.problems.iter().map(|it| format!("** {it}")));
        lines
    }
}

impl RuleVerdict {
    fn section(&self, findings: &[Finding]) -> Vec<String> {
        let word = if self.verdict == Outcome::Holds { "holds" } else { self.verdict.word() };
        let mut lines =
            vec![String::new(), format!("`{}` ({}) {word}", self.name, self.description())];
        lines.extend(findings.iter().map(|it| format!("  {:<9}  {}", it.label, it.text)));
        lines
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = self.first_lines();
        lines.extend(self.setting());
        let mut limits: Vec<_> = self.limits.iter().collect();
        limits.sort_by_key(|it| it.verdict == Outcome::Holds);
        for limit in limits {
            lines.extend(limit.section(&limit.findings()));
        }
        lines.extend(self.left_out.first().map(|_| String::new()));
        lines.extend(self.left_out.iter().map(|it| format!("left out: {it}")));
        lines.extend(self.legend().first().map(|_| String::new()));
        lines.extend(self.legend().iter().map(|it| (*it).to_owned()));
        f.write_str(&to_text(&lines))
    }
}

fn to_text(lines: &[String]) -> String {
    lines.iter().map(|it| printable(it)).collect::<Vec<_>>().join("\n")
}

/// A line with the threshold `bound`, if its figure has one.
fn finding(label: &'static str, is_bad: bool, text: String, bound: Option<String>) -> Finding {
    let word = if is_bad { "ABOVE the threshold of" } else { "threshold" };
    let bound = bound.map(|bound| format!("; {word} {bound}"));
    Finding { label, text: text + &bound.unwrap_or_default(), is_bad }
}

fn missed_blocks(LockoutFigures { checks, missed, was_due, .. }: LockoutFigures) -> String {
    match checks {
        0 if was_due => {
            "untested: no check came during a block that outlasts the key's usage".into()
        }
        0 => "untested: no key exceeded the limit so clearly that a block was due".into(),
        _ => format!(
            "{} of {} checks during blocks were not blocked",
            grouped(missed),
            grouped(checks)
        ),
    }
}

/// Keeps text from a node or a file from controlling the terminal.
pub(super) fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

pub(super) fn seconds(ns: u64) -> String {
    format!("{} s", figure(ns as f64 / NS_PER_S as f64))
}

/// A number that is not negative, with about three digits and no trailing zeros.
pub(super) fn figure(number: f64) -> String {
    let text = match number.abs() {
        small @ ..10.0 => format!("{small:.2}"),
        medium @ ..100.0 => format!("{medium:.1}"),
        large => {
            return format!("{large:.0}").parse().map_or_else(|_| format!("{large:.2e}"), grouped);
        }
    };
    text.trim_end_matches('0').trim_end_matches('.').into()
}
