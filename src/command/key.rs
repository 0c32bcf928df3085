//! `rlnode key ...`: sends an operator command to one node, which replicates it to its peers.

use clap::{Args, Subcommand};
use config::display::{self, count};
use config::parse_time;
use limiter::Request;
use serde_json::{Map, Value, json};

use super::Console;
use super::check::{parse_positive_units, parse_units};
use super::http_client::{READ_TIMEOUT, TargetArgs};
use super::key_buckets::{BucketArgs, SelectedBuckets, SubjectArgs};
use super::key_notes::{self, Notes};
use crate::exit::Exit;

/// A peek or a refund is a request, which no limit can have for itself.
const LISTING_LIMIT_HELP: &str =
    "Limit under which `rlnode top` shows the key; other limits that match take part too";
const LITERAL_HELP: &str = "Accept a key with `*`, which matches only itself; give this in scripts that pass on callers' keys";
const PATTERN_REFUSED: &str = "nothing changed, because the key looks like a pattern, but a `*` \
    matches only itself; name each key in full, or write the pattern in the file, as `match` in a \
    `[[limit.override]]` with `deny = true` or a quota; if the key really has a `*`, add --literal";

/// Manage keys: peek, reset, grant, refund, ban, override
///
/// A change applies to the whole cluster. In a limit with `per_node`, a reset, grant or refund
/// changes only the node that is asked.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 on success, 1 if the node refuses the request or does not \
                        answer.")]
pub(crate) struct KeyArgs {
    #[command(subcommand)]
    command: KeyCommand,
    /// Print all hints, instead of the first two
    #[arg(long, global = true, display_order = 100)]
    verbose: bool,
}

#[derive(Debug, Subcommand)]
enum KeyCommand {
    /// Show the units that a key has left in each matching limit; changes nothing
    #[command(mut_arg("limit", |limit| limit.help(LISTING_LIMIT_HELP)))]
    Peek(ScopedBucketArgs),
    /// Clear the usage of a key
    Reset(ScopedBucketArgs),
    /// End all blocks of a limit: reset every key that its lockout blocks or still remembers
    EndBlocks(EndBlocks),
    /// Add units to the buckets of a key, up to their capacity
    Grant(Grant),
    /// Refund the cost of earlier requests of a key
    Refund(Refund),
    /// Deny every request from a key or a network
    Ban(Ban),
    /// End a ban
    Unban(Unban),
    /// List the bans
    Bans(NodeAccessArgs),
    /// Override the parameters of a limit for one key; its usage is kept
    ///
    /// The key gets the overdraft and `when_late` that suit its new rate.
    Override(OverrideArgs),
    /// End an override
    EndOverride(EndOverride),
    /// List the overrides
    Overrides(NodeAccessArgs),
}

/// The options that every `key` command takes.
#[derive(Debug, Args)]
struct NodeAccessArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Print the node's JSON response
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
struct AllBucketArgs {
    #[command(flatten)]
    selected: BucketArgs,
    #[command(flatten)]
    node: NodeAccessArgs,
    /// Also cover the key's buckets that need another endpoint or other attributes
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Args)]
struct ScopedBucketArgs {
    #[command(flatten)]
    bucket: AllBucketArgs,
    /// Apply to this limit only; the key may then be as `rlnode top --show-keys` shows it [default: all matching limits]
    #[arg(long, value_name = "NAME")]
    limit: Option<String>,
}

#[derive(Debug, Args)]
struct Grant {
    #[command(flatten)]
    scope: ScopedBucketArgs,
    /// Number of units to add
    #[arg(long, value_name = "N", value_parser = parse_positive_units)]
    units: u64,
}

#[derive(Debug, Args)]
struct Refund {
    #[command(flatten)]
    selected: BucketArgs,
    #[command(flatten)]
    node: NodeAccessArgs,
    #[arg(long, value_name = "NAME", help = LISTING_LIMIT_HELP)]
    limit: Option<String>,
    /// Cost to refund
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = parse_units)]
    cost: u64,
    /// Unit of the cost
    #[arg(long, default_value = limiter::internals::DEFAULT_UNIT)]
    unit: String,
}

