//! Lists the values that a configuration reads, and the fields in which logs have them.

use std::fmt;

use compact::SortedMap;
use config::Config;
use limiter::internals::{CountedEvent, DEFAULT_UNIT, KEY_FIELD, Rule, unknown_variant};
use limiter::{Plan, Selector, Subject};
use wire::forwarded::{METHOD_HEADERS, RequestReader, Source};

use super::fields::{LineFields, is_same_name, listed};
use super::{BYTES, COST_PREFIX, IP, STATUS};

/// What the limits of a configuration need to know about each call. The default is nothing.
#[derive(Clone, Debug, Default)]
pub struct WantedValues {
    pub(super) reader: RequestReader,
    /// Whether a line stands for a forwarded request, rather than for a plain check.
    pub(super) is_forwarded: bool,
    /// The key and the attributes, by name.
    pub(super) texts: SortedMap<String, WantedValue>,
    /// The status, the bytes and the costs in other units, by name.
    pub(super) numbers: SortedMap<String, WantedValue>,
    /// The fields that may have the whole header `Cookie`, if a value comes from there.
    pub(super) cookie_fields: Vec<String>,
    /// The headers that override a method, each with the fields that may have it.
    pub(super) method_fields: Vec<(&'static str, Vec<String>)>,
    /// The fields that may have the user agent, if it is wanted for a person to read.
    pub(super) agent_fields: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct WantedValue {
    /// The limits, overrides and lists that read it.
    pub(super) limits: Vec<String>,
    /// The fields that may have it, in order of preference.
    pub(super) fields: Vec<String>,
    /// Whether the user has named the field, so that no other part of a line counts.
    pub(super) is_named: bool,
    /// What a call gets if its line has no value.
    pub(super) default: Option<String>,
}

impl WantedValues {
    /// The values that `config` reads. `key_field` is the field that the user has named for the key.
    ///
    /// No log tells how its gateway asks the node. So lines are forwarded requests if
    /// `is_forwarded` says so, or if the file has a setting that works only for those.
    pub fn new(config: &Config, key_field: Option<&str>, is_forwarded: bool) -> Self {
        let reader = config.live.request.clone();
        let is_forwarded = is_forwarded
            || config.live.needs_forwarded_requests()
            || reader.key.is_some()
            || reader.has_case_sensitive_paths
            || !reader.trusted_proxies.networks().is_empty()
            || config.plan.rules().iter().any(|rule| response_selector(rule).is_some());
        let reads_cookies = reader.sources().any(|(_, it)| matches!(it, Source::Cookie(_)));
        let cookie_fields = if reads_cookies { header_fields("cookie") } else { Vec::new() };
        let mut texts = texts_of(&config.plan, &reader);
        if let Some(field) = key_field {
            texts.get_mut(KEY_FIELD).expect("the key is always wanted").name_field(field);
        }
        Self {
            reader,
            is_forwarded,
            texts,
            numbers: numbers_of(&config.plan),
            cookie_fields,
            method_fields: METHOD_HEADERS.map(|header| (header, header_fields(header))).into(),
            agent_fields: Vec::new(),
        }
    }

    /// Also keeps the user agent of each call, whether a limit reads it or not.
    #[must_use]
    pub fn with_agents(self) -> Self {
        Self { agent_fields: header_fields("user-agent"), ..self }
    }

    /// Leaves out responses and the costs in other units, for a command that cannot use them.
    #[must_use]
    pub fn without_numbers(self) -> Self {
        Self { numbers: SortedMap::new(), ..self }
    }

    /// Takes the attribute or number `name` from `field`.
    ///
    /// # Errors
    /// Fails if no limit reads such a value.
    pub fn name_field(&mut self, name: &str, field: &str) -> Result<(), UnreadValue> {
        let attributes = self.texts.iter_mut().filter(|(it, _)| !has_own_option(it));
        find(attributes.chain(&mut self.numbers), name)?.name_field(field);
        Ok(())
    }

    /// Gives the attribute `name` this `value` in each call whose line has none.
    ///
    /// # Errors
    /// Fails if no limit reads such an attribute.
    pub fn set_default(&mut self, name: &str, value: &str) -> Result<(), UnreadValue> {
        let attributes = self.texts.iter_mut().filter(|(it, _)| !has_own_option(it));
        find(attributes, name)?.default = Some(value.into());
        Ok(())
    }

    /// Whether `[request]` says where the key comes from. No address then stands in for it.
    pub(super) fn has_key_source(&self) -> bool {
        self.reader.key.is_some()
    }

    /// Whether the key is a credential.
    pub(super) fn has_secret_key(&self) -> bool {
        self.reader.key.as_ref().is_some_and(Source::is_secret)
    }

    /// Whether `line` already has a value that a field of this name would supply. A caller can write
    /// `status=200` into a value that the log does not quote.
    pub(super) fn is_supplied(&self, name: &str, line: &LineFields<'_>) -> bool {
        let values = self.texts.values().chain(self.numbers.values());
        values
            .filter(|value| value.fields.iter().any(|it| is_same_name(it, name)))
            .any(|value| line.all(&value.fields).next().is_some())
    }

    /// Whether a field of this name can supply the key that `[request]` describes.
    pub(super) fn is_key_field(&self, name: &str) -> bool {
        let fields = || self.texts[KEY_FIELD].fields.iter().chain(&self.cookie_fields);
        self.has_key_source() && fields().any(|it| is_same_name(it, name))
    }
}

impl WantedValue {
    fn name_field(&mut self, field: &str) {
        self.fields = vec![field.into()];
        self.is_named = true;
    }
}

/// The user has described a value that no limit reads, which is probably a typo.
#[derive(Debug, thiserror::Error)]
pub struct UnreadValue {
    name: String,
    choices: Vec<String>,
}

impl fmt::Display for UnreadValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, choices } = self;
        if has_own_option(name) {
            write!(f, "name the field of `{name}` with `{}`", option_for(name))
        } else if choices.is_empty() {
            write!(f, "no limit of `--config` reads `{name}`; leave it out")
        } else {
            write!(f, "no limit of `--config` reads `{name}`; write one of {}", listed(choices))
        }
    }
}

