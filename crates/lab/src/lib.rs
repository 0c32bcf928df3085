//! The laboratory: tools that study limits and serve no client.
#![doc = include_str!("../README.md")]
//!
//! It builds on the server. The server never depends on it.

pub mod audit;
pub mod certificates;
pub mod compare;
pub mod demo;
pub mod import;
pub mod number;
pub mod svg;
pub mod worst_window;
