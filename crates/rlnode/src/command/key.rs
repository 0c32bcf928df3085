//! `rlnode key ...`: sends an operator command to one node, which replicates it to its peers.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use limiter::ATTRIBUTES_MAX;
use serde_json::{Map, Value, json};
use server::config::parse_time;
use server::display;
use server::environment;

use super::Output;
use super::check::{parse_attribute, parse_some_units, parse_units};
use super::exchange::{Operator, Target, fetch_as, send_as};
use crate::exit::Exit;

/// Manage keys across the cluster: peek, reset, grant, refund, ban, override
#[derive(Debug, Args)]
pub(crate) struct Key {
    #[command(subcommand)]
    command: KeyCommand,
}

#[derive(Debug, Subcommand)]
enum KeyCommand {
    /// Show the units that a key has left in each matching limit; changes nothing
    Peek(Bucket),
    /// Clear the usage of a key
    Reset(Limited),
    /// Add units to the buckets of a key, up to their capacity
    Grant(Grant),
    /// Refund the cost of earlier requests of a key
    Refund(Refund),
    /// Deny every request from a key or a network
    Ban(Ban),
    /// End a ban
    Unban(Unban),
    /// List the bans
    Bans(Whom),
    /// Override the parameters of a limit for one key; its usage is kept
    Override(Override),
    /// End an override
    EndOverride(EndOverride),
    /// List the overrides
    Overrides(Whom),
}

/// The options that every `key` command takes.
#[derive(Debug, Args)]
struct Whom {
    /// Address of the node: HOST:PORT of its HTTP listener, or the path of its socket [default:
    /// $RLNODE_ADDR, else the default sockets]
    #[arg(long, value_name = "ADDRESS")]
    addr: Option<String>,
    /// File with the `[admin]` token; not needed on the unix socket by the user that runs the node
    #[arg(long, value_name = "FILE", env = "RLNODE_TOKEN_FILE")]
    token_file: Option<PathBuf>,
    /// Print the node's JSON response
    #[arg(long)]
    json: bool,
}

/// The arguments that select buckets.
#[derive(Debug, Args)]
struct Bucket {
    /// Key that identifies the caller
    key: String,
    /// Endpoint, for limits that depend on it
    #[arg(long, default_value = "")]
    endpoint: String,
    /// Attribute of the request, such as plan=pro; may be repeated
    #[arg(long = "attribute", value_name = "NAME=VALUE", value_parser = parse_attribute)]
    attributes: Vec<(String, String)>,
    #[command(flatten)]
    whom: Whom,
}

#[derive(Debug, Args)]
struct Limited {
    #[command(flatten)]
    bucket: Bucket,
    /// Apply to this limit only [default: all matching limits]
    #[arg(long, value_name = "NAME")]
    limit: Option<String>,
}

#[derive(Debug, Args)]
struct Grant {
    #[command(flatten)]
    limited: Limited,
    /// Number of units to add
    #[arg(long, value_name = "N", value_parser = parse_some_units)]
    units: u64,
}

#[derive(Debug, Args)]
struct Refund {
    #[command(flatten)]
    bucket: Bucket,
    /// Cost to refund
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = parse_units)]
    cost: u64,
    /// Unit of the cost
    #[arg(long, default_value = limiter::DEFAULT_UNIT)]
    unit: String,
}

/// The subject of a ban.
#[derive(Debug, Args)]
#[group(id = "who", required = true, multiple = false)]
struct Who {
    /// Key that identifies the caller
    #[arg(group = "who")]
    key: Option<String>,
    /// IP address or network, such as 192.0.2.7 or 10.0.0.0/8
    #[arg(long, value_name = "NETWORK", group = "who")]
    ip: Option<String>,
}

#[derive(Debug, Args)]
struct Ban {
    #[command(flatten)]
    who: Who,
    /// Duration of the ban, such as 15m [default: until it is ended]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_time)]
    for_ns: Option<u64>,
    #[command(flatten)]
    whom: Whom,
}

#[derive(Debug, Args)]
struct Unban {
    #[command(flatten)]
    who: Who,
    #[command(flatten)]
    whom: Whom,
}

#[derive(Debug, Args)]
struct Override {
    #[command(flatten)]
    bucket: Bucket,
    /// Name of the limit
    #[arg(long, value_name = "NAME")]
    limit: String,
    #[command(flatten)]
    numbers: Numbers,
    /// Capacity of a bucket [default: the rate's count]
    #[arg(long, value_name = "N", value_parser = parse_units)]
    #[arg(conflicts_with_all = ["count", "deny", "unlimited"])]
    burst: Option<u64>,
    /// Duration of the override, such as 1h [default: until it is ended]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_time)]
    for_ns: Option<u64>,
}

