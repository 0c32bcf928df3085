//! Describes the accuracy of a limit for `rlnode explain`. Proven bounds and the worst results of
//! simulation always have separate labels.

use limiter::internals::{Leeway, unknown_variant};
use limiter::{Limit, Quota, Rate, WhenIsolated, Window};

use super::worst_found::{self, OvershootUnit};
use crate::ceiling::ClusterProfile;
use crate::display::count;
use crate::syntax::error::quoted;
use crate::syntax::value::{show_rate, show_time};
use crate::table::cluster::ClusterConfig;
use crate::table::forgetting::WrittenTimes;

/// Stands for a bound that needs the size of the cluster.
const UNKNOWN_SIZE: &str = "depends on how many nodes there are, which the file does not say: \
                            ask a running node (--addr), give --members, or set `expect`";

/// Facts about a cluster that a running node knows and the file does not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMeasurement {
    /// The leader of the exact limits, if the node knows one.
    pub leader: Option<String>,
    /// Name of the node.
    pub node: String,
    /// The number of members, the node included.
    pub members: usize,
    /// The slowest smoothed round trip to a peer, if any has been measured.
    pub round_trip_us: Option<u64>,
}

/// Facts about a cluster that the user states. They replace those of the file and of a running node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatedCluster {
    /// The number of members.
    pub members: Option<usize>,
    /// The slowest round trip between two members.
    pub round_trip_us: Option<u64>,
}

/// Stands in for the `[cluster]` of a file without one. Bounds depend on no name, address or file.
pub(crate) fn default_cluster() -> ClusterConfig {
    let tls = member::tls::TlsFiles::new("", "", "");
    let member = member::Settings::new("", "", ([0; 4], 0).into(), [""; 0], tls);
    WrittenTimes::default().apply(member, None, false)
}

/// The nodes that enforce the limits.
#[derive(Clone, Copy, Debug)]
pub(super) enum Deployment<'c> {
    /// A single node.
    Standalone,
    /// A cluster whose size neither the file nor a running node has given.
    UnknownSize(&'c ClusterConfig),
    /// A cluster of known size.
    Cluster(&'c ClusterConfig, ClusterProfile),
}

impl<'c> Deployment<'c> {
    /// Prefers what the user `stated` to what a running node `measured`, and that to the file.
    pub(super) fn new(
        cluster: Option<&'c ClusterConfig>,
        measured: Option<&ClusterMeasurement>,
        stated: StatedCluster,
    ) -> Self {
        let Some(cluster) = cluster else { return Self::Standalone };
        let members =
            stated.members.or(measured.map(|it| it.members)).or(cluster.expected_members());
        members.map_or(Self::UnknownSize(cluster), |members| {
            let round_trip_us = stated.round_trip_us.or(measured.and_then(|it| it.round_trip_us));
            let sync_interval_ns = cluster.sync_interval_ns();
            Self::Cluster(cluster, ClusterProfile { members, sync_interval_ns, round_trip_us })
        })
    }

    pub(super) fn cluster(&self) -> Option<&'c ClusterConfig> {
        match *self {
            Self::Standalone => None,
            Self::UnknownSize(cluster) | Self::Cluster(cluster, _) => Some(cluster),
        }
    }

    /// The size of the cluster, if there is one and its size is known.
    pub(super) fn members(&self) -> Option<usize> {
        match self {
            Self::Cluster(_, profile) => Some(profile.members),
            Self::Standalone | Self::UnknownSize(_) => None,
        }
    }

    /// States the assumptions behind the bounds. Empty unless this is a cluster of known size.
    pub(super) fn describe_assumptions(
        &self,
        measured: Option<&ClusterMeasurement>,
        stated: StatedCluster,
    ) -> String {
        let Self::Cluster(cluster, profile) = self else { return String::new() };
        let source = match measured {
            _ if stated.members.is_some() => "as --members says".into(),
            Some(measured) => format!("as node {} counts them", quoted(&measured.node)),
            None => "as the file says".into(),
        };
        let round_trip = match profile.round_trip_us {
            Some(us) if stated.round_trip_us.is_some() => {
                format!("a round trip of {}", show_time(u128::from(us) * 1_000, 1))
            }
            Some(us) => format!("the slowest round trip {us} us"),
            None if measured.is_some() => "no round trip measured yet".into(),
            None => "no round trip measured, since no node was asked".into(),
        };
        let skipping = match cluster.member.wait_for_late_peers {
            true => "`wait_for_late_peers` ensures that, if all nodes have it",
            false => "only `wait_for_late_peers = true` in [cluster] ensures that",
        };
        format!(
            "Bounds are for {} nodes, {source}, `sync_interval` {}, {round_trip}:\nnodes are \
             assumed to acknowledge within {} ms, and checks to wait for {} ms at most.\n\
             The lines `proven` also assume that the nodes wait for every slow peer: {skipping}.\n",
            profile.members,
            show_time(cluster.member.sync_interval.as_nanos(), 1),
            profile.acknowledged_within_ms(),
            profile.wait_needed().as_millis(),
        )
    }
}

