//! Creates every key before the first run and measures the memory per key.

use load_test::convert::to_usize;
use load_test::error::BenchError;
use load_test::keys::Keys;
use serde::Serialize;

use super::Server;
use crate::traffic::{Shape, SteadyClient, Until};

/// Checks per request.
const BATCH: u64 = 64;
/// Requests in flight.
const WINDOW: usize = 8;
/// Memory samples during the preload: enough that one falls close to each growth of a table.
const STEPS: u64 = 64;
/// The worst case ignores the first samples, in which the server's fixed overhead dominates.
const STEPS_SKIPPED: u64 = STEPS / 4;

/// A server's memory growth during the preload.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct PreloadMemory {
    /// Keys created.
    pub(crate) keys: u64,
    /// Resident memory before the first key.
    pub(crate) rss_before_bytes: u64,
    /// Resident memory after the last key.
    pub(crate) rss_after_bytes: u64,
    /// The growth, divided by the keys.
    pub(crate) bytes_per_key: f64,
    /// The largest sample from a quarter of the keys on. It occurs just after a table grows.
    pub(crate) worst_bytes_per_key: f64,
}

/// Checks each of `keys` keys once, at `checks_per_s` or else at full speed. Returns `None` if the
/// server's process id is unknown.
///
/// # Errors
/// Fails if the server does not answer or does not admit a check.
pub(crate) fn preload(
    server: &Server,
    keys: u64,
    checks_per_s: Option<u64>,
) -> Result<Option<PreloadMemory>, BenchError> {
    preload_from(server, Keys::sequence(0, keys), keys, checks_per_s)
}

/// Like [`preload`], for the first `keys` keys of `sequence`.
pub(crate) fn preload_from(
    server: &Server,
    sequence: Keys,
    keys: u64,
    checks_per_s: Option<u64>,
) -> Result<Option<PreloadMemory>, BenchError> {
    let checks = BATCH.min(keys);
    let shape = Shape { connections: 1, window: WINDOW, checks: to_usize(checks), checks_per_s };
    let target = server.preload_target();
    let mut client = SteadyClient::open(&target, shape, sequence)?;
    let before = server.rss_bytes()?;
    // The last request may repeat some keys.
    let requests = keys.div_ceil(checks);
    let repeats = requests * checks - keys;
    let (mut sent, mut worst) = (0, 0.0_f64);
    for step in 1..=STEPS {
        let goal = requests * step / STEPS;
        let tally = client.run(Until::Sent(goal - sent))?;
        if tally.failed > 0 || tally.denied > repeats {
            return Err(BenchError::new(format!(
                "{} denied {} checks and failed {} during the preload; restart it",
                server.name, tally.denied, tally.failed
            )));
        }
        sent = goal;
        if let (Some(before), Some(now), true) =
            (before, server.rss_bytes()?, step > STEPS_SKIPPED && sent > 0)
        {
            worst = worst.max(per_key(before, now, sent * checks));
        }
    }
    let (Some(before), Some(after)) = (before, server.rss_bytes()?) else { return Ok(None) };
    Ok(Some(PreloadMemory {
        keys,
        rss_before_bytes: before,
        rss_after_bytes: after,
        bytes_per_key: per_key(before, after, keys),
        worst_bytes_per_key: worst,
    }))
}

/// Memory growth per key, or 0 if memory shrank.
pub(crate) fn per_key(before_bytes: u64, after_bytes: u64, keys: u64) -> f64 {
    after_bytes.saturating_sub(before_bytes) as f64 / keys as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_per_key_counts_only_growth() {
        assert!((per_key(1_000, 51_000, 1_000) - 50.0).abs() < 1e-9);
        assert!(per_key(1_000, 900, 1_000).abs() < 1e-9);
    }
}
