//! Lets a ban or the allow list decide a request, in place of its buckets.

use super::callers::Callers;
use super::context::Stages;
use crate::counters::LimiterEvent;
use crate::model::{Decision, Op, Reason, Request};
use crate::plan::{Listing, OpaqueAddress};

impl<'l: 'p, 'p> Stages<'l, 'p> {
    /// The ban or list entry that decides `op` for this caller, if any. A banned caller's debits
    /// and refunds still count, because they belong to calls that passed earlier.
    pub(super) fn listing(&self, request: &Request<'_>, op: Op) -> Option<Listing> {
        let listing =
            self.state.listing(self.now_ns, self.plan, request).unwrap_or_else(|OpaqueAddress| {
                self.state.counters.add(LimiterEvent::OpaqueAddress, 1);
                None
            });
        if matches!((listing, op), (Some(Listing::Banned(_)), Op::Check | Op::Peek)) {
            Callers::one(request).count_refusal(*self, 0, Reason::Banned);
        }
        listing.filter(|listing| {
            !matches!((listing, op), (Listing::Banned(_), Op::Debit | Op::Refund) | (_, Op::Reset))
        })
    }

    pub(crate) fn answer_listed(&self, listing: Listing) -> Decision<'l> {
        let event = match listing {
            Listing::Allowed => LimiterEvent::AllowListed,
            Listing::Banned(_) => LimiterEvent::Banned,
        };
        self.state.counters.add(event, 1);
        self.decision(listing.verdict())
    }
}