/// The parameters of an override.
#[derive(Debug, Args)]
#[group(id = "numbers", required = true, multiple = false)]
struct Numbers {
    /// Refill rate of the bucket, such as 10/s
    #[arg(long, group = "numbers")]
    rate: Option<String>,
    /// Count per window, such as "5 per 15m"
    #[arg(long, group = "numbers")]
    count: Option<String>,
    /// Deny every request
    #[arg(long, group = "numbers")]
    deny: bool,
    /// Allow every request
    #[arg(long, group = "numbers")]
    unlimited: bool,
}

#[derive(Debug, Args)]
struct EndOverride {
    #[command(flatten)]
    bucket: Bucket,
    /// Name of the limit
    #[arg(long, value_name = "NAME")]
    limit: String,
}

impl Key {
    /// Sends the command to the node and prints the result.
    pub(crate) fn run(self, output: &mut Output<'_>) -> Exit {
        let told = match self.command {
            KeyCommand::Peek(bucket) => bucket.ask("peek", Map::new()),
            KeyCommand::Refund(Refund { bucket, cost, unit }) => {
                bucket.ask("refund", members([("costs", json!({ unit: cost }))]))
            }
            KeyCommand::Reset(limited) => limited.send("reset", Map::new()),
            KeyCommand::Grant(Grant { limited, units }) => {
                limited.send("grant", members([("units", units.into())]))
            }
            KeyCommand::Ban(Ban { who, for_ns, whom }) => {
                let mut body = who.body();
                body.extend(time(for_ns));
                whom.send("ban", body)
            }
            KeyCommand::Unban(Unban { who, whom }) => whom.send("unban", who.body()),
            KeyCommand::Override(Override { bucket, limit, numbers, burst, for_ns }) => {
                let mut body = numbers.body();
                body.extend(burst.map(|burst| ("burst".to_owned(), burst.into())));
                body.extend(time(for_ns));
                Limited { bucket, limit: Some(limit) }.send("override", body)
            }
            KeyCommand::EndOverride(EndOverride { bucket, limit }) => {
                Limited { bucket, limit: Some(limit) }.send("end-override", Map::new())
            }
            KeyCommand::Bans(whom) => whom.list("bans", ban_words),
            KeyCommand::Overrides(whom) => whom.list("overrides", override_words),
        };
        match told {
            Ok(text) => {
                output.say(&text);
                Exit::Success
            }
            Err(error) => {
                output.complain(&error);
                Exit::Refused
            }
        }
    }
}

type Body = Map<String, Value>;

