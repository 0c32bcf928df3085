//! The workloads and their default parameters.

use clap::ValueEnum;
use serde::Serialize;

/// A pattern of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Workload {
    /// Every node gets the same load
    Steady,
    /// One client, which moves on to the next node every 250 ms
    Rotating,
    /// Every node gets the whole burst at once, in frames of 64, and again after each refill
    Burst,
    /// Every node gets the whole burst just before and just after a window's edge
    WindowEdge,
    /// Five phases: 90 % of the rate spread evenly, skewed and at one node, then a burst on every
    /// node, then an even flood of `--load`
    Mixed,
}

/// The default parameters of a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Defaults {
    /// The limit's rate, in units per second.
    pub(crate) rate: u64,
    /// The limit's burst.
    pub(crate) burst: u64,
    /// The load in thousandths of the rate.
    pub(crate) load_permille: u64,
    /// The length of a run.
    pub(crate) seconds: u64,
}

impl Workload {
    /// The name on the command line.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Steady => "steady",
            Self::Rotating => "rotating",
            Self::Burst => "burst",
            Self::WindowEdge => "window-edge",
            Self::Mixed => "mixed",
        }
    }

    /// The description from `--help`.
    pub(crate) fn help(self) -> String {
        let value = self.to_possible_value().expect("no workload is skipped");
        value.get_help().expect("every workload has a doc comment").to_string()
    }

    /// The parameters that apply unless the command line overrides them.
    pub(crate) fn defaults(self) -> Defaults {
        let usual = Defaults { rate: 1000, burst: 1000, load_permille: 1500, seconds: 10 };
        match self {
            Self::Steady | Self::Rotating => usual,
            Self::Burst | Self::WindowEdge => Defaults { seconds: 8, ..usual },
            Self::Mixed => Defaults { rate: 200, burst: 100, load_permille: 3000, seconds: 15 },
        }
    }

    /// The chart's labels for the phases, which are equally long. Most workloads have none.
    pub(crate) fn phases(self) -> &'static [&'static str] {
        match self {
            Self::Mixed => &["even", "uneven", "all at one node", "a burst", "a flood"],
            _ => &[],
        }
    }

    /// Whether the workload consists of bursts, so that `--load` does not apply.
    pub(crate) fn has_own_load(self) -> bool {
        matches!(self, Self::Burst | Self::WindowEdge)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_workload_has_a_name_and_a_line_of_help() {
        for &workload in Workload::value_variants() {
            let value = workload.to_possible_value().unwrap();
            assert_eq!(value.get_name(), workload.as_str());
            assert_eq!(serde_json::to_value(workload).unwrap(), workload.as_str());
            assert!(workload.help().len() > 20, "{workload:?}");
        }
    }
}
