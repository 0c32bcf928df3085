//! The settings that need no step of their own in a reload.

use wire::path::Paths;

use crate::descriptor::DescriptorMappings;
use crate::dialect::Dialects;
use crate::syntax::schema::hash;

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
}

impl LiveSettings {
    /// A hash of how gateways' requests become checks. Only nodes of one version can compare it.
    pub fn gateways_digest(&self) -> u64 {
        hash(&(self.paths, self.envoy.iter().collect::<Vec<_>>()))
    }
}
