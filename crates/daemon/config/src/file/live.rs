//! The settings that need no step of their own in a reload.

use std::collections::BTreeMap;

use wire::forwarded::{RequestReader, Source};
use wire::path::Paths;

use crate::descriptor::DescriptorMappings;
use crate::dialect::Dialects;
use crate::syntax::schema::hash;

const TOO_MANY_REQUESTS: u16 = 429;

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
    /// The `status` of each limit that has one, by the limit's name.
    pub denial_statuses: BTreeMap<String, u16>,
}

impl LiveSettings {
    /// The status of a forwarded request that the limit or override `rule_name` denies.
    pub fn denial_status(&self, rule_name: &str) -> u16 {
        let limit = rule_name.split_once('/').map_or(rule_name, |(limit, _)| limit);
        self.denial_statuses.get(limit).copied().unwrap_or(TOO_MANY_REQUESTS)
    }

    /// A hash of `[request]`. The attributes from the gateway follow from the limits instead.
    pub(crate) fn request_digest(&self) -> u64 {
        let RequestReader { key, attributes, has_case_sensitive_paths } = &self.request;
        let read: Vec<_> = attributes.iter().filter(|(_, it)| **it != Source::Gateway).collect();
        hash(&(key, read, has_case_sensitive_paths))
    }

    /// A hash of how gateways' requests become checks. Only nodes of one version can compare it.
    pub fn gateways_digest(&self) -> u64 {
        let envoy: Vec<_> = self.envoy.iter().collect();
        hash(&(self.paths, envoy, self.request_digest(), &self.denial_statuses))
    }
}
