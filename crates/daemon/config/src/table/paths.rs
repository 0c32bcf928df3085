//! `paths`: whether the node normalises the paths that gateways send.

use limiter::{Plan, Selector};
use wire::path::{Paths, normal_pattern};

use crate::descriptor::DescriptorMappings;
use crate::syntax::error::{Problems, quoted};
use crate::syntax::section::ConfigSection;

/// Reads `paths`, if it is set.
pub(crate) fn read_paths(
    top: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<Paths> {
    let words = [("normal", Ok(Paths::Normal)), ("as-sent", Ok(Paths::AsSent))];
    top.take_word("paths", &words, problems)
}

/// Chooses the mode for a file that does not set `paths`. A file with a path that is not normalised
/// was written for paths as sent. It keeps that mode, with a warning, so that its limits still
/// match.
pub(crate) fn infer_paths(plan: &Plan, envoy: &DescriptorMappings) -> (Paths, Option<String>) {
    let selectors = plan.limits().iter().flat_map(|limit| {
        let overrides = limit.overrides.iter().map(|it| &it.selector);
        std::iter::once(&limit.selector).chain(overrides)
    });
    let entries = envoy.iter().flat_map(|mapping| &mapping.descriptor);
    let values = entries.filter(|(_, values)| values.normal_path().is_some());
    let values = values.filter_map(|(name, values)| Some(format!("{name}={}", values.text()?)));
    let mut named =
        selectors.filter_map(unnormalised_endpoint).map(ToOwned::to_owned).chain(values);
    match named.next() {
        None => (Paths::Normal, None),
        Some(first) => {
            let warning = format!(
                "paths of gateways count as they are sent, because the file names {} and does \
                 not set `paths`: a client that spells a path in another way, as `//login`, \
                 misses its limits; write `paths = \"normal\"`, and `rlnode validate` says which \
                 endpoints to change",
                quoted(&first)
            );
            (Paths::AsSent, Some(warning))
        }
    }
}

fn unnormalised_endpoint(selector: &Selector) -> Option<&str> {
    // One odd entry of a list, which others may publish, must not change the mode of all limits.
    let endpoint = selector.endpoint.as_deref().filter(|_| selector.endpoints().count() == 1)?;
    (*normal_pattern(endpoint) != *endpoint.as_bytes()).then_some(endpoint)
}
