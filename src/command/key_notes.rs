//! Says that a `key` command has changed nothing, or may have missed the caller, and what to add.

use config::display::{count, escaped};
use limiter::Network;
use serde::Deserialize;
use serde_json::{Map, Value};
use server::report::customers::{LeftOutJson, LeftOutRule, ReachedBy};

use super::hints::Hints;
use super::key_target::placeholders;

/// What a command prints after its answer.
#[derive(Debug, Default)]
pub(super) struct Notes {
    /// Where the command has done something else than its answer suggests. None is ever hidden.
    pub(super) effects: Vec<String>,
    pub(super) hints: Hints,
}

/// Points to `rlnode why` if a peek cannot say why a limit denies the key.
pub(super) fn of_denial(answer: &Value) -> Option<String> {
    let mut details = answer["details"].as_array().into_iter().flatten();
    let is_unclear = |it: &Value| {
        it["reason"] == "isolated" || (it["reason"] == "deny" && it["retry_after_ms"].is_null())
    };
    details.any(is_unclear).then(|| "`rlnode why ENDPOINT KEY` names the cause".to_owned())
}

/// Explains an `answer` to the command `route` that reports no change.
pub(super) fn of_no_change(route: &str, answer: &Value) -> Option<String> {
    let why = match (route, answer["changed"].as_u64()?, answer["units"].as_u64()?) {
        ("reset" | "grant", 0, _) => {
            "no limit counts this key with this endpoint and these attributes"
        }
        ("reset" | "grant", _, 0) => "the key has no usage in the buckets that the command reached",
        ("unban", 0, _) => {
            "`rlnode key bans` has no such entry; one in `[ban]` ends only in the file"
        }
        ("end-override", 0, _) => "this bucket has no override; see `rlnode key overrides`",
        _ => return None,
    };
    Some(format!("nothing changed: {why}"))
}

/// Names the plans that the node has assumed for a peek or a refund.
pub(super) fn of_last_plans(answer: &Value) -> impl Iterator<Item = String> {
    let plans = answer.get("last_plans").and_then(Value::as_object).into_iter().flatten();
    plans.map(|(attribute, plan)| {
        let plan = plan.as_str().unwrap_or_default();
        let note = format!("the key's last check had the plan `{plan}`; for another, add `--attribute {attribute}=NAME`");
        escaped(&note).to_string()
    })
}

/// Explains a refund after which no limit has more left than at the peek `before` it.
pub(super) fn of_refund(before: &Value, after: &Value) -> Option<String> {
    let left = |answer: &Value| {
        let details = answer["details"].as_array().into_iter().flatten();
        details.map(|it| it["remaining"].as_u64()).collect::<Vec<_>>()
    };
    (left(before) == left(after)).then(|| {
        "nothing changed in what is left: the key had no usage, is still in debt, or its limits \
         count another --unit"
            .to_owned()
    })
}

/// Warns if the `key` of a ban or its end is an address or may have a scheme, and names each limit that a ban misses.
pub(super) fn of_ban(route: &str, key: &str, answer: &Value) -> Vec<String> {
    let network = key.parse::<Network>().ok().filter(|_| route == "ban" || answer["changed"] == 0);
    let mut notes = Vec::from_iter(network.map(|network| {
        format!("this covers only checks whose key is that text; for the attribute `ip`, give --ip {network}")
    }));
    notes.extend(of_scheme(key).filter(|_| route == "ban"));
    let missed = LeftOutJson::deserialize(answer).unwrap_or_default();
    notes.extend(missed.by_attribute.iter().filter_map(|rule| {
        let name = escaped(&rule.limit_name);
        let remedy = if attributes_of(rule).eq(["ip"]) {
            format!("`rlnode key ban --ip` also reaches `{name}`")
        } else {
            let options = by_attribute(rule, key)?;
            format!("`rlnode key override --deny` also reaches `{name}`: {options}")
        };
        Some(format!("a ban covers only checks with this key, and {remedy}"))
    }));
    notes.extend(missed.more_left_out.map(|more| {
        format!("the ban also misses {} by an attribute", count(more, "further limit"))
    }));
    notes
}

pub(super) fn of_scheme(key: &str) -> Option<String> {
    config::short_scheme(key).map(|doubt| format!("this key {doubt}"))
}

/// Warns if the attribute `ip` of a command is a network, as `rlnode top` shows it.
pub(super) fn of_address(body: &Map<String, Value>) -> Option<String> {
    let text = body.get("attributes")?["ip"].as_str().filter(|it| it.contains('/'))?;
    let address = text.parse::<Network>().ok()?.address;
    Some(format!(
        "a network selects no caller's bucket; give one address, as in --attribute ip={address}"
    ))
}

/// Says how to reach `rule`, supposing that `key` is the value of its attribute. `None` means that
/// it does not count by an attribute.
pub(super) fn by_attribute(rule: &LeftOutRule, key: &str) -> Option<String> {
    let mut by = rule.selector.clone()?;
    let is_single = attributes_of(rule).count() == 1;
    for name in attributes_of(rule) {
        let value = match (name, key.parse::<Network>()) {
            ("ip", Ok(network)) => network.address.to_string(),
            ("ip", Err(_)) => "ADDRESS".to_owned(),
            (_, Err(_)) if is_single && !key.starts_with("masked-") => key.to_owned(),
            _ => "VALUE".to_owned(),
        };
        by.attributes.entry(name.to_owned()).or_insert(value);
    }
    if rule.key_template.contains("{endpoint}") {
        by.endpoint = "ENDPOINT".to_owned();
    }
    Some(format!("it counts by `{}`; give {}", escaped(&rule.key_template), flags(&by)))
}

/// The options that select `by`.
pub(super) fn flags(by: &ReachedBy) -> String {
    let endpoint =
        (!by.endpoint.is_empty()).then(|| format!("--endpoint {}", shell_word(&by.endpoint)));
    let attribute = |name, value| format!("--attribute {}={}", shell_word(name), shell_word(value));
    let attributes = by.attributes.iter().map(|(name, value)| attribute(name, value));
    endpoint.into_iter().chain(attributes).collect::<Vec<_>>().join(" ")
}

/// Quotes `text` for a command that an operator may paste into a shell. Callers choose their keys.
pub(super) fn shell_word(text: &str) -> String {
    shlex::try_quote(&escaped(text)).expect("`escaped` leaves no zero").into_owned()
}

fn attributes_of(rule: &LeftOutRule) -> impl Iterator<Item = &str> {
    placeholders(&rule.key_template).map(|(name, _)| name).filter(|name| *name != "endpoint")
}
