//! The files that the node writes. Each kind has its own thread, so no check waits for the disk.

pub mod audit;
pub mod exact;
mod folder;
pub mod seal;
pub mod storage;
