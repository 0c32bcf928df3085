//! How usage outlives a process: in the journal of a storage folder, or through a handover.
#![doc = include_str!("../README.md")]
//!
//! This crate owns no file, socket, clock or thread. The server gives it real ones, and the
//! simulator virtual ones.
//!
//! | module | responsibility |
//! |---|---|
//! | [`journal`] | what a node stores, and what its next start loads |
//! | [`handover`] | what the old process of a restart sends, and what the new one does with it |
//! | `lists` | the decoding of the lists that both have |
//! | [`owed`] | what a node that stops has yet to settle with the leader of the exact limits |
//! | [`denials`] | the past denials that a node stores |
//! | [`listed_bans`] | the networks that its configuration bans |
//! | `clocks` | the time between two processes |

mod clocks;
pub mod denials;
pub mod handover;
pub mod journal;
pub mod listed_bans;
mod lists;
pub mod owed;

pub use clocks::{HEAD_START_NS, HostClocks};
