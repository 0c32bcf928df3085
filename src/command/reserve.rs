//! The part of `rlnode check` that `--reserve` adds: its options, its request and its output.

use std::fmt;
use std::time::Duration;

use clap::Args;
use client::{Answer, blocking};
use compact::SortedMap;
use config::{display, parse_time};
use limiter::{Request, ReserveOptions};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serving::listener::http::decision::DecisionJson;

use super::check_json::{ms, request_json, to_answer};
use super::costs::{self, CostArgs, UnitAmount, parse_amount};
use super::delivery::{Deliverable, Undelivered, from_node, max_wait_ms};
use super::http_client::{Operator, RequestFailure};

#[derive(Debug, Args)]
pub(super) struct ReserveArgs {
    /// Reserve the cost as an estimate and print the id for commit, release and renew
    #[arg(long, conflicts_with = "op")]
    reserve: bool,
    /// Reserve as much of the cost as is left, but at least this; may be repeated
    #[arg(long, value_name = "[UNIT=]N", value_parser = parse_amount, requires = "reserve")]
    min_cost: Vec<UnitAmount>,
    /// Time to live of the reservation, such as 5m [default: the lease of its slots, else 1m]
    #[arg(long, value_name = "TIME", value_parser = parse_ttl, requires = "reserve")]
    ttl: Option<Duration>,
}

impl ReserveArgs {
    /// Returns the options of the reservation, or `None` without `--reserve`.
    ///
    /// # Errors
    /// The minimums do not fit `costs`.
    pub(super) fn to_options<'a>(
        &'a self,
        costs: &'a CostArgs,
    ) -> Result<Option<ReserveOptions<'a>>, String> {
        let min_costs = costs.to_minimums(&self.min_cost)?;
        Ok(self
            .reserve
            .then_some(ReserveOptions::default().with_ttl(self.ttl).with_min_costs(min_costs)))
    }
}

pub(super) fn parse_ttl(text: &str) -> Result<Duration, String> {
    parse_time(text).map(Duration::from_nanos)
}

/// A reserve that is ready to be sent.
pub(super) struct OutgoingReserve<'a> {
    pub request: Request<'a>,
    pub options: ReserveOptions<'a>,
}

impl Deliverable for OutgoingReserve<'_> {
    type Reply = (Answer, Option<PrintedReservation>);

    fn send_frame(&self, client: &mut blocking::Client) -> Result<Self::Reply, Undelivered> {
        let (answer, guard) = client.reserve(&self.request, &self.options)?;
        let answer = from_node(answer)?;
        let reservation = guard.map(|guard| {
            let units = self.request.costs.iter().map(|(unit, _)| String::from_utf8_lossy(unit));
            PrintedReservation {
                granted: units.map(String::from).zip(guard.granted().iter().copied()).collect(),
                ttl_ms: ms(guard.ttl()).expect("a node grants a time to live"),
                id: guard.detach().expect("a node grants an id").to_string(),
            }
        });
        Ok((answer, reservation))
    }

    fn send_http(&self, node: &Operator, timeout: Duration) -> Result<Self::Reply, RequestFailure> {
        let mut body = request_json(&self.request);
        body["min_costs"] = costs::to_json(&self.options.min_costs);
        body["ttl_ms"] = json!(ms(self.options.ttl));
        body["max_wait_ms"] = json!(max_wait_ms(timeout));
        let ReserveJson { decision, reservation } = node.post("/v1/reserve", &body, timeout)?;
        Ok((to_answer(decision), reservation))
    }

    fn consequence(&self, may_have_applied: bool) -> &'static str {
        if may_have_applied {
            "a reservation may have been made, and expires by itself"
        } else {
            "nothing was reserved"
        }
    }
}

/// The answer to a reserve: `--json` prints it, and the HTTP listener returns it.
#[derive(Serialize, Deserialize)]
pub(super) struct ReserveJson {
    #[serde(flatten)]
    pub decision: DecisionJson<'static>,
    pub reservation: Option<PrintedReservation>,
}

/// An open reservation. As text, it is one line whose second word is the id.
#[derive(Serialize, Deserialize)]
pub(super) struct PrintedReservation {
    id: String,
    ttl_ms: u64,
    granted: SortedMap<String, u64>,
}

impl fmt::Display for PrintedReservation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ttl = display::duration_ms(self.ttl_ms);
        write!(f, "reservation {} expires in {ttl}", self.id)?;
        if !self.granted.is_empty() {
            f.write_str("; granted")?;
        }
        self.granted.iter().try_for_each(|(unit, units)| write!(f, " {unit}={units}"))
    }
}
