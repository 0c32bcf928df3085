//! Measures one stage: pairs of short phases, without and with the check, under fixed conditions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::{panic, thread};

use bench::error::BenchError;
use clap::ValueEnum;
use serde::Serialize;

use super::figures::{Bursts, CpuTimes, GatewayNodeCounters, GatewayPhase, Pair, StageFigures};
use super::{GatewayBench, PAUSED, WARM_UP, bursts};
use crate::traffic::{LoadTally, SteadyClient};

/// The capacity of the single key of [`CheckedPage::Denied`]. The warm-up drains it.
const DENIED_UNITS: u64 = 100;
/// The capacity of each key of [`CheckedPage::Load`]. No run drains it.
const LOAD_UNITS: u64 = 1_000_000;
/// The size of each stage's range of burst keys. No stage uses them all.
const BURST_KEYS_MAX: u64 = 1 << 32;

/// A checked page. Each has its own limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CheckedPage {
    /// Every request passes.
    Load,
    /// Each key's bucket covers one burst.
    Burst,
    /// Every request is denied.
    Denied,
}

impl CheckedPage {
    pub(super) const ALL: [Self; 3] = [Self::Load, Self::Burst, Self::Denied];

    /// The name of the page and of its limit.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Load => "load",
            Self::Burst => "burst",
            Self::Denied => "denied",
        }
    }

    fn units(self) -> u64 {
        match self {
            Self::Load => LOAD_UNITS,
            Self::Burst => bursts::UNITS,
            Self::Denied => DENIED_UNITS,
        }
    }
}

/// Returns a TOML limit for each page. Buckets refill by one unit per hour, so every checked key
/// stays in the tables.
pub(super) fn limits() -> String {
    let limit = |page: CheckedPage| {
        let (name, units) = (page.as_str(), page.units());
        format!(
            "[[limit]]\nname = '{name}'\nendpoint = 'GET /{name}'\nrate = '1/h'\nburst = {units}\n"
        )
    };
    CheckedPage::ALL.map(limit).concat()
}

/// The conditions of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Stage {
    /// All nodes run.
    Whole,
    /// A peer of the gateway's node is paused throughout.
    OnePaused,
    /// All nodes run, and bursts on new keys make the node wait for its peers.
    Bursts,
    /// The same bursts, while a peer is paused.
    BurstsOnePaused,
    /// All nodes run, and every checked request is denied.
    Denied,
}

impl Stage {
    /// Every stage.
    pub(crate) const ALL: [Self; 5] =
        [Self::Whole, Self::OnePaused, Self::Bursts, Self::BurstsOnePaused, Self::Denied];

    /// The stage's label in the text report.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Whole => "three nodes",
            Self::OnePaused => "one of three paused",
            Self::Bursts => "three nodes, bursts",
            Self::BurstsOnePaused => "one paused, bursts",
            Self::Denied => "three nodes, denied",
        }
    }

    fn has_bursts(self) -> bool {
        matches!(self, Self::Bursts | Self::BurstsOnePaused)
    }

    fn is_paused(self) -> bool {
        matches!(self, Self::OnePaused | Self::BurstsOnePaused)
    }

    fn page(self) -> CheckedPage {
        if self == Self::Denied { CheckedPage::Denied } else { CheckedPage::Load }
    }
}

impl GatewayBench<'_> {
    /// Measures `stage` at `rate`. Its position `number` selects the keys.
    ///
    /// # Errors
    /// Fails if a node or the gateway exits or does not answer.
    pub(super) fn measure(
        &self,
        stage: Stage,
        number: u64,
        rate: u64,
    ) -> Result<StageFigures, BenchError> {
        let mut plain = self.open(None, rate, number)?;
        let mut checked = self.open(Some(stage.page()), rate, number)?;
        plain.run_for(WARM_UP)?;
        checked.run_for(WARM_UP)?;
        let before = GatewayNodeCounters::of(self.gateway_node(), self.options.front)?;
        let paused = stage.is_paused().then(|| &self.fleet.nodes()[PAUSED]);
        if let Some(node) = paused {
            node.pause()?;
        }
        let (pairs, burst) = self.pairs_with_bursts(stage, number, &mut plain, &mut checked)?;
        let counts =
            GatewayNodeCounters::of(self.gateway_node(), self.options.front)?.since(before);
        if let Some(node) = paused {
            node.resume()?;
            self.fleet.wait_until_formed()?;
        }
        let bursts = burst.map(|tally| Bursts::new(&tally, counts.deferred));
        Ok(StageFigures { counts, bursts, ..StageFigures::new(stage, &pairs) })
    }

    /// Measures the pairs while another thread sends the stage's bursts, if any.
    fn pairs_with_bursts(
        &self,
        stage: Stage,
        number: u64,
        plain: &mut SteadyClient,
        checked: &mut SteadyClient,
    ) -> Result<(Vec<Pair>, Option<LoadTally>), BenchError> {
        let stop = AtomicBool::new(false);
        let (target, front) = (self.front.checked(CheckedPage::Burst.as_str()), self.front);
        let first_key = number * BURST_KEYS_MAX;
        thread::scope(|scope| {
            let sending = stage.has_bursts().then(|| {
                scope
                    .spawn(|| bursts::send(&target, first_key, &stop, |time| front.watch_for(time)))
            });
            let pairs = self.pairs(plain, checked);
            stop.store(true, Ordering::Relaxed);
            let burst = sending
                .map(|sending| sending.join().unwrap_or_else(|panic| panic::resume_unwind(panic)))
                .transpose()?;
            Ok((pairs?, burst))
        })
    }

    /// Measures all pairs. Every second pair reverses its phases, to cancel any effect of the
    /// order.
    fn pairs(
        &self,
        plain: &mut SteadyClient,
        checked: &mut SteadyClient,
    ) -> Result<Vec<Pair>, BenchError> {
        let mut pair = |number: u64| {
            Ok(if number.is_multiple_of(2) {
                let without = self.phase(plain)?;
                Pair { without, with: self.phase(checked)? }
            } else {
                let with = self.phase(checked)?;
                Pair { without: self.phase(plain)?, with }
            })
        };
        (0..self.options.pairs).map(&mut pair).collect()
    }

    fn phase(&self, client: &mut SteadyClient) -> Result<GatewayPhase, BenchError> {
        let before = CpuTimes::now(self)?;
        let tally = client.run_for(self.options.phase)?;
        Ok(GatewayPhase { tally, used: CpuTimes::now(self)?.since(before) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_page_has_a_limit_of_its_own() {
        let limits = limits();
        for page in CheckedPage::ALL {
            let name = page.as_str();
            assert_eq!(limits.matches(&format!("endpoint = 'GET /{name}'\n")).count(), 1);
        }
        assert!(limits.ends_with(
            "[[limit]]\nname = 'denied'\nendpoint = 'GET /denied'\nrate = '1/h'\nburst = 100\n"
        ));
    }

    #[test]
    fn stage_labels_are_distinct() {
        let mut words: Vec<_> = Stage::ALL.map(Stage::as_str).to_vec();
        words.sort_unstable();
        words.dedup();
        assert_eq!(words.len(), Stage::ALL.len());
        assert!(Stage::OnePaused.is_paused() && !Stage::OnePaused.has_bursts());
        assert!(Stage::BurstsOnePaused.is_paused() && Stage::BurstsOnePaused.has_bursts());
    }
}
