//! Maps the descriptors of Envoy's rate limit filter to requests, as `[[envoy]]` says.

mod index;
mod kuadrant;
mod mapping;
mod spellings;
mod template;
mod values;

pub use index::{PatternIndex, PatternKey};
pub use kuadrant::is_kuadrant_limit;
pub use mapping::{
    DescriptorMapping, DescriptorMappings, EMPTY_KEY, Entry, MAPPINGS_MAX, MappedRequest,
};
pub use template::Template;
pub use values::{VALUES_BYTES_MAX, ValuePattern};