/// The option that names the field of the value `name`.
pub(super) fn option_for(name: &str) -> String {
    match name {
        KEY_FIELD => "--key FIELD".into(),
        IP => "--address FIELD".into(),
        _ => format!("--field {name}=FIELD"),
    }
}

pub(super) fn has_own_option(name: &str) -> bool {
    [KEY_FIELD, IP].contains(&name)
}

/// The requests whose responses `rule` counts, if it counts any.
pub(in crate::compare) fn response_selector(rule: &Rule) -> Option<&Selector> {
    match rule.counted_event()? {
        CountedEvent::Response { selector, .. } => Some(selector),
        CountedEvent::Refusal { .. } => None,
    }
}

fn find<'v>(
    values: impl Iterator<Item = (&'v String, &'v mut WantedValue)>,
    name: &str,
) -> Result<&'v mut WantedValue, UnreadValue> {
    let mut choices = Vec::new();
    for (choice, value) in values {
        if choice == name {
            return Ok(value);
        }
        choices.push(choice.clone());
    }
    Err(UnreadValue { name: name.into(), choices })
}

#[deny(clippy::wildcard_enum_match_arm)]
fn texts_of(plan: &Plan, reader: &RequestReader) -> SortedMap<String, WantedValue> {
    let lists = plan.lists();
    let to_entry = |name: &str| {
        let rules = plan.rules().iter().filter(|rule| reads(plan, rule, name));
        let mut limits: Vec<String> = rules.map(|rule| rule.label().into()).collect();
        let is_listed_by = |subject: &Subject| match subject {
            Subject::Key(_) => name == KEY_FIELD,
            Subject::Network(_) => name == IP,
            _ => unknown_variant(),
        };
        for (list, subjects) in [("[allow]", &lists.allow), ("[ban]", &lists.ban)] {
            limits.extend(subjects.iter().any(is_listed_by).then(|| list.into()));
        }
        let source = reader.sources().find(|(it, _)| *it == name).map(|(_, source)| source);
        let fields = usual_fields(name, source);
        (name.to_owned(), WantedValue { limits, fields, ..WantedValue::default() })
    };
    plan.attribute_names().chain([KEY_FIELD, IP]).map(to_entry).collect()
}

