//! Who are the peers, and what has each told this node about itself?
//!
//! | module | responsibility |
//! |---|---|
//! | [`handshake`] | new and duplicate connections |
//! | [`vectors`] | the reports of version vectors |
//! | [`limits`] | the peers' limits, and their translation to this node's |
//! | [`clock`] | the skew of the peers' wall clocks |
//! | [`stamps`] | how long a frame has waited |
//! | [`membership`] | members, their links, and how much of their usage has arrived |
//! | [`hello`] | the validation of a hello |

pub(crate) mod clock;
pub(crate) mod handshake;
pub(crate) mod hello;
pub(crate) mod limits;
pub(crate) mod membership;
pub(crate) mod stamps;
pub(crate) mod vectors;
