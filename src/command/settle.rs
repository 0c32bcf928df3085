//! `rlnode commit`, `rlnode release` and `rlnode renew`: settle a reservation by its id, and print
//! the outcome.

use std::time::Duration;

use clap::Args;
use client::{SettleError, blocking};
use config::display;
use limiter::internals::unknown_variant;
use limiter::{ReservationId, SettleOutcome, Settled, Settlement};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Console;
use super::check_json::{ms, to_line};
use super::costs::{self, CostArgs};
use super::delivery::{Deliverable, DeliveryArgs, Undelivered};
use super::http_client::{Operator, RequestFailure};
use super::reserve::parse_ttl;
use crate::exit::Exit;

const EXIT_CODES: &str = "Exit codes: 0 if accepted, 1 if the reservation is unknown, expired or \
                          already settled, 2 if the node refuses the request or does not answer.";

/// Charge the real cost of a reservation made by `check --reserve`
#[derive(Debug, Args)]
#[command(mut_arg("cost", |cost| cost.help("Real cost; may be repeated [default: what was granted]")))]
#[command(after_help = EXIT_CODES)]
pub(crate) struct CommitArgs {
    #[command(flatten)]
    costs: CostArgs,
    #[command(flatten)]
    settle: SettleArgs,
}

/// Return all units of a reservation
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct ReleaseArgs {
    #[command(flatten)]
    settle: SettleArgs,
}

/// Keep a reservation open for longer
///
/// To renew a certificate, use `rlnode cert renew`.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct RenewArgs {
    /// Keep it open for at least this long from now, such as 5m [default: the last one]
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    ttl: Option<Duration>,
    #[command(flatten)]
    settle: SettleArgs,
}

/// The arguments that all three commands take.
#[derive(Debug, Args)]
struct SettleArgs {
    /// Id that `rlnode check --reserve` printed
    id: ReservationId,
    #[command(flatten)]
    delivery: DeliveryArgs,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl CommitArgs {
    /// Sends the commit and prints the outcome.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let settlement = self.costs.to_costs().map(Settlement::Commit);
        output.print_verdict(settlement.and_then(|it| self.settle.send(it)))
    }
}

impl ReleaseArgs {
    /// Sends the release and prints the outcome.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        output.print_verdict(self.settle.send(Settlement::Release))
    }
}

impl RenewArgs {
    /// Sends the renewal and prints the outcome.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        output.print_verdict(self.settle.send(Settlement::Renew(self.ttl)))
    }
}

impl SettleArgs {
    /// Returns whether the node accepted `settlement`, and the text to print.
    fn send(&self, settlement: Settlement<'_>) -> Result<(bool, String), String> {
        let outgoing = OutgoingSettlement { id: self.id, settlement };
        let settled = self.delivery.send(&outgoing)?;
        let text =
            if self.json { to_line(&settled) } else { settled.describe(&outgoing.settlement) };
        Ok((settled.accepted, text))
    }
}

/// A settlement that is ready to be sent. The costs of a commit are valid.
struct OutgoingSettlement<'a> {
    id: ReservationId,
    settlement: Settlement<'a>,
}

impl Deliverable for OutgoingSettlement<'_> {
    type Reply = PrintedOutcome;

    #[deny(clippy::wildcard_enum_match_arm)]
    fn send_frame(&self, client: &mut blocking::Client) -> Result<PrintedOutcome, Undelivered> {
        let settled = match &self.settlement {
            Settlement::Commit(costs) => client.commit_with_unknown(self.id, costs),
            Settlement::Release => client.release(self.id).map(|it| (it, Vec::new())),
            Settlement::Renew(ttl) => client.renew(self.id, *ttl).map(|it| (it, Vec::new())),
            _ => unknown_variant(),
        };
        match settled {
            Ok(settled) => Ok(PrintedOutcome::new(settled)),
            Err(SettleError::Unanswered(silence)) => Err(Undelivered::Silent(silence)),
            Err(other) => Err(Undelivered::Refused(other.to_string())),
        }
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn send_http(
        &self,
        node: &Operator,
        timeout: Duration,
    ) -> Result<PrintedOutcome, RequestFailure> {
        let id = self.id.to_string();
        let (path, body) = match &self.settlement {
            Settlement::Commit(costs) => {
                ("/v1/commit", json!({"id": id, "costs": costs::to_json(costs)}))
            }
            Settlement::Release => ("/v1/release", json!({"id": id})),
            Settlement::Renew(ttl) => ("/v1/renew", json!({"id": id, "ttl_ms": ms(*ttl)})),
            _ => unknown_variant(),
        };
        node.post(path, &body, timeout)
    }

    /// The client resends a frame, so its last failure does not tell whether a node applied one.
    fn consequence(&self, _may_have_applied: bool) -> &'static str {
        "the command is safe to repeat"
    }
}

/// The answer to a settlement: `--json` prints it, and the HTTP listener returns it.
#[derive(Serialize, Deserialize)]
struct PrintedOutcome {
    outcome: String,
    accepted: bool,
    ttl_ms: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unknown_units: Vec<String>,
}

impl PrintedOutcome {
    fn new((Settled { outcome, ttl, .. }, unknown): (Settled, Vec<&[u8]>)) -> Self {
        Self {
            unknown_units: unknown
                .iter()
                .map(|it| String::from_utf8_lossy(it).into_owned())
                .collect(),
            outcome: outcome.as_str().to_owned(),
            accepted: outcome.is_accepted(),
            ttl_ms: ttl.to_ms().expect("a time to live is finite"),
        }
    }

    /// Formats the outcome's word and its meaning for `settlement`.
    #[deny(clippy::wildcard_enum_match_arm)]
    fn describe(&self, settlement: &Settlement<'_>) -> String {
        let known = SettleOutcome::ALL.into_iter().find(|it| it.as_str() == self.outcome);
        let ttl = display::duration_ms(self.ttl_ms);
        let renewed = format!("renewed for {ttl}");
        let describe = |outcome| match outcome {
            SettleOutcome::Ok => match settlement {
                Settlement::Commit(_) => "committed",
                Settlement::Release => "released",
                Settlement::Renew(_) => &renewed,
                _ => unknown_variant(),
            },
            SettleOutcome::Pending => "recorded; the node that keeps the reservation applies it",
            SettleOutcome::Late => "the reservation had expired; the cost is still charged",
            SettleOutcome::Repeated => "the reservation was settled before; nothing changed",
            SettleOutcome::Expired => "the reservation had expired; nothing changed",
            SettleOutcome::Unknown => "the node does not know this id; nothing changed",
            _ => unknown_variant(),
        };
        // A newer node may have more outcomes.
        let unknown_outcome = if self.accepted { "accepted" } else { "nothing changed" };
        let meaning = known.map_or(unknown_outcome, describe);
        let units = self.unknown_units.iter();
        let unknown = units.map(|it| format!("; no limit counts `{}`", it.escape_debug()));
        format!("{}: {meaning}{}", self.outcome, unknown.collect::<Vec<_>>().concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_of_a_newer_node_is_described_by_its_acceptance() {
        for (accepted, want) in [(true, "moved: accepted"), (false, "moved: nothing changed")] {
            let outcome = PrintedOutcome {
                outcome: "moved".to_owned(),
                accepted,
                ttl_ms: 0,
                unknown_units: Vec::new(),
            };
            assert_eq!(outcome.describe(&Settlement::Release), want);
        }
    }
}
