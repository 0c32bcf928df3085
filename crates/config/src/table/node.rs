//! `[node.NAME]`: the settings of one host, which replace those of `[listen]` and `[cluster]`.

use std::path::Path;

use toml::Spanned;
use toml::de::DeValue;

use super::cluster::{CLUSTER, ClusterConfig, HostOverrides, NODE_CLUSTER, read_cluster};
use super::listen::{HostContext, LISTEN, Listen, NODE_LISTEN, RawListen};
use crate::syntax::error::{Problems, SourceSpan};
use crate::syntax::schema::{Schema, Setting};
use crate::syntax::section::ConfigSection;
use crate::syntax::value::check_name;

pub(crate) const NODE: Schema<()> = Schema {
    title: "in [node.NAME]",
    settings: &[
        Setting::plain("listen", "[node.NAME.listen]"),
        Setting::plain("cluster", "[node.NAME.cluster]"),
    ],
    refused: &[],
};

/// Reads `[listen]` and `[cluster]`, and applies this node's overrides. It validates every
/// `[node.NAME]`, so that an error in one shows on all hosts.
pub(crate) fn read_listen_and_cluster(
    top: &mut ConfigSection<'_, '_>,
    file: &Path,
    node: &HostContext,
    problems: &mut Problems,
) -> (Listen, Option<ClusterConfig>) {
    let folder = file.parent().unwrap_or(Path::new(""));
    let general = match top.take_section("listen", &LISTEN, problems) {
        Some(section) => {
            RawListen::read(section, &node.name, folder, RawListen::default(), problems)
        }
        None => RawListen::default(),
    };
    let has_cluster = top.has("cluster");
    let cluster = top.take_section("cluster", &CLUSTER, problems);
    let finish_cluster = cluster.map(|section| read_cluster(section, &node.name, folder, problems));
    let (mut own, mut hosts) = (general.clone(), Vec::new());
    for (name, value) in nodes(top, problems) {
        check_node_name(name.get_ref(), Some(&name.span()), problems);
        let Some(table) = value.get_ref().as_table() else {
            problems.add(
                &value.span(),
                "`node` takes a table per node; write `[node.NAME.listen]` or \
                 `[node.NAME.cluster]`",
            );
            continue;
        };
        let name = name.get_ref();
        let mut section = top.nested(&NODE, table, value.span());
        if let Some(listen) = section.take_section("listen", &NODE_LISTEN, problems) {
            let read = RawListen::read(listen, name, folder, general.clone(), problems);
            if *name == node.name {
                own = read;
            }
        }
        if let Some(cluster) = section.take_section("cluster", &NODE_CLUSTER, problems) {
            if !has_cluster {
                let why = "this has no effect without `[cluster]`; write that too, or drop this";
                problems.add(cluster.span(), why);
            }
            hosts.push((*name, HostOverrides::read(cluster, name, problems)));
        }
        section.finish(problems);
    }
    let cluster = finish_cluster.and_then(|finish| finish(&hosts, problems));
    (own.resolve(&node.environment, problems), cluster)
}

type NodeEntry<'v, 'a> = (Spanned<&'v str>, &'v Spanned<DeValue<'a>>);

/// Returns the name and value of each entry of `[node]`.
fn nodes<'v, 'a>(
    top: &mut ConfigSection<'v, 'a>,
    problems: &mut Problems,
) -> Vec<NodeEntry<'v, 'a>> {
    let Some(value) = top.take("node") else { return Vec::new() };
    let Some(table) = value.get_ref().as_table() else {
        return top.wrong_type("node", value, "a table", problems).unwrap_or_default();
    };
    table
        .iter()
        .map(|(key, value)| (Spanned::new(key.span(), key.get_ref().as_ref()), value))
        .collect()
}

pub(crate) fn check_node_name(name: &str, at: Option<&SourceSpan>, problems: &mut Problems) {
    match (check_name(name, "node"), at) {
        (Ok(()), _) => {}
        (Err(message), Some(at)) => problems.add(at, message),
        (Err(message), None) => {
            problems.add_about_file(format!("{message} (`--node NAME` gives it)"));
        }
    }
}
