//! Decides which checks a test sends, and keeps it away from real callers.
//!
//! On running nodes, a call may only use buckets that are the test's own, unless the user has named
//! the limit. `probe::shared_rules` tells them apart.

use std::collections::HashMap;
use std::{fmt, io};

use compact::{SortedMap, SortedSet};
use config::display::count;
use lab::compare::trace::SortedCalls;
use lab::number::grouped;
use rng::Rng;

use super::attacks::LeftOut;
use super::identity::Identity;
use super::limits::{Limits, TestedRule};
use super::nodes::TestedNodes;
use super::probe::{Probe, shared_rules};
use super::recording::{Check, FORMAT, Recording, join};
use super::traffic::{self, TrafficShape};
use super::{caps, customers, text, trace};
use crate::clock::{self, NS_PER_S};
use crate::convert::to_usize;
use crate::error::BenchError;

/// A run keeps every check in memory. This many take about a gigabyte.
pub const CHECKS_MAX: u64 = 2_000_000;
/// More rules would each get too few checks.
const RULES_MAX: usize = 32;
/// A test fills at most one in this many free entries, and leaves the rest to real callers.
const ROOM_ONE_IN: u64 = 2;

/// The wishes of the user.
#[derive(Clone, Debug)]
pub struct PlanOptions {
    /// The limits and overrides to test. Empty means all that are safe to test.
    pub named: Vec<String>,
    /// The length of the run; at least 1. A trace may end sooner.
    pub length_ns: u64,
    /// Ordinary checks per second at each node.
    pub checks_per_s: u64,
    /// The keys of the Zipf load of each rule.
    pub keys: u64,
    /// Decides the times and nodes of the checks.
    pub seed: u64,
    /// How long a node may defer a check. `None` means the wait that the cluster needs.
    pub max_wait_us: Option<u32>,
    /// The Unix time at which the hosts of a shared run all start.
    pub start_unix_ns: Option<u64>,
}

impl PlanOptions {
    fn selects(&self, rule: TestedRule<'_>) -> bool {
        self.named.is_empty() || self.named.iter().any(|it| rule.is_named(it))
    }
}

/// The checks of a run that has not begun.
#[derive(Debug)]
pub struct TestPlan<'l> {
    pub(super) limits: &'l Limits,
    pub(super) start_unix_ns: Option<u64>,
    /// It has no answers yet, and no start.
    pub(super) recording: Recording,
    /// The named rules whose buckets real callers use too.
    shared: SortedSet<u16>,
    /// The entries and the reservations that the run creates on every node.
    needs: [u64; 2],
}

impl<'l> TestPlan<'l> {
    /// The length of the run. A trace may end before the time that the user allows.
    pub fn length_ns(&self) -> u64 {
        self.recording.length_ns
    }

    /// Plans the default load.
    ///
    /// # Errors
    /// Fails if a name is unknown, no limit can be tested, or the run is too large.
    pub fn draw(
        limits: &'l Limits,
        nodes: &TestedNodes,
        options: &PlanOptions,
    ) -> Result<Self, BenchError> {
        let PlanOptions { length_ns, checks_per_s, keys, .. } = *options;
        let mut planner = Planner::new(limits, nodes, options)?;
        let probes = planner.probes();
        let cluster = &nodes.description;
        // Each host of a shared run draws the checks of all members, and sends those of its own.
        let is_shared = options.start_unix_ns.is_some();
        let nodes_drawn = if is_shared { cluster.members.len() } else { cluster.loaded.len() };
        let checks_per_s = checks_per_s.saturating_mul(nodes_drawn as u64);
        within_bound(traffic::scaled(checks_per_s, length_ns, NS_PER_S))?;
        let shape = TrafficShape {
            nodes: nodes_drawn,
            is_throttled: cluster.is_throttled,
            rules: probes.len() as u64,
            checks_per_s,
            keys,
            length_ns,
        };
        let caps: SortedSet<_> =
            probes.iter().flat_map(|it| caps::of(limits, it)).map(TestedRule::number).collect();
        let mut drawn = Vec::new();
        for probe in &probes {
            let rng = Rng::new(options.seed).fork(probe.target.number().into());
            let is_cap = caps.contains(&probe.target.number());
            drawn.extend(traffic::draw(limits, probe, shape, is_cap, rng, &mut planner.left_out));
            within_bound(drawn.len() as u64)?;
        }
        let unix_ns = options.start_unix_ns.unwrap_or_else(clock::unix_ns);
        let checks = caps::fit(limits, &probes, drawn, unix_ns, &mut planner.left_out.notes);
        let mut plan = planner.finish(
            checks,
            probes.iter().map(|it| it.target.number()).collect(),
            length_ns,
        )?;
        plan.recording.judges_lasting = true;
        if is_shared {
            plan.recording.checks.retain_mut(|check| {
                let own = cluster.loaded.iter().position(|it| *it == cluster.members[check.node]);
                own.map(|node| check.node = node).is_some()
            });
        }
        Ok(plan)
    }

