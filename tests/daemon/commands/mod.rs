//! The commands of the binary.

mod any_listener;
mod audit;
mod bench;
mod certificates;
mod command_line;
mod compare;
mod conditions;
mod customers;
mod demo;
mod denials;
mod diff;
mod explain;
mod import;
mod init;
mod masks;
mod misses;
pub(crate) mod operations;
mod previous;
pub(crate) mod protected;
mod replayed_callers;
mod validate;
mod why;
