//! Overrides whose networks or endpoints conflict with each other's, or with those of their limit.
//!
//! That is an error if the networks are written in the configuration. But nobody controls what two
//! downloaded lists have in common, so a conflict with a file only gets a warning.

use std::collections::HashMap;
use std::iter::once;

use compact::SortedSet;
use limiter::internals::NetworkConflict;
use limiter::{Limit, Network, Override, Plan, Selector, Unmatched};
use toml::de::DeTable;

use super::limits::ParsedLimit;
use super::network_lines::NetworkLines;
use crate::syntax::error::{BoundedWarnings, quoted};
use crate::syntax::list::names_file;

/// [`crate::write_limits`] has the lists' entries in place of their files. This line lets the nodes
/// of a load test read that text, as the node that wrote it has read the files.
pub(crate) const COPIED_LISTS: &str =
    "# rlnode has copied these networks from list files, and so accepts their conflicts.";

/// Whether the configuration with this `text` has the line [`COPIED_LISTS`].
pub(crate) fn are_lists_copied(text: &str) -> bool {
    text.lines().any(|line| line == COPIED_LISTS)
}

/// No request has this endpoint.
const NO_ENDPOINT: &str = "/.rlnode/end-of-list";

/// Decides which conflicts may stand, and collects the warnings about them.
pub(crate) struct Conflicts {
    are_lists_copied: bool,
    warnings: BoundedWarnings,
}

impl Conflicts {
    /// For the configuration with this `text`.
    pub(crate) fn new(text: &str) -> Self {
        Self { are_lists_copied: are_lists_copied(text), warnings: BoundedWarnings::default() }
    }

    pub(crate) fn accepts(
        &mut self,
        conflict: NetworkConflict,
        limits: &[ParsedLimit<'_>],
    ) -> bool {
        match conflict {
            NetworkConflict::Tie { limit, earlier, later, network } => {
                self.accepts_tie(&limits[limit], [earlier, later], network)
            }
            NetworkConflict::Outside { limit, index } => {
                self.accepts_outside(&limits[limit], index)
            }
        }
    }

    pub(crate) fn into_warnings(self) -> Vec<String> {
        self.warnings.finish("the networks of overrides")
    }

    fn accepts_tie(
        &mut self,
        parsed: &ParsedLimit<'_>,
        tied: [usize; 2],
        network: Network,
    ) -> bool {
        let line_in = |index: usize| parsed.override_lines[index].find(network);
        if !self.are_lists_copied && tied.iter().all(|index| line_in(*index).is_none()) {
            return false;
        }
        self.warnings.add(|| {
            let [earlier, later] = tied.map(|index| match line_in(index) {
                Some(line) => format!("override {} ({line})", index + 1),
                None => format!("override {}", index + 1),
            });
            format!(
                "the limit {} has `{network}` in {earlier} and in {later}, and neither is more \
                 specific; the earlier one decides, so swap them if you prefer the other",
                quoted(parsed.limit.name()),
            )
        });
        true
    }

    fn accepts_outside(&mut self, parsed: &ParsedLimit<'_>, index: usize) -> bool {
        let line = parsed.override_lines[index].first().or(parsed.network_lines.first());
        if !self.are_lists_copied && line.is_none() {
            return false;
        }
        self.warnings.add(|| {
            format!(
                "{}override {} of the limit {} matches nobody, because the limit has none of its \
                 networks; check both lists",
                line.map(|line| format!("{line}: ")).unwrap_or_default(),
                index + 1,
                quoted(parsed.limit.name()),
            )
        });
        true
    }
}

/// Turns each endpoint that is alone in its file into a list, if `limit` would otherwise be refused.
/// The limiter refuses conflicts between single endpoints, but accepts those between lists.
///
/// `tables` are those of the limit and then of its overrides.
pub(super) fn pad_lone_endpoints(limit: Limit, tables: &[&DeTable<'_>]) -> Limit {
    let is_lone = |selector: &Selector, table: &DeTable<'_>| {
        selector.endpoints().count() == 1
            && table.get("endpoint").is_some_and(|it| names_file(it.get_ref()))
    };
    let selectors = once(limit.selector()).chain(limit.overrides().iter().map(|it| &it.selector));
    if !selectors.zip(tables).any(|(selector, table)| is_lone(selector, table)) {
        return limit;
    }
    if Plan::compile_with_conflicts(vec![limit.clone()], Unmatched::Allow, &mut |_| true).is_ok() {
        return limit;
    }
    let mut own = limit.selector().clone();
    let mut overrides = limit.overrides().to_vec();
    let selectors = once(&mut own).chain(overrides.iter_mut().map(|it| &mut it.selector));
    for (selector, table) in selectors.zip(tables) {
        if is_lone(selector, table) {
            let padded = selector.endpoints().chain([NO_ENDPOINT]);
            *selector = selector.clone().without_endpoints().with_endpoints(padded);
        }
    }
    limit.with_selector(own).with_overrides(overrides)
}

/// Names an unnamed override after its position, if a file gives it the same conditions as an earlier
/// one. Both would otherwise derive the same name, which is an error.
pub(super) fn name_twins(overrides: &mut [Override], lines: &[NetworkLines]) {
    let mut firsts: HashMap<_, Vec<usize>> = HashMap::new();
    let mut twins = Vec::new();
    for (index, Override { name, selector, .. }) in overrides.iter().enumerate() {
        if name.is_some() || selector.network_lists().is_empty() {
            continue;
        }
        let conditions = (
            Vec::from_iter(selector.endpoints()),
            Vec::from_iter(selector.exact_attributes()),
            SortedSet::from_iter(selector.keys()),
            (selector.match_lists(), selector.present(), selector.absent()),
            // A list may be huge, so the key has only its start.
            Vec::from_iter(selector.networks().take(8)),
        );
        let similar = firsts.entry(conditions).or_default();
        let is_twin =
            |it: &&usize| overrides[**it].selector.network_lists() == selector.network_lists();
        match similar.iter().find(is_twin) {
            Some(first) if lines[*first].is_empty() && lines[index].is_empty() => {}
            Some(_) => twins.push(index),
            None => similar.push(index),
        }
    }
    for index in twins {
        overrides[index].name = Some(format!("~{}", index + 1));
    }
}
