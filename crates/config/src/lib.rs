//! Reads, validates and compiles the configuration file, and reports errors with line and caret.
#![doc = include_str!("../README.md")]
//!
//! Nothing here opens a socket or reads a clock or the environment. Only `file/read.rs` touches the disk.
//!
//! Each module imports only those below it:
//!
//! | module | responsibility |
//! |---|---|
//! | [`diff`] | what a new file would change, and whose usage it would lose |
//! | `explain` | the text of `rlnode explain` |
//! | [`public`] | errors and warnings without the file's values, for the log and for non-operators |
//! | `advice` | the program's own words in a message, which `public` need not hide |
//! | [`opt_outs`] | the settings that switch off a default, for the comparison of hosts |
//! | `file` | the whole file: its top level, the resulting [`Config`], and what a reload changes |
//! | `write` | compiled limits as a file again |
//! | `customers` | a limit's table of customers, from CSV |
//! | `lint` | errors and warnings about a policy that does not limit what it should |
//! | `warnings`, `unmatchable`, `unreachable` | warnings about a valid file |
//! | `fit` | the settings that fit a rate and a fleet |
//! | `table` | one module for each table of the file. **A new setting goes here.** |
//! | [`ceiling`] | the proven overshoot of a limit in a given cluster |
//! | `syntax` | what all tables share: schemas, typed values and error messages |
//! | [`descriptor`], `dialect`, `rights` | how Envoy's descriptors map to checks; the conventions for rate limit headers; what a caller may do |
//! | [`attack_results`], [`wait`], [`csv`], [`date`], [`encoding`] | measured overshoots; the bounds of `max_wait`; rows and cells; dates; text from editors |
//! | [`display`] | text for people |

mod advice;
pub mod attack_results;
pub mod ceiling;
pub mod csv;
mod customers;
pub mod date;
pub mod descriptor;
mod dialect;
pub mod diff;
pub mod display;
pub mod encoding;
mod explain;
mod file;
mod fit;
mod lint;
pub mod opt_outs;
pub mod public;
mod rights;
mod syntax;
mod table;
#[cfg(test)]
mod tests;
mod unmatchable;
mod unreachable;
pub mod wait;
mod warnings;
mod write;

pub use customers::{CUSTOMER_FILE_BYTES_MAX, parse_customers, parse_keys};
pub use dialect::{Dialect, Dialects};
pub use explain::{
    ClusterMeasurement, StatedCluster, UnknownLimit, Verbosity, explain, explain_measured,
    has_worst_found, worst_overshoot,
};
pub use file::{
    Bundle, Config, DAY_NS_MIN, FILE_BYTES_MAX, LimitNeeds, LiveSettings, TestingRule, load,
    open_table, parse, parse_with_lists, parse_written, read, read_customers, read_customers_from,
    read_list, read_table,
};
pub use rights::{Right, Rights};
pub use syntax::error::{ConfigError, ConfigErrors, ERRORS_MAX};
pub use syntax::list::FileLine;
pub use syntax::schema::{Applied, SettingValues};
pub use syntax::secrets::hide_secrets;
pub use syntax::value::{NODE_NAME_BYTES_MAX, is_node_name, parse_rate, show_rate};
pub use table::access::{AccessConfig, CALLERS_MAX, Caller, ListenerTlsFiles};
pub use table::audit::{AUDIT_BYTES_MAX, AUDIT_BYTES_MIN, AuditSettings, KeySample};
pub use table::cluster::{ClusterConfig, MEMBERS_MAX};
pub use table::customers::CustomerSource;
pub use table::exact::ExactConfig;
pub use table::key_override::{OverrideParameters, describe_override, parse_time};
pub use table::limits::LimitSettings;
pub use table::listen::{
    ADDRESSES_MAX, DEFAULT_HTTP, DEFAULT_UDP, HostContext, Listen, OptionalListener, TlsPorts,
};
pub use table::memory::{
    DEFAULT_MEMORY_BYTES, ENTRIES_MAX, MEMORY_BYTES_MAX, MEMORY_BYTES_MIN, MemoryConfig,
    RESERVATIONS_MAX,
};
pub use table::network_lines::NetworkLines;
pub use table::region::{PARTS_MAX, RegionPart};
pub use table::selector::is_shared_key;
pub use table::storage::StorageConfig;
pub use table::unix::{DEFAULT_UNIX_MODE, UnixSocket};
pub use unmatchable::{key_list_warnings, looks_like_pattern, never_read, short_scheme};
pub use warnings::forget_after_warning;
pub use write::{write_limits, write_limits_with_plans};