/// Describes how the members share a limit. Empty on a standalone node.
pub(super) fn describe_mode(deployment: &Deployment<'_>, leeway: Leeway) -> &'static str {
    match deployment {
        Deployment::Standalone => "",
        _ if leeway.overdraft > 0 => {
            "each node may use its overdraft or its share of what is left, and only a check that \
             needs more may wait for the peers"
        }
        _ => {
            "no overdraft: each node may use its share of what is left, and a check may wait for \
             the peers to get more, or the last units"
        }
    }
}

/// Describes the proven bounds and the worst overshoot found for `quota`, which belongs to `limit`
/// or one of its overrides.
///
/// Returns pairs of label and text; an empty label continues the previous line.
/// A quota that counts nothing has no lines.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn describe_accuracy(
    deployment: &Deployment<'_>,
    limit: &Limit,
    (quota, leeway): (&Quota, Leeway),
) -> Vec<(&'static str, String)> {
    let (rate, burst) = match quota {
        Quota::Deny | Quota::Unlimited | Quota::Carried => return Vec::new(),
        Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
            (*rate, *burst)
        }
        Quota::FixedWindow { .. } | Quota::SlidingWindow { .. } | Quota::SlidingLog { .. } => {
            return describe_window(deployment, quota);
        }
        Quota::Concurrency { limit: slots, .. } => {
            return describe_slots(deployment, limit, *slots);
        }
        _ => unknown_variant(),
    };
    let exact = describe_exact(burst, rate);
    let (cluster, profile) = match deployment {
        Deployment::Standalone => {
            return vec![(
                "proven:",
                format!("on a single node, at most {exact} in any window of t"),
            )];
        }
        Deployment::UnknownSize(_) => return vec![("proven:", UNKNOWN_SIZE.into())],
        Deployment::Cluster(_, profile) if profile.members < 2 => {
            let words = format!(
                "on a single node, at most {exact} in any window of t, while it is the \
                 only one"
            );
            return vec![("proven:", words)];
        }
        Deployment::Cluster(cluster, profile) => (cluster, profile),
    };
    let ceiling = profile.ceiling(leeway, quota).expect("a bucket has a ceiling");
    let at_most = format!("at most {exact} + {ceiling} in any window of t");
    let mut found = describe_found(profile, burst, OvershootUnit::Units);
    let price = leeway.price(profile.members, burst);
    if price > 0 && worst_found::has_worst_found(burst) {
        let [of_shares, _] = worst_found::worst_overshoot(profile.members, burst);
        let sum = count(price.saturating_add(of_shares).min(ceiling), "unit");
        let label = std::mem::take(&mut found[0].0);
        let words = format!(
            "about {sum} above burst + rate x t with the {price} from the overdraft; without them:"
        );
        found.insert(0, (label, words));
    }
    let within_ms = profile.acknowledged_within_ms();
    let mut lines = vec![
        ("proven:", format!("{at_most}, while every node reaches all others")),
        ("", format!("and acknowledges within {within_ms} ms")),
    ];
    lines.extend(describe_partition(cluster, limit.when_isolated(), price));
    lines.extend([
        ("not proven:", "a bound for a window in which nodes come, go or are lost, and for".into()),
        ("", "groups that share a node".into()),
    ]);
    lines.extend(found);
    lines
}

