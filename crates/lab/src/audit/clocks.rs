//! Estimates the offsets between the clocks of a cluster from the nodes' own measurements.
//!
//! A node sends its wall clock in the hello of each link. The offset that the receiver measures is
//! too small by the hello's transit time, which is at most one round trip. Both readings are whole
//! milliseconds. Each measurement is therefore an interval, and the two intervals of a pair should
//! overlap. The offset between any two clocks follows the path with the smallest total error.

use std::collections::HashMap;

use super::survey::RecordedIncarnation;

/// The error caused by rounding to whole milliseconds.
const ROUNDING_NS: i64 = 1_000_000;
/// The longest transit time assumed without a measured round trip. A peer that stays silent for
/// longer counts as unreachable.
const RTT_UNKNOWN_NS: u64 = 500_000_000;

/// The offset of one incarnation's clock from the common clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockOffset {
    /// The clock's reading minus that of the common clock, in nanoseconds.
    pub ahead_ns: i64,
    /// The largest error in either direction. `None` means that no node measured the offset, so the
    /// audit trusts the wall clocks.
    pub error_ns: Option<u64>,
}

/// Maps the clocks of several incarnations to one common clock.
#[derive(Clone, Debug)]
pub struct Alignment {
    /// The offsets, by incarnation index.
    pub offsets: Vec<ClockOffset>,
    /// Unix time minus the common clock, in nanoseconds, according to the reference incarnation.
    pub wall_offset_ns: i64,
    /// The largest gap between the two intervals that a pair of nodes measured, in nanoseconds.
    pub disagreement_ns: u64,
}

impl Alignment {
    /// Converts `at_ns` from the clock of the given incarnation to the common clock.
    pub fn common(&self, incarnation: usize, at_ns: u64) -> i64 {
        let at_ns = i64::try_from(at_ns).unwrap_or(i64::MAX);
        at_ns.saturating_sub(self.offsets[incarnation].ahead_ns)
    }

    /// Converts `at_ns` from the common clock to Unix nanoseconds.
    pub fn wall_ns(&self, at_ns: i64) -> i64 {
        at_ns.saturating_add(self.wall_offset_ns)
    }

    /// Returns the largest error in the time between events of two incarnations, or `None` if some
    /// clock was not measured.
    pub fn between_ns(&self) -> Option<u64> {
        let (mut most, mut second) = (0, 0);
        for offset in &self.offsets {
            let error = offset.error_ns?;
            if error > most {
                (most, second) = (error, most);
            } else {
                second = second.max(error);
            }
        }
        Some(most.saturating_add(second))
    }
}

/// How far the clock `to` is ahead of the clock `from`.
#[derive(Clone, Copy, Debug)]
struct Edge {
    from: usize,
    to: usize,
    ahead_ns: i64,
    error_ns: u64,
}

/// Aligns all clocks with that of the incarnation with the most usage records.
///
/// # Panics
/// Panics if `incarnations` is empty.
pub fn align(incarnations: &[&RecordedIncarnation]) -> Alignment {
    let (edges, disagreement_ns) = edges(incarnations);
    let reference = (0..incarnations.len())
        .max_by_key(|index| (incarnations[*index].spends, usize::MAX - index));
    let reference = reference.expect("a cluster has an incarnation");
    let mut offsets: Vec<Option<ClockOffset>> = vec![None; incarnations.len()];
    let mut is_placed = vec![false; incarnations.len()];
    offsets[reference] = Some(ClockOffset { ahead_ns: 0, error_ns: Some(0) });
    // Dijkstra's shortest paths, where the length of a path is the sum of its errors.
    loop {
        let reached = (0..incarnations.len()).filter(|at| !is_placed[*at]);
        let nearest = reached.filter_map(|at| Some((offsets[at]?.error_ns?, at))).min();
        let Some((error_ns, at)) = nearest else { break };
        is_placed[at] = true;
        let ahead_ns = offsets[at].expect("the nearest clock has an offset").ahead_ns;
        for edge in edges.iter().filter(|edge| edge.from == at) {
            let error_ns = error_ns.saturating_add(edge.error_ns);
            let is_nearer = offsets[edge.to]
                .and_then(|offset| offset.error_ns)
                .is_none_or(|known| error_ns < known);
            if is_nearer {
                let ahead_ns = ahead_ns.saturating_add(edge.ahead_ns);
                offsets[edge.to] = Some(ClockOffset { ahead_ns, error_ns: Some(error_ns) });
            }
        }
    }
    let wall_offset_ns = incarnations[reference].wall_offset_ns;
    let by_wall = |incarnation: &RecordedIncarnation| ClockOffset {
        ahead_ns: wall_offset_ns.saturating_sub(incarnation.wall_offset_ns),
        error_ns: None,
    };
    let offsets = offsets
        .iter()
        .zip(incarnations)
        .map(|(offset, incarnation)| offset.unwrap_or_else(|| by_wall(incarnation)));
    Alignment { offsets: offsets.collect(), wall_offset_ns, disagreement_ns }
}

