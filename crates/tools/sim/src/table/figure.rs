//! A figure of a requirement, with the bounds that the table both prints and enforces.

use std::fmt;

/// The units admitted above the limit, in % of the burst.
pub(super) const OVERSHOOT: Figure = Figure::new("overshoot", 1);
/// The units admitted, in % of those that an exact limiter admits.
pub(super) const UTILISATION: Figure = Figure::new("utilisation", 1);

/// One of the numbers that a row measures.
#[derive(Clone, Copy, Debug)]
pub(super) struct Figure {
    name: &'static str,
    decimals: usize,
    least: Option<f64>,
    most: Option<f64>,
    /// The largest cluster to which the bounds apply, unless they apply to all.
    nodes_max: Option<usize>,
}

impl Figure {
    /// A figure that may have any finite value.
    pub(super) const fn new(name: &'static str, decimals: usize) -> Self {
        Self { name, decimals, least: None, most: None, nodes_max: None }
    }

    pub(super) const fn at_least(self, least: f64) -> Self {
        Self { least: Some(least), ..self }
    }

    pub(super) const fn at_most(self, most: f64) -> Self {
        Self { most: Some(most), ..self }
    }

    pub(super) const fn up_to_nodes(self, nodes: usize) -> Self {
        Self { nodes_max: Some(nodes), ..self }
    }

    /// Whether a cluster of `nodes` may have this `value`, which is judged before any rounding.
    pub(super) fn allows(&self, value: f64, nodes: usize) -> bool {
        let is_exempt = self.nodes_max.is_some_and(|nodes_max| nodes > nodes_max);
        let is_within = self.least.is_none_or(|least| value >= least)
            && self.most.is_none_or(|most| value <= most);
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
        match (self.least, self.most) {
            (Some(least), Some(most)) => write!(f, ", {least} to {most}")?,
            (Some(least), None) => write!(f, " >= {least}")?,
            (None, Some(most)) => write!(f, " <= {most}")?,
            (None, None) => {}
        }
        self.nodes_max.map_or(Ok(()), |nodes| write!(f, " (N <= {nodes})"))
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
            assert_eq!([0.999, 1.0, 2.0, 2.001].map(|it| figure.allows(it, 3)), allowed, "{text}");
        }
    }

    #[test]
    fn a_bound_for_small_clusters_exempts_only_larger_ones() {
        let figure = UTILISATION.at_least(98.0).up_to_nodes(10);
        assert_eq!(figure.to_string(), "utilisation >= 98 (N <= 10)");
        assert!(!figure.allows(90.0, 10) && figure.allows(90.0, 11));
    }

    #[test]
    fn allows_only_finite_values() {
        for figure in [OVERSHOOT, OVERSHOOT.at_least(1.0), OVERSHOOT.at_most(1.0).up_to_nodes(2)] {
            for value in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
                assert!(!figure.allows(value, 3), "{figure}: {value}");
            }
        }
    }
}