#[derive(Debug, Args)]
struct Ban {
    #[command(flatten)]
    subject: SubjectArgs,
    /// Duration of the ban, such as 15m [default: until it is ended]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_time)]
    for_ns: Option<u64>,
    #[arg(long, help = LITERAL_HELP)]
    literal: bool,
    #[command(flatten)]
    node: NodeAccessArgs,
}

#[derive(Debug, Args)]
struct Unban {
    #[command(flatten)]
    subject: SubjectArgs,
    #[command(flatten)]
    node: NodeAccessArgs,
}

#[derive(Debug, Args)]
struct OverrideArgs {
    #[command(flatten)]
    bucket: AllBucketArgs,
    /// Name of the limit; the key may be as `rlnode top --show-keys` shows it there
    #[arg(long, value_name = "NAME")]
    limit: String,
    #[command(flatten)]
    parameters: QuotaArgs,
    /// Capacity of a bucket [default: the rate's count]
    #[arg(long, value_name = "N", value_parser = parse_units)]
    #[arg(conflicts_with_all = ["count", "concurrency", "deny", "unlimited"])]
    burst: Option<u64>,
    /// Duration of the override, such as 1h [default: until it is ended]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_time)]
    for_ns: Option<u64>,
    #[arg(long, help = LITERAL_HELP)]
    literal: bool,
}

/// The parameters of an override.
#[derive(Debug, Args)]
#[group(id = "parameters", required = true, multiple = false)]
struct QuotaArgs {
    /// Refill rate of the bucket, such as 10/s
    #[arg(long, group = "parameters")]
    rate: Option<String>,
    /// Count per window, such as "5 per 15m"
    #[arg(long, group = "parameters")]
    count: Option<String>,
    /// Number of slots, for a concurrency limit
    #[arg(long, value_name = "N", group = "parameters")]
    concurrency: Option<u64>,
    /// Deny every request
    #[arg(long, group = "parameters")]
    deny: bool,
    /// Allow every request
    #[arg(long, group = "parameters")]
    unlimited: bool,
}

#[derive(Debug, Args)]
struct EndOverride {
    #[command(flatten)]
    bucket: AllBucketArgs,
    /// Name of the limit; the key may be as `rlnode top --show-keys` shows it there
    #[arg(long, value_name = "NAME")]
    limit: String,
}

#[derive(Debug, Args)]
struct EndBlocks {
    /// Name of the limit
    #[arg(long, value_name = "NAME")]
    limit: String,
    #[command(flatten)]
    node: NodeAccessArgs,
}

impl KeyArgs {
    /// Sends the command to the node and prints the result.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        // Nobody should repeat a grant or a refund to read its hints.
        let way_to_all = match self.command {
            KeyCommand::Grant(_) | KeyCommand::Refund(_) => "`rlnode key peek --verbose`",
            _ => "--verbose",
        };
        let mut collected = Notes::default();
        let notes = &mut collected;
        let result = match self.command {
            KeyCommand::Peek(bucket) => bucket.send_check("peek", Map::new(), notes),
            KeyCommand::Refund(Refund { selected, node, limit, cost, unit }) => {
                let bucket = AllBucketArgs { selected, node, all: false };
                ScopedBucketArgs { bucket, limit }.send_check(
                    "refund",
                    fields([("costs", json!({ unit: cost }))]),
                    notes,
                )
            }
            KeyCommand::Reset(scope) => scope.send("reset", Map::new(), notes),
            KeyCommand::EndBlocks(command) => command.send(notes),
            KeyCommand::Grant(Grant { scope, units }) => {
                scope.send("grant", fields([("units", units.into())]), notes)
            }
            KeyCommand::Ban(command) => command.send(notes),
            KeyCommand::Unban(Unban { subject, node }) => node.send("unban", subject.body(), notes),
            KeyCommand::Override(command) => command.send(notes),
            KeyCommand::EndOverride(EndOverride { bucket, limit }) => {
                ScopedBucketArgs { bucket, limit: Some(limit) }.send(
                    "end-override",
                    Map::new(),
                    notes,
                )
            }
            KeyCommand::Bans(node) => node.list("bans", format_ban),
            KeyCommand::Overrides(node) => node.list("overrides", format_override),
        };
        match result {
            Ok(text) => {
                output.print_line(&text);
                let hints = collected.hints.into_lines(self.verbose, way_to_all);
                collected.effects.iter().chain(&hints).for_each(|note| output.print_error(note));
                Exit::Success
            }
            Err(error) => {
                output.print_error(&error);
                Exit::Refused
            }
        }
    }
}

