//! Finds the ban that denies a request, for our own tools. It changes and counts nothing.

use crate::check::context::Stages;
use crate::handle::Limiter;
use crate::model::{Network, Readings, Request, ip};
use crate::plan::{ListedBy, Listing, Plan};

/// The ban that denies a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MatchedBan {
    /// The banned network that contains the address. `None` means that the key is banned.
    pub network: Option<Network>,
    /// Whether an operator's command has made the ban. Otherwise it is in the plan's lists.
    pub is_by_operator: bool,
}

impl Limiter {
    /// Returns the ban that would deny `request` at `now_ns`.
    #[doc(hidden)]
    pub fn matched_ban(&self, now_ns: u64, request: &Request<'_>) -> Option<MatchedBan> {
        self.ban_in(&self.state.plan(), now_ns, request)
    }

    /// Like [`Limiter::matched_ban`], for the first of `readings` that is banned.
    #[doc(hidden)]
    pub fn matched_ban_of_readings(
        &self,
        now_ns: u64,
        readings: &Readings<'_>,
    ) -> Option<MatchedBan> {
        let plan = self.state.plan();
        let stages = Stages { state: &self.state, plan: &plan, now_ns };
        let endpoint = plan.endpoint_in_keys(readings);
        let combinations = stages.combinations(readings, &endpoint);
        combinations.requests.iter().find_map(|request| self.ban_in(&plan, now_ns, request))
    }

    fn ban_in(&self, plan: &Plan, now_ns: u64, request: &Request<'_>) -> Option<MatchedBan> {
        let found = self.state.listed_by(now_ns, plan, request)?;
        let (Listing::Banned(_), ListedBy { is_operator, prefix }) = found else {
            return None;
        };
        let network = prefix.map(|prefix| {
            let text = request.attribute(ip::ATTRIBUTE);
            let address = text.and_then(|it| ip::parse(it).or_else(|| ip::parse_unix_peer(it)));
            address.and_then(|it| Network::new(it, prefix)).expect("a network contains the address")
        });
        Some(MatchedBan { network, is_by_operator: is_operator })
    }
}
