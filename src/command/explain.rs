//! `rlnode explain [LIMIT]`: describes the configured limits, with live figures if a node runs.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use clap::builder::RangedU64ValueParser;
use config::{
    ClusterMeasurement, Config, MEMBERS_MAX, StatedCluster, Verbosity, display, parse_time,
};
use server::report::limits::limits_hash;
use server::report::status::NodeStatusJson;
use serving::node::labels::ListenerKind;

use super::config_file::FILE_HELP;
use super::http_client::TargetArgs;
use super::local_node::listens_at;
use super::status::{fetch, format_limit};
use super::{Console, load_config};
use crate::exit::Exit;

const ADDRESS_HELP: &str = "Any listener of the node to take live figures from [default: \
                            $RLNODE_ADDR, else the default sockets, if that node runs this \
                            configuration]";

/// Describe which requests each limit matches and how much it admits
#[derive(Debug, Args)]
#[command(mut_arg("addr", |addr| addr.help(ADDRESS_HELP)))]
#[command(after_help = "Exit codes: 0 on success, 1 if the file is invalid or has no such limit, \
                        2 if no file is found or the node at --addr does not answer.")]
pub(crate) struct ExplainArgs {
    /// Name of one limit, or of an override as LIMIT/OVERRIDE
    limit: Option<String>,
    #[arg(long, value_name = "FILE", help = FILE_HELP)]
    config: Option<PathBuf>,
    /// Name of the node that would read it [default: $RLNODE_NODE, else the host name]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    #[command(flatten)]
    target: TargetArgs,
    /// Number of members to assume [default: that of the running node, else that of the file]
    #[arg(long, value_name = "COUNT", value_parser = RangedU64ValueParser::<usize>::new().range(1..=MEMBERS_MAX as u64))]
    members: Option<usize>,
    /// Slowest round trip between members to assume, such as 150ms; implies --verbose [default:
    /// that of the running node]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    round_trip: Option<u64>,
    /// Also show how long checks wait, the proven bounds, and their assumptions
    #[arg(long)]
    verbose: bool,
}

impl ExplainArgs {
    /// Prints the description, and the live figures if there are any.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        // `validate` and `diff` take a file here.
        if let Some(file) =
            self.limit.as_deref().filter(|it| self.config.is_none() && is_toml_file(it))
        {
            output.print_error(&format_args!(
                "the argument names a limit; for a file, type `rlnode explain --config {}`",
                display::escaped(file)
            ));
            return Exit::Refused;
        }
        let is_named = self.config.is_some();
        let file = match output.find_config(self.config) {
            Ok(file) => file,
            Err(exit) => return exit,
        };
        if !is_named {
            output.print_error(&format_args!("using {}", file.display()));
        }
        let config = match load_config(&file, self.node) {
            Ok(config) => config,
            Err(errors) => {
                output.print_error(&errors);
                return Exit::Refused;
            }
        };
        let round_trip_us = self.round_trip.map(|ns| ns.div_ceil(1_000));
        let stated = StatedCluster { members: self.members, round_trip_us };
        if config.cluster.is_none() && self.members.is_none() && round_trip_us.is_some() {
            output.print_error(&"the file has no [cluster], so --round-trip needs --members");
            return Exit::Refused;
        }
        let status = fetch(&self.target);
        let measured = status.as_ref().ok().and_then(|status| measured_by(status, &config));
        // A round trip changes little but the lines about waits.
        let is_verbose = self.verbose || round_trip_us.is_some();
        let verbosity = if is_verbose { Verbosity::Verbose } else { Verbosity::Brief };
        let limit = self.limit.as_deref();
        match config::explain_measured(&config, limit, measured.as_ref(), stated, verbosity) {
            Ok(text) => output.print_line(&text.trim_end()),
            Err(unknown) => {
                output.print_error(&unknown);
                return Exit::Refused;
            }
        }
        match status {
            Ok(status) if self.target.addr.is_none() && !runs(&status, &config) => {}
            Ok(status) => {
                let uptime = Duration::from_millis(status.uptime_ms);
                output.print_line(&format_args!(
                    "\nnode {}, up {}:",
                    status.node,
                    display::duration(uptime)
                ));
                if !has_limits_of(&status, &config) {
                    output.print_line(&"  warning: its limits differ from those of this file");
                }
                for warning in status.cluster.iter().flat_map(|cluster| &cluster.warnings) {
                    output.print_line(&format_args!("  warning: {warning}"));
                }
                let wanted = |name: &str| {
                    self.limit
                        .as_deref()
                        .is_none_or(|limit| name == limit || name.split('/').next() == Some(limit))
                };
                for limit in status.limits.iter().filter(|limit| wanted(&limit.name)) {
                    output.print_line(&format_args!("  {}", format_limit(limit)));
                }
            }
            Err(error) if self.target.addr.is_some() => {
                output.print_error(&error);
                return Exit::Error;
            }
            // Without `--addr`, a running node is optional.
            Err(_) => {}
        }
        Exit::Success
    }
}

