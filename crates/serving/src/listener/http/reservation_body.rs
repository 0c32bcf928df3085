//! The parsers for the JSON bodies of `POST /v1/reserve`, `/v1/commit`, `/v1/release` and
//! `/v1/renew`.
//!
//! Parsing is pure, and as strict as that of a check.

use std::time::Duration;

use limiter::internals::DEFAULT_UNIT;
use limiter::{ReservationId, ReserveOptions, Settlement};
use serde::Deserialize;

use super::check::{
    InvalidHttpRequest, JsonObject, JsonU64, OwnedCosts, Pairs, ParsedCheck, RawCheckBody,
    costs_of, parse_json,
};

/// The parsed body of `POST /v1/reserve`.
#[derive(Debug, PartialEq, Eq)]
pub struct ParsedReserve {
    /// The request, whose costs are the estimate.
    pub check: ParsedCheck,
    /// The minimum of each of those costs, in their order.
    minimums: Vec<Option<u64>>,
    ttl: Option<Duration>,
}

impl ParsedReserve {
    /// Parses the body of `POST /v1/reserve`.
    ///
    /// # Errors
    /// The body is not JSON of the documented form, has an unknown field, exceeds a bound, or has a
    /// minimum without a cost.
    pub fn from_body(body: &[u8]) -> Result<Self, InvalidHttpRequest> {
        let JsonObject::<RawReserveBody>(raw) = parse_json(body)?;
        let check = RawCheckBody {
            checks: None,
            op: None,
            endpoint: raw.endpoint,
            key: raw.key,
            key_b64: raw.key_b64,
            attributes: raw.attributes,
            cost: raw.cost,
            costs: raw.costs,
            max_wait_ms: raw.max_wait_ms,
            details: raw.details,
        };
        let check = check.validate()?;
        let min_costs = costs_of("min_cost", raw.min_cost, raw.min_costs)?;
        let minimums = minimums_of(&check.costs, &min_costs)?;
        Ok(Self { check, minimums, ttl: to_duration(raw.ttl_ms) })
    }

    /// Borrows the data as options for the limiter.
    pub fn to_options(&self) -> ReserveOptions<'_> {
        let ranges = self.check.costs.iter().zip(&self.minimums);
        let min_costs = ranges.filter_map(|((unit, _), minimum)| Some((&**unit, (*minimum)?)));
        ReserveOptions::default().with_ttl(self.ttl).with_min_costs(min_costs.collect())
    }
}

/// Assigns each minimum to its cost. A minimum without a cost is refused, because a misspelt unit
/// would otherwise turn the range off unnoticed.
fn minimums_of(
    costs: &OwnedCosts,
    min_costs: &OwnedCosts,
) -> Result<Vec<Option<u64>>, InvalidHttpRequest> {
    let mut minimums = vec![None; costs.len()];
    for (unit, minimum) in min_costs {
        let unit = full_name(unit);
        let refuse =
            |why| InvalidHttpRequest::new(format!("the unit `{}` {why}", unit.escape_ascii()));
        let Some(index) = costs.iter().position(|(known, _)| full_name(known) == unit) else {
            return Err(refuse("has a minimum but no cost; send its estimate too"));
        };
        if minimums[index].replace(*minimum).is_some() {
            return Err(refuse("has two minimums; send one"));
        }
    }
    Ok(minimums)
}

fn full_name(unit: &[u8]) -> &[u8] {
    if unit.is_empty() { DEFAULT_UNIT.as_bytes() } else { unit }
}

/// The parsed body of `POST /v1/commit`, `/v1/release` or `/v1/renew`.
#[derive(Debug, PartialEq, Eq)]
pub struct ParsedSettlement {
    /// The reservation to settle.
    pub id: ReservationId,
    settlement: SettlementFields,
}

#[derive(Debug, PartialEq, Eq)]
enum SettlementFields {
    Commit(OwnedCosts),
    Release,
    Renew(Option<Duration>),
}

impl ParsedSettlement {
    /// Parses the body of `POST /v1/commit`.
    ///
    /// # Errors
    /// The body is not JSON of the documented form, has an unknown field, or exceeds a bound.
    pub fn from_commit(body: &[u8]) -> Result<Self, InvalidHttpRequest> {
        let JsonObject(RawCommitBody { id, cost, costs }) = parse_json(body)?;
        Self::new(&id, SettlementFields::Commit(costs_of("cost", cost, costs)?))
    }

