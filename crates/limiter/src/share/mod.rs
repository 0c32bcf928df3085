//! One limit on many nodes: what a node may spend of a bucket that all of them share.
//!
//! Every node keeps the *common level* of a bucket: its own spends at once, its peers' as they
//! arrive. Between two exchanges it may have only its share of that level in flight, and the share
//! follows the demand that every reachable peer has acknowledged.

mod account;
pub mod bound;
mod bucket;
mod charge;
mod compare;
mod convert;
mod credit;
mod decide;
mod delta;
mod demand;
mod echo;
mod fleet;
mod hold;
mod larger;
mod ledger;
mod members;
mod motion;
mod reservation;
mod reserve;
mod snapshot;
mod split;
mod stand;
mod state;
mod stranded;
mod sync;
mod view;
mod wait;

pub(crate) use bucket::SharedBucket;
pub(crate) use charge::Charge;
pub(crate) use fleet::{Fleet, FleetEvent};
pub(crate) use hold::may_wait;
pub(crate) use ledger::drain;
pub(crate) use ledger::{Ledger, MEMBER_ROW_BYTES};
pub(crate) use stand::{Judgement, Stand};

pub use delta::{
    Bucket, Delta, Loss, Numbers, Sender, ShareCounts, Standing, StorePart, Sum, Tail, When,
};
pub use members::{MEMBERS_MAX, Members, member_id, rendezvous};
pub use state::BucketState;
pub(crate) use state::{look, look_as};
pub use view::{View, ViewMember};
pub(crate) use wait::fits_after;
