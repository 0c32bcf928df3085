//! Formats the status of a node's cluster for the terminal.

use std::fmt::Write;

use config::display;
use member::tls::Expiry;
use server::report::cluster_status::{
    ClusterCounts, ClusterStatusJson, PeerStatusJson, fetching_notice,
};
use server::report::fleet::attention::of_former_members;
use server::report::saturation;
use serving::host::certificate::expiry_warning;

/// Refusals that occur in a healthy cluster: two nodes dial each other at once, or one stops.
const EXPECTED_REFUSALS: [&str; 2] = ["busy", "leaving"];

/// Formats the cluster's size, its peers, and any warnings. `unix_s` is the current time.
pub(super) fn format_cluster(cluster: &ClusterStatusJson, unix_s: i64) -> String {
    let counts = &cluster.counts;
    let mut text = format!(
        "cluster {}: reaches {} of {}; {}, {}",
        cluster.name,
        cluster.reached,
        display::count(cluster.members, "member"),
        display::count(counts.splits, "partition"),
        display::count(counts.resyncs, "reconnection")
    );
    if !cluster.region.is_empty() {
        let _ = write!(text, "; region {}", cluster.region);
    }
    text.push('\n');
    for alike in cluster.peers.chunk_by(|a, b| a.name.is_none() && b.name.is_none()) {
        let members = if alike.len() > 1 { &format!("{} members", alike.len()) } else { "member" };
        let _ = writeln!(text, "{members} {}", format_peer(&alike[0]));
    }
    for left in cluster.left_members.iter().filter(|it| it.listed) {
        let _ = writeln!(text, "member {} {left}", display::escaped(&left.name));
    }
    for warning in link_warnings(cluster) {
        let _ = writeln!(text, "** {warning}");
    }
    text.push_str(&format_overshoot_causes(cluster));
    for warning in &cluster.warnings {
        let _ = writeln!(text, "** {warning}");
    }
    if let Some(round_trip_us) = cluster.round_trip_us {
        let _ = writeln!(
            text,
            "wait: a check that asks the peers needs up to {}, at a round trip of \
             {round_trip_us} us",
            display::duration_ms(cluster.wait_needed_ms)
        );
    }
    text.push_str(&format_sharing(counts));
    for (refused, by) in [(&cluster.refused, ""), (&cluster.refused_by_peers, " by peers")] {
        let is_unexpected = |reason: &&str| !EXPECTED_REFUSALS.contains(reason);
        for (reason, count) in refused.iter().filter(|(reason, _)| is_unexpected(&reason.as_ref()))
        {
            let meaning = match reason.as_ref() {
                "authority" => " (a certificate was not accepted)",
                "protocol" => " (upgrade a release before 0.9.0 through 0.9.0)",
                _ => "",
            };
            let _ = writeln!(text, "connections refused{by}: {count} for `{reason}`{meaning}");
        }
    }
    let is_cut_off = cluster.cut_off.is_some();
    for (peer, why) in cluster.unresolved.iter().filter(|_| !is_cut_off) {
        let _ = writeln!(text, "** `{peer}` cannot be looked up: {why}");
    }
    if is_cut_off && cluster.certificate_ends_s <= unix_s {
        // The first warning has named the certificate.
        return text;
    }
    let expiry = Expiry::from_report(cluster.certificate_ends_s, cluster.certificate_due_s);
    if let Some(warning) = expiry_warning(expiry, unix_s) {
        let _ = writeln!(text, "** {warning}");
    }
    text
}

/// Formats what it has cost to share the limits with the peers.
fn format_sharing(counts: &ClusterCounts) -> String {
    format!(
        "checks waiting for peers: {} now, {} so far; {} denied for lack of their answer\n\
         buckets: {} in recent use, {} with usage that a missing member lacks; the worst so far \
         was {} % over its limit\n",
        counts.deferred,
        counts.deferred_total,
        counts.share_denied,
        counts.hot_buckets,
        counts.unreplicated_buckets,
        counts.debt_permille.div_ceil(10)
    )
}

