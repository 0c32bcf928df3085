//! `rlnode restart`: replaces the process of a running node without a gap.

use std::time::Duration;

use clap::Args;
use serde_json::Value;
use server::report::exact::VoterJson;
use server::report::status::NodeStatusJson;
use serving::host::clock;

use super::Console;
use super::http_client::TargetArgs;
use crate::exit::Exit;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the new process may take to get its cluster's usage.
const JOIN_NS_MAX: u64 = 60_000_000_000;
/// How long the command then waits for it to reach every member. Some may be down.
const REACH_NS_MAX: u64 = 2_000_000_000;

/// Replace a running node by a new process, without a gap
///
/// A failure leaves the old process running.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 if the new process serves, 1 if it fails, or if the node \
                        refuses the request or does not answer.")]
pub(crate) struct RestartArgs {
    #[command(flatten)]
    target: TargetArgs,
}

impl RestartArgs {
    /// Requests the restart, and waits until the next node of the cluster may follow.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        match self.restart() {
            Ok(NodeStatusJson { node, version, process, freshness, .. }) => {
                let id = process.id;
                output.print_line(&format_args!(
                    "restarted {node}: process {id}, rlnode {version}, {freshness}"
                ));
                Exit::Success
            }
            Err(error) => {
                output.print_error(&error);
                Exit::Refused
            }
        }
    }

    fn restart(&self) -> Result<NodeStatusJson, String> {
        let operator = self.target.operator()?;
        // A new voter, or one without a leader, may need the next host's restart before it can vote.
        let before = operator.get("/v1/status", STATUS_TIMEOUT);
        let has_voted = before.is_ok_and(|status| votes(&status) == Some(true));
        let id = super::number_field(&operator.command("/v1/restart", &Value::Null)?, "process")?;
        let (started_ns, mut joined_ns) = (clock::boot_ns(), None);
        loop {
            let status: NodeStatusJson =
                operator.get("/v1/status", STATUS_TIMEOUT).map_err(|it| {
                    format!(
                        "{it}; the node may have restarted with other listeners, so read its log"
                    )
                })?;
            let (process, now_ns) = (&status.process, clock::boot_ns());
            let is_new = u64::from(process.id) == id;
            if !is_new && !process.restarting {
                let error = process.restart_error.as_deref().unwrap_or("another process answers");
                return Err(format!("{error}; process {} continues", process.id));
            }
            let fault = own_voter(&status).and_then(|it| it.fault.as_ref());
            if let Some(fault) = fault.filter(|_| is_new && has_voted) {
                return Err(format!("process {id} cannot vote, so restart no other: {fault}"));
            }
            let has_joined = is_new && !process.restarting && status.freshness != "starting";
            if has_joined && !(has_voted && votes(&status) == Some(false)) {
                let has_waited = now_ns - *joined_ns.get_or_insert(now_ns) > REACH_NS_MAX;
                if status.freshness != "split" || has_waited {
                    return Ok(status);
                }
            } else if now_ns - started_ns > JOIN_NS_MAX {
                let group =
                    if has_joined { "the voters, so restart no other" } else { "its cluster" };
                return Err(format!("process {id} has not joined {group}; see `rlnode status`"));
            }
            #[expect(clippy::disallowed_methods, reason = "the command has nothing else to do")]
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Whether the node votes under a leader. `None` means that it is no voter.
fn votes(status: &NodeStatusJson) -> Option<bool> {
    Some(own_voter(status)?.votes() && status.exact.as_ref()?.leader.is_some())
}

fn own_voter(status: &NodeStatusJson) -> Option<&VoterJson> {
    status.exact.as_ref()?.voters.iter().find(|it| it.name == status.node)
}
