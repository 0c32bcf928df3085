//! Compiles a tree of descriptors into limits and the mappings that select them.
//!
//! Envoy's service matches entry by entry and never backtracks. It prefers an exact value, then the
//! first matching wildcard, then an entry without a value. Our mappings match all entries at once,
//! and the most specific one wins, compared entry by entry.
//!
//! Each path through the tree therefore becomes a mapping. A dead end also gets one, without a
//! limit, if a less specific path would otherwise match.

use std::collections::{HashMap, HashSet};

use compact::CompactSort;
use config::descriptor::{MAPPINGS_MAX, PatternIndex, PatternKey, VALUES_BYTES_MAX, ValuePattern};
use limiter::internals::{NAME_BYTES_MAX, RULES_MAX};

use super::finding::{ImportFindings, SourceLocation};
use super::reference::{Amount, DescriptorLimit, DescriptorNode, Domain};

/// Keeps imported endpoints distinct from the default endpoints of unmapped descriptors.
const ENDPOINT_PREFIX: &str = "envoy:";
/// The endpoint that no limit has.
const NOWHERE: &str = "nowhere";
/// Names with a built-in meaning in a key template, which attributes must avoid.
const RESERVED_NAMES: [&str; 3] = ["key", "endpoint", "ip"];

/// The tables of the generated configuration.
#[derive(Debug, Default)]
pub(super) struct Compiled {
    pub(super) limits: Vec<LimitTable>,
    pub(super) mappings: Vec<MappingTable>,
}

/// A `[[limit]]`.
#[derive(Debug)]
pub(super) struct LimitTable {
    pub(super) name: String,
    pub(super) endpoint: String,
    pub(super) key: String,
    pub(super) amount: Amount,
    pub(super) is_shadow: bool,
    pub(super) location: SourceLocation,
}

/// An `[[envoy]]`.
#[derive(Debug)]
pub(super) struct MappingTable {
    pub(super) domain: String,
    pub(super) descriptor: Vec<String>,
    pub(super) key: String,
    pub(super) endpoint: String,
    pub(super) attributes: Vec<(String, String)>,
    /// Whether the mapping selects no limit.
    pub(super) is_dead_end: bool,
}

/// Compiles the descriptors of all domains.
///
/// # Errors
/// Fails if they need more limits or mappings than a configuration allows.
pub(super) fn compile(
    domains: &[Domain],
    findings: &mut ImportFindings,
) -> Result<Compiled, String> {
    let mut compiler = TreeCompiler::default();
    for domain in domains {
        let descriptors = prune(&domain.descriptors, findings);
        for shape in shapes(&descriptors, findings) {
            let mut paths = Vec::new();
            follow(&descriptors, &shape, &[], &mut paths);
            compiler.add_shape(domain, &paths, findings)?;
        }
    }
    Ok(compiler.compiled)
}

/// The sibling descriptors that survived pruning.
#[derive(Default)]
struct PrunedLevel<'d> {
    /// The descriptors in file order, with `None` for a pruned one.
    nodes: Vec<Option<PrunedNode<'d>>>,
    /// The positions of the descriptors with each key.
    positions: HashMap<&'d str, Vec<usize>>,
}

struct PrunedNode<'d> {
    own: &'d DescriptorNode,
    children: PrunedLevel<'d>,
}

/// Removes wildcards that an earlier sibling shadows, fully or in part. Our order of specificity
/// cannot express that precedence.
fn prune<'d>(descriptors: &'d [DescriptorNode], findings: &mut ImportFindings) -> PrunedLevel<'d> {
    let key = |it: &DescriptorNode| {
        PatternKey::default().with_name(Some(&it.key)).with_pattern(&it.values)
    };
    let is_wildcard = |it: &DescriptorNode| matches!(it.values, ValuePattern::Wildcard(_));
    let index = PatternIndex::new(descriptors.iter().map(key));
    let mut pruned = PrunedLevel::default();
    for own in descriptors {
        let others = is_wildcard(own).then(|| index.candidates(key(own))).into_iter().flatten();
        let earlier = others.filter_map(|at| Some((at, pruned.nodes.get(at)?.as_ref()?.own)));
        let shadowing = earlier.filter(|(_, other)| {
            is_wildcard(other)
                && other.values.overlaps(&own.values)
                && other.values.rank() <= own.values.rank()
        });
        if let Some((_, before)) = shadowing.min_by_key(|(at, _)| *at) {
            let line = before.location.line;
            if before.values.covers(&own.values) {
                let message = format!("line {line} matches all these values first; left out");
                findings.ignored(&own.location, message);
            } else {
                let message = format!(
                    "line {line} matches some of these values first, though it is less specific; \
                     left out"
                );
                findings.differs(&own.location, message);
            }
            pruned.nodes.push(None);
            continue;
        }
        pruned.positions.entry(&own.key).or_default().push(pruned.nodes.len());
        pruned.nodes.push(Some(PrunedNode { own, children: prune(&own.children, findings) }));
    }
    pruned
}