    /// Plans the replay of `calls`, `speed` times as fast as they came.
    ///
    /// # Errors
    /// Fails like [`Self::draw`], or if the trace cannot be read.
    pub fn replay(
        limits: &'l Limits,
        nodes: &TestedNodes,
        options: &PlanOptions,
        calls: &mut SortedCalls,
        speed: u64,
    ) -> io::Result<Result<Self, BenchError>> {
        let calls = trace::read(calls, options.length_ns, speed, to_usize(CHECKS_MAX) + 1)?;
        let plan = || {
            within_bound(calls.len() as u64)?;
            let mut planner = Planner::new(limits, nodes, options)?;
            let identity = planner.is_careful.then_some(planner.identity);
            let (mut rng, mut checks, mut skipped) =
                (Rng::new(options.seed), Vec::new(), SortedMap::<_, u64>::new());
            for (due_ns, logged) in &calls {
                let call = trace::to_call(logged, limits.limits(), identity);
                let twin =
                    identity.map(|it| trace::to_call(logged, limits.limits(), Some(it.other())));
                match planner
                    .admit(twin.map_or_else(Vec::new, |it| shared_rules(limits, &call, &it)))
                {
                    Ok(()) => checks.push(Check {
                        call,
                        node: rng.index(nodes.listeners.len()),
                        due_ns: *due_ns,
                        ..Check::default()
                    }),
                    Err(rule) => *skipped.entry(rule.name()).or_default() += 1,
                }
            }
            for (name, calls) in skipped {
                planner.left_out.notes.push(format!(
                    "{} of the trace: real callers share `{name}`; name it with --limit",
                    count(grouped(calls), "call")
                ));
            }
            let length_ns = calls.last().map_or(0, |(at_ns, _)| *at_ns) + 1;
            let rules = planner.wanted().map(TestedRule::number).collect();
            planner.finish(checks, rules, length_ns)
        };
        Ok(plan())
    }
}

struct Planner<'l, 'o> {
    limits: &'l Limits,
    nodes: &'o TestedNodes,
    options: &'o PlanOptions,
    identity: Identity,
    /// Whether the nodes may have real callers.
    is_careful: bool,
    shared: SortedSet<u16>,
    left_out: LeftOut,
}

impl<'l, 'o> Planner<'l, 'o> {
    fn new(
        limits: &'l Limits,
        nodes: &'o TestedNodes,
        options: &'o PlanOptions,
    ) -> Result<Self, BenchError> {
        if let Some(name) =
            options.named.iter().find(|it| !limits.rules().any(|rule| rule.is_named(it)))
        {
            let known: Vec<_> =
                limits.rules().take(RULES_MAX).map(|it| format!("`{}`", it.name())).collect();
            return Err(BenchError::new(format!(
                "no limit is named `{name}`; there are {}",
                known.join(", ")
            )));
        }
        let run = options.start_unix_ns.unwrap_or_else(clock::unix_ns) ^ rng::mix(options.seed);
        let (identity, is_careful) = (Identity(run), !nodes.description.is_local);
        let mut left_out = limits.left_out.clone();
        // Limits that come from a node do not show its tables, but its status does.
        if is_careful && left_out.is_empty() {
            let tables = nodes.listeners.iter().flat_map(|it| &it.status.customers);
            join(&mut left_out, tables.map(|it| customers::untested(&it.limit_name, None)));
        }
        let counting =
            limits.rules().filter(|it| options.selects(*it) && it.rule.counted_event().is_some());
        let why = "it counts responses or refusals, and the test judges only limits on checks";
        join(&mut left_out, counting.map(|it| format!("`{}`: {why}", it.limit.name())));
        Ok(Self {
            limits,
            nodes,
            options,
            identity,
            is_careful,
            shared: SortedSet::new(),
            left_out: LeftOut { notes: left_out, whole_bursts: Vec::new() },
        })
    }

