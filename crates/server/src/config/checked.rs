//! Turns the text of a whole file into a validated [`Config`], or into a list of its errors.
//!
//! This module does no I/O: the text, the file name and the host are arguments.

use std::borrow::Cow;
use std::path::{Path, PathBuf};

use limiter::{
    CARRIED, DEFAULT_RESERVATIONS_MAX, Lists, OnExpiry, Plan, RULES_MAX, Unmatched, WhenFull,
};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::FILE_BYTES_MAX;
use super::admin::read_admin;
use super::audit::read_audit;
use super::characters::{string_warnings, syntax_cause};
use super::cluster::{CLUSTER, ClusterConfig, HostOverrides, NODE_CLUSTER, read_cluster};
use super::envoy::{read_mappings, with_descriptor_limits};
use super::error::{ConfigErrors, LineIndex, Problems, SourceSpan, quoted};
use super::headers::read_headers;
use super::limits::{LimitSettings, ParsedLimit, read_limits, report_plan_error};
use super::listen::{HostContext, Listen, RawListen};
use super::lists::read_lists;
use super::nodes::host_name_warning;
use super::paths::{infer_paths, read_paths};
use super::section::ConfigSection;
use super::settings::{
    ADMIN, AUDIT, ENVOY, LIMIT, LISTEN, MEMORY, NODE, NODE_LISTEN, STORAGE, TOP,
};
use super::share::RegionShare;
use super::storage::read_storage;
use super::value::{check_name, parse_size};
use super::warnings;
use crate::audit::AuditSettings;
use crate::listener::envoy::mapping::DescriptorMappings;
use crate::listener::http::Dialects;
use wire::path::Paths;

/// The default of `memory.max`.
pub const DEFAULT_MEMORY_BYTES: u64 = 1 << 30;
/// The minimum of `memory.max`. Less would not fit a few thousand keys.
pub const MEMORY_BYTES_MIN: u64 = 1 << 20;
/// The maximum of `memory.max`.
///
/// The node allocates every table header at startup: 128 bytes per 311,440 bytes of memory. That is
/// 220,000 tables and 28 MB at this bound, and would be a thousand times more for 64 TiB. A node of
/// this size was measured only while empty: it was ready in 0.1 s, with 42 MB resident.
pub const MEMORY_BYTES_MAX: u64 = 64 << 30;
/// The maximum of `memory.max_entries`. It exceeds any memory, so a larger value is a typo.
pub const ENTRIES_MAX: u64 = 1_000_000_000_000;
/// The maximum of `memory.reservations`. Every node keeps all of them, in a gigabyte at this bound.
pub const RESERVATIONS_MAX: u64 = 1_000_000;

/// The error message for a file without limits.
const MINIMAL_FILE: &str = "there is no limit in it; a file needs one at least, such as\n\n\
                            [[limit]]\nname = \"per-key\"\nrate = \"10/s\"";

/// A fully validated configuration, ready to activate.
#[derive(Debug)]
pub struct Config {
    /// Name of this node.
    pub node: String,
    /// The node's listeners.
    pub listen: Listen,
    /// The node's cluster. `None` means that the node is standalone.
    pub cluster: Option<ClusterConfig>,
    /// The size limits of the bucket tables and of the reservations.
    pub memory: MemoryConfig,
    /// The folder in which the node keeps its usage. `None` means that it stores nothing.
    pub storage: Option<PathBuf>,
    /// The audit settings. `None` means that the audit is off.
    pub audit: Option<AuditSettings>,
    /// The mappings from Envoy descriptors to checks.
    pub envoy: DescriptorMappings,
    /// The file with the token for remote operator commands. `None` disables those commands.
    pub admin: Option<PathBuf>,
    /// Whether logs show raw keys instead of hashes.
    pub show_keys: bool,
    /// The rate limit headers in responses to gateways.
    pub headers: Dialects,
    /// Whether the paths that gateways send are normalised.
    pub paths: Paths,
    /// The compiled limits, including `lists`.
    pub plan: Plan,
    /// The keys and networks that are allowed or banned regardless of the limits.
    pub lists: Lists,
    /// The source details of each limit, in the order of the plan.
    pub limit_settings: Vec<LimitSettings>,
    /// Warnings for the log, one sentence each.
    pub warnings: Vec<String>,
    /// A further warning, which applies only if the node's name defaulted to the host name.
    pub host_name_warning: Option<String>,
}

