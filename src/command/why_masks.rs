//! Finds the keys behind the masks in the arguments of `rlnode why`, among the fleet's heavy hitters.

use limiter::internals::{MASK_BYTES, MASK_PREFIX, is_mask};
use server::report::denial_search::{LISTED_MAX, ListedKeyJson};
use server::report::top::{KeyCountJson, TOP_COUNT_MAX, TopJson};

use super::http_client::{FLEET_TIMEOUT, TargetArgs};

const UNKNOWN: &str = "note: the node does not know the key behind this mask, so only bans and past \
                       denials below are that key's; for its limits, give the key itself\n";

/// The masks in the arguments.
#[derive(Debug, Default)]
pub(super) struct GivenMasks {
    known: Vec<KnownMask>,
    has_unknown: bool,
    /// The rows that have an unknown mask. Their ids still lead to its denials.
    pub(super) listed: Vec<ListedKeyJson>,
}

#[derive(Debug)]
struct KnownMask {
    mask: String,
    value: String,
}

impl GivenMasks {
    /// Replaces each mask in `arguments` whose value the node at `target` knows.
    pub(super) fn resolve(mut arguments: Vec<&mut String>, target: &TargetArgs) -> Self {
        let mut given = Self::default();
        let masks: Vec<_> = arguments.iter().flat_map(|it| masks_in(it)).collect();
        if masks.is_empty() {
            return given;
        }
        // Only an operator gets the lists. The next request reports a node that does not answer.
        let path = format!("/v1/top?count={TOP_COUNT_MAX}&by=units&show_keys=true");
        let top = target.operator().and_then(|it| it.get::<TopJson>(&path, FLEET_TIMEOUT));
        let top = top.unwrap_or_default();
        for mask in masks {
            let Some(value) = top.rows().find_map(|row| value_in(row, &mask)) else {
                given.add_unknown(&top, &mask);
                continue;
            };
            arguments.iter_mut().for_each(|it| **it = it.replace(&mask, value));
            given.known.push(KnownMask { mask, value: value.to_owned() });
        }
        given
    }

    fn add_unknown(&mut self, top: &TopJson, mask: &str) {
        self.has_unknown = true;
        for row in top.rows() {
            let text = row.masked.as_ref().or(row.key.as_ref());
            let Some(id) = row.id.clone().filter(|_| text.is_some_and(|it| it.contains(mask)))
            else {
                continue;
            };
            let listed = ListedKeyJson { limit_name: row.limit_name.clone(), id };
            if self.listed.len() < LISTED_MAX && !self.listed.contains(&listed) {
                self.listed.push(listed);
            }
        }
    }

    /// What an explanation must say first.
    pub(super) fn note(&self) -> &'static str {
        if self.has_unknown { UNKNOWN } else { "" }
    }

    /// Puts the masks back into `output`.
    pub(super) fn restore(&self, output: String) -> String {
        self.known.iter().fold(output, |text, it| text.replace(&it.value, &it.mask))
    }
}

fn masks_in(text: &str) -> Vec<String> {
    let starts = text.match_indices(MASK_PREFIX).map(|(at, _)| at);
    let candidates = starts.filter_map(|at| text.get(at..at + MASK_BYTES));
    candidates.filter(|it| is_mask(it.as_bytes())).map(str::to_owned).collect()
}

/// The value for which `row` has `mask`, if that is its only one.
fn value_in<'r>(row: &'r KeyCountJson, mask: &str) -> Option<&'r str> {
    let (before, after) = row.masked.as_ref()?.split_once(mask)?;
    row.key.as_ref()?.strip_prefix(before)?.strip_suffix(after).filter(|it| *it != mask)
}
