//! What the releases offer to their users, run against the current tree.
//!
//! A later change adds to this test. README.md says when it may change or remove an entry.

mod audit;
mod cluster;
mod commands;
mod envoy;
mod ext_proc;
mod frames;
mod handover;
mod http;
mod issued;
mod metrics;
mod node;
mod pattern;
mod peers;
mod programs;
mod promise;
mod recorder;
mod recordings;
mod redis;
mod running;
mod saved;
mod settings;
mod spoe;
mod storage;
mod support;