    fn wanted(&self) -> impl Iterator<Item = TestedRule<'l>> + use<'l, 'o> {
        let options = self.options;
        self.limits.rules().filter(|it| options.selects(*it) && it.rule.counted_event().is_none())
    }

    /// Accepts a call that has buckets in the `shared` rules, or returns one that forbids it. The
    /// name of a limit does not cover the customers that its overrides list.
    fn admit(&mut self, shared: Vec<u16>) -> Result<(), TestedRule<'l>> {
        let is_allowed = |rule: &TestedRule<'_>| {
            let is_exact = |name: &String| [rule.rule.name(), rule.name()].contains(&name.as_str());
            self.options.named.iter().any(is_exact)
        };
        if self.is_careful {
            shared
                .iter()
                .map(|it| self.limits.rule(*it))
                .find(|it| !is_allowed(it))
                .map_or(Ok(()), Err)?;
            self.shared.extend(shared);
        }
        Ok(())
    }

    /// Finds a probe for each wanted rule, or says why there is none.
    fn probes(&mut self) -> Vec<Probe<'l>> {
        let mut wanted: Vec<_> = self.wanted().collect();
        // If there are too many, limits go before overrides and plans, and customers come last.
        wanted.sort_by_key(|it| {
            (
                !it.listed_keys().is_empty(),
                it.rule.at().override_index.is_some() || it.plan.is_some(),
            )
        });
        let surplus = wanted.split_off(wanted.len().min(RULES_MAX)).len();
        wanted.sort_by_key(|it| it.number());
        let mut probes = Vec::new();
        for rule in wanted {
            match self.probe(rule) {
                Ok(probe) => probes.push(probe),
                Err(why) => self.left_out.notes.push(format!("`{}`: {why}", rule.name())),
            }
        }
        if surplus > 0 {
            self.left_out.notes.push(format!(
                "{surplus} more limits, overrides and plans: a run takes {RULES_MAX}; choose them \
                 with --limit"
            ));
        }
        probes
    }

    fn probe(&mut self, rule: TestedRule<'l>) -> Result<Probe<'l>, String> {
        let mut why =
            "no call was found that it decides, and that other limits and the lists let through"
                .into();
        for probe in Probe::all(self.limits, rule, self.identity) {
            why = match self.admit(probe.shared_rules(self.limits)) {
                Ok(()) => return Ok(probe),
                Err(shared) if shared.number() != rule.number() => format!(
                    "its calls would spend from `{}`, which real callers use; name both with --limit",
                    shared.name()
                ),
                Err(_) if rule.listed_keys().is_empty() => {
                    "real callers share its bucket; name it with --limit".into()
                }
                Err(_) => "it lists real customers; name it with --limit".into(),
            };
        }
        Err(why)
    }

    fn finish(
        self,
        mut checks: Vec<Check>,
        rules: Vec<u16>,
        length_ns: u64,
    ) -> Result<TestPlan<'l>, BenchError> {
        let met = checks.iter().flat_map(|check| self.limits.met_by(&check.call));
        let (mut buckets, mut is_matched) = (HashMap::<_, u64>::new(), false);
        for met in met {
            is_matched |= rules.binary_search(&met.rule_number).is_ok();
            if let Some(bucket) = met.bucket {
                let units = buckets.entry((met.rule_number, bucket)).or_default();
                *units = units.saturating_add(met.cost.max(1));
            }
        }
        if !is_matched {
            let reasons: String =
                self.left_out.notes.iter().map(|it| format!("\n  {it}")).collect();
            let reasons = if reasons.is_empty() {
                "; see `rlnode explain` for what the limits match"
            } else {
                &reasons
            };
            return Err(BenchError::new(format!("no request matches a limit to test{reasons}")));
        }
        let entries =
            buckets.iter().map(|((rule, _), units)| self.limits.entries_for(*rule, *units));
        let needs = [entries.sum(), checks.iter().filter(|it| it.hold_ns.is_some()).count() as u64];
        for ((needed, room), what) in
            needs.into_iter().zip(self.nodes.room()).zip(["entries", "reservations"])
        {
            if needed > room / ROOM_ONE_IN {
                return Err(BenchError::new(format!(
                    "the test needs {} {what}, which is more than half of the {} that a node has \
                     free; lower --rate or --duration, or name fewer limits with --limit",
                    grouped(needed),
                    grouped(room)
                )));
            }
        }
        checks.sort_by_key(|check| check.due_ns);
        let recording = Recording {
            format: FORMAT.into(),
            run: self.identity.0,
            limits: self.limits.text().into(),
            cluster: self.nodes.description.clone(),
            unix_ns: 0,
            length_ns,
            clock_error_ns: 0,
            is_merged: false,
            max_wait_us: self.options.max_wait_us,
            rules,
            left_out: self.left_out.notes,
            untested_bursts: self.left_out.whole_bursts,
            stalls: Vec::new(),
            waits: None,
            judges_lasting: false,
            checks,
        };
        Ok(TestPlan {
            limits: self.limits,
            start_unix_ns: self.options.start_unix_ns,
            recording,
            shared: self.shared,
            needs,
        })
    }
}

