//! Demand in fixed point: its exponential decay, and the share of a level that it earns.
//!
//! Demand is measured in 1/256 of 2^shift units. The shift depends only on the rate. It makes the
//! whole part of one node's maximum demand fit in 16 bits.

use super::ticks::divide;

/// One, in the fixed point of demand.
pub(crate) const ONE: u64 = 256;
/// Demand below one half counts as idle.
pub(crate) const IDLE: u32 = 128;
/// The nodes divide one in this many units equally, whatever their demand: `1/phi`.
pub(super) const GUARANTEED_PART: u64 = 5;
/// The decay advances in discrete steps.
pub(super) const STEPS_PER_SECOND: u64 = 64;
/// Even the maximum demand decays to zero within this time.
const GONE_SECONDS: u32 = 24;
/// e^(-1/64) in 2^-64.
const STEP: u64 = 18_160_753_814_917_686_419;
/// e^(-k/64) in 2^-64, k from 1: by repeated multiplication, rounded down.
const STEPS: [u64; 64] = {
    let mut steps = [STEP; 64];
    let mut k = 1;
    while k < 64 {
        steps[k] = ((steps[k - 1] as u128 * STEP as u128) >> 64) as u64;
        k += 1;
    }
    steps
};

/// The decay step at `now_ns`, modulo 2^32. It wraps after two years.
pub(crate) fn step_at(now_ns: u64) -> u32 {
    ((now_ns / (1_000_000_000 / STEPS_PER_SECOND)) & 0xffff_ffff) as u32
}

/// A decay factor, as a fraction of 2^64. `None` means exactly 1.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fading(Option<u64>);

impl Fading {
    pub(crate) fn of(steps: u32) -> Self {
        if steps == 0 {
            return Self(None);
        }
        let (seconds, rest) = (steps / 64, steps % 64);
        if seconds >= GONE_SECONDS {
            return Self(Some(0));
        }
        let mut left = if rest == 0 { u64::MAX } else { STEPS[rest as usize - 1] };
        for _ in 0..seconds {
            left = mul(left, STEPS[63]);
        }
        Self(Some(left))
    }

    /// The decayed `demand`, rounded down.
    pub(crate) fn apply(self, demand: u32) -> u32 {
        match self.0 {
            None => demand,
            Some(left) => {
                u32::try_from(mul(left, u64::from(demand))).expect("the factor is below 1")
            }
        }
    }
}

fn mul(a: u64, b: u64) -> u64 {
    ((u128::from(a) * u128::from(b)) >> 64) as u64
}

/// Converts between units and demand for one rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Scale {
    /// Units that refill in a second, times 256.
    rate: u64,
    /// Demand is counted in 2^shift units.
    pub(crate) shift: u8,
}

impl Scale {
    /// The scale of a rule whose bucket has `per_ns` ticks in a nanosecond and `per_unit` in a unit.
    pub(crate) fn new(per_ns: u64, per_unit: u64) -> Self {
        let rate = u128::from(per_ns) * 1_000_000_000 * u128::from(ONE) / u128::from(per_unit);
        let rate = u64::try_from(rate).unwrap_or(u64::MAX);
        let units = rate / ONE + 4;
        let bits = u64::BITS - units.leading_zeros();
        Self {
            rate,
            shift: u8::try_from(bits.saturating_sub(16)).expect("the shift is at most 48"),
        }
    }

    /// The most demand that one of `n` nodes may claim: 1/n of a second's refill, plus 4 units.
    pub(crate) fn fair(self, n: usize) -> u32 {
        let fair = (self.rate / n as u64).saturating_add(4 * ONE) >> self.shift;
        u32::try_from(fair).unwrap_or(u32::MAX)
    }

    /// `units` as demand, rounded up.
    pub(crate) fn demand(self, units: u64) -> u32 {
        let scaled = (u128::from(units) * u128::from(ONE) + (1 << self.shift) - 1) >> self.shift;
        u32::try_from(scaled).unwrap_or(u32::MAX)
    }

    /// Whole units of `demand`, rounded to the nearest.
    pub(crate) fn units(self, demand: u32) -> u64 {
        ((u64::from(demand) << self.shift) + ONE / 2) / ONE
    }

    /// Converts `demand` from a scale with `shift` to this one.
    pub(crate) fn convert(self, demand: u32, shift: u8) -> u32 {
        let wide = u128::from(demand) << shift.min(64);
        u32::try_from(wide >> self.shift).unwrap_or(u32::MAX)
    }
}

/// A node's share of a level, as an exact fraction: `phi/n + (1 - phi) (own + 1/n) / (own + others
/// + 1)` with `phi = 1/5`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DemandFraction {
    part: u64,
    of: u64,
}

impl DemandFraction {
    pub(crate) fn new(n: usize, own: u32, others: u32) -> Self {
        if n <= 1 {
            return Self { part: 1, of: 1 };
        }
        let (n, own) = (n as u64, u64::from(own));
        let all = own + u64::from(others) + ONE;
        Self { part: all + (GUARANTEED_PART - 1) * (n * own + ONE), of: GUARANTEED_PART * n * all }
    }

    /// The least share of one of `n` nodes: `phi/n`.
    pub(crate) fn guaranteed(n: usize) -> Self {
        Self { part: 1, of: GUARANTEED_PART * n as u64 }
    }

    /// The share of `ticks`, which are not negative, rounded down.
    pub(crate) fn of(self, ticks: i128) -> i128 {
        divide(ticks * i128::from(self.part), self.of)
    }
}
