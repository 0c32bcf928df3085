//! Turns the text of a whole file into a validated [`Config`], or into a list of its errors.
//!
//! The text, the file name and the host are arguments. Only `read.rs` does I/O.

mod bundle;
mod compile;
mod live;
mod long_quotas;
mod needs;
mod own_denials;
mod read;
mod rules;

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use compact::SortedSet;
use limiter::internals::{LONE_SCHEME, Lists};
use limiter::{Plan, Subject, Unmatched};
use toml::de::DeTable;
use wire::forwarded::RequestReader;
use wire::path::Paths;

pub use self::bundle::Bundle;
use self::compile::{divide_and_compile, serves_envoy, with_listener_limits};
pub use self::live::LiveSettings;
pub use self::long_quotas::DAY_NS_MIN;
pub use self::needs::{LimitNeeds, TestingRule};
pub use self::read::{
    load, open_table, read, read_customers, read_customers_from, read_list, read_table,
};
use self::rules::{Surroundings, check_rules};
use crate::fit::{copy, fleet_size};
use crate::lint;
use crate::syntax::characters::{string_warnings, syntax_cause};
use crate::syntax::error::{ConfigErrors, LineIndex, Problems, quoted};
use crate::syntax::list::{ListFile, ListFiles};
use crate::syntax::schema::{Names, Schema, Setting, SettingValues, hash};
use crate::syntax::section::ConfigSection;
use crate::table::access::{ACCESS, AccessConfig, CALLER, TLS, read_access};
use crate::table::admin::{ADMIN, read_admin};
use crate::table::audit::{AUDIT, AuditSettings, read_audit};
use crate::table::cluster::{CLUSTER, CLUSTER_TLS, ClusterConfig, NODE_CLUSTER};
use crate::table::conflicts::{COPIED_LISTS, Conflicts, are_lists_copied};
use crate::table::count::COUNT;
use crate::table::customers::{CustomerSource, PLAN};
use crate::table::envoy::{ENVOY, read_mappings};
use crate::table::exact::{
    EXACT, ExactConfig, read_exact, report_missing_voters, standalone_warning,
};
use crate::table::forgetting::{self, takeover_warning};
use crate::table::limits::{LIMIT, LimitSettings, OVERRIDE, ParsedLimit, read_limits};
use crate::table::listen::{HostContext, LISTEN, Listen, NODE_LISTEN};
use crate::table::lists::{ALLOW, BAN, ParsedLists, read_lists};
use crate::table::memory::{MEMORY, MemoryConfig, read_memory};
use crate::table::node::{NODE, check_node_name, read_listen_and_cluster};
use crate::table::node_advice::host_name_warning;
use crate::table::paths::{add_escaped_spellings, check_normal_paths, read_paths};
use crate::table::region::RegionPart;
use crate::table::request::{REQUEST, read_request, secrets_of};
use crate::table::storage::{STORAGE, StorageConfig, read_storage};
use crate::unmatchable;
use crate::unreachable;
use crate::warnings;