fn within_bound(checks: u64) -> Result<(), BenchError> {
    if checks <= CHECKS_MAX {
        return Ok(());
    }
    Err(BenchError::new(format!(
        "a run has at most {} checks; lower --duration, --rate or --speed",
        grouped(CHECKS_MAX)
    )))
}

/// What the user of running nodes must agree to.
impl fmt::Display for TestPlan<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Recording { cluster, checks, length_ns, rules, left_out, .. } = &self.recording;
        let name = |number: &u16| format!("`{}`", self.limits.rule(*number).name());
        let mut names: Vec<_> = rules.iter().take(RULES_MAX).map(name).collect();
        names.extend((rules.len() > RULES_MAX).then(|| "and more".into()));
        let busiest = checks
            .chunk_by(|a, b| a.due_ns / NS_PER_S == b.due_ns / NS_PER_S)
            .map(<[_]>::len)
            .fold(0, usize::max);
        let [entries, reservations] = self.needs.map(grouped);
        writeln!(f, "The test would send:")?;
        writeln!(f, "  to        {}", text::printable(&cluster.loaded.join(", ")))?;
        writeln!(
            f,
            "  checks    {} in {}, at most {} in a second",
            grouped(checks.len() as u64),
            text::seconds(*length_ns),
            grouped(busiest as u64)
        )?;
        writeln!(f, "  limits    {}", names.join(", "))?;
        writeln!(f, "  callers   keys `rlnode-bench-...` and addresses in 3fff::/20")?;
        write!(f, "  memory    {entries} entries and {reservations} reservations on each member")?;
        left_out.iter().try_for_each(|it| write!(f, "\n  left out  {it}"))?;
        self.shared.iter().try_for_each(|it| {
            let rule = self.limits.rule(*it);
            let harm = match rule.limit.is_shadow() {
                true => "its metrics will count real callers as denied",
                false if rule.lockout().is_some() => {
                    "REAL CALLERS WILL BE DENIED until the block ends, or until `rlnode key reset`"
                }
                false => "REAL CALLERS WILL BE DENIED",
            };
            write!(f, "\n  WARNING   it uses up {}, so {harm}", name(it))
        })
    }
}