/// Says what is wrong with the links. A node that is cut off names the cause, and blames no peer.
fn link_warnings(cluster: &ClusterStatusJson) -> Vec<String> {
    let advice = cluster.advice.iter().cloned();
    match &cluster.cut_off {
        // The advice of a node that stays `starting` is the whole diagnosis.
        Some(it) if cluster.advice.as_ref() == Some(&it.remedy) => advice.collect(),
        Some(it) => {
            std::iter::once(format!("{}; {}", it.problem, it.remedy)).chain(advice).collect()
        }
        None => {
            let hosts = of_former_members(cluster).into_iter().map(|it| it.to_string());
            cluster.peers.iter().filter_map(format_clock_skew).chain(advice).chain(hosts).collect()
        }
    }
}

/// Formats a line for each fault that lets the cluster exceed the ceiling, or has let it.
fn format_overshoot_causes(cluster: &ClusterStatusJson) -> String {
    let ClusterCounts { skips, untracked, batches_sent, .. } = cluster.counts;
    let mut text = String::new();
    if cluster.indirect > 0 {
        let _ = writeln!(
            text,
            "** the peers reach {} that this node does not, so a burst can pass at both ends: run \
             `rlnode status --fleet` for the names",
            display::count(cluster.indirect, "node")
        );
    }
    if let Some(notice) = fetching_notice(&cluster.fetching) {
        let _ = writeln!(text, "{notice}");
    }
    for warning in
        saturation::warnings(cluster.busy_percent, cluster.behind_ms, cluster.is_saturated)
    {
        let _ = writeln!(text, "** {}: {}", warning.problem, warning.remedy);
    }
    if cluster.sampling_weight > 1 {
        let problem = saturation::sampling_problem(cluster.sampling_weight);
        let _ = writeln!(text, "** the node {problem}: {}", saturation::SAMPLING_REMEDY);
    } else if cluster.tolerates_debt {
        let _ = writeln!(text, "{}", saturation::SAMPLED_NOTICE);
    }
    if skips > 0 {
        let _ =
            writeln!(text, "late peers: not waited for in {skips} of {batches_sent} usage updates");
    }
    if untracked > 0 {
        let _ = writeln!(
            text,
            "untracked: {} in partitions counted against the whole limit, for lack of memory",
            display::count(untracked, "charge")
        );
    }
    text
}

/// Formats a peer: `edge-2: reachable, heard 40 ms ago, lag 0 ms, round trip 400 us`.
pub(super) fn format_peer(peer: &PeerStatusJson) -> String {
    let state = match &*peer.state {
        "counted" => "reachable",
        "linked" => "catching up",
        "unmet" => "never connected",
        plain => plain,
    };
    let mut text = match &peer.name {
        Some(name) => format!("{name}: {state}"),
        None => "never connected: expected".to_owned(),
    };
    if let Some(missing_ms) = peer.missing_ms {
        let _ = write!(text, " for {}", display::duration_ms(missing_ms));
    }
    if let Some(heard_ms) = peer.heard_ms {
        let _ = write!(
            text,
            ", heard {} ago, lag {}",
            display::duration_ms(heard_ms),
            display::duration_ms(peer.lag_ms)
        );
    }
    if let Some(rtt_us) = peer.rtt_us {
        let _ = write!(text, ", round trip {rtt_us} us");
    }
    if let Some(least_rtt_us) = peer.least_rtt_us {
        let _ = write!(text, " (least {least_rtt_us} us)");
    }
    if let Some(percent) = peer.late_percent.filter(|percent| *percent > 0) {
        let _ = write!(text, ", late for {percent} % of usage updates");
    }
    if !peer.region.is_empty() {
        let _ = write!(text, ", region {}", peer.region);
    }
    if peer.flapping {
        text.push_str(", flapping: treated as unreachable until its link is stable");
    }
    let lists = [
        (&peer.differing_limits, "different parameters for"),
        (&peer.unknown_there, "does not have"),
    ];
    for (limits, what) in lists.iter().filter(|(limits, _)| !limits.is_empty()) {
        let _ = write!(text, ", {what} {}", limits.join(", "));
    }
    if peer.unknown_here > 0 {
        let _ = write!(
            text,
            ", has {} that this node does not have",
            display::count(peer.unknown_here, "limit")
        );
    }
    text
}

