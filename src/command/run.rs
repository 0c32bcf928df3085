//! `rlnode` without a command: runs the node.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use config::Config;
use server::ConfigSource;
use server::daemon::reload::customers::TableWatcher;
use server::daemon::reload::watch::Watcher;
use serving::host::environment;
use serving::host::log::{self, LogFormat, Logger};

use super::config_file::FILE_HELP;
use super::starter::StarterFlags;
use super::{Console, host};
use crate::exit::Exit;

/// Run the node.
#[derive(Debug, Args)]
#[command(mut_group("StarterFlags", |flags| flags.requires("limit").conflicts_with("config")))]
pub(crate) struct RunArgs {
    #[arg(long, value_name = "FILE", help = FILE_HELP)]
    config: Option<PathBuf>,
    /// Name of this node [default: $RLNODE_NODE, else the host name]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Log filter, such as `warn` or `info,rlnode=debug` [default: $RLNODE_LOG, else info]
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Format of log lines
    #[arg(long, value_enum, default_value_t)]
    log_format: LogFormatArg,
    #[command(flatten, next_help_heading = "Without a file")]
    flags: StarterFlags,
}

/// The values of `--log-format`. They mirror [`LogFormat`], so that the server needs no clap.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum LogFormatArg {
    /// One line of text and fields per event
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

impl From<LogFormatArg> for LogFormat {
    fn from(format: LogFormatArg) -> Self {
        match format {
            LogFormatArg::Text => Self::Text,
            LogFormatArg::Json => Self::Json,
        }
    }
}

impl RunArgs {
    /// Runs the node until a signal stops it.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let log = match Logger::open(self.log_format.into()) {
            Ok(log) => log,
            Err(error) => {
                output.print_error(&format_args!("the log cannot start: {error}"));
                return Exit::Refused;
            }
        };
        // A startup error goes through the log too. It then follows the earlier log lines, and a
        // stalled reader cannot block the exit.
        let mut reason = Vec::new();
        let exit = self.serve(&log, &mut Console { out: output.out, err: &mut reason });
        if !reason.is_empty() {
            let text = String::from_utf8_lossy(&reason);
            // The previous process logs the error without the values of the file.
            let error = text.trim().trim_start_matches("rlnode: ");
            if !server::daemon::handover::report_failure(error) {
                log.write(reason);
            }
        }
        exit
    }

    fn serve(self, log: &Logger, output: &mut Console<'_>) -> Exit {
        let filter = self
            .log
            .clone()
            .or_else(|| environment::text(environment::LOG))
            .unwrap_or_else(|| log::DEFAULT_FILTER.to_owned());
        if let Err(error) = log.log_events(&filter) {
            output.print_error(&format_args!(
                "the log filter `{filter}` cannot be read: {error}; give a level, or levels by \
                 module such as `info,rlnode=debug`"
            ));
            return Exit::Error;
        }
        let file = self.flags.limit.is_none().then(|| output.find_config(self.config.clone()));
        let file = match file.transpose() {
            Ok(file) => file,
            Err(exit) => return exit,
        };
        let ended = self.load(file).and_then(|(config, source)| {
            let has_file = source.is_some();
            server::run(config, source).map_err(|error| match error.to_string() {
                error if has_file => error,
                error => with_flags(error),
            })
        });
        match ended {
            Ok(()) => Exit::Success,
            Err(error) => {
                output.print_error(&error);
                Exit::Refused
            }
        }
    }

    /// Loads the configuration from `file`, or else from the flags.
    fn load(&self, file: Option<PathBuf>) -> Result<(Config, Option<ConfigSource>), String> {
        let host = host(self.node.clone())?;
        let Some(file) = file else {
            let text = self.flags.to_toml(&[]);
            let config = config::parse(text.as_bytes(), Path::new("the flags"), &host);
            return Ok((config.map_err(|errors| errors.to_string())?, None));
        };
        // Create the watcher first, so that it notices an edit made while the file is loading.
        let watcher = Watcher::new(&file);
        let mut tables = TableWatcher::default();
        // After a failed restart, the previous process goes on with its whole tables.
        let is_restart = environment::text(environment::HANDOVER).is_some();
        let load = if is_restart { TableWatcher::load } else { TableWatcher::load_valid_rows };
        let loaded = config::read(&file).and_then(|bytes| load(&mut tables, &bytes, &file, &host));
        let mut config = loaded.map_err(|errors| errors.to_string())?;
        if let Some(notice) = config.live.blank_table_notices().next().filter(|_| is_restart) {
            return Err(notice);
        }
        warn_of_host_name(&mut config, self.node.as_deref());
        Ok((config, Some(ConfigSource { file, host, watcher, tables })))
    }
}

/// Rewrites the remedies in `message` for a node that has flags instead of a file.
fn with_flags(message: String) -> String {
    ["udp", "http", "redis", "envoy", "unix"].iter().fold(message, |message, name| {
        message.replace(&format!("`{name}` in [listen]"), &format!("`--{name}`"))
    })
}

/// Adds the warning about the host name, unless `--node` or the environment named the node.
pub(super) fn warn_of_host_name(config: &mut Config, node_flag: Option<&str>) {
    if node_flag.is_none() && environment::text(environment::NODE).is_none() {
        config.warnings.extend(config.host_name_warning.take());
    }
}
