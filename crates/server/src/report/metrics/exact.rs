//! The metrics of the exact limits. A node without `[exact]` does not export them.

use exact::{Status, VoterState};
use prometheus_client::encoding::DescriptorEncoder;

use super::{Encoded, counter_family, gauge, gauge_family};

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, status: &Status) -> Encoded {
    let voters = |is_wanted: fn(VoterState) -> bool| {
        status.voters.iter().map(move |it| ([("voter", &*it.name)], u64::from(is_wanted(it.state))))
    };
    let votes = voters(|it| matches!(it, VoterState::Leader | VoterState::Follower));
    gauge_family(
        encoder,
        "rlnode_exact_voter_up",
        "Whether this node hears the voter, and it votes",
        votes,
    )?;
    let leads = voters(|it| it == VoterState::Leader);
    gauge_family(
        encoder,
        "rlnode_exact_leader",
        "Whether the voter leads, as this node sees it",
        leads,
    )?;
    let help = "Whether this node expects no leader, so that when_isolated decides";
    gauge(encoder, "rlnode_exact_isolated", help, status.is_isolated.into())?;
    let counts = status.counts;
    let outcomes =
        [("answered", counts.answered), ("unanswered", counts.unanswered), ("lost", counts.lost)];
    let outcomes = outcomes.map(|(outcome, count)| ([("outcome", outcome)], count));
    counter_family(
        encoder,
        "rlnode_exact_requests",
        "Requests that needed the leader, by outcome",
        outcomes,
    )?;
    let Some(group) = status.group else { return Ok(()) };
    gauge(
        encoder,
        "rlnode_exact_term",
        "The Raft term, which grows with each election",
        group.term,
    )?;
    gauge(
        encoder,
        "rlnode_exact_rows",
        "Buckets and marks of reservations that the voters store",
        group.rows,
    )?;
    let help = "The part of the memory of the voters' table that is in use";
    gauge(encoder, "rlnode_exact_table_percent", help, group.table_percent)?;
    let help = "Unix time at which the group of voters started with fresh budgets";
    gauge(encoder, "rlnode_exact_group_start_timestamp_seconds", help, group.started_ms / 1_000)
}

#[cfg(test)]
pub(super) mod tests {
    use exact::{GroupStatus, VoterStatus};
    use limiter::internals::UplinkCounts;
    use prometheus_client::collector::Collector;
    use prometheus_client::registry::Registry;

    use super::*;
    use crate::report::metrics::prometheus_text;

    #[derive(Debug)]
    struct Sample;

    impl Collector for Sample {
        fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Encoded {
            let voter = VoterStatus {
                name: "a".into(),
                state: VoterState::Leader,
                fault: None,
                clock_offset_ms: None,
            };
            let status = Status {
                leader: Some("a".into()),
                is_isolated: false,
                group: Some(GroupStatus {
                    id: 1,
                    started_ms: 2_000,
                    term: 3,
                    rows: 4,
                    table_percent: 5,
                }),
                voters: vec![voter],
                round_trip_ns: 0,
                counts: UplinkCounts::default(),
            };
            encode(&mut encoder, &status)
        }
    }

    /// The metrics of a node that hears a leader.
    pub(in crate::report::metrics) fn sample() -> String {
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register_collector(Box::new(Sample));
        prometheus_text::encode(&mut text, &registry).expect("a string takes any text");
        text
    }
}
