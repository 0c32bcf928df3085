//! Clusters of real processes: replication, membership, distance and faults.

mod addresses;
mod algorithms;
mod busy_logins;
mod callers;
mod dialing;
mod discovery;
mod distance;
#[cfg(feature = "exact")]
mod end_blocks;
mod exact;
mod fault_injection;
mod fault_injection_exact;
mod fault_injection_network;
pub(crate) mod fleet_views;
mod gains;
mod handovers;
mod lives;
mod missing_members;
mod overdrafts;
mod peers;
mod per_node;
mod quota;
mod regions;
mod reload_peers;
mod renewal;
mod replication;
mod sick;
mod tails;
mod tier;
mod trust;
mod upgrade;
