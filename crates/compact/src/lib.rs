//! An ordered map, an ordered set and a sort that compile to little code.
#![doc = include_str!("../README.md")]

pub mod map;
#[cfg(feature = "serde")]
mod serde_impls;
pub mod set;
mod sort;

pub use map::SortedMap;
pub use set::SortedSet;
pub use sort::CompactSort;

#[cfg(test)]
mod tests;