impl Config {
    /// This cluster's share of every limit. `None` means that the limits are not divided.
    pub fn share(&self) -> Option<RegionShare> {
        self.cluster.as_ref()?.share
    }
}

/// The size limits of the bucket tables and of the reservations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryConfig {
    /// Memory for the tables, in bytes: [`MEMORY_BYTES_MIN`] to [`MEMORY_BYTES_MAX`].
    pub max_bytes: u64,
    /// The entry limit, 1 to [`ENTRIES_MAX`]. `None` means as many as fit in the memory.
    pub max_entries: Option<u64>,
    /// How a new key is treated when the tables are full and no bucket is idle.
    pub when_full: WhenFull,
    /// The most open reservations, 1 to [`RESERVATIONS_MAX`].
    pub reservations: usize,
}

impl Default for MemoryConfig {
    fn default() -> Self {
        Self {
            max_bytes: DEFAULT_MEMORY_BYTES,
            max_entries: None,
            when_full: WhenFull::Overflow,
            reservations: DEFAULT_RESERVATIONS_MAX,
        }
    }
}

/// Parses and validates the configuration in `bytes` for `node`.
///
/// `file` is not opened. Messages name it, and relative paths are resolved against its folder.
///
/// # Errors
/// Returns all errors in the file, up to [`ERRORS_MAX`](super::ERRORS_MAX). No input causes a
/// panic.
pub fn parse(bytes: &[u8], file: &Path, node: &HostContext) -> Result<Config, ConfigErrors> {
    if bytes.len() > FILE_BYTES_MAX {
        let message = format!(
            "the file is larger than {} MiB, the limit for a configuration; name another file, or \
             shorten this one",
            FILE_BYTES_MAX >> 20
        );
        return Err(ConfigErrors::about_file(file, message));
    }
    let text = &*decode(bytes, file)?;
    let lines = LineIndex::new(text);
    let mut problems = Problems::default();
    let config = match DeTable::parse(text) {
        Ok(root) => read(root.get_ref(), file, node, &lines, &mut problems),
        Err(error) => {
            report_syntax_error(&error, text, &mut problems);
            None
        }
    };
    match config {
        Some(config) if problems.is_empty() => Ok(config),
        _ => Err(problems.into_errors(&lines, file)),
    }
}

/// Decodes the file. TOML rejects a lone carriage return, so this converts a file that has no other
/// line ends.
fn decode<'b>(bytes: &'b [u8], file: &Path) -> Result<Cow<'b, str>, ConfigErrors> {
    match crate::text::decode(bytes) {
        Ok(text) if text.contains('\n') => Ok(text),
        Ok(text) => Ok(text.replace('\r', "\n").into()),
        Err(error) => Err(ConfigErrors::about_file(file, error.to_string())),
    }
}

fn report_syntax_error(error: &toml::de::Error, text: &str, problems: &mut Problems) {
    let span = error.span().unwrap_or(0..0);
    if let Some((span, message)) = syntax_cause(text, &span) {
        return problems.add(&span, message);
    }
    let message = match error.message() {
        "duplicate key" => {
            let name = quoted(text.get(span.clone()).unwrap_or_default());
            format!("{name} is written twice; drop one")
        }
        other => format!("this is not toml: {other}"),
    };
    problems.add(&span, message);
}

