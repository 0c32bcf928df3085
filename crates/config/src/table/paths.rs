//! `paths`: whether the node normalises the paths that gateways send.

use limiter::{Plan, Selector};
use wire::path::{Paths, normal_pattern};

use super::limits::ParsedLimit;
use crate::descriptor::DescriptorMappings;
use crate::syntax::error::{Problems, proposed, quoted};
use crate::syntax::section::ConfigSection;

/// Reads `paths`, if it is set.
pub(crate) fn read_paths(
    top: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<Paths> {
    let words = [("normal", Ok(Paths::Normal)), ("as-sent", Ok(Paths::AsSent))];
    top.take_word("paths", &words, problems)
}

/// Lets an endpoint such as `/café` also match as gateways send it, which is `/caf%C3%A9`. An
/// application may still name it as it is written.
pub(crate) fn add_escaped_spellings(limits: &mut [ParsedLimit<'_>]) {
    for ParsedLimit { limit, .. } in limits {
        let mut selector = limit.selector().clone();
        let mut overrides = limit.overrides().to_vec();
        add_escaped_spelling(&mut selector);
        // An unnamed override is identified by its endpoints, and would lose its usage.
        for named in overrides.iter_mut().filter(|it| it.name.is_some()) {
            add_escaped_spelling(&mut named.selector);
        }
        *limit = limit.clone().with_selector(selector).with_overrides(overrides);
    }
}

fn add_escaped_spelling(selector: &mut Selector) {
    // A rule on `/%61dmin` is meant for that spelling, and must not come to match `/admin`.
    let Some(endpoint) = only_endpoint(selector).filter(|it| !it.contains('%')) else { return };
    let normal = String::from_utf8_lossy(&normal_pattern(endpoint)).into_owned();
    if normal.contains('%') && has_same_delimiters(endpoint, &normal) {
        *selector = std::mem::take(selector).with_endpoints([normal]);
    }
}

/// One odd entry of a list, which others may publish, must not keep the node from starting.
/// `lint/readings.rs` tests those that the file has itself.
fn only_endpoint(selector: &Selector) -> Option<&str> {
    selector.endpoint().filter(|_| selector.endpoints().count() == 1)
}

/// Refuses each other path that is not in normal form, in a file that does not set `paths`. Its rule would
/// miss the checks of gateways, which the node normalises.
pub(crate) fn check_normal_paths(
    plan: &Plan,
    limits: &[ParsedLimit<'_>],
    envoy: &DescriptorMappings,
    problems: &mut Problems,
) {
    for (limit, read) in plan.limits().iter().zip(limits) {
        if let Some(message) = endpoint_error(limit.selector(), true) {
            problems.add(&read.span, message);
        }
        for (over, span) in limit.overrides().iter().zip(&read.override_spans) {
            if let Some(message) = endpoint_error(&over.selector, over.name.is_some()) {
                problems.add(span, message);
            }
        }
    }
    for (name, values) in envoy.iter().flat_map(|mapping| &mapping.descriptor) {
        let Some((sent, normal)) = values.text().zip(values.normal_path()) else { continue };
        let advice = if has_same_delimiters(&sent, &normal) {
            format!("write {}", proposed(&format!("{name}={normal}")))
        } else {
            format!("to match paths as Envoy sends them, write {AS_SENT} at the top of the file")
        };
        let entry = quoted(&format!("{name}={sent}"));
        problems.add_about_file(format!(
            "the `descriptor` of an `[[envoy]]` has {entry}, which is not in normal form; {advice}"
        ));
    }
}

fn endpoint_error(selector: &Selector, has_name: bool) -> Option<String> {
    let endpoint = only_endpoint(selector)?;
    let normal = normal_pattern(endpoint);
    let normal = String::from_utf8_lossy(&normal);
    if normal == endpoint {
        return None;
    }
    // An unnamed override would lose its usage with its endpoint.
    let advice = if has_name && has_same_delimiters(endpoint, &normal) {
        format!(
            "write {}, or {} if an application names this endpoint in its own checks",
            proposed(&format!("endpoint = \"{normal}\"")),
            proposed(&format!("endpoint = [{endpoint:?}, \"{normal}\"]")),
        )
    } else {
        format!(
            "at the top of the file, write {AS_SENT} if `/v1/auth` or Envoy's descriptors \
             must match this spelling, and otherwise `paths = \"normal\"`"
        )
    };
    Some(format!("the endpoint {} is not in normal form; {advice}", quoted(endpoint)))
}

/// Whether `normal` differs from `sent` only in its escapes. Without a query, a host or a doubled
/// slash, it would match requests that `sent` leaves alone.
fn has_same_delimiters(sent: &str, normal: &str) -> bool {
    let is_delimiter = |letter: char| matches!(letter, '/' | '?' | '#');
    sent.matches(is_delimiter).eq(normal.matches(is_delimiter))
}

const AS_SENT: &str = "`paths = \"as-sent\"`";
