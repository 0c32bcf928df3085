//! `rlnode bench`: load-tests a cluster with its own limits. `load_test::load_test` does the work.

mod args;
mod running;
mod terminal;

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::atomic::AtomicBool;

use config::Config;
use load_test::clock::NS_PER_S;
use load_test::error::BenchError;
use load_test::load_test::{
    Limits, LocalTest, Outcome, Recording, TestPlan, TestedNodes, Verdict, play,
};
use rustix::fs::{Access, access};
use serde_json::json;

pub(crate) use self::args::BenchArgs;
use self::running::RunningNodes;
use self::terminal::{Interruption, ProgressLine, confirm};
use super::{Console, config_file, host};
use crate::exit::Exit;

/// The limits of a test without a file.
const SAMPLE: &str = r#"
[[limit]]
name = "per-key"
rate = "100/s"

[[limit]]
name = "login"
endpoint = "POST /login"
key = "{ip}"
rate = "5/15m"
"#;
/// The name under which a file is read, unless it is read for a running node.
const NODE: &str = "a";

/// Why a test has no report.
enum BenchFailure {
    /// That is a verdict too.
    LimitsDiffer(String),
    Error(String),
}

impl From<String> for BenchFailure {
    fn from(error: String) -> Self {
        Self::Error(error)
    }
}

impl From<BenchError> for BenchFailure {
    fn from(error: BenchError) -> Self {
        Self::Error(error.to_string())
    }
}

impl BenchArgs {
    /// Runs or merges a test, and prints its verdict.
    pub(crate) fn run(mut self, output: &mut Console<'_>) -> Exit {
        self.config = self.config.or(self.file.take());
        match self.test(output) {
            Ok(exit) => exit,
            Err(BenchFailure::LimitsDiffer(why)) => {
                let report = json!({ "verdict": Outcome::Fails, "problems": [why], "limits": [] });
                output.print_line(&match self.report.json {
                    true => format!("{report:#}"),
                    false => format!("FAILS: {why}"),
                });
                Exit::Refused
            }
            Err(BenchFailure::Error(error)) => {
                output.print_error(&error);
                Exit::Error
            }
        }
    }

    fn test(&self, output: &mut Console<'_>) -> Result<Exit, BenchFailure> {
        self.report.html.iter().chain(&self.running.save).try_for_each(|it| ensure_writable(it))?;
        let recording = match (&self.running.merge[..], &self.running.nodes[..]) {
            ([], []) => self.test_local(output)?,
            ([], _) => self.test_running(output)?,
            (files, _) => {
                Recording::merge(files.iter().map(|it| read_part(it)).collect::<Result<_, _>>()?)?
            }
        };
        if let Some(file) = &self.running.save {
            // The limits in it may list keys.
            write(file, &recording.to_json(), 0o600)?;
            output.print_error(&format_args!(
                "saved {}; give the files of all hosts to `rlnode bench --merge`",
                file.display()
            ));
            return Ok(Exit::Success);
        }
        let verdict = Verdict::of(&recording, &self.report.thresholds())?;
        output.print_line(&match (self.report.json, self.report.verbose) {
            (true, _) => verdict.to_json(),
            (false, true) => verdict.to_string(),
            (false, false) => verdict.to_brief_text(),
        });
        if let Some(file) = &self.report.html {
            write(file, verdict.to_html().as_bytes(), 0o666)?;
        }
        Ok(match verdict.outcome {
            Outcome::Holds => Exit::Success,
            Outcome::Fails => Exit::Refused,
            Outcome::Inconclusive => Exit::Error,
        })
    }

    fn test_local(&self, output: &mut Console<'_>) -> Result<Recording, BenchFailure> {
        let file = config_file::find(self.config.clone()).ok();
        let config = load(file.as_deref(), NODE)?;
        let members = self.local.members(&config);
        let faults = self.local.faults();
        faults.verify(members, self.plan_options().length_ns)?;
        let limits = match self.traces.is_empty() {
            true => Limits::with_made_up_customers(&config.plan, &self.plan_options().named)?,
            false => Limits::of(&config.plan)?,
        };
        let own =
            || std::env::current_exe().map_err(|error| format!("cannot find rlnode: {error}"));
        let program = self.local.rlnode.clone().map_or_else(own, Ok)?;
        let source = file.map_or_else(|| "two sample limits".into(), |it| it.display().to_string());
        output.print_error(&format_args!(
            "starting {} with {source}",
            config::display::count(members, "node")
        ));
        let interruption = Interruption::catch().map_err(|error| error.to_string())?;
        let test = LocalTest {
            program: &program,
            config: &config,
            members,
            faults: &faults,
            is_throttled: self.local.throttle,
        };
        let mut nodes = TestedNodes::start(&test, &limits)?;
        let plan = self.plan(&limits, &nodes, &config, output)?;
        faults.verify(members, plan.length_ns())?;
        let mut line = ProgressLine::new(output);
        Ok(play(plan, &mut nodes, &interruption.has_come, |progress| {
            line.show(progress);
            Ok(())
        })?)
    }

