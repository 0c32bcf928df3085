//! End-to-end tests of the built binary, with real processes, sockets and clocks.
//!
//! Each test starts its own nodes in a temporary directory and on free ports, so all tests can run
//! in parallel.

mod addresses;
mod algorithms;
mod all_protocols;
mod audit;
mod certificates;
mod clients;
mod cluster;
mod cluster_algorithms;
mod cluster_faults;
mod cluster_trust;
mod command_line;
mod compare;
mod configuration;
mod costs;
mod counting;
mod datagrams;
mod demo;
mod dialing;
mod envoy;
mod envoy_connections;
mod explain;
mod fault_injection;
mod fault_injection_exact;
mod fault_injection_network;
mod file_descriptors;
mod headers;
mod http_edges;
mod import;
mod keys;
mod listeners;
mod logging;
mod long_values;
mod memory;
mod memory_algorithms;
mod metrics;
mod nginx;
mod operations;
mod paths;
mod peers;
mod protocol;
mod queues;
mod quota;
mod redis;
mod reload;
mod reload_peers;
mod socket_files;
mod stop;
mod streams;
mod support;
mod suspension;
mod transactions;
mod upgrade;
mod windows;
