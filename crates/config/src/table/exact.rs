//! `[exact]`, and `exact = true` in a limit: what can be exact, and which nodes vote.
//!
//! This module opens no files.

use std::path::{Component, Path, PathBuf};

use limiter::{Plan, Quota};
use toml::Spanned;

use super::listen::replace_node;
use crate::syntax::error::{Problems, SourceSpan, quoted};
use crate::syntax::schema::{Schema, Setting, hash};
use crate::syntax::section::ConfigSection;
use crate::syntax::value::check_name;

pub(crate) const EXACT: Schema<Option<ExactConfig>> = Schema {
    title: "in [exact]",
    settings: &[
        Setting::reload("voters", VOTERS, |it| hash(&it.as_ref().map(|it| &it.voters))),
        Setting::reload("dir", DIR, |it| hash(&it.as_ref().map(|it| &it.dir))),
    ],
    refused: &[],
};

const VOTERS: &str = r#"voters = ["edge-1", "edge-2", "edge-3"]"#;
const DIR: &str = r#"dir = "/var/lib/rlnode/exact""#;

/// The validated `[exact]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExactConfig {
    /// The names of three or five members.
    pub voters: Vec<String>,
    /// This node's folder, if it is one of them.
    pub dir: PathBuf,
}

/// Reads `[exact]` from the top of the file, for a `node` whose `[storage]` is in `storage`.
pub(crate) fn read_exact(
    top: &mut ConfigSection<'_, '_>,
    (folder, storage): (&Path, Option<&Path>),
    node: &str,
    problems: &mut Problems,
) -> Option<ExactConfig> {
    let mut section = top.take_section("exact", &EXACT, problems)?;
    if !top.has("cluster") {
        let why = "voters are members of a cluster; write `[cluster]` too, or drop `[exact]`, \
                   which a standalone node does not need";
        problems.add(section.span(), why);
    }
    let parse = |text: &str| match replace_node(text, node)? {
        path if path.is_empty() => Err("`dir` is empty; name a folder".to_owned()),
        path if storage.is_some_and(|it| named(it) == named(&folder.join(&path))) => {
            Err("[storage] has this folder too; name another".into())
        }
        path => Ok(folder.join(path)),
    };
    let dir = section.take_parsed("dir", parse, problems).map(Spanned::into_inner);
    let voters = read_voters(&mut section, problems);
    for (name, example) in [("voters", VOTERS), ("dir", DIR)] {
        if !section.has(name) {
            problems.add(section.span(), format!("`[exact]` has no `{name}`; write `{example}`"));
        }
    }
    section.finish(problems);
    Some(ExactConfig { voters: voters?, dir: dir? })
}

/// `path` without any `.`.
fn named(path: &Path) -> PathBuf {
    path.components().filter(|part| *part != Component::CurDir).collect()
}

fn read_voters(
    section: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> Option<Vec<String>> {
    let names = section.take_strings("voters", problems)?;
    if ![3, 5].contains(&names.len()) {
        let message = format!(
            "`voters` has {}; name three nodes, of which one may fail, or five, of which two may",
            crate::display::count(names.len() as u64, "name")
        );
        problems.add(&section.value_span("voters")?, message);
        return None;
    }
    for (at, name) in names.iter().enumerate() {
        if let Err(why) = check_name(name.get_ref(), "node") {
            problems.add(
                &name.span(),
                format!("{why}; a voter is named like its node, without an address"),
            );
        } else if let Some(same) = names[..at].iter().find(|it| it.get_ref() == name.get_ref()) {
            let message =
                format!("`voters` has {} twice; name another node", quoted(name.get_ref()));
            problems.add_pair(&name.span(), &same.span(), message);
        }
    }
    Some(names.into_iter().map(|name| name.into_inner().to_owned()).collect())
}

/// Returns whether the limit has `exact = true`.
pub(crate) fn read_exact_flag(
    section: &mut ConfigSection<'_, '_>,
    problems: &mut Problems,
) -> bool {
    section.take_bool("exact", problems).is_some_and(Spanned::into_inner)
}

/// Reports the quota of an exact limit or override at `span`, if it cannot be exact.
pub(crate) fn check_exact_quota(quota: &Quota, span: &SourceSpan, problems: &mut Problems) {
    if let Err(why) = quota.check_exact() {
        problems.add(span, why.to_string());
    }
}

/// Refuses an exact limit at `span` in a cluster without voters.
pub(crate) fn report_missing_voters(span: &SourceSpan, problems: &mut Problems) {
    problems.add(
        span,
        format!(
            "an exact limit needs voters in a cluster; write `[exact]` with `{VOTERS}` and `{DIR}`"
        ),
    );
}

/// Warns about the first exact limit of a standalone node.
pub(crate) fn standalone_warning(plan: &Plan) -> Option<String> {
    let rule = plan.rules().iter().find(|rule| rule.is_exact())?;
    Some(format!(
        "the limit {} is exact only while this standalone node runs, because a crash loses usage; \
         three members with `[exact]` keep it",
        quoted(rule.label())
    ))
}
