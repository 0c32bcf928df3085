//! What a limit admits: keys, costs, algorithms, time and memory.

mod addresses;
mod algorithms;
mod costs;
mod counting;
mod eviction;
mod keys;
mod long_values;
mod memory;
mod named_plans;
mod networks;
pub(crate) mod odd_paths;
mod own_denials;
pub(crate) mod paths;
mod queues;
mod routes;
mod skips;
mod suspension;
mod windows;
