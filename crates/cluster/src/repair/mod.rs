//! How do nodes repair a difference? Nothing here runs for a batch that arrives normally. A new
//! repair between peers belongs here, and `node` routes its frames and timers.
//!
//! | module | responsibility |
//! |---|---|
//! | [`retention`] | how long the tail keeps the batches that a merge may need |
//! | [`join`] | the first merge, by which a node gets the usage of its cluster |
//! | [`stored`] | stored usage that has no history yet |
//! | [`formation`] | a start that finds no cluster to join |
//! | [`merge`] | the repair of any usage that this node lacks, and the queue of what each peer has yet to get |
//! | [`preamble`] | frames that belong to a later chunk |

pub(crate) mod formation;
pub(crate) mod join;
pub(crate) mod merge;
pub(crate) mod preamble;
pub(crate) mod retention;
pub(crate) mod stored;
