//! Finds what is wrong with the voters of the exact limits.

use exact::{KEYS_PERCENT_MAX, MARKS_PERCENT_MAX};

use super::{Findings, Kind, Severity};
use crate::report::exact::{ExactJson, VoterJson};

/// A group of voters needs attention for this long after its start.
const NEW_GROUP_S: i64 = 600;

impl Findings {
    /// A node that `is_cut_off` hears no voter and no leader, which says nothing about them.
    pub(super) fn of_voters(&mut self, exact: &ExactJson, is_cut_off: bool, unix_s: i64) {
        const ALL: &str = "exact limits";
        let has_usage = exact.voters.iter().any(VoterJson::votes);
        let new = exact.voters.iter().filter(|it| ["empty", "joining"].contains(&&*it.state));
        if exact.isolated && !is_cut_off {
            let remedy = match has_usage && new.count() > exact.voters.len() / 2 {
                true => {
                    "if `voters` has changed, change it back; if most voters have lost their folder, empty the others too, which starts fresh budgets"
                }
                false => "start the voters, or repair their links to each other and to this node",
            };
            let problem = "have no leader, so `when_isolated` decides them";
            self.add(Kind::NoLeader, ALL, problem, remedy);
        }
        if exact.has_clock_fault() {
            let problem = "the wall clocks of the voters are more than 2 s apart";
            self.add(Kind::Clock, ALL, problem, "synchronise them with NTP").severity =
                Severity::Critical;
        }
        let shortage = match exact.table_percent {
            KEYS_PERCENT_MAX.. => Some((Severity::Critical, "new keys are denied")),
            MARKS_PERCENT_MAX.. => Some((Severity::Warning, "reservations return no units")),
            _ => None,
        };
        if let Some((severity, effect)) = shortage {
            let problem =
                format!("fill {} % of the voters' table, so {effect}", exact.table_percent);
            let remedy = "raise `max` in `[memory]` on the voters, and restart one at a time";
            self.add(Kind::Memory, ALL, problem, remedy).severity = severity;
        }
        for voter in &exact.voters {
            let (problem, remedy) = match (&*voter.state, &voter.fault) {
                ("silent", _) if !is_cut_off => (
                    "is a voter, but is not heard".into(),
                    "start it with the same file, or replace it in `voters`",
                ),
                ("failed", Some(fault)) => (
                    format!("cannot vote: {fault}"),
                    "repair its disk or folder; it then votes again by itself",
                ),
                ("foreign", _) => (
                    "has the folder of another group".into(),
                    "stop it, empty its `dir`, and start it",
                ),
                ("empty", _) => (
                    "has an empty folder".into(),
                    "it waits for a leader, or for all voters at a first start",
                ),
                ("joining", _) => (
                    "does not vote yet".into(),
                    "wait until it has the usage, before you stop another voter",
                ),
                _ => continue,
            };
            self.add(Kind::Voter, &voter.name, problem, remedy);
        }
        if exact
            .group_started_ms
            .is_some_and(|ms| unix_s.saturating_sub_unsigned(ms / 1_000) < NEW_GROUP_S)
        {
            let remedy = "unless this is their first start, look why the voters lost their folders";
            let problem = "started with fresh budgets in the last ten minutes";
            self.add(Kind::NewGroup, ALL, problem, remedy);
        }
    }
}
