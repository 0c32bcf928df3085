//! Selects the buckets of one key, sends a `key` command to them, and says which ones it left out.

use std::net::IpAddr;
use std::path::Path;

use clap::Args;
use compact::{CompactSort, SortedSet};
use config::HostContext;
use config::display::{count, escaped};
use limiter::internals::{ATTRIBUTES_MAX, Rule};
use limiter::{Network, Plan};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use server::report::customers::{LeftOutJson, LeftOutRule};
use server::report::limits::LimitsJson;

use super::check::parse_attribute;
use super::http_client::{Operator, READ_TIMEOUT};
use super::key_notes::{self, Notes, flags};
use super::key_target::KeyTarget;

/// The caller that a command is about.
#[derive(Debug, Args)]
#[group(id = "subject", required = true, multiple = false)]
pub(super) struct SubjectArgs {
    /// Key that identifies the caller
    #[arg(group = "subject")]
    pub(super) key: Option<String>,
    /// IP address or network, such as 192.0.2.7 or 2001:db8::/64
    #[arg(long, value_name = "NETWORK", group = "subject")]
    pub(super) ip: Option<String>,
}

/// The arguments that select buckets.
#[derive(Debug, Args)]
pub(super) struct BucketArgs {
    #[command(flatten)]
    subject: SubjectArgs,
    /// Endpoint, for limits that depend on it
    #[arg(long, default_value = "")]
    endpoint: String,
    /// Attribute of the request, such as plan=pro; may be repeated
    #[arg(long = "attribute", value_name = "NAME=VALUE", value_parser = parse_attribute)]
    attributes: Vec<(String, String)>,
}

/// The buckets that the arguments select.
pub(super) struct SelectedBuckets {
    /// The fields of the command, without `limit_name`.
    pub(super) body: Map<String, Value>,
    /// The name by which the node knows the limit.
    pub(super) limit: Option<String>,
    /// Further buckets of the key. The node names them only in a limit that counts by `{key}`.
    pub(super) further: Vec<LeftOutRule>,
    /// Whether a value that selects the bucket has a `*`.
    pub(super) looks_like_pattern: bool,
}

impl BucketArgs {
    /// Selects the buckets. For a `limit` or an address, this reads the limits of the node.
    pub(super) fn select(
        self,
        operator: &Operator,
        mut limit: Option<String>,
        is_all: bool,
        notes: &mut Notes,
    ) -> Result<SelectedBuckets, String> {
        let Self { subject, endpoint, attributes } = self;
        let given = attributes.len();
        if given > ATTRIBUTES_MAX {
            return Err(format!("there are {given} attributes; give {ATTRIBUTES_MAX} at most"));
        }
        let has_ip = subject.ip.is_some();
        let key = subject.key.or(subject.ip).expect("the group requires one of them");
        let mut target = KeyTarget { key, endpoint, attributes: attributes.into_iter().collect() };
        let mut further = Vec::new();
        let mut template = "{key}".to_owned();
        let needs_limits = has_ip || limit.is_some() || target.key.parse::<Network>().is_ok();
        match (needs_limits.then(|| limits_of(operator)), &mut limit) {
            (None, _) => {}
            (Some(Err(error)), _) if has_ip => return Err(error),
            (Some(Err(error)), _) => {
                notes.effects.push(format!(
                    "the key is sent as it is, because the limits are unknown: {error}"
                ));
            }
            (_, Some(name)) if name == limiter::internals::CARRIED => {}
            (Some(Ok(plan)), Some(name)) => {
                let rule = plan.rules().iter().find(|it| it.is_called(name));
                let rule = rule.ok_or_else(|| format!("there is no limit `{}`", escaped(name)))?;
                if has_ip {
                    target = with_address_for(target, &plan, rule)?;
                }
                notes.effects.extend(target.shared_network(rule).map(|network| {
                    format!("this covers all addresses of {network} that share the bucket")
                }));
                further = aim_by_usage(&mut target, (&plan, rule), operator, is_all, notes)?;
                rule.name().clone_into(name);
                plan.limits()[rule.at().limit].key().clone_into(&mut template);
            }
            (Some(Ok(plan)), None) if has_ip => target = target.with_key_as_address(&plan)?,
            // Where no limit counts by the key, an address can mean only the attribute.
            (Some(Ok(plan)), None) => {
                if !plan.limits().iter().any(|it| it.key().contains("{key}")) {
                    target = target.clone().with_key_as_address(&plan).unwrap_or(target);
                }
            }
        }
        if limit.is_none() && target.key.contains('/') && target.attributes.len() > given {
            let note = "a network stands for its first address; for all its buckets, add --limit and --all";
            notes.hints.add([note.to_owned()]);
        }
        let looks_like_pattern = config::looks_like_pattern(&template, &target.to_request());
        Ok(SelectedBuckets { body: to_body(&target), limit, further, looks_like_pattern })
    }
}

