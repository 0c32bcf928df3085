//! What the harness reads of a node's status and metrics.

use serde::Deserialize;
use server::report::exact::ExactJson;

use crate::error::BenchError;

/// The fields of `/v1/status` that the bench reads.
#[derive(Clone, Debug, Deserialize)]
pub struct StatusExcerpt {
    /// Version of the program.
    pub version: String,
    /// Entries in the tables.
    pub entries: u64,
    /// The capacity of the tables.
    pub entries_max: u64,
    /// Checks that found the tables full.
    pub full: u64,
    /// Idle entries evicted for new keys.
    pub evicted: u64,
    /// The node's cluster, if any.
    pub cluster: Option<ClusterExcerpt>,
    /// The voters, if the node has any.
    pub exact: Option<ExactJson>,
}

/// The fields of `cluster` in `/v1/status` that the bench reads.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct ClusterExcerpt {
    /// Members, including the node itself.
    pub members: usize,
    /// Reachable members, including the node itself.
    pub reached: usize,
    /// Partitions that the node detected.
    pub splits: u64,
}

/// A node's metrics at one moment, as Prometheus text.
#[derive(Debug)]
pub struct MetricsText(pub(super) String);

impl MetricsText {
    /// The value of an integer series, which is a name with its labels.
    ///
    /// # Errors
    /// Fails if the node does not report the series.
    pub fn value(&self, series: &str) -> Result<u64, BenchError> {
        sample(&self.0, series)
            .ok_or_else(|| BenchError::new(format!("the node's metrics have no `{series}`")))
    }
}

/// Finds the value of `series` in Prometheus text.
fn sample(text: &str, series: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_value_of_a_series() {
        let text = "# TYPE x counter\nseries{door=\"http\"} 12\nother_max 9\nother 3\n";
        assert_eq!(sample(text, "other"), Some(3));
        assert_eq!(sample(text, "series{door=\"http\"}"), Some(12));
        assert_eq!(sample(text, "missing"), None);
        assert_eq!(sample("other x\n", "other"), None);
    }
}
