//! All that the buckets of a member share with the rest of their node.

use std::sync::Arc;

use compact::SortedSet;
use parking_lot::Mutex;

use super::conditions::SharedConditions;
use super::events::BucketObserver;
use super::flush_queue::FlushQueue;
use super::peer_parameters::LargerParameters;
use super::sampling::Sampler;
use crate::model::RuleNumber;

/// The values that a member's checks and its sync thread exchange.
#[derive(Debug)]
pub struct SyncState {
    /// The cluster writes these, and the buckets read them.
    pub conditions: SharedConditions,
    /// The buckets fill this, and the cluster empties it.
    pub flushes: FlushQueue,
    /// The buckets draw their samples here, and the cluster reads how many.
    pub sampler: Sampler,
    pub(crate) observer: Arc<dyn BucketObserver>,
    pub(crate) larger: LargerParameters,
    /// The rules for which a linked peer has other parameters or customers.
    pub(crate) differing_rules: Mutex<SortedSet<RuleNumber>>,
}

impl SyncState {
    pub(crate) fn new(
        sync_interval_ns: u64,
        secret: &[u8; 16],
        observer: Arc<dyn BucketObserver>,
    ) -> Self {
        Self {
            conditions: SharedConditions::new(sync_interval_ns.max(1)),
            flushes: FlushQueue::default(),
            sampler: Sampler::new(secret),
            observer,
            larger: LargerParameters::default(),
            differing_rules: Mutex::default(),
        }
    }
}
