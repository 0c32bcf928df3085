//! The table of `rlnode-sim fleet`: one run for each combination of its arguments.

use super::{CallerWait, FleetFault, FleetFigures, FleetKeys, FleetRun, LAN_NS};
use crate::clock::{MS, SECOND};
use crate::scenario::{LimitSpec, Mode, SimAlgorithm};

const LIMITS: [&str; 4] = ["5/15m", "10/s", "100/min", "100/s"];
const SIZES: [usize; 3] = [3, 8, 16];
/// The default checks per second on each member.
const ZIPF_PER_S: u64 = 10_000;
const NEW_PER_S: u64 = 300;
const HEAD: &str = "| limit | mode | keys | checks/s | N | round trip | wait | needless | of bursts | overshoot \
                    | utilisation | `share` | deferred | p99 | batches/s | messages/s |\n\
                    |---|---|---|---|---|---|---|---|---|---|---|---|---|---|---|---|";

const FAULT_HEAD: &str = "| limit | mode | keys | N | fault | late peers | needless | of bursts | honest p99 \
                          | overshoot |\n|---|---|---|---|---|---|---|---|---|---|";

/// The runs that a command line selects.
#[derive(Clone, Debug, Default)]
pub struct FleetTable {
    limits: Vec<(String, LimitSpec)>,
    keys: Vec<FleetKeys>,
    sizes: Vec<usize>,
    modes: Vec<Mode>,
    round_trips_ns: Vec<u64>,
    wait: Option<CallerWait>,
    per_s: Option<u64>,
    for_s: Option<u64>,
    faults: Vec<Option<FleetFault>>,
    waits_for_late_peers: Vec<bool>,
    seed: u64,
}

impl FleetTable {
    /// Parses the arguments of `rlnode-sim fleet`, apart from the `sizes`, the `modes` and the `algorithm`.
    ///
    /// # Errors
    /// Names the argument that is unknown or out of range.
    pub fn parse(
        words: &[String],
        sizes: Vec<usize>,
        modes: Vec<Mode>,
        algorithm: SimAlgorithm,
    ) -> Result<Self, String> {
        if let Some(size) =
            sizes.iter().find(|size| !(2..=limiter::internals::MEMBERS_MAX).contains(size))
        {
            return Err(format!("`N={size}` is not from 2 to {}", limiter::internals::MEMBERS_MAX));
        }
        let mut table = Self { sizes, modes, ..Self::default() };
        for word in words {
            let (name, value) = word.split_once('=').unwrap_or((word, ""));
            let number = || {
                let number = value.parse().ok().filter(|number| (1..=1_000_000).contains(number));
                number.ok_or_else(|| format!("`{word}` needs a number from 1 to 1,000,000"))
            };
            match name {
                "zipf" => table.keys.push(FleetKeys::Zipf),
                "new" => table.keys.push(FleetKeys::New),
                "floods" => table.keys.push(FleetKeys::Floods),
                "skipping" => table.waits_for_late_peers.push(false),
                "waiting" => table.waits_for_late_peers.push(true),
                "lan" => table.round_trips_ns.push(LAN_NS),
                "rtt" => table.round_trips_ns.push(number()? * MS),
                "fixed" => table.wait = Some(CallerWait::Fixed),
                "needed" => table.wait = Some(CallerWait::Needed),
                "checks" => table.per_s = Some(number()?),
                "seconds" => table.for_s = Some(number()?),
                "seed" => table.seed = number()?,
                _ if let fault @ Some(_) = FleetFault::from_word(name) => table.faults.push(fault),
                _ => table.add_limit(word, algorithm)?,
            }
        }
        if table.limits.is_empty() {
            LIMITS.iter().try_for_each(|word| table.add_limit(word, algorithm))?;
        }
        Ok(table)
    }

    /// Prints each row as soon as it is computed, and returns the number of violations.
    ///
    /// # Errors
    /// Fails if the limiter rejects the parameters.
    pub fn print(&self, mut emit: impl FnMut(&str)) -> Result<u64, String> {
        emit(if self.faults.is_empty() { HEAD } else { FAULT_HEAD });
        let mut violations = 0;
        for (name, limit) in &self.limits {
            for run in self.runs(*limit).into_iter().flat_map(|run| self.with_faults(run)) {
                for &mode in &self.modes {
                    let run = FleetRun { limit: limit.in_mode(mode, run.nodes), ..run };
                    let figures = run.measure()?;
                    emit(&format!("| `{name}` | {} {}", mode.as_str(), cells(&run, &figures)));
                    figures.violations.iter().for_each(|what| emit(&format!("BROKEN: {what}")));
                    violations += figures.violations.len() as u64;
                }
            }
        }
        Ok(violations)
    }

