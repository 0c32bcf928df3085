//! Analyses the audit records of a cluster.
//!
//! [`survey`] lists the files, [`clocks`] aligns their clocks, and [`timeline`] merges their usage
//! by time. [`examine`] finds the worst windows, and [`report`] judges them.

pub mod clocks;
pub mod examine;
pub mod reader;
pub mod report;
pub mod survey;
pub mod text;
pub mod timeline;

#[cfg(test)]
mod tests;