type JsonFields = Map<String, Value>;

fn fields<const N: usize>(fields: [(&str, Value); N]) -> JsonFields {
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Builds the `for_ms` field. It rounds up, so that a very short duration does not become 0.
fn duration_field(for_ns: Option<u64>) -> JsonFields {
    for_ns.map_or_else(Map::new, |ns| fields([("for_ms", ns.div_ceil(1_000_000).into())]))
}

impl NodeAccessArgs {
    fn send(self, route: &str, body: JsonFields, notes: &mut Notes) -> Result<String, String> {
        let body = Value::Object(body);
        let answer: Value = self.target.operator()?.command(&format!("/v1/keys/{route}"), &body)?;
        notes.effects.extend(key_notes::of_no_change(route, &answer));
        if let Some(key) = text(&body, "key") {
            notes.hints.add(key_notes::of_ban(route, key, &answer));
        }
        self.format_changes(route, &answer)
    }

    fn format_changes(&self, route: &str, answer: &Value) -> Result<String, String> {
        if self.json {
            return Ok(display::escaped_json(&answer.to_string()));
        }
        let number = |name| super::number_field(answer, name);
        let (changed, units) = (number("changed")?, number("units")?);
        Ok(match route {
            "reset" | "grant" => {
                format!("{}, {} given back", count(changed, "bucket"), count(units, "unit"))
            }
            _ if changed == 0 => "nothing to change".to_owned(),
            _ => "done".to_owned(),
        })
    }

    fn list(self, route: &str, format_row: fn(&Value) -> String) -> Result<String, String> {
        let answer: Value =
            self.target.operator()?.get(&format!("/v1/keys/{route}"), READ_TIMEOUT)?;
        if self.json {
            return Ok(display::escaped_json(&answer.to_string()));
        }
        let rows = answer.get(route).and_then(Value::as_array).cloned().unwrap_or_default();
        if rows.is_empty() {
            return Ok(format!("no {route}"));
        }
        Ok(rows.iter().map(format_row).collect::<Vec<_>>().join("\n"))
    }
}

impl ScopedBucketArgs {
    /// Sends a peek or a refund, and formats the level of each matching limit.
    fn send_check(
        self,
        route: &str,
        more: JsonFields,
        notes: &mut Notes,
    ) -> Result<String, String> {
        let AllBucketArgs { selected, node, all } = self.bucket;
        let operator = node.target.operator()?;
        let mut buckets = selected.select(&operator, self.limit, all, notes)?;
        buckets.body.extend(more);
        let path = format!("/v1/keys/{route}");
        let peek =
            || operator.post::<Value>("/v1/keys/peek", &json!(buckets.body), READ_TIMEOUT).ok();
        if route == "refund" {
            // A refund belongs to one request, so it leaves nothing out.
            buckets.further.clear();
        }
        let before = (route == "refund").then(peek).flatten();
        let answer = buckets.send(all, notes, |body| match route {
            "peek" => operator.post(&path, &body.into(), READ_TIMEOUT).map_err(|it| it.message),
            _ => operator.command(&path, &body.into()),
        })?;
        notes.effects.extend(key_notes::of_last_plans(&answer));
        notes.hints.add(key_notes::of_denial(&answer));
        notes.effects.extend(before.and_then(|before| key_notes::of_refund(&before, &answer)));
        if node.json {
            return Ok(display::escaped_json(&answer.to_string()));
        }
        let details = answer.get("details").and_then(Value::as_array).cloned().unwrap_or_default();
        if details.is_empty() {
            return Ok(format_uncounted(&answer));
        }
        Ok(details.iter().map(format_level).collect::<Vec<_>>().join("\n"))
    }

    fn send(self, route: &str, more: JsonFields, notes: &mut Notes) -> Result<String, String> {
        self.send_unless(|_| Ok(()), route, more, notes)
    }

    /// Like [`Self::send`], but `refuse` may object to the buckets first.
    fn send_unless(
        self,
        refuse: impl FnOnce(&SelectedBuckets) -> Result<(), String>,
        route: &str,
        more: JsonFields,
        notes: &mut Notes,
    ) -> Result<String, String> {
        let AllBucketArgs { selected, node, all } = self.bucket;
        let operator = node.target.operator()?;
        let mut buckets = selected.select(&operator, self.limit, all, notes)?;
        refuse(&buckets)?;
        notes
            .hints
            .add(buckets.body.get("key").and_then(|key| key_notes::of_scheme(key.as_str()?)));
        buckets.body.extend(buckets.limit.take().map(|name| ("limit_name".into(), name.into())));
        buckets.body.extend(more);
        let path = format!("/v1/keys/{route}");
        let answer = buckets.send(all, notes, |body| operator.command(&path, &body.into()))?;
        notes.effects.extend(key_notes::of_no_change(route, &answer));
        node.format_changes(route, &answer)
    }
}

impl Ban {
    fn send(self, notes: &mut Notes) -> Result<String, String> {
        let key = self.subject.key.as_deref().unwrap_or_default();
        let is_pattern = config::looks_like_pattern("{key}", &Request::check(b"", key.as_bytes()));
        refuse_pattern(is_pattern && !self.literal)?;
        let mut body = self.subject.body();
        body.extend(duration_field(self.for_ns));
        self.node.send("ban", body, notes)
    }
}

impl OverrideArgs {
    fn send(self, notes: &mut Notes) -> Result<String, String> {
        let Self { bucket, limit, parameters, burst, for_ns, literal } = self;
        let mut body = parameters.body();
        body.extend(burst.map(|burst| ("burst".to_owned(), burst.into())));
        body.extend(duration_field(for_ns));
        let refuse = |it: &SelectedBuckets| refuse_pattern(!literal && it.looks_like_pattern);
        ScopedBucketArgs { bucket, limit: Some(limit) }.send_unless(refuse, "override", body, notes)
    }
}

fn refuse_pattern(is_pattern: bool) -> Result<(), String> {
    if is_pattern { Err(PATTERN_REFUSED.to_owned()) } else { Ok(()) }
}

impl EndBlocks {
    fn send(self, notes: &mut Notes) -> Result<String, String> {
        let body = json!({ "limit_name": self.limit });
        let answer = self.node.target.operator()?.command("/v1/keys/end-blocks", &body)?;
        let changed = super::number_field(&answer, "changed")?;
        let ended = format!("ended the blocks and steps of {}", count(changed, "key"));
        if let remaining @ 1.. = super::number_field(&answer, "remaining")? {
            return Err(format!("{ended}, but not of {remaining} more; repeat the command"));
        }
        notes
            .effects
            .extend((changed == 0).then(|| "nothing changed: no key is blocked".to_owned()));
        Ok(if self.node.json { display::escaped_json(&answer.to_string()) } else { ended })
    }
}

impl SubjectArgs {
    fn body(self) -> JsonFields {
        match (self.key, self.ip) {
            (Some(key), _) => fields([("key", key.into())]),
            (None, ip) => fields([("ip", ip.into())]),
        }
    }
}

impl QuotaArgs {
    fn body(self) -> JsonFields {
        let mut body = Map::new();
        if let Some(rate) = self.rate {
            body.extend(fields([("rate", rate.into())]));
        }
        if let Some(count) = self.count {
            body.extend(fields([("limit", count.into())]));
        }
        if let Some(slots) = self.concurrency {
            body.extend(fields([("concurrency", slots.into())]));
        }
        if self.deny {
            body.extend(fields([("deny", true.into())]));
        }
        if self.unlimited {
            body.extend(fields([("unlimited", true.into())]));
        }
        body
    }
}

fn text<'v>(row: &'v Value, name: &str) -> Option<&'v str> {
    row.get(name).and_then(Value::as_str)
}