pub(crate) const TOP: Schema<Config> = Schema {
    title: "at the top of the file",
    settings: &[
        Setting::plain("fit_limits", "fit_limits = false"),
        Setting::reload("unmatched", r#"unmatched = "allow""#, |it| hash(&it.plan.unmatched())),
        Setting::reload("show_keys", "show_keys = false", |it| hash(&it.live.show_keys)),
        Setting::reload("page", "page = true", |it| hash(&it.live.has_page)),
        Setting::reload("headers", r#"headers = ["x-ratelimit", "ratelimit"]"#, |it| {
            hash(&it.live.headers)
        }),
        Setting::reload("paths", r#"paths = "normal""#, |it| hash(&it.live.paths)),
        Setting::reload("request", "[request]", |it| it.live.request_digest()),
        Setting::reload("allow", "[allow]", |it| hash(&it.lists.allow)),
        Setting::reload("ban", "[ban]", |it| hash(&SortedSet::from_iter(&it.lists.ban))),
        Setting::reload("envoy", "[[envoy]]", |it| hash(&it.live.envoy)),
        Setting::table("listen", "[listen]", |it| LISTEN.values(&it.listen)),
        Setting::table("memory", "[memory]", |it| MEMORY.values(&it.memory)),
        Setting::table("admin", "[admin]", |it| ADMIN.values(&it.admin)),
        Setting::table("tls", "[tls]", |it| TLS.values(&it.access.tls)),
        Setting::table("access", "[access]", |it| ACCESS.values(&it.access)),
        Setting::reload("caller", "[[caller]]", |it| hash(&it.access.callers)),
        Setting::table("audit", "[audit]", |it| AUDIT.values_if_present(it.audit.as_ref())),
        Setting::table("storage", "[storage]", |it| STORAGE.values(&it.storage)),
        Setting::table("cluster", "[cluster]", |it| CLUSTER.values_if_present(it.cluster.as_ref())),
        Setting::table("exact", "[exact]", |it| EXACT.values(&it.exact)),
        Setting::table("limit", "[[limit]]", |it| live::OF_LIMITS.values(&it.live)),
        Setting::plain("node", "[node.NAME.listen]"),
    ],
    refused: &[],
};

/// Every table of the file.
pub(crate) const SCHEMAS: [&dyn Names; 23] = [
    &TOP,
    &LISTEN,
    &MEMORY,
    &STORAGE,
    &ADMIN,
    &ENVOY,
    &AUDIT,
    &LIMIT,
    &OVERRIDE,
    &PLAN,
    &CLUSTER,
    &CLUSTER_TLS,
    &NODE,
    &NODE_LISTEN,
    &NODE_CLUSTER,
    &ALLOW,
    &BAN,
    &EXACT,
    &TLS,
    &CALLER,
    &ACCESS,
    &REQUEST,
    &COUNT,
];

/// The size limit of a configuration file. It leaves 1 KiB for each of [`limiter::internals::RULES_MAX`]
/// limits, and stops the node from reading the whole of a log file that was passed by mistake.
pub const FILE_BYTES_MAX: usize = 64 << 20;

/// A fully validated configuration, ready to activate.
#[derive(Debug)]
pub struct Config {
    /// Name of this node.
    pub node: String,
    /// The node's listeners.
    pub listen: Listen,
    /// The node's cluster. `None` means that the node is standalone.
    pub cluster: Option<ClusterConfig>,
    /// The voters of the exact limits. Only a member has them.
    pub exact: Option<ExactConfig>,
    /// The size limits of the bucket tables and of the reservations.
    pub memory: MemoryConfig,
    /// Where the node keeps its usage.
    pub storage: StorageConfig,
    /// The audit settings. `None` means that the audit is off.
    pub audit: Option<AuditSettings>,
    /// The file with the token for remote operator commands. `None` disables those commands.
    pub admin: Option<PathBuf>,
    /// The callers, and the certificate of the listeners.
    pub access: AccessConfig,
    /// The settings that a running node reads as it answers.
    pub live: LiveSettings,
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
    pub fn share(&self) -> Option<RegionPart> {
        self.cluster.as_ref()?.share
    }

    /// The table of each limit that has one, with the index of that limit.
    pub fn customer_sources(&self) -> impl Iterator<Item = (usize, &CustomerSource)> {
        let settings = self.limit_settings.iter().enumerate();
        settings.filter_map(|(index, it)| Some((index, it.customers.as_ref()?)))
    }

    /// Takes the banned networks from the `former` plan, if one of their files is blank now.
    #[must_use]
    pub fn keeping_bans_of(self, former: &Plan) -> Self {
        self.keeping_bans(|| former.lists().ban)
    }

    /// Like [`Self::keeping_bans_of`], for the subjects that `former` returns.
    #[must_use]
    pub fn keeping_bans(mut self, former: impl FnOnce() -> Vec<Subject>) -> Self {
        if self.live.blank_ban_file.is_none() {
            return self;
        }
        let listed: HashSet<_> = self.lists.allow.iter().chain(&self.lists.ban).collect();
        let mut kept = former();
        kept.retain(|subject| matches!(subject, Subject::Network(_)) && !listed.contains(subject));
        self.lists.ban.extend(kept);
        self.plan = self.plan.with_lists(self.lists.clone()).expect("no subject is in both lists");
        self
    }

    /// Lowers the default of `memory.max` for a process that may use only `host_bytes`.
    #[must_use]
    pub fn fitting_memory(mut self, host_bytes: u64) -> Self {
        let fitted = self.memory.within(host_bytes);
        let [former, warning] =
            [self.memory, fitted].map(|it| it.listed_warning(&self.plan, self.cluster.is_some()));
        if warning != former {
            self.warnings.retain(|it| Some(it) != former.as_ref());
            self.warnings.extend(warning);
        }
        Self { memory: fitted, ..self }
    }

    /// The values of all settings but the limits, to compare them with those of another file.
    pub fn setting_values(&self) -> SettingValues {
        TOP.values(self)
    }
}

/// Parses and validates the configuration in `bytes` for `node`.
///
/// `file` is not opened. Messages name it, and relative paths are resolved against its folder.
/// The plan lacks the tables of customers until [`read_customers`] adds them. A list from a file
/// is an error here, and needs [`parse_with_lists`].
///
/// # Errors
/// Returns all errors in the file, up to [`ERRORS_MAX`](crate::ERRORS_MAX). No input causes a
/// panic.
pub fn parse(bytes: &[u8], file: &Path, node: &HostContext) -> Result<Config, ConfigErrors> {
    parse_with_lists(bytes, file, node, &mut |list| {
        Err(ConfigErrors::about_file(list, "no file can be read here; write the list in place"))
    })
}

/// Parses the limits that a running node has written with [`crate::write_limits`]. That node has
/// accepted its rules, so a dead one is no error here.
///
/// # Errors
/// As [`parse`].
pub fn parse_written(text: &str, file: &Path, node: &HostContext) -> Result<Config, ConfigErrors> {
    // A stored recording can have this line. No setting admits the same, so the default stands in.
    let text = text.replace("\naccuracy = \"fast\"\n", "\n");
    // A copy from release 0.9.0 can have this one, below the comment that says the same.
    let text = text.replace("\nfit_limits = true\n", "\n");
    let top = copy::lacking_line(&text);
    parse(format!("{top}{text}\n{COPIED_LISTS}\n").as_bytes(), file, node)
}

/// Like [`parse`]. `read_list` returns the content of each file with a list, and is asked only once
/// for it, so that all limits get the same version.
///
/// # Errors
/// As [`parse`], with the errors of `read_list` among them.
pub fn parse_with_lists(
    bytes: &[u8],
    file: &Path,
    node: &HostContext,
    read_list: &mut dyn FnMut(&Path) -> Result<Vec<u8>, ConfigErrors>,
) -> Result<Config, ConfigErrors> {
    let folder = file.parent().unwrap_or(Path::new(""));
    let mut known: HashMap<PathBuf, Result<Rc<ListFile>, ConfigErrors>> = HashMap::new();
    let read_once = RefCell::new(|name: &str| {
        let read = |path: &PathBuf| ListFile::decode(path.clone(), &read_list(path)?).map(Rc::new);
        let path = folder.join(name.replace("{node}", &node.name));
        known.entry(path).or_insert_with_key(read).clone()
    });
    parse_document(bytes, file, node, &|name| read_once.borrow_mut()(name))
}

fn parse_document(
    bytes: &[u8],
    file: &Path,
    node: &HostContext,
    list_files: ListFiles<'_>,
) -> Result<Config, ConfigErrors> {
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
        Ok(root) => read_document(root.get_ref(), file, node, list_files, &lines, &mut problems),
        Err(error) => {
            report_syntax_error(&error, text, &mut problems);
            None
        }
    };
    // A node of an earlier release has accepted such a text, which a recording may have kept.
    if are_lists_copied(text) {
        problems.lone_schemes.clear();
    }
    let mut of_files = None;
    for (span, line) in std::mem::take(&mut problems.lone_schemes) {
        match line {
            // An export can bring such a line at night, so a start only reports it.
            Some(line) => of_files = of_files.or(Some(line)),
            None => problems.add(&span, format!("this entry {LONE_SCHEME}")),
        }
    }
    match config {
        Some(mut config) if problems.is_empty() => {
            config
                .live
                .skipped_rows
                .extend(of_files.map(|it| format!("{it}: this entry {LONE_SCHEME}")));
            Ok(config)
        }
        _ => Err(problems.into_errors(&lines, file)),
    }
}

