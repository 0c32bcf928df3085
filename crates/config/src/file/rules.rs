//! Refuses a file whose own text proves that a rule cannot work.
//!
//! The verdict must be the same on every host, and after every download of a list. It therefore
//! rests on the limits as they are written: undivided, and with stand-ins for the content of files.

use std::cell::RefCell;
use std::collections::HashMap;
use std::path::Path;
use std::rc::Rc;

use limiter::{Limit, Plan, Subject};
use toml::de::DeTable;
use wire::forwarded::RequestReader;

use super::compile::divide_and_compile;
use super::{SCHEMAS, TOP};
use crate::lint;
use crate::syntax::error::Problems;
use crate::syntax::list::{ListFile, names_file};
use crate::syntax::section::ConfigSection;
use crate::table::conflicts::{Conflicts, are_lists_copied};
use crate::table::limits::{LIMIT, ParsedLimit, read_limits};
use crate::table::selector::key_fields;

/// What the file says besides its limits.
#[derive(Clone, Copy)]
pub(super) struct Surroundings<'f> {
    /// The table `[request]` as the file has it.
    pub(super) request: Option<&'f RequestReader>,
    /// What `[allow]` has, apart from the content of files.
    pub(super) allowed: &'f [Subject],
    pub(super) sets_paths: bool,
    /// Whether a listener serves Envoy.
    pub(super) has_descriptors: bool,
}

impl Surroundings<'_> {
    /// Whether the keys of `limit` may be paths of gateways, in a file that does not set `paths`.
    pub(super) fn may_count_paths(self, limit: &Limit) -> bool {
        let is_path = |field| {
            field == "endpoint" || (self.has_descriptors && lint::is_sent_path(self.request, field))
        };
        !self.sets_paths && key_fields(limit.key()).any(is_path)
    }
}

/// Reports the errors of `limits`, which `root` has, and which have compiled to `plan`.
pub(super) fn check_rules(
    (root, text): (&DeTable<'_>, &str),
    (limits, plan): (&[ParsedLimit<'_>], &Plan),
    Surroundings { request, allowed, sets_paths, has_descriptors }: Surroundings<'_>,
    problems: &mut Problems,
) {
    let is_divided = limits.iter().any(|it| !it.undivided_quotas.is_empty());
    let has_files = root.get("limit").is_some_and(|it| names_file(it.get_ref()));
    let written;
    let plan = if is_divided || has_files {
        written = compile_as_written(root, text, plan, request);
        let Some(written) = &written else { return };
        written
    } else {
        plan
    };
    let has_tables = limits.iter().map(|it| it.names("customers"));
    let policy = lint::Policy::new(plan, has_tables, request, allowed);
    // Such a text no longer shows which entries came from files.
    let dead_rules = if are_lists_copied(text) { Vec::new() } else { policy.dead_rules() };
    // A dead rule can be the cause of an omission, whose remedies would then mislead.
    let mut faults = if dead_rules.is_empty() { policy.omissions() } else { dead_rules };
    if !sets_paths {
        faults.extend(policy.partial_readings(has_descriptors));
    }
    for fault in faults {
        let at = fault.rule.at();
        let limit = &limits[at.limit];
        let span = at.override_index.map_or(&limit.span, |index| &limit.override_spans[index]);
        problems.add(span, fault.to_error());
    }
}

/// `None` means that the stand-ins have exceeded a bound, so that nothing is proven.
fn compile_as_written(
    root: &DeTable<'_>,
    text: &str,
    plan: &Plan,
    request: Option<&RequestReader>,
) -> Option<Plan> {
    let numbers = RefCell::new(HashMap::new());
    let stand_in = |name: &str| {
        let mut numbers = numbers.borrow_mut();
        // There are fewer files than this, or the last ones share their entries.
        let next = u16::try_from(numbers.len()).unwrap_or(u16::MAX);
        Ok(Rc::new(ListFile::stand_in(*numbers.entry(name.to_owned()).or_insert(next))))
    };
    let problems = &mut Problems::default();
    let mut top = ConfigSection::top(&TOP, &SCHEMAS, root, &stand_in);
    let sections = top.take_sections("limit", &LIMIT, problems)?;
    let mut limits = read_limits(sections, Path::new(""), request, problems);
    let conflicts = &mut Conflicts::new(text);
    divide_and_compile(&mut limits, None, None, plan.unmatched(), conflicts, problems)
}
