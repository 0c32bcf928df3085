//! A bucket that several nodes count together.
//!
//! Every node keeps the bucket's *common level*: the units that are left. It applies its own usage at
//! once, and the peers' usage on arrival. Usage is *unseen* until the peers have acknowledged it.
//! Three rules bound what the nodes spend without knowing of each other:
//!
//! - **The share.** A node's unseen usage must fit its [share](super::Share) of the level. Shares
//!   follow *demand*, which is a node's recent traffic. It *claims* that demand in its deltas.
//! - **The overdraft.** While nobody competes for a key, each node may have a configured number of
//!   units unseen, even above its share. Honest bursts then never wait for a peer. The price is that
//!   all nodes can use their overdrafts at once, and so exceed the level until the refill repays it.
//! - **Limit / N.** A *group* that reaches only n of the N members has n / N of the level. The other
//!   side computes the rest from the same level, so the two need no agreement.
//!
//! Amounts are in *ticks*: fractions of a unit, in which the refill needs no rounding. The bookkeeping
//! of shares exists only while a bucket is *hot*, from a request until its demand has faded.
//!
//! Deltas leave in a periodic *sync round*, or in an *early flush* if a share runs out. A tiny
//! share is topped up to one unit (`SLACK`).
//!
//! On a first reading, assume a token bucket, which has no `counter`, and pass over these:
//!
//! - [`earmarking`]: a check above the share waits while the peers set its units aside.
//! - [`retest`]: a node whose share has shrunk below its usage publishes before it acknowledges.
//! - *Bare* buckets and [tallies](super::tally): short cuts for keys that are far from their limit.
//! - *Overload*: a key that has *drained* its level gets fewer messages, and its checks do not wait.
//! - *Skipped* peers: a minority that acknowledges so late that the others stop waiting for it.
//! - *Relief*: a correction for a group that splits again.
//! - [`flush`], [`returns`], [`room`], [`waits`] and [`published`]: the timing of deltas, refunds,
//!   memory, `retry_after`, and merges.

mod apart;
mod earmarking;
mod flush;
mod level;
mod published;
mod request;
mod retest;
mod returns;
mod room;
mod sync;
mod waits;

pub(crate) use earmarking::RefusedCheck;
pub(crate) use level::ReplicatedBucket;
pub(crate) use returns::Freed;
pub(crate) use sync::Flush;
