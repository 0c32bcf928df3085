//! `[request]`: where the key and the attributes of a forwarded request come from.

use compact::SortedSet;
use limiter::Plan;
use limiter::internals::{ATTRIBUTE_NAME_BYTES_MAX, ATTRIBUTES_MAX};
use toml::Spanned;
use wire::forwarded::{BUILT_IN_ATTRIBUTES, RequestReader, Source, TrustedProxies};

use super::lists::NETWORKS;
use crate::syntax::error::{Problems, quoted};
use crate::syntax::schema::{Schema, Setting};
use crate::syntax::section::ConfigSection;

pub(crate) const REQUEST: Schema<()> = Schema {
    title: "in [request]",
    settings: &[
        Setting::plain("key", r#"key = "header:X-Api-Key""#),
        Setting::plain("attributes", r#"attributes = { agent = "header:User-Agent" }"#),
        Setting::plain("case_sensitive_paths", "case_sensitive_paths = true"),
        Setting::plain("trusted_proxies", r#"trusted_proxies = ["10.0.0.0/24"]"#),
    ],
    refused: &[],
};

/// The attributes that a check has room for beside the built-in ones.
pub(crate) const OWN_ATTRIBUTES_MAX: usize = ATTRIBUTES_MAX - BUILT_IN_ATTRIBUTES.len();
/// These mean something else in a key template, or to the matcher.
pub(crate) const RESERVED_NAMES: [&str; 3] = ["key", "endpoint", "path-ignores"];
/// The widest private network is `fc00::/7`.
const PROXY_PREFIX_MIN: u8 = 7;

/// Reads the table, if the file has it.
pub(crate) fn read_request(
    top: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<RequestReader> {
    let mut section = top.take_section("request", &REQUEST, problems)?;
    let mut reader = RequestReader {
        key: section.take_parsed("key", parse_source, problems).map(Spanned::into_inner),
        has_case_sensitive_paths: section
            .take_bool("case_sensitive_paths", problems)
            .is_some_and(Spanned::into_inner),
        trusted_proxies: read_proxies(&mut section, problems),
        ..RequestReader::default()
    };
    let attributes = section.take_string_table("attributes", problems).unwrap_or_default();
    if let Some((name, _)) = attributes.get(OWN_ATTRIBUTES_MAX) {
        let message = format!("a request has room for {OWN_ATTRIBUTES_MAX} attributes; name fewer");
        problems.add(&name.span(), message);
    }
    for (name, source) in attributes {
        if let Err(why) = check_name(name.get_ref()) {
            problems.add(&name.span(), why);
        }
        match parse_source(source.get_ref()) {
            Ok(parsed) => _ = reader.attributes.insert(name.into_inner().into(), parsed),
            Err(why) => problems.add(&source.span(), why),
        }
    }
    section.finish(problems);
    Some(reader)
}

fn read_proxies(section: &mut ConfigSection<'_, '_>, problems: &mut Problems) -> TrustedProxies {
    let networks = NETWORKS.take(section, "trusted_proxies", problems);
    if let Some(wide) = networks.iter().find(|it| it.value.prefix < PROXY_PREFIX_MIN) {
        let message = format!(
            "`{}` would let strangers choose their address; list only the networks of your proxies",
            wide.value
        );
        problems.add(&wide.span, message);
    }
    TrustedProxies::new(networks.into_iter().map(|it| it.value))
}

/// Expects from the gateway each attribute of `plan` for which the file names no source.
pub(crate) fn with_gateway_attributes(mut reader: RequestReader, plan: &Plan) -> RequestReader {
    for name in plan.attribute_names().filter(|name| !BUILT_IN_ATTRIBUTES.contains(name)) {
        reader.attributes.entry(name.into()).or_insert(Source::Gateway);
    }
    reader
}

/// The names of the fields that are credentials.
pub(crate) fn secrets_of(reader: Option<&RequestReader>) -> SortedSet<String> {
    let sources = reader.into_iter().flat_map(RequestReader::sources);
    sources.filter(|(_, source)| source.is_secret()).map(|(name, _)| name.into()).collect()
}

fn parse_source(text: &str) -> Result<Source, String> {
    text.parse().map_err(|advice| format!("{} is not a source; {advice}", quoted(text)))
}

fn check_name(name: &str) -> Result<(), String> {
    let shown = quoted(name);
    if BUILT_IN_ATTRIBUTES.contains(&name) {
        Err(format!("the gateway always sends {shown}; set it there, or choose another name"))
    } else if RESERVED_NAMES.contains(&name) {
        Err(format!("{shown} cannot be an attribute; choose another name"))
    } else if name.is_empty() || name.len() > ATTRIBUTE_NAME_BYTES_MAX {
        Err(format!("the attribute name {shown} is not 1 to {ATTRIBUTE_NAME_BYTES_MAX} bytes"))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::{HostContext, parse};

    #[test]
    fn a_proxy_may_have_any_private_network_but_no_wider_one() {
        let host = HostContext { name: "a".into(), environment: Default::default() };
        for (network, is_valid) in [("fc00::/7", true), ("128.0.0.0/2", false), ("::/0", false)] {
            let file = format!(
                "request.trusted_proxies = '{network}'\nlimit = [{{ name = 'a', rate = '1/s' }}]"
            );
            let read = parse(file.as_bytes(), "f.toml".as_ref(), &host);
            assert_eq!(read.is_ok(), is_valid, "{network}");
        }
    }
}