/// Reads the value of `--ip`, which is the key of `target`, for one `rule`.
fn with_address_for(target: KeyTarget, plan: &Plan, rule: &Rule) -> Result<KeyTarget, String> {
    let template = plan.limits()[rule.at().limit].key();
    let is_address = target.key.parse::<IpAddr>().is_ok();
    match (template.contains("{ip}"), template.contains("{key}")) {
        _ if template == "{ip}" => Ok(target),
        (true, false) | (false, true) if is_address => target.with_key_as_address(plan),
        _ => Err(format!(
            "this --ip selects no bucket of `{}`, which counts by `{}`; give the key as `rlnode top` shows it",
            rule.label(),
            escaped(template)
        )),
    }
}

/// Like [`KeyTarget::aim`]. A caller's own key may look like a row of `top`, and the usage then shows
/// which of the two is meant.
fn aim_by_usage(
    target: &mut KeyTarget,
    (plan, rule): (&Plan, &Rule),
    operator: &Operator,
    is_all: bool,
    notes: &mut Notes,
) -> Result<Vec<LeftOutRule>, String> {
    target.fill_from_path(plan, rule);
    let template = plan.limits()[rule.at().limit].key();
    let has_usage = |target: &KeyTarget| {
        let peek = operator.post::<Value>("/v1/keys/peek", &to_body(target).into(), READ_TIMEOUT);
        let is_used = |it: &Value| {
            let limit = it["limit_name"].as_str().and_then(|name| name.split('/').next());
            limit == Some(rule.limit_name())
                && (it["remaining"] != it["limit"] || it["allowed"] == false)
        };
        peek.is_ok_and(|it| it["details"].as_array().is_some_and(|all| all.iter().any(is_used)))
    };
    let is_ambiguous = template != "{key}" && template.contains("{key}");
    if is_ambiguous && target.is_counted(plan, rule) && has_usage(target) {
        return Ok(Vec::new());
    }
    if let Some(mut other) = target.other_reading(template) {
        if let Some(further) = other.aim(plan, rule, is_all).ok().filter(|_| has_usage(&other)) {
            notes.effects.push(format!(
                "the key is read as a row of `rlnode top`, for `{}`",
                escaped(&other.key)
            ));
            *target = other;
            return Ok(further);
        }
        let key = escaped(&other.key);
        notes
            .hints
            .add([format!("the key is sent as it is; for the row of `rlnode top`, give `{key}`")]);
    }
    target.aim(plan, rule, is_all)
}

fn to_body(target: &KeyTarget) -> Map<String, Value> {
    let mut body = Map::from_iter([("key".to_owned(), json!(target.key))]);
    if !target.endpoint.is_empty() {
        body.insert("endpoint".into(), json!(target.endpoint));
    }
    if !target.attributes.is_empty() {
        body.insert("attributes".into(), json!(target.attributes));
    }
    body
}

/// Compiles a copy of the node's limits, without their tables.
fn limits_of(operator: &Operator) -> Result<Plan, String> {
    let LimitsJson { toml, .. } = operator.get("/v1/limits", READ_TIMEOUT)?;
    let host =
        HostContext { name: "key".into(), environment: client::internals::Environment::default() };
    let config = config::parse_written(&toml, Path::new("the node's limits"), &host);
    Ok(config.map_err(|errors| errors.to_string())?.plan)
}

