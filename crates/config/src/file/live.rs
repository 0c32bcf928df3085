//! The settings that need no step of their own in a reload.

use std::path::PathBuf;

use compact::SortedMap;
use limiter::Plan;
use limiter::internals::Lists;
use toml::Spanned;
use wire::forwarded::{HeaderList, RequestReader, Source};
use wire::path::Paths;

use super::needs::LimitNeeds;
use super::own_denials::OwnDenials;
use crate::descriptor::DescriptorMappings;
use crate::dialect::Dialects;
use crate::syntax::error::{Problems, quoted};
use crate::syntax::schema::{Schema, Setting, hash};
use crate::syntax::section::ConfigSection;
use crate::table::headers::read_headers;
use crate::table::limits::{LIMIT, ParsedLimit};
use crate::table::network_lines::NetworkLines;
use crate::table::request::with_gateway_attributes;

pub(super) const TOO_MANY_REQUESTS: u16 = 429;

/// The settings of limits that the plan lacks, so that a reload must report them by themselves.
pub(super) const OF_LIMITS: Schema<LiveSettings> = Schema {
    title: LIMIT.title,
    settings: &[Setting::reload("status", "status = 403", |it| hash(&it.denial_statuses))],
    refused: &[],
};

/// The settings that a running node reads as it answers. A reload replaces them as a whole.
#[derive(Clone, Debug, Default)]
pub struct LiveSettings {
    /// Whether logs show raw keys instead of hashes.
    pub show_keys: bool,
    /// Whether the HTTP listener serves the live page.
    pub has_page: bool,
    /// The rate limit headers in responses to gateways.
    pub headers: Dialects,
    /// Whether the paths that gateways send are normalised.
    pub paths: Paths,
    /// The mappings from Envoy descriptors to checks.
    pub envoy: DescriptorMappings,
    /// Reads the requests that gateways forward.
    pub request: RequestReader,
    /// The headers that `request` reads.
    pub header_list: HeaderList,
    /// The `status` of each limit that has another than 429, by the limit's name.
    pub denial_statuses: SortedMap<String, u16>,
    /// See [`Self::counts_denial`].
    pub own_denials: OwnDenials,
    /// The file of `ips` in `[ban]`, if it has not even a comment.
    pub blank_ban_file: Option<PathBuf>,
    /// The limits whose table has no rows, and no comment which says that this is intended.
    pub blank_tables: Vec<String>,
    /// A message for each table or list whose bad rows only a start accepts.
    pub skipped_rows: Vec<String>,
    /// The file and line of each network that `[ban]` has from a file.
    pub ban_lines: NetworkLines,
    /// What the limits need from their checks.
    pub needs: LimitNeeds,
}

impl LiveSettings {
    /// Reads the settings that do not depend on the limits.
    pub(super) fn read(top: &mut ConfigSection<'_, '_>, problems: &mut Problems) -> Self {
        Self {
            show_keys: top.take_bool("show_keys", problems).is_some_and(Spanned::into_inner),
            has_page: top.take_bool("page", problems).is_none_or(Spanned::into_inner),
            headers: read_headers(top, problems),
            ..Self::default()
        }
    }

    /// Adds how forwarded requests are read and answered.
    pub(super) fn with_policy(
        self,
        request: Option<&RequestReader>,
        limits: &[ParsedLimit<'_>],
        plan: &Plan,
        lists: &Lists,
    ) -> Self {
        let statuses =
            limits.iter().filter_map(|it| Some((it.limit.name().to_owned(), it.status?)));
        let denial_statuses = statuses.filter(|(_, it)| *it != TOO_MANY_REQUESTS).collect();
        let request = request.cloned().unwrap_or_default();
        let needs = LimitNeeds::of(plan, lists, &request, &denial_statuses);
        let request = with_gateway_attributes(request, plan);
        let header_list = HeaderList::of(&request);
        let own_denials = OwnDenials::of(plan);
        Self { request, header_list, denial_statuses, own_denials, needs, ..self }
    }

    /// The notice about [`Self::blank_ban_file`].
    pub fn blank_ban_notice(&self) -> Option<String> {
        let file = quoted(&self.blank_ban_file.as_ref()?.file_name()?.to_string_lossy());
        Some(format!(
            "the list of bans {file} is blank: the node keeps the former addresses, unless it \
             starts without storage; write the list again, or a comment if nobody is banned"
        ))
    }

    /// The notices about [`Self::blank_tables`].
    pub fn blank_table_notices(&self) -> impl Iterator<Item = String> {
        self.blank_tables.iter().map(|limit| {
            format!(
                "the table of {} has no rows: a reload keeps the former ones, but a start has none; \
                 export it again, or write `# none` below its header if there are no customers",
                quoted(limit)
            )
        })
    }

    /// The notices about all blank files.
    pub fn blank_notices(&self) -> Vec<String> {
        self.blank_ban_notice().into_iter().chain(self.blank_table_notices()).collect()
    }

    /// Whether `[request]` or a `status` asks for something that only forwarded requests can do.
    pub fn needs_forwarded_requests(&self) -> bool {
        self.request.sources().any(|(_, it)| *it != Source::Gateway)
            || !self.denial_statuses.is_empty()
    }

    /// The status of a forwarded request that the limit or override `rule_name` denies.
    pub fn denial_status(&self, rule_name: &str) -> u16 {
        self.denial_statuses.get(limit_of(rule_name)).copied().unwrap_or(TOO_MANY_REQUESTS)
    }

    /// A hash of `[request]`. The attributes from the gateway follow from the limits instead.
    pub(crate) fn request_digest(&self) -> u64 {
        let RequestReader { key, attributes, has_case_sensitive_paths, trusted_proxies } =
            &self.request;
        let read: Vec<_> = attributes.iter().filter(|(_, it)| **it != Source::Gateway).collect();
        hash(&(key, read, has_case_sensitive_paths, trusted_proxies))
    }

    /// A hash of how gateways' requests become checks. Only nodes of one version can compare it.
    pub fn gateways_digest(&self) -> u64 {
        let envoy: Vec<_> = self.envoy.iter().collect();
        hash(&(self.paths, envoy, self.request_digest(), &self.denial_statuses))
    }
}

pub(super) fn limit_of(rule_name: &str) -> &str {
    rule_name.split_once('/').map_or(rule_name, |(limit, _)| limit)
}
