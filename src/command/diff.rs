//! `rlnode diff [OLD] NEW`: previews a reload.

use std::path::{Path, PathBuf};

use clap::Args;
use config::diff::Baseline;
use config::display::{bytes, duration_ms, escaped, escaped_json};
use config::{Bundle, Config};
use member::internals::Secret;
use serde_json::{Value, json};
use server::report::diff::{DiffJson, LossJson, REQUEST_BYTES_MAX};
use serving::host::credentials::{secret_file, secret_in};

use super::http_client::{COMMAND_TIMEOUT, FLEET_TIMEOUT, TargetArgs};
use super::{Console, host};
use crate::exit::Exit;

const USE_FILES: &str = "compare two files with `rlnode diff OLD NEW`";
const UNKNOWN_SECRET: &str = "warning: the cluster secrets could not be read, and another one would \
                              lose all usage; run `rlnode diff NEW` on a host that has the keys";

/// Show what a new file changes, and whose usage stops counting
#[derive(Debug, Args)]
#[command(
    override_usage = "rlnode diff [OPTIONS] [OLD] NEW",
    after_help = "Exit codes: 0 if all usage stays, 1 if some would stop counting, 2 if a file is \
                  invalid, or if the node refuses the request or does not answer."
)]
pub(crate) struct DiffArgs {
    /// The old file. If it is the only one, it is the new file, and is compared with the running node
    #[arg(value_name = "OLD")]
    first: PathBuf,
    /// The new file
    #[arg(value_name = "NEW", conflicts_with = "addr")]
    second: Option<PathBuf>,
    /// Name of the node that would read both files [default: $RLNODE_NODE, else the host name]
    #[arg(long, value_name = "NAME", requires = "second", conflicts_with = "addr")]
    node: Option<String>,
    /// Show the keys that lists gain or lose, those whose usage would stop counting, and names that contain keys
    #[arg(long)]
    show_keys: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: TargetArgs,
}

impl DiffArgs {
    /// Compares, and prints the differences.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let diff = match &self.second {
            Some(new) => self.compare_files(&self.first, new, output),
            None => self.ask_node(&self.first),
        };
        output.print_verdict(diff.map(|diff| {
            let text =
                if self.json { escaped_json(&json!(diff).to_string()) } else { describe(&diff) };
            (diff.losses.is_empty(), text)
        }))
    }

    fn compare_files(
        &self,
        old_file: &Path,
        new_file: &Path,
        output: &mut Console<'_>,
    ) -> Result<DiffJson, String> {
        let (_, old) = load(old_file, self.node.clone())?;
        let (_, new) = load(new_file, self.node.clone())?;
        let new = new.keeping_bans_of(&old.plan).keeping_rows_of(&old.plan);
        let secrets = secret_of(old_file, &old).zip(secret_of(new_file, &new));
        let are_members = old.cluster.is_some() && new.cluster.is_some();
        if are_members && secrets.is_none() && secret_file(&old) != secret_file(&new) {
            output.print_error(&UNKNOWN_SECRET);
        }
        let values = &old.setting_values();
        let old = Baseline {
            plan: &old.plan,
            live: &old.live,
            active: values,
            started: values,
            has_other_secret: secrets.is_some_and(|(old, new)| old != new),
        };
        Ok(DiffJson::between(old, &new, self.show_keys))
    }

    /// The node parses the file itself, because its version, folder and environment all matter.
    fn ask_node(&self, new: &Path) -> Result<DiffJson, String> {
        let operator = self.target.operator()?;
        let status: Value = operator.get("/v1/status", FLEET_TIMEOUT)?;
        let (Bundle { text, files }, _) = load(new, status["node"].as_str().map(Into::into))?;
        let body = json!({ "toml": text, "files": files, "show_keys": self.show_keys });
        // The node would close the connection, and its reason could get lost.
        if body.to_string().len() > REQUEST_BYTES_MAX {
            let size = bytes(REQUEST_BYTES_MAX as u64);
            return Err(format!("the file, its lists and its tables exceed {size}; {USE_FILES}"));
        }
        operator.post("/v1/diff", &body, COMMAND_TIMEOUT).map_err(|failure| failure.message)
    }
}

fn load(file: &Path, node: Option<String>) -> Result<(Bundle, Config), String> {
    let loaded = Bundle::load(file, &host(node)?);
    loaded.map_err(|errors| format!("`{}` cannot be compared:\n{errors}", file.display()))
}

/// Reads the cluster secret of `config`, whose paths are relative to its `file`.
fn secret_of(file: &Path, config: &Config) -> Option<Secret> {
    secret_in(&file.parent()?.join(secret_file(config)?))
}

fn describe(diff: &DiffJson) -> String {
    if *diff == DiffJson::default() {
        return "nothing changes".into();
    }
    let mut lines = Vec::new();
    for limit in &diff.limits {
        lines.push(format!("`{}` {}", limit.name, limit.change));
        lines.extend(limit.details.iter().map(|detail| format!("  {detail}")));
    }
    lines.extend(diff.lists.iter().cloned());
    for (title, names) in
        [("also changes", &diff.also_changed), ("needs a restart", &diff.needs_restart)]
    {
        lines.extend((!names.is_empty()).then(|| format!("{title}: {}", names.join(", "))));
    }
    lines.push(String::new());
    let verdict = match (diff.losses.is_empty(), diff.needs_restart.is_empty()) {
        (true, true) => "all usage stays",
        (true, false) => "all usage stays with `rlnode restart`, but a stop and start may lose it",
        (false, _) => "usage would stop counting:",
    };
    lines.push(verdict.into());
    lines.extend(diff.losses.iter().flat_map(describe_loss));
    // Under another secret, no key finds its bucket, and the node keeps none of them.
    if !diff.losses.is_empty() && diff.losses.iter().all(|loss| loss.cause != "cluster") {
        lines
            .push("the node keeps it until it expires, so it counts again if you undo this".into());
    }
    lines.iter().map(|line| escaped(line) + "\n").collect()
}

fn describe_loss(loss: &LossJson) -> Vec<String> {
    let mut lines =
        vec![format!("  {} (usage lasts about {})", loss.text, duration_ms(loss.lasts_ms))];
    if !loss.keys.is_empty() {
        let more = if Some(loss.keys.len()) < loss.key_count { ", ..." } else { "" };
        lines.push(format!("    keys: {}{more}", loss.keys.join(", ")));
    }
    if loss.can_be_kept {
        let setting = match &loss.original_name {
            Some(name) => format!("`original_name = \"{name}\"`"),
            None => "the `original_name` that --show-keys prints".into(),
        };
        lines.push(format!("    to keep it, give the new override {setting}"));
    }
    lines
}
