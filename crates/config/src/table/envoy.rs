//! `[[envoy]]`: maps the descriptors of Envoy's rate limit filter to checks. It also makes room
//! for the limits that descriptors supply.

use limiter::Plan;
use limiter::internals::{
    ATTRIBUTE_NAME_BYTES_MAX, ATTRIBUTES_MAX, CARRIED, RULES_MAX, Rule, UNIT_BYTES_MAX,
};
use toml::Spanned;

use crate::descriptor::{
    DescriptorMapping, DescriptorMappings, MAPPINGS_MAX, Template, VALUES_BYTES_MAX, ValuePattern,
};
use crate::syntax::error::{Problems, quoted};
use crate::syntax::schema::{Schema, Setting};
use crate::syntax::section::{ConfigSection, StringPair};

pub(crate) const ENVOY: Schema<()> = Schema {
    title: "in [[envoy]]",
    settings: &[
        Setting::plain("domain", r#"domain = "edge""#),
        Setting::plain("descriptor", r#"descriptor = ["remote_address", "generic_key=slow"]"#),
        Setting::plain("key", r#"key = "{remote_address}""#),
        Setting::plain("endpoint", r#"endpoint = "edge""#),
        Setting::plain("attributes", r#"attributes = { ip = "{remote_address}" }"#),
        Setting::plain("debit", "debit = true"),
        Setting::plain("peek_at_zero", "peek_at_zero = true"),
        Setting::plain("always_charge", "always_charge = true"),
        Setting::plain("ignore_limit", "ignore_limit = true"),
        Setting::plain("unit_multiplier", "unit_multiplier = true"),
        Setting::plain("unit", r#"unit = "bytes""#),
    ],
    refused: &[],
};

/// Reads every `[[envoy]]`.
pub(crate) fn read_mappings(
    sections: Vec<ConfigSection<'_, '_>>,
    problems: &mut Problems,
) -> DescriptorMappings {
    let (mut read, mut spans) = (Vec::new(), Vec::new());
    for section in sections {
        let span = section.span().clone();
        if read.len() >= MAPPINGS_MAX {
            problems
                .add(&span, format!("there are more than {MAPPINGS_MAX} `[[envoy]]`; write fewer"));
            break;
        }
        let Some(mapping) = read_mapping(section, problems) else { continue };
        read.push(mapping);
        spans.push(span);
    }
    let mappings = DescriptorMappings::new(read);
    for (later, earlier) in mappings.ties() {
        let message = "two mappings could decide the same descriptor and neither is more specific; \
                       name their entries in the same order, or change what one of them names";
        problems.add_pair(&spans[later], &spans[earlier], message);
    }
    mappings
}

/// Adds the per-request limit for the `limit` of descriptors, if `plan` has room for it. A file
/// without room stays valid, because the Envoy listener works without that limit.
pub(crate) fn with_descriptor_limits(plan: Plan) -> (Plan, Option<String>) {
    let is_taken = plan.limits().iter().any(|limit| limit.name() == CARRIED);
    let plan = if is_taken { plan } else { plan.with_carried_on_demand() };
    let warning = (!plan.rules().iter().any(Rule::is_carried)).then(|| {
        format!(
            "the Envoy listener ignores the `limit` of descriptors; to use it, have fewer than \
             {RULES_MAX} limits and overrides, and none named `{CARRIED}`"
        )
    });
    (plan, warning)
}

fn read_mapping(
    mut section: ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<DescriptorMapping> {
    let domain = section.take_string("domain", problems).map(|it| it.into_inner().to_owned());
    let descriptor = read_descriptor(&mut section, problems);
    let parse = |text: &str| parse_template(text, descriptor.as_deref());
    let key = section.take_parsed("key", parse, problems);
    if !section.has("key") {
        let message = "the mapping gives no key; write `key = \"{ENTRY}\"`";
        problems.add(section.span(), message);
    }
    let endpoint = section.take_parsed("endpoint", parse, problems);
    let [debit, peek_at_zero, always_charge, ignore_limit, unit_multiplier] =
        ["debit", "peek_at_zero", "always_charge", "ignore_limit", "unit_multiplier"]
            .map(|name| section.take_bool(name, problems).is_some_and(Spanned::into_inner));
    if debit && always_charge {
        let message = "`debit` never denies a cost, but `always_charge` does; keep one of them";
        problems.add(section.span(), message);
    }
    let unit = section.take_parsed("unit", parse_unit, problems).map(Spanned::into_inner);
    let written = section.take_string_table("attributes", problems).unwrap_or_default();
    let attributes = read_attributes(written, parse, problems);
    section.finish(problems);
    let (descriptor, key) = (descriptor?, key?.into_inner());
    Some(DescriptorMapping {
        domain,
        descriptor,
        key,
        endpoint: endpoint.map(Spanned::into_inner).unwrap_or_default(),
        attributes: attributes?,
        debit,
        peek_at_zero,
        always_charge,
        ignore_limit,
        unit_multiplier,
        unit,
    })
}

/// Parses a template, which may name only entries of `descriptor`. `None` means that the descriptor
/// was reported as invalid.
fn parse_template(
    text: &str,
    descriptor: Option<&[(String, ValuePattern)]>,
) -> Result<Template, String> {
    let template = Template::parse(text)?;
    let is_unknown =
        |name: &&str| descriptor.is_some_and(|it| it.iter().all(|(own, _)| own != name));
    if let Some(unknown) = template.entries().find(is_unknown) {
        let unknown = quoted(&format!("{{{unknown}}}"));
        return Err(format!("{unknown} is not an entry of `descriptor`; add it there"));
    }
    Ok(template)
}

/// Reads a list of entry names, each with an optional value pattern, such as `["remote_address",
/// "generic_key=slow", "path=/static/*"]`.
fn read_descriptor(
    section: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<Vec<(String, ValuePattern)>> {
    let Some(written) = section.take_strings("descriptor", problems) else {
        if !section.has("descriptor") {
            let message = "the mapping has no `descriptor`; write `descriptor = [\"ENTRY\"]`";
            problems.add(section.span(), message);
        }
        return None;
    };
    let mut entries: Vec<(String, ValuePattern)> = Vec::new();
    for text in &written {
        let (name, values) = match text.get_ref().split_once('=') {
            Some((name, values)) => (name, Some(values)),
            None => (*text.get_ref(), None),
        };
        if name.is_empty() {
            problems.add(&text.span(), "the entry has no name; write one before any equals sign");
            return None;
        }
        if values.is_some_and(|values| values.len() > VALUES_BYTES_MAX) {
            let message =
                format!("the value is longer than {VALUES_BYTES_MAX} bytes; end it with `*`");
            problems.add(&text.span(), message);
            return None;
        }
        entries.push((name.to_owned(), values.map_or(ValuePattern::Any, ValuePattern::parse)));
    }
    Some(entries)
}

fn read_attributes(
    written: Vec<StringPair<'_>>,
    parse: impl Fn(&str) -> Result<Template, String>,
    problems: &mut Problems,
) -> Option<Vec<(String, Template)>> {
    if let Some((beyond, _)) = written.get(ATTRIBUTES_MAX) {
        let message = format!("a request has {ATTRIBUTES_MAX} attributes at most; name fewer");
        problems.add(&beyond.span(), message);
        return None;
    }
    let mut attributes = Vec::with_capacity(written.len());
    for (name, text) in written {
        let (span, name) = (name.span(), name.into_inner());
        if !(1..=ATTRIBUTE_NAME_BYTES_MAX).contains(&name.len()) {
            let message = format!(
                "the attribute {} is not 1 to {ATTRIBUTE_NAME_BYTES_MAX} bytes long",
                quoted(name)
            );
            problems.add(&span, message);
            return None;
        }
        match parse(text.get_ref()) {
            Ok(template) => attributes.push((name.to_owned(), template)),
            Err(message) => {
                problems.add(&text.span(), message);
                return None;
            }
        }
    }
    Some(attributes)
}

fn parse_unit(text: &str) -> Result<String, String> {
    match text.len() {
        1..=UNIT_BYTES_MAX => Ok(text.to_owned()),
        _ => Err(format!("the unit {} is not 1 to {UNIT_BYTES_MAX} bytes long", quoted(text))),
    }
}
