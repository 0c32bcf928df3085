//! The commands that `cli` lists. Each has its options, a function `run`, and a report.

pub(crate) mod added;
pub(crate) mod busy;
pub(crate) mod flood;
pub(crate) mod in_process;
pub(crate) mod load;
pub(crate) mod overshoot;
pub(crate) mod storage;
pub(crate) mod sync;