#[deny(clippy::wildcard_enum_match_arm)]
fn describe_partition(
    cluster: &ClusterConfig,
    when_isolated: WhenIsolated,
    price: u64,
) -> Vec<(&'static str, String)> {
    let forgotten = show_time(cluster.member.forget_after.as_nanos(), 1);
    let sum =
        if price == 0 { "the limit" } else { "at most the limit and the overdraft's overshoot" };
    match when_isolated {
        WhenIsolated::Split | WhenIsolated::Deny => vec![
            ("proven:", format!("during a partition, the quotas of all groups sum to {sum},")),
            ("", format!("until one removes the other ({forgotten}), while memory lasts")),
        ],
        WhenIsolated::Allow => {
            vec![("not proven:", "during a partition: an isolated node allows everything".into())]
        }
        _ => unknown_variant(),
    }
}

/// Describes a concurrency limit. It is exact on one node, and has no proven ceiling in a cluster.
fn describe_slots(
    deployment: &Deployment<'_>,
    limit: &Limit,
    slots: u64,
) -> Vec<(&'static str, String)> {
    let exact = format!("on a single node, at most {} taken at a time", count(slots, "slot"));
    match deployment {
        Deployment::Standalone => vec![("proven:", exact)],
        Deployment::UnknownSize(_) => vec![("worst found:", UNKNOWN_SIZE.into())],
        Deployment::Cluster(_, profile) if profile.members < 2 => {
            vec![("proven:", format!("{exact}, while it is the only one"))]
        }
        Deployment::Cluster(cluster, profile) => {
            let mut lines = describe_partition(cluster, limit.when_isolated(), 0);
            lines.push(("not proven:", "a bound for the slots of a cluster".into()));
            let counted = OvershootUnit::Slots;
            lines.extend(describe_found(profile, slots, counted));
            lines
        }
    }
}

/// Describes windows and logs. Their bound on one node follows from the algorithm, but they have no
/// proven ceiling in a cluster.
fn describe_window(deployment: &Deployment<'_>, quota: &Quota) -> Vec<(&'static str, String)> {
    let twice = |limit: u64| u128::from(limit) * 2;
    let single_node = match quota {
        Quota::FixedWindow { limit, window: Window::Period(period_ns) } => format!(
            "on a single node, at most {limit} in each window, so at most {} in any {}",
            twice(*limit),
            show_time(u128::from(*period_ns), 1)
        ),
        Quota::FixedWindow { limit, .. } => {
            format!("on a single node, at most {limit} in each window")
        }
        Quota::SlidingWindow { limit, period_ns } => format!(
            "on a single node, at most {limit} in any {} if calls come evenly, \
             at most {} however they come",
            show_time(u128::from(*period_ns), 1),
            twice(*limit)
        ),
        Quota::SlidingLog { limit, period_ns } => {
            format!(
                "on a single node, at most {limit} in any {}",
                show_time(u128::from(*period_ns), 1)
            )
        }
        _ => unreachable!("the caller passes only windows and logs"),
    };
    match deployment {
        Deployment::Standalone => vec![("proven:", single_node)],
        Deployment::Cluster(_, profile) if profile.members < 2 => {
            vec![("proven:", format!("{single_node}, while it is the only one"))]
        }
        Deployment::Cluster(..) | Deployment::UnknownSize(_) => {
            vec![(
                "not proven:",
                "the overshoot of a cluster; measured in docs/internals/figures.md".into(),
            )]
        }
    }
}

/// Describes the worst overshoot found, in the format of [`describe_accuracy`].
fn describe_found(
    profile: &ClusterProfile,
    burst: u64,
    counted: OvershootUnit,
) -> Vec<(&'static str, String)> {
    let lines = worst_found::describe(profile.members, burst, counted);
    let labels = std::iter::once("worst found:").chain(std::iter::repeat(""));
    labels.zip(lines).collect()
}

fn describe_exact(burst: u64, rate: Rate) -> String {
    format!("{burst} + {} x t", show_rate(rate))
}

#[cfg(test)]
mod tests {
    use limiter::Quota;

    use super::*;
    use crate::tests::cluster;

    const HUNDRED_PER_HOUR: Quota =
        Quota::TokenBucket { rate: Rate { count: 100, period_ns: 3_600_000_000_000 }, burst: 100 };