    /// Parses the body of `POST /v1/release`.
    ///
    /// # Errors
    /// As [`Self::from_commit`].
    pub fn from_release(body: &[u8]) -> Result<Self, InvalidHttpRequest> {
        let JsonObject(RawReleaseBody { id }) = parse_json(body)?;
        Self::new(&id, SettlementFields::Release)
    }

    /// Parses the body of `POST /v1/renew`.
    ///
    /// # Errors
    /// As [`Self::from_commit`].
    pub fn from_renew(body: &[u8]) -> Result<Self, InvalidHttpRequest> {
        let JsonObject(RawRenewBody { id, ttl_ms }) = parse_json(body)?;
        Self::new(&id, SettlementFields::Renew(to_duration(ttl_ms)))
    }

    fn new(id: &str, settlement: SettlementFields) -> Result<Self, InvalidHttpRequest> {
        let id = id.parse().map_err(|error| InvalidHttpRequest::new(format!("`id`: {error}")))?;
        Ok(Self { id, settlement })
    }

    /// Borrows the data as a settlement for the limiter.
    pub fn to_settlement(&self) -> Settlement<'_> {
        match &self.settlement {
            SettlementFields::Commit(costs) => {
                Settlement::Commit(costs.iter().map(|(unit, cost)| (&**unit, *cost)).collect())
            }
            SettlementFields::Release => Settlement::Release,
            SettlementFields::Renew(ttl) => Settlement::Renew(*ttl),
        }
    }
}

fn to_duration(ms: Option<JsonU64>) -> Option<Duration> {
    ms.map(|JsonU64(ms)| Duration::from_millis(ms))
}

/// It repeats the fields of a check, because serde cannot refuse unknown fields beside flattened
/// ones.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawReserveBody {
    endpoint: Option<String>,
    key: Option<String>,
    key_b64: Option<String>,
    attributes: Option<Pairs<String>>,
    cost: Option<JsonU64>,
    costs: Option<Pairs<JsonU64>>,
    min_cost: Option<JsonU64>,
    min_costs: Option<Pairs<JsonU64>>,
    ttl_ms: Option<JsonU64>,
    max_wait_ms: Option<JsonU64>,
    details: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawCommitBody {
    id: String,
    cost: Option<JsonU64>,
    costs: Option<Pairs<JsonU64>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawReleaseBody {
    id: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawRenewBody {
    id: String,
    ttl_ms: Option<JsonU64>,
}

#[cfg(test)]
mod tests {
    use super::super::check::{CheckBody, parse_body};
    use super::*;

    #[test]
    fn a_reserve_has_every_field_of_a_check() {
        let body = br#"{"endpoint":"POST /x","key_b64":"/w==","details":true,"max_wait_ms":3,
                        "costs":{"tokens":7},"attributes":{"plan":"pro"}}"#;
        let reserve = ParsedReserve::from_body(body).expect("a valid body");
        assert_eq!(reserve.to_options(), ReserveOptions::default());
        assert_eq!(parse_body(body), Ok(CheckBody::One(Box::new(reserve.check))));
    }

    #[test]
    fn a_minimum_finds_its_cost_under_either_name_of_the_default_unit() {
        let body = br#"{"key":"a","costs":{"":9,"cents":5,"tokens":700},"ttl_ms":1500,
                        "min_costs":{"tokens":100,"requests":0}}"#;
        let reserve = ParsedReserve::from_body(body).expect("a valid body");
        let ReserveOptions { ttl, min_costs, .. } = reserve.to_options();
        assert_eq!(ttl, Some(Duration::from_millis(1_500)));
        assert_eq!(min_costs.as_slice(), [(&b""[..], 0), (&b"tokens"[..], 100)]);
    }

    #[test]
    fn a_minimum_needs_a_cost_of_its_own() {
        for (fields, want) in [
            (r#""min_cost":1"#, "`requests` has a minimum but no cost"),
            (r#""costs":{"tokens":9},"min_costs":{"token":1}"#, "`token` has a minimum but no"),
            (r#""cost":9,"min_costs":{"":1,"requests":2}"#, "`requests` has two minimums"),
            (r#""cost":9,"min_cost":1,"min_costs":{}"#, "`min_cost` and `min_costs` are both"),
        ] {
            let body = format!(r#"{{"key":"a",{fields}}}"#);
            let error = ParsedReserve::from_body(body.as_bytes()).expect_err(fields);
            assert!(error.message.contains(want), "{error}");
        }
    }
}