/// Whether `rule` reads the key or attribute `name`. An override has only its own conditions.
fn reads(plan: &Plan, rule: &Rule, name: &str) -> bool {
    let Some(limit) = plan.limits().get(rule.at().limit) else { return false };
    let tests = |selector: &Selector| {
        selector.attribute_names().contains(name)
            // The key is no attribute, but these conditions can test it too.
            || selector.match_lists().contains_key(name)
            || selector.present().contains(name)
            || selector.absent().contains(name)
    };
    if let Some(index) = rule.at().override_index {
        return tests(&limit.overrides()[index].selector);
    }
    let mut rules = plan.rules().iter().filter(|it| it.at().limit == rule.at().limit);
    let is_in_path = |rule: &Rule| rule.path_fields().any(|it| it == name);
    (limit.key().contains(&format!("{{{name}}}")) && !rules.any(is_in_path))
        || tests(limit.selector())
        || response_selector(rule).is_some_and(tests)
}

fn numbers_of(plan: &Plan) -> SortedMap<String, WantedValue> {
    let mut numbers = SortedMap::<String, WantedValue>::new();
    for rule in plan.rules().iter().filter(|rule| rule.at().override_index.is_none()) {
        let Some(limit) = plan.limits().get(rule.at().limit) else { continue };
        let mut want = |name: &str, fields: &[&str]| {
            let number = numbers.entry(name.into()).or_default();
            number.fields = fields.iter().map(|field| (*field).to_owned()).collect();
            number.limits.push(limit.name().to_owned());
        };
        match rule.counted_event() {
            Some(CountedEvent::Response { statuses, by_bytes, .. }) => {
                if !statuses.is_empty() {
                    want(STATUS, &STATUSES);
                }
                if *by_bytes {
                    want(BYTES, &SIZES);
                }
            }
            None if limit.unit() != DEFAULT_UNIT => {
                let name = format!("{COST_PREFIX}{}", limit.unit());
                want(&name, &[&name]);
            }
            _ => {}
        }
    }
    numbers
}

fn usual_fields(name: &str, source: Option<&Source>) -> Vec<String> {
    let mut fields = match source {
        Some(Source::Header(header)) => header_fields(header),
        Some(Source::Cookie(cookie)) => vec![format!("cookie_{cookie}")],
        Some(Source::Parameter(parameter)) => vec![format!("arg_{parameter}")],
        None if name == "host" => HOSTS.map(String::from).into(),
        _ => Vec::new(),
    };
    fields.push(name.into());
    fields
}

/// How nginx, Caddy, Traefik, the W3C format and Envoy's users name the field of a header.
fn header_fields(header: &str) -> Vec<String> {
    let mut fields = vec![
        format!("http_{}", header.replace('-', "_")),
        format!("request.headers.{header}"),
        format!("request_{header}"),
        format!("cs({header})"),
        header.into(),
    ];
    fields.extend((header == "user-agent").then(|| "agent".into()));
    fields
}

/// These precede `host`, under which log shippers name their own machine.
const HOSTS: [&str; 6] =
    ["http_host", "request.host", "RequestHost", "authority", "x-host-header", "cs-host"];
const STATUSES: [&str; 5] =
    [STATUS, "DownstreamStatus", "response_code", "status_code", "sc-status"];
const SIZES: [&str; 6] =
    ["body_bytes_sent", BYTES, "size", "DownstreamContentSize", "bytes_sent", "sc-bytes"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_specification_lists_the_usual_names_in_order() {
        let page = include_str!("../../../formats.md");
        let headers = listed(&header_fields("NAME"));
        for names in [listed(&HOSTS), listed(&STATUSES), listed(&SIZES), headers] {
            assert!(page.contains(&names), "{names}");
        }
    }
}