    const UNSTATED: StatedCluster = StatedCluster { members: None, round_trip_us: None };

    fn measured(round_trip_us: Option<u64>) -> ClusterMeasurement {
        ClusterMeasurement { node: "a".into(), members: 3, round_trip_us, leader: None }
    }

    fn render(deployment: &Deployment<'_>, limit: &Limit) -> String {
        let line = |(what, words): (&str, String)| format!("{what:<13} {words}\n");
        describe_accuracy(deployment, limit, (limit.quota(), Leeway::default()))
            .into_iter()
            .map(line)
            .collect()
    }

    fn ceiling(deployment: &Deployment<'_>) -> u64 {
        let Deployment::Cluster(_, profile) = deployment else { panic!("no cluster") };
        profile.ceiling(Leeway::default(), &HUNDRED_PER_HOUR).expect("something is counted")
    }

    #[test]
    fn a_node_alone_is_exact() {
        let limit = Limit::new("l", HUNDRED_PER_HOUR);
        let exact = "proven:       on a single node, at most 100 + 100/h x t in any window of t\n";
        assert_eq!(render(&Deployment::Standalone, &limit), exact);
        let unlimited = Limit::new("u", Quota::Unlimited);
        assert_eq!(render(&Deployment::Standalone, &unlimited), "");
        assert_eq!(Deployment::new(None, None, UNSTATED).describe_assumptions(None, UNSTATED), "");
        let one = cluster(Some(1));
        let words = render(&Deployment::new(Some(&one), None, UNSTATED), &limit);
        assert_eq!(words, exact.replace("\n", ", while it is the only one\n"));
    }

    #[test]
    fn a_cluster_bound_states_its_assumptions() {
        let cluster = cluster(None);
        let deployment = Deployment::new(Some(&cluster), Some(&measured(Some(8_000))), UNSTATED);
        let limit = Limit::new("l", HUNDRED_PER_HOUR);
        let ceiling = ceiling(&deployment);
        assert!(ceiling > 0);
        let words = render(&deployment, &limit);
        let want = format!(
            "proven:       at most 100 + 100/h x t + {ceiling} in any window of t, while every \
                 node reaches all others\n              and acknowledges within 32 ms\n\
                 proven:       during a partition, the quotas of all groups sum to the \
                 limit,\n              \
                 until one removes the other (10 s), while memory lasts\n\
                 not proven:   a bound for a window in which nodes come, go or are lost, \
                 and for\n              \
                 groups that share a node\n"
        );
        assert!(words.starts_with(&want), "{words}");
    }

    #[test]
    fn windows_and_logs_have_a_proven_bound_only_on_one_node() {
        let minute = 60_000_000_000;
        let window = Window::Period(minute);
        let day = limiter::Calendar::new(limiter::CalendarSpan::Day, "UTC").expect("a zone");
        let cases = [
            (
                Quota::FixedWindow { limit: 100, window },
                "on a single node, at most 100 in each window, so at most 200 in any 1 min",
            ),
            (
                Quota::FixedWindow { limit: 7, window: Window::Calendar(day) },
                "on a single node, at most 7 in each window",
            ),
            (
                Quota::SlidingWindow { limit: 100, period_ns: minute },
                "on a single node, at most 100 in any 1 min if calls come evenly, \
                 at most 200 however they come",
            ),
            (
                Quota::SlidingLog { limit: 5, period_ns: 15 * minute },
                "on a single node, at most 5 in any 15 min",
            ),
        ];
        let (three, one, unknown) = (cluster(Some(3)), cluster(Some(1)), cluster(None));
        for (quota, single_node) in cases {
            let limit = Limit::new("l", quota);
            let render = |cluster| render(&Deployment::new(cluster, None, UNSTATED), &limit);
            let proven = format!("{:<13} {single_node}", "proven:");
            assert_eq!(render(None), format!("{proven}\n"));
            assert_eq!(render(Some(&one)), format!("{proven}, while it is the only one\n"));
            let not = "not proven:   the overshoot of a cluster; measured in \
                           docs/internals/figures.md\n";
            assert_eq!(render(Some(&three)), not);
            assert_eq!(render(Some(&unknown)), not);
        }
    }