/// Decodes the file. TOML rejects a lone carriage return, so this converts a file that has no other
/// line ends.
fn decode<'b>(bytes: &'b [u8], file: &Path) -> Result<Cow<'b, str>, ConfigErrors> {
    match crate::encoding::decode(bytes) {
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
fn read_document(
    root: &DeTable<'_>,
    file: &Path,
    node: &HostContext,
    list_files: ListFiles<'_>,
    lines: &LineIndex<'_>,
    problems: &mut Problems,
) -> Option<Config> {
    let mut top = ConfigSection::top(&TOP, &SCHEMAS, root, list_files);
    check_node_name(&node.name, None, problems);
    let unmatched = read_unmatched(&mut top, problems);
    let live = LiveSettings::read(&mut top, problems);
    let paths = read_paths(&mut top, problems);
    let (mut listen, cluster) = read_listen_and_cluster(&mut top, file, node, problems);
    let fleet = read_fit_limits(&mut top, cluster.as_ref(), lines.text(), problems);
    let memory = top.take_section("memory", &MEMORY, problems);
    let memory = memory.map(|section| read_memory(section, problems)).unwrap_or_default();
    let folder = file.parent().unwrap_or(Path::new(""));
    let storage = read_storage(&mut top, folder, &node.name, problems);
    let exact = read_exact(&mut top, (folder, storage.dir()), &node.name, problems);
    let lacks_voters = top.has("cluster") && !top.has("exact");
    let audit = top.take_section("audit", &AUDIT, problems);
    let audit = audit.map(|section| read_audit(section, folder, &node.name, problems));
    let admin = top.take_section("admin", &ADMIN, problems);
    let admin = admin.and_then(|section| read_admin(section, folder, &node.name, problems));
    let access = read_access(&mut top, (folder, &node.name), &listen, problems);
    listen.open_unix_beside_ports(&access);
    let mappings = top.take_sections("envoy", &ENVOY, problems).unwrap_or_default();
    let envoy = read_mappings(mappings, problems);
    let sections = top.take_sections("limit", &LIMIT, problems).unwrap_or_default();
    let request = read_request(&mut top, problems);
    let mut limits = read_limits(sections, folder, request.as_ref(), problems);
    if let Some(span) = limits.iter().find_map(ParsedLimit::exact_span).filter(|_| lacks_voters) {
        report_missing_voters(&span, problems);
    }
    let secrets = secrets_of(request.as_ref());
    let ParsedLists { lists, written_allow, ban_lines, blank_ban_file, warnings: list_warnings } =
        read_lists(&mut top, problems);
    top.finish(problems);
    if !problems.is_empty() {
        return None;
    }
    if paths.is_none() {
        add_escaped_spellings(&mut limits);
    }
    let share = cluster.as_ref().and_then(|cluster| cluster.share);
    let mut conflicts = Conflicts::new(lines.text());
    let plan = divide_and_compile(&mut limits, share, fleet, unmatched, &mut conflicts, problems)?;
    let surroundings = Surroundings {
        request: request.as_ref(),
        allowed: &written_allow,
        // The node that has written such a text has accepted its paths.
        sets_paths: paths.is_some() || are_lists_copied(lines.text()),
        has_descriptors: serves_envoy(&listen),
    };
    check_rules((root, lines.text()), (&limits, &plan), surroundings, problems);
    let (plan, envoy_warning) = with_listener_limits(plan, &listen, &limits, problems)?;
    // `read_lists` has already settled or reported any subject that is in both lists.
    let plan = plan
        .with_lists(lists.clone())
        .map_err(|why| problems.add_about_file(why.to_string()))
        .ok()?;
    if paths.is_none() {
        check_normal_paths(&plan, &limits, &envoy, problems);
    }
    let paths = paths.unwrap_or_default();
    // The node normalises the path of a forwarded request in either mode.
    let expected = if request.is_some() { Paths::Normal } else { paths };
    let path_warnings = warnings::for_paths(expected, &plan, &envoy);
    let settings_of = |it| settings(it, (share, fleet), surroundings, lines, problems);
    let limit_settings = limits.iter().map(settings_of).collect();
    let mut warnings = access.warnings(&listen);
    warnings.extend(cluster.iter().flat_map(|it| unreachable::for_cluster(&it.member, &listen)));
    warnings
        .extend(envoy_warning.into_iter().chain(list_warnings).chain(conflicts.into_warnings()));
    let live = LiveSettings { paths, envoy, blank_ban_file, ban_lines, ..live };
    let mut config = Config {
        node: node.name.clone(),
        warnings,
        host_name_warning: host_name_warning(root, &node.name),
        listen,
        cluster: cluster.map(|it| forgetting::for_limits(it, &plan)),
        exact,
        memory,
        storage,
        audit,
        admin,
        access,
        live: live.with_policy(request.as_ref(), &limits, &plan, &lists),
        plan: plan.with_secrets(secrets),
        lists,
        limit_settings,
    };
    config.warnings.extend(limit_warnings(&config, request.as_ref()));
    config.warnings.extend(path_warnings.into_iter().chain(string_warnings(root, lines)));
    Some(config)
}

/// Returns the size of the fleet to fit the limits to, unless the file with this `text` declines that.
fn read_fit_limits(
    top: &mut ConfigSection<'_, '_>,
    cluster: Option<&ClusterConfig>,
    text: &str,
    problems: &mut Problems,
) -> Option<usize> {
    let hosts = copy::hosts(text).unwrap_or_else(|| match cluster {
        Some(cluster) => fleet_size(&cluster.member.peers, cluster.member.expect),
        None => fleet_size(&[], None),
    });
    let Some(written) = top.take_bool("fit_limits", problems) else { return Some(hosts) };
    if *written.get_ref() {
        // That release hashes further values for this line, so its members would report other limits.
        problems.add(
            &written.span(),
            "`fit_limits = true` is the default; drop the line on all nodes, before you upgrade \
             them from 0.9.0",
        );
    }
    written.into_inner().then_some(hosts)
}

fn read_unmatched(top: &mut ConfigSection<'_, '_>, problems: &mut Problems) -> Unmatched {
    let words = [("allow", Ok(Unmatched::Allow)), ("deny", Ok(Unmatched::Deny))];
    top.take_word("unmatched", &words, problems).unwrap_or(Unmatched::Allow)
}

/// `request` is the table `[request]` as the file has it.
fn limit_warnings(config: &Config, request: Option<&RequestReader>) -> Vec<String> {
    let Config { plan, cluster, limit_settings, .. } = config;
    let mut all = Vec::from_iter(config.live.blank_ban_notice());
    if let Some(cluster) = cluster {
        all.extend(warnings::for_limits(plan, cluster));
        all.extend(warnings::for_regions(plan, cluster));
        all.extend(takeover_warning(cluster));
    } else {
        all.extend(standalone_warning(plan));
    }
    let members = cluster.as_ref().and_then(ClusterConfig::expected_members);
    all.extend(warnings::for_overdrafts(plan, limit_settings, members));
    all.extend(unmatchable::for_file(plan, &config.lists, request.is_some()));
    all.extend(lint::for_policy(plan, limit_settings, request, &config.lists.allow));
    all
}

fn settings(
    read: &ParsedLimit<'_>,
    (share, fleet): (Option<RegionPart>, Option<usize>),
    surroundings: Surroundings<'_>,
    lines: &LineIndex<'_>,
    problems: &mut Problems,
) -> LimitSettings {
    let needs_counted_paths = surroundings.may_count_paths(&read.limit);
    let customers = read.customer_source(share, problems);
    LimitSettings {
        line: lines.line_at(read.span.start),
        override_lines: read.override_spans.iter().map(|span| lines.line_at(span.start)).collect(),
        undivided_quotas: read.undivided_quotas.clone(),
        customers: customers.map(|it| CustomerSource { needs_counted_paths, ..it }),
        may_be_fitted: fleet.is_some(),
        fitted_hosts: read.fitted_hosts,
    }
}
