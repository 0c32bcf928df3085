//! End-to-end tests of the built binary, with real processes, sockets and clocks.
//!
//! Each test starts its own nodes in a temporary directory and on free ports, so all tests can run
//! in parallel.

mod access;
mod client_contract;
mod cluster;
mod commands;
mod examples;
mod generated;
mod grpc;
mod hosts;
mod integrations;
mod lifecycle;
mod limits;
mod listeners;
mod load;
mod node_limit;
mod readme;
mod recommended;
mod reservations;