fn members<const N: usize>(members: [(&str, Value); N]) -> Body {
    members.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

fn wait_words(ms: u64) -> String {
    display::wait(Some(Duration::from_millis(ms)))
}

fn count(number: u64, thing: &str) -> String {
    format!("{number} {thing}{}", if number == 1 { "" } else { "s" })
}

/// Builds the `for_ms` field. It rounds up, so that a very short duration does not become 0.
fn time(for_ns: Option<u64>) -> Body {
    for_ns.map_or_else(Map::new, |ns| members([("for_ms", ns.div_ceil(1_000_000).into())]))
}

impl Whom {
    fn operator(&self) -> Result<Operator, String> {
        let target = Target::choose(self.addr.as_deref(), &environment::of_process())?;
        Operator::new(target, self.token_file.as_deref())
    }

    fn send(self, what: &str, body: Body) -> Result<String, String> {
        let answer: Value =
            send_as(&self.operator()?, &format!("/v1/keys/{what}"), &Value::Object(body))?;
        if self.json {
            return Ok(answer.to_string());
        }
        let number = |name| answer.get(name).and_then(Value::as_u64).unwrap_or(0);
        let (changed, units) = (number("changed"), number("units"));
        Ok(match what {
            "reset" | "grant" => {
                format!("{}, {} given back", count(changed, "bucket"), count(units, "unit"))
            }
            _ if changed == 0 => "nothing to change".to_owned(),
            _ => "done".to_owned(),
        })
    }

    fn list(self, what: &str, words: fn(&Value) -> String) -> Result<String, String> {
        let answer: Value = fetch_as(&self.operator()?, &format!("/v1/keys/{what}"))?;
        if self.json {
            return Ok(answer.to_string());
        }
        let rows = answer.get(what).and_then(Value::as_array).cloned().unwrap_or_default();
        if rows.is_empty() {
            return Ok(format!("no {what}"));
        }
        Ok(rows.iter().map(words).collect::<Vec<_>>().join("\n"))
    }
}

impl Bucket {
    fn body(&self) -> Result<Body, String> {
        if self.attributes.len() > ATTRIBUTES_MAX {
            let given = self.attributes.len();
            return Err(format!("there are {given} attributes; give {ATTRIBUTES_MAX} at most"));
        }
        let mut body = members([("key", self.key.as_str().into())]);
        if !self.endpoint.is_empty() {
            body.extend(members([("endpoint", self.endpoint.as_str().into())]));
        }
        if !self.attributes.is_empty() {
            let pairs = self.attributes.iter();
            let pairs = pairs.map(|(name, value)| (name.clone(), value.as_str().into()));
            body.extend(members([("attributes", Value::Object(pairs.collect()))]));
        }
        Ok(body)
    }

    /// Sends a peek or a refund, and formats the level of each matching limit.
    fn ask(self, what: &str, more: Body) -> Result<String, String> {
        let mut body = self.body()?;
        body.extend(more);
        let path = format!("/v1/keys/{what}");
        let answer: Value = send_as(&self.whom.operator()?, &path, &Value::Object(body))?;
        if self.whom.json {
            return Ok(answer.to_string());
        }
        let details = answer.get("details").and_then(Value::as_array).cloned().unwrap_or_default();
        if details.is_empty() {
            let reason = answer.get("reason").and_then(Value::as_str).unwrap_or("no limit");
            return Ok(format!("no limit applies ({reason})"));
        }
        Ok(details.iter().map(level_words).collect::<Vec<_>>().join("\n"))
    }
}

impl Limited {
    fn send(self, what: &str, more: Body) -> Result<String, String> {
        let mut body = self.bucket.body()?;
        if let Some(limit) = self.limit {
            body.extend(members([("limit_name", limit.into())]));
        }
        body.extend(more);
        self.bucket.whom.send(what, body)
    }
}

impl Who {
    fn body(self) -> Body {
        match (self.key, self.ip) {
            (Some(key), _) => members([("key", key.into())]),
            (None, ip) => members([("ip", ip.into())]),
        }
    }
}

impl Numbers {
    fn body(self) -> Body {
        let mut body = Map::new();
        if let Some(rate) = self.rate {
            body.extend(members([("rate", rate.into())]));
        }
        if let Some(count) = self.count {
            body.extend(members([("limit", count.into())]));
        }
        if self.deny {
            body.extend(members([("deny", true.into())]));
        }
        if self.unlimited {
            body.extend(members([("unlimited", true.into())]));
        }
        body
    }
}

fn text<'v>(row: &'v Value, name: &str) -> Option<&'v str> {
    row.get(name).and_then(Value::as_str)
}

/// Formats the key or network of a row.
fn who_words(row: &Value) -> String {
    match (text(row, "key"), text(row, "key_b64"), text(row, "ip")) {
        (Some(key), ..) => key.escape_debug().to_string(),
        (None, Some(base64), _) => format!("base64 {base64}"),
        (None, None, ip) => ip.unwrap_or_default().to_owned(),
    }
}

fn ends_words(row: &Value) -> String {
    match row.get("remaining_ms").and_then(Value::as_u64) {
        Some(ms) => format!("for {}", wait_words(ms)),
        None => "until it is ended".to_owned(),
    }
}

fn ban_words(row: &Value) -> String {
    format!("{} {}", who_words(row), ends_words(row))
}

fn override_words(row: &Value) -> String {
    let (limit, quota) = (text(row, "limit_name"), text(row, "quota"));
    let (limit, quota) = (limit.unwrap_or_default(), quota.unwrap_or_default());
    format!("{} in {limit}: {quota} {}", who_words(row), ends_words(row))
}

fn level_words(detail: &Value) -> String {
    let name = text(detail, "limit_name").unwrap_or_default();
    let number = |name| detail.get(name).and_then(Value::as_u64);
    match (number("remaining"), number("limit"), number("retry_after_ms")) {
        (Some(left), Some(limit), Some(retry)) if retry > 0 => {
            format!("{name}: {left} of {limit} left, the next in {}", wait_words(retry))
        }
        (Some(left), Some(limit), _) => format!("{name}: {left} of {limit} left"),
        _ => format!("{name}: {}", text(detail, "reason").unwrap_or_default()),
    }
}
