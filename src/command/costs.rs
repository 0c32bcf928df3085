//! `--cost` and `--unit`: the costs of a check, a reservation or a commit.

use clap::Args;
use limiter::internals::{COSTS_MAX, DEFAULT_UNIT};
use limiter::{Costs, Request};
use serde_json::Value;

use super::check::parse_units;

/// The costs on a command line. The command that has them sets the help of `--cost`.
#[derive(Debug, Args)]
pub(super) struct CostArgs {
    #[arg(long, value_name = "[UNIT=]N", value_parser = parse_amount)]
    cost: Vec<UnitAmount>,
    /// Unit of an amount that names none
    #[arg(long, default_value = DEFAULT_UNIT, requires = "cost")]
    unit: String,
}

/// A number of units, and their name unless `--unit` supplies it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UnitAmount {
    unit: Option<String>,
    units: u64,
}

/// Parses `N` or `UNIT=N`.
pub(super) fn parse_amount(text: &str) -> Result<UnitAmount, String> {
    let (unit, units) = text.rsplit_once('=').map_or((None, text), |(unit, n)| (Some(unit), n));
    Ok(UnitAmount { unit: unit.map(str::to_owned), units: parse_units(units)? })
}

impl CostArgs {
    /// Returns the costs by unit.
    ///
    /// # Errors
    /// A node would refuse them.
    pub(super) fn to_costs(&self) -> Result<Costs<'_>, String> {
        if self.cost.len() > COSTS_MAX {
            return Err(format!("there are {} costs; give {COSTS_MAX} at most", self.cost.len()));
        }
        let costs = self.cost.iter().map(|amount| self.resolve(amount)).collect();
        let mut request = Request::check(b"", b"-");
        request.costs = costs;
        request.validate().map_err(|error| error.to_string())?;
        Ok(request.costs)
    }

    /// Returns the minimums of these costs by unit.
    ///
    /// # Errors
    /// The costs are invalid, or a minimum has no cost of its own.
    pub(super) fn to_minimums<'a>(
        &'a self,
        amounts: &'a [UnitAmount],
    ) -> Result<Costs<'a>, String> {
        let (costs, mut minimums) = (self.to_costs()?, Costs::new());
        for (unit, units) in amounts.iter().map(|amount| self.resolve(amount)) {
            let is_in = |list: &Costs<'_>| list.iter().any(|(known, _)| *known == unit);
            let shown = String::from_utf8_lossy(unit);
            if !is_in(&costs) {
                return Err(format!("the unit `{shown}` has a minimum but no cost; give --cost"));
            }
            if is_in(&minimums) {
                return Err(format!("the unit `{shown}` has two minimums; give one"));
            }
            minimums.push((unit, units));
        }
        Ok(minimums)
    }

    fn resolve<'a>(&'a self, amount: &'a UnitAmount) -> (&'a [u8], u64) {
        let unit = amount.unit.as_deref().unwrap_or(&self.unit);
        (if unit.is_empty() { DEFAULT_UNIT } else { unit }.as_bytes(), amount.units)
    }
}

/// Converts amounts by unit to a JSON object.
pub(super) fn to_json(amounts: &Costs<'_>) -> Value {
    amounts.iter().map(|(unit, units)| (String::from_utf8_lossy(unit), *units)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_amount_has_its_own_unit_or_that_of_the_command() {
        let cost = ["5", "a=b=6", "=7"].map(|text| parse_amount(text).expect(text)).into();
        let arguments = CostArgs { cost, unit: "tokens".to_owned() };
        let costs = arguments.to_costs().expect("valid costs");
        assert_eq!(costs.as_slice(), [(&b"tokens"[..], 5), (b"a=b", 6), (b"requests", 7)]);
        for text in ["tokens", "tokens=", "tokens=+5"] {
            assert!(parse_amount(text).is_err(), "{text}");
        }
    }
}
