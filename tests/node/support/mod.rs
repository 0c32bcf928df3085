//! The test harness: node processes, clients for each protocol, and readers for logs and metrics.

pub(crate) mod algorithm;
pub(crate) mod answer;
pub(crate) mod client;
pub(crate) mod config;
pub(crate) mod distant;
pub(crate) mod fleet;
pub(crate) mod grpc;
pub(crate) mod http;
pub(crate) mod load;
pub(crate) mod log;
pub(crate) mod metrics;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod process;
pub(crate) mod resp;
pub(crate) mod time;

pub(crate) use answer::{Answer, Refusal};
pub(crate) use client::{Listener, NodeClient, check, frame_of};
pub(crate) use config::Config;
pub(crate) use fleet::Fleet;
pub(crate) use http::{HttpConnection, Response, free_port};
pub(crate) use load::Load;
pub(crate) use metrics::Metrics;
pub(crate) use network::Network;
pub(crate) use node::{Fixture, Node};
pub(crate) use process::{Ended, run, run_in};
pub(crate) use time::{Stopwatch, pause, wait_until};
