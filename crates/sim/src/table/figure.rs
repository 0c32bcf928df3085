//! A figure of a requirement, with the bounds that the table both prints and enforces.

use std::fmt;

use crate::scenario::Mode;

/// The units admitted above the limit, in % of the burst.
pub(super) const OVERSHOOT: Figure = Figure::new("overshoot", 1);
/// The units admitted, in % of those that an exact limiter admits.
pub(super) const UTILISATION: Figure = Figure::new("utilisation", 1);

/// One of the numbers that a row measures.
#[derive(Clone, Copy, Debug)]
pub(super) struct Figure {
    name: &'static str,
    decimals: usize,
    bounds: Bounds,
    by_default: ByDefault,
    /// The largest cluster to which the bounds apply, unless they apply to all.
    nodes_max: Option<usize>,
}

#[derive(Clone, Copy, Debug)]
struct Bounds {
    least: Option<f64>,
    most: Option<f64>,
}

/// How the bounds of the default mode differ from those of a balanced limit.
#[derive(Clone, Copy, Debug)]
enum ByDefault {
    Same,
    /// The upper bound rises by this much for each peer, like the price of an overdraft.
    PerPeer(f64),
    Own(Bounds),
}

impl Figure {
    /// A figure that may have any finite value.
    pub(super) const fn new(name: &'static str, decimals: usize) -> Self {
        let bounds = Bounds { least: None, most: None };
        Self { name, decimals, bounds, by_default: ByDefault::Same, nodes_max: None }
    }

    pub(super) const fn at_least(self, least: f64) -> Self {
        Self { bounds: Bounds { least: Some(least), ..self.bounds }, ..self }
    }

    pub(super) const fn at_most(self, most: f64) -> Self {
        Self { bounds: Bounds { most: Some(most), ..self.bounds }, ..self }
    }

    /// Raises the upper bound of the default mode by `more` for each peer.
    pub(super) const fn by_default_per_peer(self, more: f64) -> Self {
        Self { by_default: ByDefault::PerPeer(more), ..self }
    }

    /// Gives the default mode another upper bound.
    pub(super) const fn by_default_at_most(self, most: f64) -> Self {
        Self { by_default: ByDefault::Own(Bounds { most: Some(most), ..self.bounds }), ..self }
    }

    /// Gives the default mode another lower bound.
    pub(super) const fn by_default_at_least(self, least: f64) -> Self {
        Self { by_default: ByDefault::Own(Bounds { least: Some(least), ..self.bounds }), ..self }
    }

    pub(super) const fn up_to_nodes(self, nodes: usize) -> Self {
        Self { nodes_max: Some(nodes), ..self }
    }

    /// Whether a cluster of `nodes` may have this `value`, which is judged before any rounding.
    #[expect(clippy::float_arithmetic, reason = "floats only judge a finished run")]
    pub(super) fn allows(&self, value: f64, nodes: usize, mode: Mode) -> bool {
        let is_exempt = self.nodes_max.is_some_and(|nodes_max| nodes > nodes_max);
        let bounds = match (mode, self.by_default) {
            (Mode::Balanced, _) | (_, ByDefault::Same) => self.bounds,
            (Mode::Default, ByDefault::PerPeer(more)) => {
                let most = self.bounds.most.map(|most| most + more * (nodes - 1) as f64);
                Bounds { most, ..self.bounds }
            }
            (Mode::Default, ByDefault::Own(bounds)) => bounds,
        };
        let is_within = bounds.least.is_none_or(|least| value >= least)
            && bounds.most.is_none_or(|most| value <= most);
        value.is_finite() && (is_within || is_exempt)
    }

    /// Rounds `value` for a cell of the table.
    pub(super) fn format(&self, value: f64) -> String {
        format!("{value:.*}", self.decimals)
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)?;
        write!(f, "{}", self.bounds)?;
        match self.by_default {
            ByDefault::Same => {}
            ByDefault::PerPeer(more) => write!(f, ", by default {more} more per peer")?,
            ByDefault::Own(bounds) => write!(f, ", by default{bounds}")?,
        }
        self.nodes_max.map_or(Ok(()), |nodes| write!(f, " (N <= {nodes})"))
    }
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.least, self.most) {
            (Some(least), Some(most)) => write!(f, ", {least} to {most}"),
            (Some(least), None) => write!(f, " >= {least}"),
            (None, Some(most)) => write!(f, " <= {most}"),
            (None, None) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enforces_the_bounds_that_it_prints() {
        for (figure, text, allowed) in [
            (OVERSHOOT, "overshoot", [true; 4]),
            (OVERSHOOT.at_most(2.0), "overshoot <= 2", [true, true, true, false]),
            (OVERSHOOT.at_least(1.0), "overshoot >= 1", [false, true, true, true]),
            (OVERSHOOT.at_least(1.0).at_most(2.0), "overshoot, 1 to 2", [false, true, true, false]),
        ] {
            assert_eq!(figure.to_string(), text);
            assert_eq!(
                [0.999, 1.0, 2.0, 2.001].map(|it| figure.allows(it, 3, Mode::Default)),
                allowed,
                "{text}"
            );
        }
    }

    #[test]
    fn a_bound_for_small_clusters_exempts_only_larger_ones() {
        let figure = UTILISATION.at_least(98.0).up_to_nodes(10);
        assert_eq!(figure.to_string(), "utilisation >= 98 (N <= 10)");
        assert!(!figure.allows(90.0, 10, Mode::Default) && figure.allows(90.0, 11, Mode::Default));
    }

    #[test]
    fn the_default_mode_may_have_a_price_for_each_peer() {
        let figure = OVERSHOOT.at_most(2.0).by_default_per_peer(5.0);
        assert_eq!(figure.to_string(), "overshoot <= 2, by default 5 more per peer");
        assert_eq!([12.0, 12.1].map(|it| figure.allows(it, 3, Mode::Default)), [true, false]);
        assert!(!figure.allows(2.1, 3, Mode::Balanced));
    }

    #[test]
    fn allows_only_finite_values() {
        for figure in [OVERSHOOT, OVERSHOOT.at_least(1.0), OVERSHOOT.at_most(1.0).up_to_nodes(2)] {
            for value in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
                assert!(!figure.allows(value, 3, Mode::Default), "{figure}: {value}");
            }
        }
    }
}
