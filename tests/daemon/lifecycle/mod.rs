//! The life of one process: start, reload, storage, restart, stop, logs and metrics.

mod configuration;
mod default_storage;
mod edits;
mod file_descriptors;
mod host_limits;
mod logging;
mod metrics;
mod overload;
mod reload;
pub(crate) mod restart;
pub(crate) mod restart_load;
mod secret_files;
mod socket_files;
mod start;
mod stop;
pub(crate) mod storage;
mod storage_kills;
