//! The options of `rlbench abuse`.

use std::path::PathBuf;
use std::time::Duration;

use bench::error::BenchError;
use bench::pin::Pins;
use bench::units::parse_duration;
use clap::Args;

use super::listener::AbusedListener;

/// A listener's connection limit, less a margin for the client and the garbage sender.
const IDLE_MAX: u64 = 16_000;
/// Together with [`IDLE_MAX`], this stays within a listener's connection limit.
const GARBAGE_CONNECTIONS_MAX: u64 = 256;
/// The highest rate of garbage messages or checks, per second.
const RATE_MAX: u64 = 1_000_000;
const ROUNDS_MAX: u64 = 99;
/// The HTTP listener closes a connection after 30 idle seconds, so a phase must end sooner.
const PHASE_MAX: Duration = Duration::from_secs(20);

/// Options of `rlbench abuse`.
#[derive(Clone, Debug, Args)]
pub(crate) struct AbuseOptions {
    /// Listeners to test, one at a time [default: all]
    #[arg(long, alias = "door", value_delimiter = ',', value_name = "LISTENER,...")]
    pub(crate) listener: Vec<AbusedListener>,
    /// Idle connections: 0 to 16000
    #[arg(long, default_value_t = 10_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(0..=IDLE_MAX))]
    pub(crate) idle: u64,
    /// Connections that send garbage: 1 to 256
    #[arg(long, default_value_t = 100, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=GARBAGE_CONNECTIONS_MAX))]
    pub(crate) garbage: u64,
    /// Garbage messages per second, over all connections: 1 to 1000000
    #[arg(long, default_value_t = 10_000, value_name = "MESSAGES/S",
          value_parser = clap::value_parser!(u64).range(1..=RATE_MAX))]
    pub(crate) messages: u64,
    /// Checks per second of the well-behaved client, open loop: 1 to 1000000
    #[arg(long, default_value_t = 1_000, value_name = "CHECKS/S",
          value_parser = clap::value_parser!(u64).range(1..=RATE_MAX))]
    pub(crate) rate: u64,
    /// Rounds, each with a quiet, a control and an abused phase: 1 to 99
    #[arg(long, default_value_t = 7, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=ROUNDS_MAX))]
    pub(crate) rounds: u64,
    /// How long each phase lasts: up to 20s
    #[arg(long, default_value = "3s", value_name = "TIME", value_parser = parse_phase)]
    pub(crate) phase: Duration,
    /// CPUs of the node and of the bench, SERVER:CLIENT, such as 0:1 [default: all]
    #[arg(long, value_name = "CPUS:CPUS")]
    pub(crate) pin: Option<Pins>,
    /// Path of rlnode [default: next to this program]
    #[arg(long, value_name = "PATH")]
    pub(crate) rlnode: Option<PathBuf>,
}

impl AbuseOptions {
    /// The listeners to test.
    pub(super) fn listeners(&self) -> &[AbusedListener] {
        if self.listener.is_empty() { &AbusedListener::ALL } else { &self.listener }
    }

    /// Raises the soft limit of open files to the hard limit.
    ///
    /// # Errors
    /// Fails if the hard limit is too low for the connections, or the system refuses.
    pub(super) fn raise_open_files(&self) -> Result<(), BenchError> {
        const OTHER_FILES: u64 = 256;
        crate::procfs::raise_open_files(
            self.idle + self.garbage + OTHER_FILES,
            "raise it or lower `--idle`",
        )
    }
}

fn parse_phase(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    if duration.is_zero() || duration > PHASE_MAX {
        return Err(format!("`{text}` is not a valid phase length; write 1ms to 20s"));
    }
    Ok(duration)
}

#[cfg(test)]
impl AbuseOptions {
    /// The defaults of the command line.
    pub(super) fn for_tests() -> Self {
        Self {
            listener: Vec::new(),
            idle: 10_000,
            garbage: 100,
            messages: 10_000,
            rate: 1_000,
            rounds: 7,
            phase: Duration::from_secs(3),
            pin: None,
            rlnode: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_phase_ends_before_an_idle_connection_does() {
        assert_eq!(parse_phase("20s"), Ok(PHASE_MAX));
        for text in ["0s", "21s", "x"] {
            assert!(parse_phase(text).unwrap_err().contains(&format!("`{text}`")), "{text}");
        }
    }
}
