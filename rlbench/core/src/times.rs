//! The report of `rlbench core`: medians, ratios and goals.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::case::CoreCase;
use crate::report::{GoalResult, Page, Report, Table, median};
use crate::variant::{Variant, name_of};

/// Each goal: its name, the case and threads, a variant and its baseline, and their highest ratio.
const GOALS: [(&str, CoreCase, u8, [Variant; 2], f64); 5] = {
    use {CoreCase::*, Variant::*};
    [
        ("single check, 1M keys / governor String", Million, 1, [Single, GovernorString], 0.55),
        ("single check, 1,000 keys / governor String", Thousand, 1, [Single, GovernorString], 2.0),
        ("batch of 16, 1M keys / governor tuned", Million, 1, [Batch, GovernorTuned], 0.8),
        ("one hot key, two threads / governor String", Hot, 2, [Single, GovernorString], 2.0),
        ("ten matching limits / one", Matching, 1, [Matching10, Single], 5.0),
    ]
};

/// The results of all cases.
#[derive(Debug, Serialize)]
pub(crate) struct TimingReport {
    rounds: u16,
    checks_per_turn: usize,
    cases: Vec<CaseTimes>,
    /// The goals that the measured cases and variants cover.
    pub(crate) goals: Vec<GoalResult>,
}

impl TimingReport {
    /// Compares `cases` with the goals.
    pub(crate) fn new(rounds: u16, checks_per_turn: usize, cases: Vec<CaseTimes>) -> Self {
        let goals = GOALS.iter().filter_map(|&(what, case, threads, [variant, baseline], goal)| {
            let case =
                cases.iter().find(|it| it.case == name_of(&case) && it.threads == threads)?;
            let times = case.variants.iter().find(|it| it.variant == variant)?;
            Some(GoalResult::at_most(what, *times.ratios.get(&baseline)?, goal))
        });
        Self { rounds, checks_per_turn, goals: goals.collect(), cases }
    }
}

impl Report for TimingReport {
    fn page(&self) -> Page {
        let Self { rounds, checks_per_turn, cases, goals } = self;
        let rows = cases.iter().flat_map(|case| case.variants.iter().map(move |it| (case, it)));
        let times = Table::of(rows)
            .label("case", |it| it.0.case.clone())
            .column("threads", |it| u64::from(it.0.threads))
            .label("variant", |it| it.1.variant.to_string())
            .column("ns/check", |it| it.1.ns_per_check)
            .column("in sync", |it| it.1.sync_ns_per_check);
        let times = Variant::BASELINES.iter().fold(times, |times, baseline| {
            times.column(&format!("/ {baseline}"), |it| it.1.ratios.get(baseline).copied())
        });
        Page::new(format!("medians of {rounds} rounds of {checks_per_turn} checks per thread"))
            .table(times)
            .detail(GoalResult::table(goals))
    }

    fn holds(&self) -> bool {
        self.goals.iter().all(|goal| goal.is_met)
    }
}

/// The time that a thread spent per check in one turn.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TurnTime {
    /// The check and its part of the sync round.
    pub(crate) total_ns: f64,
    /// That part alone.
    pub(crate) sync_ns: f64,
}

/// The results of a case with one number of threads.
#[derive(Debug, Serialize)]
pub(crate) struct CaseTimes {
    case: String,
    keys: u64,
    threads: u8,
    variants: Vec<VariantTimes>,
}

#[derive(Debug, Serialize)]
struct VariantTimes {
    variant: Variant,
    ns_per_check: f64,
    /// The part of that time that a member spends in sync rounds.
    sync_ns_per_check: Option<f64>,
    /// For each measured baseline, the median of the ratios within the rounds.
    ratios: BTreeMap<Variant, f64>,
}

impl CaseTimes {
    /// Summarises the turns of each variant, which are in the order of the rounds.
    pub(crate) fn new(case: CoreCase, threads: u8, turns: &[(Variant, Vec<TurnTime>)]) -> Self {
        let baselines = turns.iter().filter(|(variant, _)| Variant::BASELINES.contains(variant));
        let variants = turns.iter().map(|(variant, own)| {
            let ratios = baselines.clone().map(|(baseline, theirs)| {
                let ratios = own.iter().zip(theirs).map(|(a, b)| a.total_ns / b.total_ns);
                (*baseline, median_of_rounds(ratios))
            });
            let sync_ns = median_of_rounds(own.iter().map(|turn| turn.sync_ns));
            VariantTimes {
                variant: *variant,
                ns_per_check: median_of_rounds(own.iter().map(|turn| turn.total_ns)),
                sync_ns_per_check: variant.is_member().then_some(sync_ns),
                ratios: ratios.collect(),
            }
        });
        Self { case: name_of(&case), keys: case.keys(), threads, variants: variants.collect() }
    }
}

fn median_of_rounds(figures: impl Iterator<Item = f64>) -> f64 {
    median(figures).expect("there is at least one round")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_are_taken_within_rounds() {
        let turns = |ns: [f64; 3]| ns.map(|total_ns| TurnTime { total_ns, sync_ns: 0.0 }).to_vec();
        let turns = [
            (Variant::Single, turns([10.0, 40.0, 50.0])),
            (Variant::GovernorString, turns([20.0, 20.0, 100.0])),
        ];
        let report = TimingReport::new(3, 1, vec![CaseTimes::new(CoreCase::Million, 1, &turns)]);
        // The ratio of the medians would be 2.
        assert_eq!(report.cases[0].variants[0].ratios[&Variant::GovernorString], 0.5);
        assert!(matches!(report.goals.as_slice(), [goal] if goal.is_met), "{report:?}");
    }

    #[test]
    fn the_default_run_covers_every_goal() {
        for (what, case, threads, [variant, baseline], _) in GOALS {
            assert!(case.threads().contains(&threads), "{what}");
            assert!([variant, baseline].iter().all(|it| case.variants().contains(it)), "{what}");
            assert!(Variant::BASELINES.contains(&baseline), "{what}");
        }
    }
}