impl SelectedBuckets {
    /// Sends the body, and notes the limits that it does not reach. If `is_all`, this sends it again
    /// for each further bucket, and returns the sum of the responses.
    ///
    /// # Errors
    /// The first request has failed.
    pub(super) fn send(
        self,
        is_all: bool,
        notes: &mut Notes,
        send: impl Fn(Map<String, Value>) -> Result<Value, String>,
    ) -> Result<Value, String> {
        let Self { body, mut further, .. } = self;
        let mut answer = send(body.clone())?;
        let mut others = LeftOutJson::deserialize(&answer).unwrap_or_default();
        further.retain(|it| others.left_out.iter().all(|named| named.limit_name != it.limit_name));
        others.left_out.extend(further);
        let mut unreached = Vec::new();
        let mut per_node = SortedSet::from_iter(std::mem::take(&mut others.per_node));
        others.left_out.retain(|rule| {
            let name = escaped(&rule.limit_name);
            let Some(by) = rule.reached_by.as_ref().filter(|_| is_all) else {
                unreached.push(format!("left out `{name}`: {}", remedy(rule)));
                return true;
            };
            let mut body = body.clone();
            body.insert("endpoint".into(), json!(by.endpoint));
            body.insert("attributes".into(), json!(by.attributes));
            // A peek takes no limit.
            if answer.get("changed").is_some() {
                body.entry("limit_name").or_insert(json!(rule.limit_name));
            }
            match send(body) {
                Ok(more) => {
                    add(&mut answer, &more, &rule.limit_name);
                    per_node.extend(LeftOutJson::deserialize(&more).unwrap_or_default().per_node);
                    false
                }
                Err(error) => {
                    notes.effects.push(format!("left out `{name}`: {error}"));
                    true
                }
            }
        });
        if !per_node.is_empty() {
            let names = Vec::from_iter(per_node.iter().map(|name| format!("`{}`", escaped(name))));
            notes.effects.push(format!(
                "because of `per_node`, this changed {} only on the node that was asked; repeat it on the others",
                names.join(" and ")
            ));
        }
        notes.hints.add(key_notes::of_address(&body));
        let more = others.more_left_out.map(|more| count(more, "more limit"));
        unreached.extend(more.map(|more| format!("left out {more}; name one with --limit")));
        notes.hints.add(unreached);
        let key = body.get("key").and_then(Value::as_str).unwrap_or_default();
        // An address most likely means a limit by address, and any other key does not.
        let is_address = key.parse::<Network>().is_ok();
        others
            .by_attribute
            .compact_sort_by_key(|it| it.key_template.contains("{ip}") != is_address);
        notes.hints.add(others.by_attribute.iter().map(|rule| {
            let remedy = key_notes::by_attribute(rule, key).unwrap_or_else(|| remedy(rule));
            format!("`{}` can deny this caller too: {remedy}", escaped(&rule.limit_name))
        }));
        if let Some(fields) = answer.as_object_mut()
            && (fields.contains_key("left_out") || !others.left_out.is_empty())
        {
            fields.insert("left_out".into(), json!(others.left_out));
        }
        Ok(answer)
    }
}

/// Adds to `answer` what `more` says about the rule `name`.
fn add(answer: &mut Value, more: &Value, name: &str) {
    for field in ["changed", "units"] {
        if let Some((sum, more)) = answer[field].as_u64().zip(more[field].as_u64()) {
            answer[field] = sum.saturating_add(more).into();
        }
    }
    let is_named = |detail: &&Value| detail["limit_name"] == name;
    if let Some(details) = answer.get_mut("details").and_then(Value::as_array_mut) {
        details.extend(more["details"].as_array().into_iter().flatten().filter(is_named).cloned());
    }
}

/// Says how to reach `rule`.
fn remedy(rule: &LeftOutRule) -> String {
    let Some(by) = &rule.reached_by else {
        let template = escaped(&rule.key_template);
        return format!(
            "it counts by `{template}`; select a bucket with --endpoint or --attribute"
        );
    };
    match flags(by) {
        flags if flags.is_empty() => "add --all, or drop --endpoint and --attribute".into(),
        flags => format!("add --all, or give {flags}"),
    }
}