/// Reads the whole document. Returns `None` only after reporting a problem.
fn read(
    root: &DeTable<'_>,
    file: &Path,
    node: &HostContext,
    lines: &LineIndex<'_>,
    problems: &mut Problems,
) -> Option<Config> {
    let mut top = ConfigSection::new(&TOP, root, 0..0);
    check_node_name(&node.name, None, problems);
    let unmatched_words = [("allow", Ok(Unmatched::Allow)), ("deny", Ok(Unmatched::Deny))];
    let unmatched = top.take_word("unmatched", &unmatched_words, problems);
    let show_keys = top.take_bool("show_keys", problems).is_some_and(Spanned::into_inner);
    let headers = read_headers(&mut top, problems);
    let paths = read_paths(&mut top, problems);
    let (listen, cluster) = read_listen_and_cluster(&mut top, file, node, problems);
    let memory = match top.take_section("memory", &MEMORY, problems) {
        Some(section) => read_memory(section, problems),
        None => MemoryConfig::default(),
    };
    let folder = file.parent().unwrap_or(Path::new(""));
    let storage = top.take_section("storage", &STORAGE, problems);
    let storage = storage.and_then(|section| read_storage(section, folder, &node.name, problems));
    let audit = top.take_section("audit", &AUDIT, problems);
    let audit = audit.map(|section| read_audit(section, folder, &node.name, problems));
    let admin = top.take_section("admin", &ADMIN, problems);
    let admin = admin.and_then(|section| read_admin(section, folder, &node.name, problems));
    let mappings = top.take_sections("envoy", &ENVOY, problems).unwrap_or_default();
    let envoy = read_mappings(mappings, problems);
    let sections = top.take_sections("limit", &LIMIT, problems).unwrap_or_default();
    let has_limits = !sections.is_empty();
    let mut limits = read_limits(sections, problems);
    let lists = read_lists(&mut top, problems);
    top.finish(problems);
    if !problems.is_empty() {
        return None;
    }
    if !has_limits {
        problems.add_about_file(MINIMAL_FILE);
        return None;
    }
    if let Some(share) = cluster.as_ref().and_then(|cluster| cluster.share) {
        limits.iter_mut().for_each(|limit| limit.divide(share, problems));
        if !problems.is_empty() {
            return None;
        }
    }
    let plan = compile(&limits, unmatched.unwrap_or(Unmatched::Allow), problems)?;
    let plan = match listen.redis.unix || !listen.redis.tcp.is_empty() {
        true => with_per_request_limit(plan, &limits, problems)?,
        false => plan,
    };
    let (plan, envoy_warning) = match listen.envoy.unix || !listen.envoy.tcp.is_empty() {
        true => with_descriptor_limits(plan),
        false => (plan, None),
    };
    // `read_lists` has already reported, with both lines, any subject that is in both lists.
    let plan = plan.with_lists(lists.clone()).map_err(|why| problems.add_about_file(why)).ok()?;
    let (paths, path_warnings) = choose_paths(paths, &plan, &envoy);
    let mut warnings = listen.warnings();
    warnings.extend(envoy_warning);
    warnings.extend(cluster.iter().flat_map(|cluster| warnings::for_limits(&plan, cluster)));
    warnings.extend(cluster.iter().flat_map(|cluster| warnings::for_regions(&plan, cluster)));
    warnings.extend(path_warnings.into_iter().chain(string_warnings(root, lines)));
    Some(Config {
        node: node.name.clone(),
        warnings,
        host_name_warning: host_name_warning(root, &node.name),
        listen,
        cluster,
        memory,
        storage,
        audit,
        admin,
        envoy,
        show_keys,
        headers,
        paths,
        plan,
        lists,
        limit_settings: limits.iter().map(|read| settings(read, lines)).collect(),
    })
}

/// Returns the mode that is `written`, or else infers one, with the warnings about it.
fn choose_paths(
    written: Option<Paths>,
    plan: &Plan,
    envoy: &DescriptorMappings,
) -> (Paths, Vec<String>) {
    match written {
        Some(paths) => (paths, warnings::for_paths(paths, plan, envoy)),
        None => {
            let (paths, warning) = infer_paths(plan, envoy);
            (paths, warning.into_iter().collect())
        }
    }
}

