//! The client protocols, each with a plain client: faults, bounds, timing, metrics and clusters.
//! A request with a fixed answer belongs in the tables of `tests/contract`.

pub(crate) mod all_protocols;
mod busy;
mod datagrams;
mod envoy;
mod envoy_connections;
mod envoy_kuadrant;
mod envoy_limits;
pub(crate) mod headers;
mod http_edges;
mod http_request;
mod isolation;
mod middleware;
mod protocol;
mod redis;
mod spoe;
mod streams;
mod transactions;
