//! Starts nodes, clusters and members for tests, and talks to them.
#![doc = include_str!("../README.md")]
//!
//! | to | use |
//! |---|---|
//! | start a node process | [`Node`], [`Fixture`], [`Config`] |
//! | start a cluster of them | [`Fleet`]; [`distant`] and [`Network`] put a network between them |
//! | start members in this process | [`members`] |
//! | send checks | [`client`], [`http`], [`resp`], [`spop`] |
//! | keep sending them during faults | [`Traffic`] |
//! | make credentials, and connect over TLS | [`tls`] |
//! | read what a node reports | [`log`], [`metrics`] |
//! | run a command | [`process`] |
//! | wait for a state | [`wait_until`], and the `await_` functions of [`fleet`] |
//! | make room for nodes that another program starts | [`node_limit`] |
//! | load the machine beside other such tests | [`Turn`] |
//! | repeat what a stalled machine has spoiled | [`stall`] |
#![expect(missing_docs, reason = "many accessors for tests would only repeat their names")]

pub mod address;
pub mod algorithm;
pub mod answer;
pub mod browser;
pub mod client;
pub mod config;
pub mod distant;
pub mod fleet;
pub mod http;
pub mod left_out;
pub mod log;
pub mod members;
pub mod metrics;
pub mod network;
pub mod node;
pub mod node_limit;
pub mod process;
pub mod resp;
pub mod spop;
pub mod stall;
pub mod time;
pub mod tls;
pub mod traffic;
pub mod turn;

pub use address::free_port;
pub use answer::{Answer, Refusal};
pub use browser::Browser;
pub use client::{Listener, NodeClient, check, frame_of};
pub use config::Config;
pub use fleet::Fleet;
pub use http::{HttpConnection, Response};
pub use metrics::Metrics;
pub use network::Network;
pub use node::{Fixture, Node};
pub use process::{Ended, run, run_in};
pub use time::{Stopwatch, pause, wait_until};
pub use traffic::{Sample, Traffic};
pub use turn::Turn;