    fn test_running(&self, output: &mut Console<'_>) -> Result<Recording, BenchFailure> {
        let running = RunningNodes::find(&self.running.nodes, &self.credentials)?;
        let name = &running.listeners[0].status.node;
        let file = self.config.as_deref().map(|file| load(Some(file), name)).transpose()?;
        let limits = running.limits(file.as_ref().map(|it| Limits::of(&it.plan)).transpose()?)?;
        let mut nodes = TestedNodes::running(running.listeners.clone());
        let config = file.map_or_else(|| limits.to_config(), Ok)?;
        let plan = self.plan(&limits, &nodes, &config, output)?;
        let _ = writeln!(output.err, "{plan}");
        if !self.running.yes && !confirm(output) {
            return Err("nothing was sent; answer `y`, or give --yes".to_owned().into());
        }
        // Under other limits, the plan might harm real callers.
        running.ensure_unchanged(&limits)?;
        let (mut line, mut watched_s) = (ProgressLine::new(output), None);
        let mut recording = play(plan, &mut nodes, &AtomicBool::new(false), |progress| {
            line.show(progress);
            let second = progress.elapsed_ns.div_euclid(NS_PER_S.cast_signed());
            if watched_s.replace(second) == Some(second) {
                return Ok(());
            }
            running.ensure_unchanged(&limits)
        })?;
        running.ensure_unchanged(&limits)?;
        nodes.count_waits(&mut recording, |node| running.status(node));
        Ok(recording)
    }

    fn plan<'l>(
        &self,
        limits: &'l Limits,
        nodes: &TestedNodes,
        config: &Config,
        output: &mut Console<'_>,
    ) -> Result<TestPlan<'l>, BenchFailure> {
        let options = self.plan_options();
        if self.traces.is_empty() {
            return Ok(TestPlan::draw(limits, nodes, &options)?);
        }
        let mut reading = self.traces.options_for(config);
        reading.wanted = reading.wanted.without_numbers();
        let (plan, trace) = self
            .traces
            .run(reading, |calls| TestPlan::replay(limits, nodes, &options, calls, self.speed))?;
        trace.notes.iter().for_each(|note| output.print_error(note));
        if trace.unreadable > 0 {
            output.print_error(&format_args!(
                "{} of the trace's {} lines cannot be read",
                trace.unreadable, trace.lines
            ));
        }
        Ok(plan?)
    }
}

/// Reads `file` as the node `node` would, or else the sample limits.
fn load(file: Option<&Path>, node: &str) -> Result<Config, String> {
    let host = host(Some(node.into()))?;
    let config = match file {
        Some(file) => config::load(file, &host),
        None => config::parse(SAMPLE.as_bytes(), Path::new("the sample"), &host),
    };
    config.map_err(|errors| errors.to_string())
}

fn read_part(file: &Path) -> Result<(String, Recording), String> {
    let name = file.display().to_string();
    let bytes = fs::read(file).map_err(|error| format!("`{name}` cannot be read: {error}"))?;
    Recording::from_json(&bytes).map_err(|why| format!("`{name}`: {why}")).map(|it| (name, it))
}

/// A mistyped path must not show only after the run.
fn ensure_writable(file: &Path) -> Result<(), String> {
    let folder = file.parent().filter(|it| *it != Path::new("")).unwrap_or(Path::new("."));
    let tested = match file.metadata() {
        Ok(it) if it.is_dir() => Err(rustix::io::Errno::ISDIR),
        Ok(_) => access(file, Access::WRITE_OK),
        Err(_) => access(folder, Access::WRITE_OK),
    };
    tested.map_err(|error| unwritable(file, &error.into()))
}

fn write(file: &Path, bytes: &[u8], mode: u32) -> Result<(), String> {
    let opened = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(file);
    opened.and_then(|mut it| it.write_all(bytes)).map_err(|error| unwritable(file, &error))
}

fn unwritable(file: &Path, error: &std::io::Error) -> String {
    format!("`{}` cannot be written: {error}; name another file", file.display())
}
