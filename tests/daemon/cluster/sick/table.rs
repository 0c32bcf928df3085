//! Sums up the needless denials and the overshoot under one condition, as a row of Markdown.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::clients::{Caller, Exchange, UNITS};

pub(super) const HEADER: &str = "\
    | one host is | first logins denied | bursts denied | known users denied | p99 | longest \
    | floods | mean overshoot | worst overshoot |\n|---|---|---|---|---|---|---|---|---|";
const HONEST: [Caller; 3] = [Caller::Login, Caller::Burst, Caller::Known];

#[derive(Default)]
pub(super) struct Row {
    /// In the order of [`HONEST`].
    denials: [Denials; 3],
    latencies: Vec<Duration>,
    /// The units that each flooding key got.
    floods: BTreeMap<u64, u64>,
}

#[derive(Clone, Copy, Default)]
struct Denials {
    checks: u64,
    denied: u64,
}

impl Row {
    /// Adds the answers of the `healthy` nodes, and the floods at the `sick` one.
    pub(super) fn add(&mut self, healthy: &[Exchange], sick: &[Exchange]) {
        let granted = |it: &Exchange| it.passed.iter().flatten().filter(|it| **it).count() as u64;
        for (caller, denials) in HONEST.into_iter().zip(&mut self.denials) {
            for exchange in healthy.iter().filter(|it| it.caller == caller) {
                denials.checks += exchange.keys.len() as u64;
                denials.denied += exchange.keys.len() as u64 - granted(exchange);
                self.latencies.push(exchange.latency);
            }
        }
        self.latencies.sort_unstable();
        for exchange in healthy.iter().chain(sick).filter(|it| it.caller == Caller::Flood) {
            *self.floods.entry(exchange.keys[0]).or_default() += granted(exchange);
        }
    }
}

/// Writes all cells but the first.
impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Denials { checks, denied } in self.denials {
            write!(f, "{denied} of {checks} ({}) | ", percent(denied, checks))?;
        }
        let p99 = self.latencies.get(self.latencies.len() * 99 / 100);
        for latency in [p99, self.latencies.last()] {
            write!(f, "{:.1?} | ", latency.copied().unwrap_or_default())?;
        }
        let floods = self.floods.len() as u64;
        let overshoots = || self.floods.values().map(|it| it.saturating_sub(UNITS));
        let mean = percent(overshoots().sum(), floods * UNITS);
        write!(f, "{floods} | {mean} | {} |", percent(overshoots().fold(0, u64::max), UNITS))
    }
}

fn percent(part: u64, whole: u64) -> String {
    let hundredths = (part * 10_000).div_ceil(whole.max(1));
    format!("{}.{:02} %", hundredths / 100, hundredths % 100)
}