/// Formats the key or network of a row.
fn format_subject(row: &Value) -> String {
    match (text(row, "key"), text(row, "key_b64"), text(row, "ip")) {
        (Some(key), ..) => key.escape_debug().to_string(),
        (None, Some(base64), _) => format!("base64 {base64}"),
        (None, None, ip) => ip.unwrap_or_default().to_owned(),
    }
}

fn format_expiry(row: &Value) -> String {
    match row.get("remaining_ms").and_then(Value::as_u64) {
        Some(ms) => format!("for {}", display::duration_ms(ms)),
        None => "until it is ended".to_owned(),
    }
}

fn format_ban(row: &Value) -> String {
    format!("{} {}", format_subject(row), format_expiry(row))
}

fn format_override(row: &Value) -> String {
    let (limit, quota) = (text(row, "limit_name"), text(row, "quota"));
    let (limit, quota) = (limit.unwrap_or_default(), quota.unwrap_or_default());
    format!("{} in {limit}: {quota} {}", format_subject(row), format_expiry(row))
}

/// Formats the answer to a peek or a refund that has met no limit.
fn format_uncounted(answer: &Value) -> String {
    match (text(answer, "reason"), answer["retry_after_ms"].as_u64()) {
        (Some("banned"), Some(ms)) => format!("banned for {}", display::duration_ms(ms)),
        (Some("banned"), None) => "banned".to_owned(),
        (Some("unmatched"), _) => "denied, because no limit applies".to_owned(),
        _ => "no limit applies".to_owned(),
    }
}

