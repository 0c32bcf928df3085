//! Puts into words why a request fails a condition.

use limiter::internals::Lack;
use limiter::{Plan, Selector};
use serving::node::access::Audience;

/// Describes a condition that the request does not meet. Only an operator learns its value.
pub(super) fn describe_mismatch(
    plan: &Plan,
    selector: &Selector,
    lack: &Lack,
    audience: Audience,
) -> String {
    let is_secret = audience != Audience::Operator;
    let mut causes = Vec::new();
    let (subject, name) = match lack {
        Lack::Endpoint => {
            return match Vec::from_iter(selector.endpoints())[..] {
                [_] if is_secret => "the endpoint is not the one that it names".into(),
                [only] => format!("the endpoint is not `{}`", only.escape_debug()),
                ref all => format!("the endpoint is none of the {} that it lists", all.len()),
            };
        }
        Lack::Key => {
            if !selector.keys().is_empty() {
                causes.push("is not one of those that it lists".into());
            }
            ("the key".into(), Selector::KEY)
        }
        Lack::Attribute(name) => {
            let exact = selector.exact_attributes().find(|(known, _)| known == name);
            causes.extend(exact.map(|(_, wanted)| match is_secret || plan.is_secret(name) {
                true => "has another value".into(),
                false => format!("is not `{}`", wanted.escape_debug()),
            }));
            if name == "ip" && selector.networks().next().is_some() {
                causes.push("is in none of the networks that it lists".into());
            }
            (format!("the attribute `{}`", name.escape_debug()), name.as_str())
        }
    };
    if selector.match_lists().contains_key(name) {
        causes.push("matches none of its patterns".into());
    } else if selector.present().contains(name) {
        causes.push("is absent".into());
    } else if selector.absent().contains(name) {
        causes.push("is present".into());
    }
    format!("{subject} {}", causes.join(", or "))
}
