//! `rlnode validate [FILE]`: checks a configuration without starting a node.

use std::path::{Path, PathBuf};

use clap::Args;
use config::display::count;
use config::{Config, DAY_NS_MIN};
use serving::disk::storage::{StoragePlace, check_secret};
use serving::host::credentials;
use serving::node::access::{Access, AccessSource};

use super::config_file::FILE_HELP;
use super::run::warn_of_host_name;
use super::{Console, load_config};
use crate::exit::Exit;

/// Check a configuration file and its certificates
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 if they are valid, 1 if not, 2 if no file is found.")]
pub(crate) struct ValidateArgs {
    #[arg(help = FILE_HELP)]
    file: Option<PathBuf>,
    /// The same as FILE
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    config: Option<PathBuf>,
    /// Name of the node that would read it [default: $RLNODE_NODE, else the host name]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
}

impl ValidateArgs {
    /// Loads the file and prints its errors, or its warnings and a summary.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let file = match output.find_config(self.file.or(self.config)) {
            Ok(file) => file,
            Err(exit) => return exit,
        };
        match load_config(&file, self.node.clone()) {
            Ok(mut config) => {
                warn_of_host_name(&mut config, self.node.as_deref());
                let warnings = config.warnings.iter().map(ToString::to_string);
                let checked = config.cluster.as_ref().map(|it| credentials::validate(&it.member));
                let checked = checked.into_iter().chain([
                    Access::validate(&AccessSource::of(&config)),
                    check_stored_usage(&config, &file).map(|()| Vec::new()),
                ]);
                let (of_files, error) = match checked.collect::<Result<Vec<_>, _>>() {
                    Ok(warnings) => (warnings.concat(), None),
                    Err(error) => (Vec::new(), Some(error)),
                };
                let warnings = warnings.chain(unnamed_overrides(&config));
                for warning in warnings.chain(of_files) {
                    output.print_error(&format_args!("warning: {warning}"));
                }
                let unsupported = server::daemon::exact::unsupported(&config).map(str::to_owned);
                if let Some(error) = error.or(unsupported) {
                    output.print_error(&error);
                    return Exit::Refused;
                }
                let cluster = config.cluster.as_ref().map_or_else(String::new, |cluster| {
                    format!(" of cluster `{}`", cluster.member.cluster)
                });
                output.print_line(&format_args!(
                    "{}: valid for node `{}`{cluster}; limits and overrides: {}{}{}{}",
                    file.display(),
                    config.node,
                    config.plan.rules().iter().filter(|rule| !rule.is_carried()).count(),
                    format_slots(&config.plan),
                    format_lists(&config.lists),
                    format_tables(&config.plan)
                ));
                Exit::Success
            }
            Err(errors) => {
                output.print_error(&errors);
                Exit::Refused
            }
        }
    }
}

/// Fails if the cluster secret of `config` would drop what this host has stored as a standalone node.
fn check_stored_usage(config: &Config, file: &Path) -> Result<(), String> {
    let both = config.cluster.as_ref().zip(StoragePlace::of_command(config, file));
    both.map_or(Ok(()), |(cluster, place)| check_secret(&place.path, &cluster.member.tls))
}

/// Warns, once for each limit, of the overrides whose usage of a day or more depends on their conditions. The
/// file is valid, so their limits are shorter.
fn unnamed_overrides(config: &Config) -> impl Iterator<Item = String> {
    let rules = config.plan.rules().chunk_by(|a, b| a.at().limit == b.at().limit);
    let limits = config.plan.limits().iter().zip(rules).zip(&config.limit_settings);
    limits.filter_map(|((limit, rules), settings)| {
        let overrides = limit.overrides().iter().zip(&rules[1..]).zip(&settings.override_lines);
        let at_risk = overrides.filter(|((written, rule), _)| {
            let is_named = written.name.is_some() || rule.original_name().is_some();
            !is_named && !rule.has_slots() && rule.refill_ns() >= DAY_NS_MIN
        });
        let lines: Vec<_> = at_risk.map(|(_, line)| format!("line {line}")).collect();
        (!lines.is_empty()).then(|| {
            format!(
                "an override of `{}` without a `name` loses its usage of a day or more when its \
                 conditions change ({}); name it in a copy of the file, and if it is in use, add \
                 the `original_name` that `rlnode diff --show-keys COPY` prints",
                limit.name(),
                lines.join(", ")
            )
        })
    })
}

/// Formats the number of concurrency limits and overrides, unless there are none.
fn format_slots(plan: &limiter::Plan) -> String {
    match plan.rules().iter().filter(|rule| rule.has_slots()).count() {
        0 => String::new(),
        rules => format!(" ({rules} with slots, which reservations and some gateways take)"),
    }
}

/// Formats the size of each table of customers.
fn format_tables(plan: &limiter::Plan) -> String {
    let tables =
        plan.rules().iter().filter_map(|rule| Some((rule.name(), rule.customers()?.len())));
    tables.map(|(name, rows)| format!("; {} in `{name}`", count(rows, "customer"))).collect()
}

/// Formats the sizes of the allow and ban lists, unless both are empty.
fn format_lists(lists: &limiter::internals::Lists) -> String {
    match (lists.allow.len(), lists.ban.len()) {
        (0, 0) => String::new(),
        (allow, ban) => format!(", {allow} always allowed and {ban} banned"),
    }
}