fn compile(
    limits: &[ParsedLimit<'_>],
    unmatched: Unmatched,
    problems: &mut Problems,
) -> Option<Plan> {
    let list = limits.iter().map(|read| read.limit.clone()).collect();
    let plan = Plan::compile(list, unmatched);
    let plan = plan.map_err(|error| report_plan_error(&error, limits, problems)).ok()?;
    let others = limits.iter().filter(|read| read.on_expiry != OnExpiry::default());
    Some(others.fold(plan, |plan, read| {
        plan.with_on_expiry(&read.limit.name, read.on_expiry).expect("the plan has this limit")
    }))
}

/// Adds the per-request limit, which the Redis listener needs.
fn with_per_request_limit(
    plan: Plan,
    limits: &[ParsedLimit<'_>],
    problems: &mut Problems,
) -> Option<Plan> {
    if let Some(read) = limits.iter().find(|read| read.limit.name == CARRIED) {
        let message = format!(
            "`{CARRIED}` is reserved for the per-request limit of `[listen] redis`; rename this \
             limit"
        );
        problems.add(&read.span, message);
        return None;
    }
    let plan = plan.with_carried();
    if !plan.rules().iter().any(limiter::Rule::is_carried) {
        problems.add_about_file(format!(
            "there are {RULES_MAX} limits and overrides, and `[listen] redis` needs one more for \
             its per-request limit; remove one"
        ));
        return None;
    }
    Some(plan)
}

fn settings(read: &ParsedLimit<'_>, lines: &LineIndex<'_>) -> LimitSettings {
    LimitSettings {
        line: lines.line_at(read.span.start),
        override_lines: read.override_spans.iter().map(|span| lines.line_at(span.start)).collect(),
        undivided_quotas: read.undivided_quotas.clone(),
    }
}

/// Reads `[listen]` and `[cluster]`, and applies this node's overrides. It validates every
/// `[node.NAME]`, so that an error in one shows on all hosts.
fn read_listen_and_cluster(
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
        let mut section = ConfigSection::new(&NODE, table, value.span());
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

fn check_node_name(name: &str, at: Option<&SourceSpan>, problems: &mut Problems) {
    match (check_name(name, "node"), at) {
        (Ok(()), _) => {}
        (Err(message), Some(at)) => problems.add(at, message),
        (Err(message), None) => {
            problems.add_about_file(format!("{message} (`--node NAME` gives it)"));
        }
    }
}

fn read_memory(mut section: ConfigSection<'_, '_>, problems: &mut Problems) -> MemoryConfig {
    let default = MemoryConfig::default();
    let parse_max = |text: &str| match parse_size(text)? {
        bytes if (MEMORY_BYTES_MIN..=MEMORY_BYTES_MAX).contains(&bytes) => Ok(bytes),
        _ => Err(format!(
            "the size {} is out of range for `max`; write `{}MiB` to `{}GiB`",
            quoted(text),
            MEMORY_BYTES_MIN >> 20,
            MEMORY_BYTES_MAX >> 30
        )),
    };
    let max = section.take_parsed("max", parse_max, problems);
    let max_entries = section.take_integer("max_entries", 1..=ENTRIES_MAX, problems);
    let words = [
        ("overflow", Ok(WhenFull::Overflow)),
        ("allow", Ok(WhenFull::Allow)),
        ("deny", Ok(WhenFull::Deny)),
    ];
    let when_full = section.take_word("when_full", &words, problems);
    let reservations = section.take_integer("reservations", 1..=RESERVATIONS_MAX, problems);
    let reservations = reservations.map(|it| usize::try_from(*it.get_ref()).expect("in range"));
    section.finish(problems);
    MemoryConfig {
        max_bytes: max.map_or(default.max_bytes, Spanned::into_inner),
        max_entries: max_entries.map(Spanned::into_inner),
        when_full: when_full.unwrap_or(default.when_full),
        reservations: reservations.unwrap_or(default.reservations),
    }
}
