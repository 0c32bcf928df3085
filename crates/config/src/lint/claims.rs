//! Finds a limit whose callers choose their own plan.

use wire::forwarded::Source;

use super::{LintedLimit, Policy, about};
use crate::syntax::error::quoted;

pub(super) fn warnings(policy: &Policy<'_>) -> Vec<String> {
    let warning = |it: &LintedLimit<'_>| {
        let attribute = it.limit.plan_attribute()?;
        let source = policy.source(attribute).filter(|it| **it != Source::Gateway)?;
        let unless = match source {
            Source::Header(_) => ", unless a proxy replaces that header in every request",
            _ => "",
        };
        let fault = format!(
            "takes its plan from {}, so any caller can claim the largest one{unless}; let your \
             gateway or application look the plan up, and give {} the source \"gateway\" in \
             `[request.attributes]`",
            quoted(&source.to_string()),
            quoted(attribute)
        );
        Some(about(it.rule, &fault))
    };
    policy.limits.iter().filter_map(warning).collect()
}
