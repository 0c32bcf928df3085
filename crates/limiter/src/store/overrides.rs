//! Gives a bucket a quota of its own: that of an operator, or the parameters of a request.

use std::sync::Arc;

use super::locked::LockedShard;
use super::own::{OWN_CELLS, TERMS_CELLS};
use super::shard::OpenBucket;
use crate::bucket::{Allowance, Footprint, Parameters};
use crate::model::Terms;

impl LockedShard<'_> {
    /// Gives an open bucket its own quota, or its rule's for `None`. It keeps its usage in units.
    pub(crate) fn set_own(&mut self, bucket: &mut OpenBucket<'_>, own: Option<Arc<Allowance>>) {
        self.convert(bucket, own.as_deref());
        self.shard.replace_own(bucket.id, &mut bucket.record, own);
    }

    /// Gives an open bucket of the per-request limit the valid parameters `terms`. Without room for
    /// them and for a level, it keeps those that it has, if any.
    pub(crate) fn set_terms(&mut self, bucket: &mut OpenBucket<'_>, terms: Terms) {
        self.plan.mark_per_request_used();
        let known = self.shard.own.as_ref().and_then(|own| own.find(terms));
        let mut growth =
            if bucket.record.usage.spent.is_nothing() { Footprint::LEVEL } else { Footprint::NONE };
        growth.cells += if bucket.record.own.is_none() { OWN_CELLS } else { 0 };
        growth.cells += if known.is_none() { TERMS_CELLS } else { 0 };
        if self.make_room(bucket.id, growth) {
            self.set_own(bucket, Some(known.unwrap_or_else(|| quota_of(terms))));
        }
    }

    /// Makes a full level count as full only since now. The sweep then leaves its per-request
    /// parameters alone until a peer's usage has followed them.
    pub(crate) fn await_usage(&mut self, bucket: &mut OpenBucket<'_>) {
        let Some(full) = self.advance(bucket).filter(|it| it.missing() == 0) else { return };
        let growth = full.usage.growth(full.parameters, 0);
        if let Some(&level) = full.parameters.level()
            && self.book(bucket, growth)
        {
            bucket.record.usage.spent.set_missing(&level, self.now.ns, 0);
        }
    }

    /// Like [`Self::set_terms`], for a detached bucket.
    pub(crate) fn assume_terms(&mut self, bucket: &mut OpenBucket<'_>, terms: Terms) {
        let own = quota_of(terms);
        self.convert(bucket, Some(&own));
        bucket.record.own = Some(own);
    }

    fn convert(&mut self, bucket: &mut OpenBucket<'_>, own: Option<&Allowance>) {
        self.advance(bucket);
        let (id, to) = (bucket.id, own.and_then(Allowance::parameters).or(bucket.of_rule));
        if let Some(((from, usage), to)) = bucket.record.split(bucket.of_rule).zip(to) {
            let remembered =
                self.shard.change_quota((id, usage), [from, to], (self.plan, self.now));
            self.remember(id, remembered);
        }
    }
}

fn quota_of(terms: Terms) -> Arc<Allowance> {
    Arc::new(Allowance::Counted(Parameters::from_terms(terms)))
}