fn format_level(detail: &Value) -> String {
    let name = text(detail, "limit_name").unwrap_or_default();
    let number = |name| detail.get(name).and_then(Value::as_u64);
    match (number("remaining"), number("limit"), number("retry_after_ms")) {
        // Such a denial has read no bucket, so its `remaining` says nothing about the usage.
        (.., Some(ms)) if text(detail, "reason") == Some("deny") => {
            format!("{name}: denied by an operator's override for {}", display::duration_ms(ms))
        }
        _ if text(detail, "reason") == Some("deny") => {
            format!(
                "{name}: denied by an operator's override, the file's `deny` or a missing attribute"
            )
        }
        _ if text(detail, "reason") == Some("full") => {
            format!("{name}: denied whatever is left, because the memory is full")
        }
        (Some(left), Some(limit), _) if text(detail, "reason") == Some("isolated") => {
            format!("{name}: {left} of {limit} left while the node is isolated")
        }
        (Some(left), Some(limit), Some(retry)) if retry > 0 => {
            format!("{name}: {left} of {limit} left, the next in {}", display::duration_ms(retry))
        }
        (Some(left), Some(limit), _) => format!("{name}: {left} of {limit} left"),
        _ => format!("{name}: {}", text(detail, "reason").unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A peek without an attribute of the key said that a new customer had nothing left.
    #[test]
    fn a_denial_that_has_read_no_bucket_shows_no_level() {
        let line = |reason| {
            format_level(&json!({"limit_name": "l", "remaining": 0, "limit": 9, "reason": reason}))
        };
        assert_eq!(line("limit"), "l: 0 of 9 left");
        assert!(["deny", "full"].iter().all(|it| !line(it).contains("0 of 9")));
    }
}