/// Returns a warning if the peer's wall clock is too far off.
fn format_clock_skew(peer: &PeerStatusJson) -> Option<String> {
    let skew_ms = peer.skew_ms.filter(|_| peer.clock_off)?;
    Some(format!(
        "the wall clock of `{}` is {} {} this node's: synchronise both \
         with NTP; until then, their windows are offset by that much",
        peer.name.as_deref()?,
        display::duration_ms(skew_ms.unsigned_abs()),
        if skew_ms < 0 { "behind" } else { "ahead of" }
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::samples;

    #[test]
    fn shows_late_peers_broken_links_and_untracked_usage() {
        let mut cluster = ClusterStatusJson { indirect: 1, ..samples::cluster() };
        cluster.counts =
            ClusterCounts { skips: 4, batches_sent: 9, untracked: 7, ..cluster.counts };
        cluster.peers[0].least_rtt_us = Some(90);
        cluster.peers[0].late_percent = Some(45);
        let words = format_cluster(&cluster, 0);
        for want in [
            "400 us (least 90 us), late for 45 % of usage updates",
            "** the peers reach 1 node that",
            "not waited for in 4 of 9 usage updates",
            "untracked: 7 charges",
        ] {
            assert!(words.contains(want), "{words}");
        }
    }

    #[test]
    fn cluster_status_includes_warnings_and_advice() {
        let cluster = samples::cluster();
        let words = format_cluster(&cluster, 1_800_000_000 - 86_400);
        let want = "\
cluster edge: reaches 2 of 3 members; 1 partition, 0 reconnections
member a: reachable, heard 12 ms ago, lag 3 ms, round trip 400 us, region eu, different \
 parameters for per-key, does not have login, has 1 limit that this node does not have
member c: missing for 20 s, round trip 400 us, region eu, different \
 parameters for per-key, does not have login, has 1 limit that this node does not have
** 2/3 of every limit without `c`; missing members are forgotten in 40 s
checks waiting for peers: 2 now, 0 so far; 0 denied for lack of their answer
buckets: 0 in recent use, 0 with usage that a missing member lacks; the worst so far was 0 % \
 over its limit
connections refused: 3 for `authority` (a certificate was not accepted)
** `edge-9:7401` cannot be looked up: no such name
** the certificate of this node expires in 1 day: renew it with `rlnode cert renew`, and install it
";
        assert_eq!(words, want);
        let far = ClusterStatusJson {
            round_trip_us: Some(150_000),
            wait_needed_ms: 650,
            warnings: vec!["too far".into()],
            ..samples::cluster()
        };
        let words = format_cluster(&far, 1_700_000_000);
        let want = "\n** too far\nwait: a check that asks the peers needs up to 650 ms, at a \
                    round trip of 150000 us\n";
        assert!(words.contains(want), "{words}");
        let skewed = |skew_ms: i64, clock_off: bool| {
            let mut sample = samples::cluster();
            sample.peers[0].skew_ms = Some(skew_ms);
            sample.peers[0].clock_off = clock_off;
            format_cluster(&sample, 1_700_000_000)
        };
        let words = skewed(-5_000, true);
        let warning = "\n** the wall clock of `a` is 5 s behind this node's: synchronise both \
         with NTP; until then, their windows are offset by that much\n";
        assert!(words.contains(warning), "{words}");
        assert!(skewed(300, true).contains("`a` is 300 ms ahead of this node's"));
        assert!(!skewed(300, false).contains("wall clock"));
        let later = format_cluster(&cluster, 1_800_000_000);
        assert!(later.contains("has expired: renew it with"), "{later}");
        let earlier = format_cluster(&cluster, 1_700_000_000);
        assert!(!earlier.contains("the certificate"), "{earlier}");
    }
}