/// Returns the known offsets in both directions, and the largest disagreement within a pair.
fn edges(incarnations: &[&RecordedIncarnation]) -> (Vec<Edge>, u64) {
    let mut by_name = HashMap::new();
    let mut by_boot = HashMap::new();
    let mut edges = Vec::new();
    for (index, incarnation) in incarnations.iter().enumerate() {
        by_name.insert((incarnation.begin.node.as_str(), incarnation.begin.incarnation), index);
        if incarnation.begin.boot != [0; 16] {
            // Processes on one machine share a clock.
            let first = *by_boot.entry(incarnation.begin.boot).or_insert(index);
            if first != index {
                edges.push(Edge { from: first, to: index, ahead_ns: 0, error_ns: 0 });
            }
        }
    }
    let mut disagreement_ns = 0;
    for (from, incarnation) in incarnations.iter().enumerate() {
        for (name, peer_incarnation) in incarnation.measurements.keys() {
            let Some(&to) = by_name.get(&(name.as_str(), *peer_incarnation)) else { continue };
            let (low, high) = interval(incarnations, from, to).expect("`from` measured this peer");
            let theirs = interval(incarnations, to, from).map(|(low, high)| (-high, -low));
            let (theirs_low, theirs_high) = theirs.unwrap_or((low, high));
            let (low, high) = (low.max(theirs_low), high.min(theirs_high));
            // Disjoint intervals leave `low` above `high`. The gap then adds to the error.
            let apart_ns = u64::try_from(low.saturating_sub(high)).unwrap_or(0);
            disagreement_ns = disagreement_ns.max(apart_ns);
            let (low, high) = (low.min(high), low.max(high));
            let error_ns = high.abs_diff(low).div_ceil(2).saturating_add(apart_ns);
            edges.push(Edge { from, to, ahead_ns: low.midpoint(high), error_ns });
        }
    }
    let back = edges.iter().map(|edge| Edge {
        from: edge.to,
        to: edge.from,
        ahead_ns: edge.ahead_ns.saturating_neg(),
        error_ns: edge.error_ns,
    });
    let back: Vec<_> = back.collect();
    edges.extend(back);
    (edges, disagreement_ns)
}

/// Bounds how far the clock of `to` is ahead of that of `from`, using the measurements of `from`.
fn interval(incarnations: &[&RecordedIncarnation], from: usize, to: usize) -> Option<(i64, i64)> {
    let (measuring, measured) = (incarnations[from], incarnations[to]);
    let key = (measured.begin.node.clone(), measured.begin.incarnation);
    let measurement = measuring.measurements.get(&key)?;
    let rtt_ns = measurement.rtt_ns.unwrap_or(RTT_UNKNOWN_NS);
    let step_ns = i64::try_from(measured.wall_step_ns).unwrap_or(i64::MAX);
    let at_most = |ns: i64| ns.saturating_sub(measured.wall_offset_ns);
    let low = at_most(measurement.least_ns).saturating_sub(ROUNDING_NS).saturating_sub(step_ns);
    let high = at_most(measurement.most_ns)
        .saturating_add(i64::try_from(rtt_ns).unwrap_or(i64::MAX))
        .saturating_add(ROUNDING_NS)
        .saturating_add(step_ns);
    Some((low, high))
}
