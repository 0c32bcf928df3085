//! Faster ways to the results of the [stages](super::stages). None of them changes a decision, so
//! you can pass over this folder unless you care about speed.
//!
//! A single request enters at [`shortcuts`], and many enter at [`batch`]. Both try the [`short`]
//! path, and take the full stages if that gives up.

pub(crate) mod batch;
pub(super) mod short;
pub(crate) mod shortcuts;