    #[test]
    fn a_leaky_bucket_has_the_bounds_of_an_equal_token_bucket() {
        let three = cluster(Some(3));
        let deployment = Deployment::new(Some(&three), None, UNSTATED);
        let Quota::TokenBucket { rate, burst } = HUNDRED_PER_HOUR else { panic!("a bucket") };
        for queue in [false, true] {
            let leaky = Limit::new("l", Quota::LeakyBucket { rate, burst, queue });
            let token = Limit::new("l", HUNDRED_PER_HOUR);
            assert_eq!(render(&deployment, &leaky), render(&deployment, &token));
        }
    }

    #[test]
    fn proven_bounds_and_search_results_have_separate_labels() {
        let cluster = cluster(Some(3));
        let deployment = Deployment::new(Some(&cluster), None, UNSTATED);
        let labels = {
            let limit = Limit::new("l", HUNDRED_PER_HOUR);
            let lines =
                describe_accuracy(&deployment, &limit, (&HUNDRED_PER_HOUR, Leeway::default()));
            for (label, words) in &lines {
                assert!(*label != "proven:" || !words.contains("found"), "{words}");
                assert!(*label != "worst found:" || !words.contains("proven"), "{words}");
            }
            lines.into_iter().map(|(label, _)| label).collect::<Vec<_>>()
        };
        let proven = ["proven:", "", "proven:", "", "not proven:", ""];
        assert_eq!(labels, [&proven[..], &["worst found:", "", ""]].concat());
    }

    #[test]
    fn no_mode_is_named_that_the_file_refuses() {
        let cluster = cluster(Some(3));
        let deployment = Deployment::new(Some(&cluster), None, UNSTATED);
        let limit = Limit::new("l", HUNDRED_PER_HOUR);
        let words = render(&deployment, &limit);
        assert!(!words.contains("exact"), "{words}");
        assert!(!describe_mode(&deployment, Leeway::default()).contains("exact"));
    }

    #[test]
    fn claims_no_partition_bound_if_an_isolated_member_allows_everything() {
        let cluster = cluster(Some(3));
        let deployment = Deployment::new(Some(&cluster), None, UNSTATED);
        let when_isolated = WhenIsolated::Allow;
        let limit = Limit::new("l", HUNDRED_PER_HOUR).with_when_isolated(when_isolated);
        let words = render(&deployment, &limit);
        assert!(!words.contains("sum to the limit"), "{words}");
        let line = "not proven:   during a partition: an isolated node allows everything\n";
        assert!(words.contains(line), "{words}");
    }

    #[test]
    fn the_assumptions_name_their_source() {
        let three = cluster(Some(3));
        let by_file =
            Deployment::new(Some(&three), None, UNSTATED).describe_assumptions(None, UNSTATED);
        assert_eq!(
            by_file,
            "Bounds are for 3 nodes, as the file says, `sync_interval` 200 ms, no round trip \
             measured, since no node was asked:\nnodes are assumed to acknowledge within 20 ms, \
             and checks to wait for 50 ms at most.\nThe lines `proven` also assume that the nodes wait \
             for every slow peer: only `wait_for_late_peers = true` in [cluster] ensures that.\n"
        );
        let mut waiting = three.clone();
        waiting.member.wait_for_late_peers = true;
        let words =
            Deployment::new(Some(&waiting), None, UNSTATED).describe_assumptions(None, UNSTATED);
        assert!(words.ends_with("if all nodes have it.\n"), "{words}");
        let measured = measured(Some(400));
        let by_node = Deployment::new(Some(&three), Some(&measured), UNSTATED)
            .describe_assumptions(Some(&measured), UNSTATED);
        let want = "Bounds are for 3 nodes, as node `a` counts them, `sync_interval` 200 ms, the \
                    slowest round trip 400 us:\n";
        assert!(by_node.starts_with(want), "{by_node}");
    }

    #[test]
    fn suggests_a_running_node_if_the_cluster_size_is_unknown() {
        let cluster = cluster(None);
        let deployment = Deployment::new(Some(&cluster), None, UNSTATED);
        let words = render(&deployment, &Limit::new("l", HUNDRED_PER_HOUR));
        assert!(words.contains("the file does not say: ask a running node (--addr)"), "{words}");
        assert_eq!(deployment.describe_assumptions(None, UNSTATED), "");
    }
}