/// Lists the distinct key sequences that lead to a limit, in file order.
///
/// Mappings ignore the order of entries, so this skips permutations of an earlier sequence.
fn shapes<'d>(descriptors: &PrunedLevel<'d>, findings: &mut ImportFindings) -> Vec<Vec<&'d str>> {
    let mut ends = Vec::new();
    collect(descriptors, &mut Vec::new(), &mut ends);
    let (mut shapes, mut sorted): (Vec<Vec<&str>>, HashMap<Vec<&str>, usize>) = Default::default();
    let mut known: HashSet<Vec<&str>> = HashSet::new();
    for (keys, own) in ends {
        if known.contains(&keys) {
            continue;
        }
        let mut as_set = keys.clone();
        as_set.compact_sort();
        if let Some(line) = sorted.get(&as_set) {
            let message = format!(
                "line {line} has the same entries in another order, and rlnode ignores the \
                 order; left out"
            );
            findings.differs(&own.location, message);
            continue;
        }
        sorted.insert(as_set, own.location.line);
        known.insert(keys.clone());
        shapes.push(keys);
    }
    shapes
}

fn collect<'d>(
    descriptors: &PrunedLevel<'d>,
    keys: &mut Vec<&'d str>,
    ends: &mut Vec<(Vec<&'d str>, &'d DescriptorNode)>,
) {
    for it in descriptors.nodes.iter().flatten() {
        keys.push(&it.own.key);
        if it.own.limit.is_some() {
            ends.push((keys.clone(), it.own));
        }
        collect(&it.children, keys, ends);
        keys.pop();
    }
}

/// A path through the descriptor tree.
struct TreePath<'d> {
    entries: Vec<TreePathEntry<'d>>,
    /// `None` means that the path ends without a limit.
    end: Option<(&'d DescriptorNode, &'d DescriptorLimit)>,
}

#[derive(Clone)]
struct TreePathEntry<'d> {
    key: &'d str,
    values: &'d ValuePattern,
    shares: bool,
}

impl TreePath<'_> {
    fn index_key(&self) -> PatternKey {
        self.entries.iter().fold(PatternKey::default(), |key, it| key.with_pattern(it.values))
    }

    /// Returns whether both paths can match one descriptor, and this one is more specific.
    fn shadows(&self, other: &Self) -> bool {
        let rank = |path: &Self| path.entries.iter().map(|it| it.values.rank()).collect::<Vec<_>>();
        let mut entries = self.entries.iter().zip(&other.entries);
        entries.all(|(own, theirs)| own.values.overlaps(theirs.values)) && rank(self) > rank(other)
    }
}

