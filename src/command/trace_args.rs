//! The options of `rlnode compare` and `rlnode bench` that describe a trace.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

use clap::Args;
use config::Config;
use lab::compare::needs_endpoints;
use lab::compare::trace::{
    FieldNames, SortedCalls, TimeSyntax, TraceOptions, TraceReader, TraceReport, WantedValues,
};

#[derive(Debug, Args)]
#[command(next_help_heading = "Traces")]
pub(super) struct TraceArgs {
    /// Recorded requests: access logs, JSON lines, or CSV with `time,key,endpoint,cost`; several
    /// files are merged by time; `-` is standard input
    #[arg(long, value_name = "FILE", num_args = 1..)]
    trace: Vec<PathBuf>,
    /// Field with the key: a column, a JSON field such as `request.remote_ip`, or `address`,
    /// `user`, `agent`, `x_forwarded_for` or an appended `FIELD=` of an access log
    #[arg(long, value_name = "FIELD", requires = "trace")]
    key: Option<String>,
    /// Field with the time
    #[arg(long, value_name = "FIELD", requires = "trace")]
    time: Option<String>,
    /// Field with the HTTP method
    #[arg(long, value_name = "FIELD", requires = "trace")]
    method: Option<String>,
    /// Field with the path, the URL or the request line
    #[arg(long, value_name = "FIELD", requires = "trace")]
    path: Option<String>,
    /// Field with the client's address, for limits with the key `{ip}`
    #[arg(long, value_name = "FIELD", requires = "trace")]
    address: Option<String>,
    /// Field with the cost
    #[arg(long, value_name = "FIELD", requires = "trace")]
    cost: Option<String>,
    /// Field with an attribute, or with `status`, `bytes` or `cost.UNIT`: `plan=jwt.tier`
    #[arg(long, value_name = "NAME=FIELD", value_parser = parse_pair, requires = "trace")]
    field: Vec<(String, String)>,
    /// Attribute for the calls whose lines lack it: `plan=pro`
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_pair, requires = "trace")]
    attribute: Vec<(String, String)>,
    /// Read the lines as requests that a gateway forwards [default: if the file needs that]
    #[arg(long, requires = "trace", requires = "config")]
    forwarded: bool,
    /// Zone of times that have none, such as `Europe/Berlin` [default: UTC]
    #[arg(long, value_name = "ZONE", requires = "trace")]
    time_zone: Option<String>,
    /// Format of unusual times, as for strptime: `%m/%d/%Y %H:%M:%S`
    #[arg(long, value_name = "FORMAT", requires = "trace")]
    time_format: Option<String>,
    /// Accept a file with many unreadable lines, or with nearly one key only
    #[arg(long, requires = "trace")]
    force: bool,
}

impl TraceArgs {
    pub(super) fn is_empty(&self) -> bool {
        self.trace.is_empty()
    }

    /// Returns the name under which reports show the trace.
    pub(super) fn names(&self) -> String {
        self.trace.iter().map(|file| name_of(file)).collect::<Vec<_>>().join(", ")
    }

    /// Returns how to read the trace for the limits of `config`.
    pub(super) fn options_for(&self, config: &Config) -> TraceOptions {
        TraceOptions {
            wanted: WantedValues::new(config, self.key.as_deref(), self.forwarded),
            paths: config.live.paths,
            needs_endpoints: needs_endpoints(config),
            ..TraceOptions::default()
        }
    }

    /// Reads all files, and passes their calls to `consume`. The flags complete `options`.
    pub(super) fn run<T>(
        &self,
        options: TraceOptions,
        consume: impl FnOnce(&mut SortedCalls) -> io::Result<T>,
    ) -> Result<(T, TraceReport), String> {
        let mut reader = TraceReader::new(self.complete(options)?);
        let mut seen = HashSet::new();
        for file in &self.trace {
            let name = name_of(file);
            let read = if !seen.insert(file.canonicalize().unwrap_or_else(|_| file.clone())) {
                Err(io::Error::other("it would count twice; name each file once"))
            } else if file == "-" {
                reader.read(&name, io::stdin().lock())
            } else {
                File::open(file)
                    .and_then(|file| reader.read(&name, BufReader::with_capacity(64 << 10, file)))
            };
            read.map_err(|error| explain(&name, &error))?;
        }
        let result =
            reader.finish().and_then(|(mut calls, report)| Ok((consume(&mut calls)?, report)));
        result.map_err(|error| explain(&self.names(), &error))
    }

    fn complete(&self, mut options: TraceOptions) -> Result<TraceOptions, String> {
        for (name, field) in &self.field {
            options.wanted.name_field(name, field).map_err(|why| format!("`--field`: {why}"))?;
        }
        for (name, value) in &self.attribute {
            options
                .wanted
                .set_default(name, value)
                .map_err(|why| format!("`--attribute`: {why}"))?;
        }
        let names = FieldNames {
            time: self.time.clone(),
            key: self.key.clone(),
            address: self.address.clone(),
            method: self.method.clone(),
            path: self.path.clone(),
            cost: self.cost.clone(),
        };
        let times = TimeSyntax::new(self.time_zone.as_deref(), self.time_format.clone())?;
        Ok(TraceOptions { names, times, is_forced: self.force, ..options })
    }
}

fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(name, value)| !name.is_empty() && !value.is_empty());
    pair.map(|(name, value)| (name.into(), value.into())).ok_or("write a word on each side of `=`")
}

fn name_of(file: &Path) -> String {
    if file == "-" { "standard input".to_owned() } else { file.display().to_string() }
}

fn explain(name: &str, error: &io::Error) -> String {
    let why = match error.kind() {
        io::ErrorKind::NotFound => "there is no such file; name another".to_owned(),
        io::ErrorKind::IsADirectory => "it is a folder; name a file in it".to_owned(),
        _ => error.to_string(),
    };
    format!("the trace `{name}` cannot be read: {why}")
}