fn is_toml_file(argument: &str) -> bool {
    let path = Path::new(argument);
    path.extension().is_some_and(|it| it == "toml") && path.is_file()
}

/// Whether the node's counters belong to `config`. It must have the file's limits, and either be a
/// member of the file's cluster or listen on the file's ports.
fn runs(status: &NodeStatusJson, config: &Config) -> bool {
    let has_ports = |kind, ports: &[SocketAddr]| {
        ports.iter().all(|&port| port.port() == 0 || listens_at(status, kind, port))
    };
    let is_related = match (&status.cluster, &config.cluster) {
        (Some(of_node), Some(of_file)) => of_node.name == of_file.member.cluster,
        (None, None) => {
            has_ports(ListenerKind::Udp, &config.listen.udp)
                && has_ports(ListenerKind::Http, &config.listen.http)
                && has_ports(ListenerKind::Http, &config.listen.tls.http)
                && has_ports(ListenerKind::Tcp, &config.listen.tcp)
                && has_ports(ListenerKind::Tcp, &config.listen.tls.tcp)
        }
        _ => false,
    };
    is_related && has_limits_of(status, config)
}

fn has_limits_of(status: &NodeStatusJson, config: &Config) -> bool {
    status.file.limits_hash == limits_hash(&config.plan)
}

/// Extracts the node's measurements, if it is a member of the cluster in `config`.
fn measured_by(status: &NodeStatusJson, config: &Config) -> Option<ClusterMeasurement> {
    let of_file = config.cluster.as_ref()?;
    let cluster =
        status.cluster.as_ref().filter(|cluster| cluster.name == of_file.member.cluster)?;
    Some(ClusterMeasurement {
        node: status.node.clone(),
        members: usize::try_from(cluster.members).ok()?,
        round_trip_us: cluster.round_trip_us,
        leader: status.exact.as_ref().and_then(|exact| exact.leader.clone()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::samples;

    fn config(cluster: &str) -> Config {
        let node = config::HostContext {
            name: "a".into(),
            environment: client::internals::Environment::default(),
        };
        let text = format!("[[limit]]\nname = \"l\"\nrate = \"10/s\"\n{cluster}");
        config::parse(text.as_bytes(), Path::new("c.toml"), &node).expect("a valid file")
    }

    fn member_of(name: &str) -> Config {
        config(&format!(
            "[cluster]\nname = \"{name}\"\nlisten = \"127.0.0.1:7401\"\npeers = [\"a:7401\"]\n\
             tls = {{ ca = \"ca.pem\", cert = \"a.pem\", key = \"a.key\" }}\n"
        ))
    }

    #[test]
    fn measurements_come_only_from_the_same_cluster() {
        let mut cluster = samples::cluster();
        cluster.round_trip_us = Some(400);
        let status = NodeStatusJson {
            node: "test".into(),
            cluster: Some(cluster),
            ..NodeStatusJson::default()
        };
        let measured = measured_by(&status, &member_of("edge")).expect("it is the same cluster");
        let want = ClusterMeasurement {
            node: "test".into(),
            members: 3,
            round_trip_us: Some(400),
            leader: None,
        };
        assert_eq!(measured, want);
        assert_eq!(measured_by(&status, &member_of("other")), None);
        assert_eq!(measured_by(&status, &config("")), None);
        let alone = NodeStatusJson::default();
        assert_eq!(measured_by(&alone, &member_of("edge")), None);
    }
}
