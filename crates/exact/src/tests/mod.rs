//! The real gateway, voters, engine and limiter on virtual time.
//!
//! | file | contents |
//! |---|---|
//! | `host`, `fleet` | simulated links, disks and clocks; the processes and their clients |
//! | `peers` | the cluster among the processes, for the seeds that need one |
//! | `judge` | overshoot, judged from the answers alone |
//! | `faults` | seeds of random faults |
//! | `customers` | seeds of lockouts, reservations, billing days and tables, with the same faults |
//! | `fingerprints` | the events of a seed, for `scripts/fingerprints` |
//! | `mistakes` | each rule of exactness, dropped in turn |
//! | `late` | answers that come late, or never |
//! | `emptied` | windows that are emptied just after their start |
//! | `billing` | a billing day that nobody announces |
//! | `group` | founding, lost disks, new voters, and a full table |
//! | `operations` | slow disks, bad bits, clocks that go back, and former voters |

mod billing;
mod customers;
mod emptied;
mod faults;
mod fingerprints;
mod fitness;
mod fleet;
mod group;
mod host;
mod judge;
mod late;
mod mistakes;
mod operations;
mod peers;