/// Collects all paths below `descriptors` whose keys are `shape`.
fn follow<'d>(
    descriptors: &PrunedLevel<'d>,
    shape: &[&'d str],
    before: &[TreePathEntry<'d>],
    paths: &mut Vec<TreePath<'d>>,
) {
    let [key, rest @ ..] = shape else { return };
    let any = |key: &'d str| TreePathEntry { key, values: &ValuePattern::Any, shares: false };
    let mut is_open = true;
    let positions = descriptors.positions.get(key).into_iter().flatten();
    for it in positions.flat_map(|at| &descriptors.nodes[*at]) {
        let own = it.own;
        is_open &= own.values != ValuePattern::Any;
        let mut entries = before.to_vec();
        entries.push(TreePathEntry { key, values: &own.values, shares: own.shares });
        if rest.is_empty() {
            paths.push(TreePath { entries, end: own.limit.as_ref().map(|limit| (own, limit)) });
        } else {
            follow(&it.children, rest, &entries, paths);
        }
    }
    if is_open {
        // No sibling accepts every value, so the remaining values reach a dead end here.
        let mut entries = before.to_vec();
        entries.extend(shape.iter().map(|key| any(key)));
        paths.push(TreePath { entries, end: None });
    }
}

#[derive(Default)]
struct TreeCompiler {
    compiled: Compiled,
    names: HashSet<String>,
    /// The next suffix to try for each wanted name. Many long names are equal once truncated.
    suffixes: HashMap<String, u32>,
}

impl TreeCompiler {
    fn add_shape(
        &mut self,
        domain: &Domain,
        paths: &[TreePath<'_>],
        findings: &mut ImportFindings,
    ) -> Result<(), String> {
        let limited: Vec<&TreePath<'_>> = paths.iter().filter(|path| path.end.is_some()).collect();
        let index = PatternIndex::new(limited.iter().map(|path| path.index_key()));
        let hides_limit = |path: &TreePath<'_>| {
            index.candidates(path.index_key()).any(|at| path.shadows(limited[at]))
        };
        for path in paths {
            let mapping = match path.end {
                Some((own, limit)) => self.limited(domain, path, own, limit, findings),
                // A dead end needs a mapping only if it hides a less specific path with a limit.
                None if hides_limit(path) => Some(MappingTable {
                    key: NOWHERE.to_owned(),
                    ..mapping(domain, path, NOWHERE.to_owned())
                }),
                None => None,
            };
            self.compiled.mappings.extend(mapping);
            for (count, max, table) in [
                (self.compiled.limits.len(), RULES_MAX, "limit"),
                (self.compiled.mappings.len(), MAPPINGS_MAX, "envoy"),
            ] {
                if count > max {
                    return Err(format!(
                        "{}: it needs more than the maximum of {max} `[[{table}]]` tables",
                        domain.file
                    ));
                }
            }
        }
        Ok(())
    }

    /// Adds the limit at the end of `path`.
    fn limited(
        &mut self,
        domain: &Domain,
        path: &TreePath<'_>,
        own: &DescriptorNode,
        limit: &DescriptorLimit,
        findings: &mut ImportFindings,
    ) -> Option<MappingTable> {
        let varying: Vec<&str> = path
            .entries
            .iter()
            .filter(|it| !matches!(it.values, ValuePattern::Exactly(_)) && !it.shares)
            .map(|it| it.key)
            .collect();
        if let Some(why) = unsupported_reason(path, &varying) {
            findings.differs(&own.location, format!("{why}; left out"));
            return None;
        }
        let name = self.name(domain, own, limit);
        let endpoint = format!("{ENDPOINT_PREFIX}{name}");
        let mut mapping = mapping(domain, path, endpoint.clone());
        let entry = |key: &&str| format!("{{{key}}}");
        mapping.key = varying.iter().map(entry).collect::<Vec<_>>().join(" ");
        let key = match varying.as_slice() {
            [] => {
                mapping.key.clone_from(&name);
                "*".to_owned()
            }
            [_] => "{key}".to_owned(),
            // A key template keeps its parts separate, so different values cannot collide.
            several => {
                let named = several.iter().enumerate();
                let attribute = named.map(|(at, key)| (attribute_name(at, key), entry(key)));
                mapping.attributes = attribute.collect();
                let parts = mapping.attributes.iter().map(|(name, _)| format!("{{{name}}}"));
                parts.collect::<Vec<_>>().join(":")
            }
        };
        let (amount, is_shadow) = (limit.amount, limit.is_shadow);
        let location = own.location.clone();
        self.compiled.limits.push(LimitTable { name, endpoint, key, amount, is_shadow, location });
        Some(mapping)
    }

    /// A name that no other limit has.
    fn name(&mut self, domain: &Domain, own: &DescriptorNode, limit: &DescriptorLimit) -> String {
        let of_path = || format!("{}:{}", domain.name, own.location.path.replace(" > ", "."));
        let wanted = limit.name.clone().filter(|name| !name.is_empty()).unwrap_or_else(of_path);
        let allowed = |c: char| match c {
            '"' | '\\' | '/' | '*' | '{' | '}' => '-',
            c if c.is_ascii_graphic() => c,
            _ => '-',
        };
        let base: String = wanted.chars().map(allowed).take(NAME_BYTES_MAX).collect();
        let mut name = base.clone();
        let number = self.suffixes.entry(base.clone()).or_insert(2);
        while !self.names.insert(name.clone()) {
            let suffix = format!("-{number}");
            name = base.chars().take(NAME_BYTES_MAX.saturating_sub(suffix.len())).collect();
            name.push_str(&suffix);
            *number = number.saturating_add(1);
        }
        name
    }
}

/// Returns the reason why no mapping can express `path`, if any.
fn unsupported_reason(path: &TreePath<'_>, varying: &[&str]) -> Option<&'static str> {
    let is_twice = |key: &&&str| path.entries.iter().filter(|it| it.key == **key).count() > 1;
    if varying.len() > limiter::internals::ATTRIBUTES_MAX {
        Some("more entries without a value than a request has attributes")
    } else if varying.iter().any(|key| key.contains(['{', '}'])) {
        Some("a brace in a `key` without a value")
    } else if path.entries.iter().any(|it| it.key.contains('=')) {
        Some("an `=` in a `key`")
    } else if path.entries.iter().any(|it| it.values.to_string().len() > VALUES_BYTES_MAX) {
        Some("a `value` that is too long")
    } else if varying.iter().any(|key| is_twice(&key)) {
        Some("a `key` that appears twice, once without a value")
    } else {
        None
    }
}

fn mapping(domain: &Domain, path: &TreePath<'_>, endpoint: String) -> MappingTable {
    MappingTable {
        domain: domain.name.clone(),
        descriptor: path.entries.iter().map(|it| format!("{}{}", it.key, it.values)).collect(),
        key: String::new(),
        is_dead_end: endpoint == NOWHERE,
        endpoint,
        attributes: Vec::new(),
    }
}

/// Names the attribute for entry `key`, using `key` itself if a key template allows it.
fn attribute_name(at: usize, key: &str) -> String {
    let is_plain = (1..=limiter::internals::ATTRIBUTE_NAME_BYTES_MAX).contains(&key.len())
        && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'));
    if is_plain && !RESERVED_NAMES.contains(&key) { key.to_owned() } else { format!("entry.{at}") }
}
