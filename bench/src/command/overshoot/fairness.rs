//! Measures fairness between nodes and the longest starvation of a node.

use bench::clock::NS_PER_S;

use crate::traffic::playback::{FrameRecord, ScheduledFrame};

/// A longer gap between a node's requests ends its starvation.
const DEMAND_GAP_NS: u64 = NS_PER_S / 4;

/// Jain's index (Jain, Chiu, Hawe 1984) of each node's `admitted` units, relative to its max-min
/// fair allocation of their sum. It is 1 if all nodes are served alike, and 1/n if one of n gets
/// everything. Returns `None` if no unit was admitted.
pub(super) fn jain(asked: &[u64], admitted: &[u64]) -> Option<f64> {
    let parts = max_min(asked, admitted.iter().sum());
    let ratios: Vec<f64> = admitted
        .iter()
        .zip(&parts)
        .filter(|(_, part)| **part > 0.0)
        .map(|(&admitted, part)| admitted as f64 / part)
        .collect();
    let sum: f64 = ratios.iter().sum();
    let squares: f64 = ratios.iter().map(|ratio| ratio * ratio).sum();
    (squares > 0.0).then(|| sum * sum / (ratios.len() as f64 * squares))
}

/// The max-min fair allocation of `sum`. No node gets more than its demand, and a node with unmet
/// demand gets at least as much as any other.
fn max_min(asked: &[u64], sum: u64) -> Vec<f64> {
    let mut by_size: Vec<usize> = (0..asked.len()).collect();
    by_size.sort_by_key(|&node| asked[node]);
    let mut parts = vec![0.0; asked.len()];
    let mut left = sum as f64;
    for (place, &node) in by_size.iter().enumerate() {
        let even = left / (asked.len() - place) as f64;
        parts[node] = even.min(asked[node] as f64);
        left -= parts[node];
    }
    parts
}

/// The longest starvation of a node, in nanoseconds. It begins when the node denies a frame that
/// the central limiter admits. It ends at the last denial before the node admits a check or its
/// requests stop. `central` holds the central limiter's admissions per frame.
pub(super) fn starvation_ns(
    frames: &[ScheduledFrame],
    seen: &[FrameRecord],
    central: &[u64],
    members: usize,
) -> u64 {
    #[derive(Clone, Copy, Default)]
    struct Starvation {
        since_ns: Option<u64>,
        last_ns: u64,
    }
    let mut states = vec![Starvation::default(); members];
    let mut longest_ns = 0;
    for ((frame, seen), &passed) in frames.iter().zip(seen).zip(central) {
        let (Some(sent_ns), Some(_)) = (seen.sent_ns, seen.received_ns) else { continue };
        let state = &mut states[frame.node];
        if seen.answered.allowed > 0 || sent_ns.saturating_sub(state.last_ns) > DEMAND_GAP_NS {
            state.since_ns = None;
        }
        if seen.answered.allowed == 0 && state.since_ns.is_none() && passed > 0 {
            state.since_ns = Some(sent_ns);
        }
        state.last_ns = sent_ns;
        longest_ns = longest_ns.max(sent_ns.saturating_sub(state.since_ns.unwrap_or(sent_ns)));
    }
    longest_ns
}

#[cfg(test)]
mod tests {
    use bench::clock::NS_PER_MS;

    use super::*;
    use crate::traffic::codec::ReplyCounts;

    fn close(one: Option<f64>, other: f64) -> bool {
        one.is_some_and(|one| (one - other).abs() < 1e-9)
    }

    #[test]
    fn nodes_that_are_served_alike_have_an_index_of_one() {
        assert!(close(jain(&[100, 100, 100], &[30, 30, 30]), 1.0));
        assert!(close(jain(&[100, 100, 100], &[90, 0, 0]), 1.0 / 3.0));
        assert_eq!(jain(&[100, 100], &[0, 0]), None);
    }

    #[test]
    fn a_node_with_low_demand_is_served_fairly_if_it_gets_all_of_it() {
        assert!(close(jain(&[10, 1000, 1000], &[10, 45, 45]), 1.0));
        assert!(jain(&[10, 1000, 1000], &[1, 49, 50]).unwrap() < 0.8);
        // A node without demand does not count.
        assert!(close(jain(&[0, 100, 100], &[0, 50, 50]), 1.0));
        assert_eq!(max_min(&[5, 100, 10], 60), [5.0, 45.0, 10.0]);
        assert_eq!(max_min(&[5, 5], 60), [5.0, 5.0]);
    }

    /// Each row is a frame: node, time in milliseconds, admitted, admitted by the central limiter.
    fn starved_ms(lines: &[(usize, u64, u64, u64)]) -> u64 {
        let frames: Vec<_> =
            lines.iter().map(|&(node, ..)| ScheduledFrame::single(0, node, 0)).collect();
        let seen: Vec<_> = lines
            .iter()
            .map(|&(_, at_ms, allowed, _)| FrameRecord {
                sent_ns: Some(at_ms * NS_PER_MS),
                received_ns: Some(at_ms * NS_PER_MS + 1),
                answered: ReplyCounts { allowed, denied: 1 - allowed, ..ReplyCounts::default() },
            })
            .collect();
        let central: Vec<_> = lines.iter().map(|&(.., passed)| passed).collect();
        starvation_ns(&frames, &seen, &central, 2) / NS_PER_MS
    }

    #[test]
    fn a_node_starves_from_a_false_denial_until_it_admits() {
        assert_eq!(starved_ms(&[(0, 0, 0, 1), (0, 100, 0, 0), (0, 150, 1, 0)]), 100);
        // A node does not starve while the central limiter denies too.
        assert_eq!(starved_ms(&[(0, 0, 0, 0), (0, 100, 0, 0)]), 0);
        // Another node's admission does not end the starvation.
        assert_eq!(starved_ms(&[(0, 0, 0, 1), (1, 50, 1, 1), (0, 100, 0, 1)]), 100);
    }

    #[test]
    fn a_node_without_requests_does_not_starve() {
        assert_eq!(
            starved_ms(&[(0, 0, 0, 1), (0, 200, 0, 1), (0, 900, 0, 1), (0, 950, 0, 1)]),
            200
        );
    }
}
