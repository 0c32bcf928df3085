//! Advice for a node whose name selects none of the `[node.NAME]` tables.

use toml::de::DeTable;

use crate::syntax::error::quoted;

/// The most names that a message lists, so that it stays readable for a large fleet.
const NAMES_MAX: usize = 5;

/// Says how to run as one of `names`, if there are any.
pub(crate) fn suggest_node(names: &[&str]) -> Option<String> {
    let first = names.first()?;
    let shown: Vec<_> = names.iter().take(NAMES_MAX).map(|name| quoted(name)).collect();
    let more = if names.len() > NAMES_MAX { ", …" } else { "" };
    Some(format!(
        "choose one of the file's nodes ({}{more}) as in `--node {first}`",
        shown.join(", ")
    ))
}

/// Warns if `node` has no table although the file has several, or has one for nearly its name. A
/// single table for another name is just an exception for that host.
pub(crate) fn host_name_warning(root: &DeTable<'_>, node: &str) -> Option<String> {
    let tables = root.get("node")?.get_ref().as_table().filter(|it| !it.contains_key(node))?;
    let names: Vec<&str> = tables.keys().map(|name| name.get_ref().as_ref()).collect();
    let is_near =
        |name: &&&str| name.split('.').next().is_some_and(|it| it.eq_ignore_ascii_case(node));
    let advice = match names.iter().find(is_near) {
        Some(near) => format!("did you mean `--node {near}`?"),
        None if names.len() > 1 => {
            format!("{}, or confirm the name with `--node {node}`", suggest_node(&names)?)
        }
        None => return None,
    };
    Some(format!("no [node.NAME] has the host name `{node}`; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_only_if_a_table_is_probably_meant_for_this_host() {
        let warning = |text| host_name_warning(DeTable::parse(text).unwrap().get_ref(), "edge");
        for text in ["", "[node.a]", "[node.a]\n[node.edge]"] {
            assert_eq!(warning(text), None, "{text}");
        }
        for (text, flag) in [
            ("[node.a]\n[node.b]", "`--node a`"),
            ("[node.Edge]", "`--node Edge`"),
            ("[node.a]\n[node.'edge.example']", "`--node edge.example`"),
        ] {
            assert!(warning(text).expect(text).contains(flag), "{text}");
        }
    }

    #[test]
    fn names_beyond_the_bound_are_left_out() {
        let advice = suggest_node(&["a", "b", "c", "d", "e", "f"]).unwrap();
        assert!(advice.ends_with("`e`, …) as in `--node a`"), "{advice}");
    }
}