    fn add_limit(&mut self, word: &str, algorithm: SimAlgorithm) -> Result<(), String> {
        let unknown = || format!("`{word}` is neither an option nor a limit such as `5/15m`");
        self.limits.push((word.to_owned(), parse_limit(word).ok_or_else(unknown)?.by(algorithm)));
        Ok(())
    }

    fn runs(&self, limit: LimitSpec) -> Vec<FleetRun> {
        let mut runs = Vec::new();
        for &keys in given_or(&self.keys, &[FleetKeys::Zipf, FleetKeys::New]) {
            let per_s = if keys == FleetKeys::Zipf { ZIPF_PER_S } else { NEW_PER_S };
            for &round_trip_ns in given_or(&self.round_trips_ns, &[LAN_NS]) {
                let wait =
                    if round_trip_ns == LAN_NS { CallerWait::Fixed } else { CallerWait::Needed };
                runs.extend(given_or(&self.sizes, &SIZES).iter().map(|&nodes| FleetRun {
                    nodes,
                    limit,
                    round_trip_ns,
                    wait: self.wait.unwrap_or(wait),
                    keys,
                    per_s: self.per_s.unwrap_or(per_s),
                    for_s: self.for_s.unwrap_or(4),
                    fault: None,
                    waits_for_late_peers: false,
                    seed: self.seed,
                }));
            }
        }
        runs
    }

    fn with_faults(&self, run: FleetRun) -> impl Iterator<Item = FleetRun> {
        given_or(&self.faults, &[None]).iter().flat_map(move |&fault| {
            let settings = given_or(&self.waits_for_late_peers, &[false]).iter();
            settings.map(move |&waits_for_late_peers| FleetRun {
                fault,
                waits_for_late_peers,
                ..run
            })
        })
    }
}

fn given_or<'a, T>(given: &'a [T], default: &'a [T]) -> &'a [T] {
    if given.is_empty() { default } else { given }
}

/// Parses `COUNT/PERIOD`. The burst is the count.
fn parse_limit(word: &str) -> Option<LimitSpec> {
    let (count, period) = word.split_once('/')?;
    let (times, unit) = period.split_at(period.find(char::is_alphabetic)?);
    let times: u64 = if times.is_empty() { 1 } else { times.parse().ok()? };
    let unit_s = match unit {
        "s" => 1,
        "m" | "min" => 60,
        "h" => 3_600,
        _ => return None,
    };
    let count = count.parse().ok()?;
    Some(LimitSpec::balanced(count, count, times.checked_mul(unit_s * SECOND)?))
}

/// The cells of a row, after those of the limit and the mode.
fn cells(run: &FleetRun, figures: &FleetFigures) -> String {
    let keys = match run.keys {
        FleetKeys::Zipf => "Zipf",
        FleetKeys::New => "new",
        FleetKeys::Floods => "floods",
    };
    if let Some(fault) = run.fault {
        return format!(
            "| {keys} | {} | {} | {} | {:.2} % | {:.2} % | {:.1} ms | {} |",
            run.nodes,
            fault.as_str(),
            if run.waits_for_late_peers { "waiting" } else { "skipping" },
            figures.needless_percent,
            figures.bursts_denied_percent,
            figures.honest_p99_ms,
            figures.overshoot_units,
        );
    }
    let wait = if run.wait == CallerWait::Fixed { "fixed" } else { "needed" };
    let round_trip = match run.round_trip_ns {
        LAN_NS => "LAN".to_owned(),
        ns => format!("{} ms", ns / MS),
    };
    format!(
        "| {keys} | {} | {} | {round_trip} | {wait} | {:.3} % | {:.2} % | {} | {:.1} % \
         | {:.1} % | {:.2} % | {:.1} ms | {:.0} | {:.0} |",
        run.per_s,
        run.nodes,
        figures.needless_percent,
        figures.bursts_denied_percent,
        figures.overshoot_units,
        figures.utilisation_percent,
        figures.share_percent,
        figures.deferred_percent,
        figures.p99_ms,
        figures.batches_per_s,
        figures.messages_per_s,
    )
}
