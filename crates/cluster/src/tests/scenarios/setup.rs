//! Turns the lines `members` and `limit` into a running cluster.

use limiter::{
    Limit, Op, Overdraft, Plan, Quota, Rate, Request, Selector, Unmatched, WhenIsolated, WhenLate,
    Window,
};

use super::line::{Line, NAMES};
use crate::NodeSettings;
use crate::config::{MS, SECOND};
use crate::tests::network::{Network, config};

pub(super) struct Setup {
    names: &'static [&'static str],
    round_trip_ns: u64,
    memory_bytes: u64,
    waits_for_late_peers: bool,
    limits: Vec<(Limit, Option<Overdraft>)>,
}

impl Setup {
    pub(super) fn new<'s>(mut members: Line<'s>, limits: impl Iterator<Item = Line<'s>>) -> Self {
        let setup = Self {
            names: &NAMES[..members.amount().try_into().unwrap()],
            round_trip_ns: members.amount_of("rtt").unwrap_or(2 * MS),
            memory_bytes: members.amount_of("kib").unwrap_or(1_024) << 10,
            waits_for_late_peers: members.flag("wait_for_late_peers"),
            limits: limits.zip(NAMES).map(|(line, name)| to_limit(name, line)).collect(),
        };
        members.finish();
        setup
    }

    pub(super) fn first_quota(&self) -> &Quota {
        self.limits[0].0.quota()
    }

    /// Returns a cluster that is stable, and that has measured its round trips.
    pub(super) fn form(&self) -> Network {
        let mut net = Network::new();
        net.far.set_round_trip(self.names, self.names, self.round_trip_ns);
        self.names.iter().for_each(|name| self.start(&mut net, name));
        net.run(3 * SECOND);
        let endpoint = self.limits[0].0.selector().endpoint().unwrap_or_default();
        for (name, node) in &net.nodes {
            assert_eq!(net.members(name), (self.names.len(), self.names.len()));
            let request = Request::check(endpoint.as_bytes(), name.as_bytes());
            node.limiter.decide(net.now_ns, &request.with_op(Op::Debit)).unwrap();
        }
        net.run(SECOND);
        net
    }

    /// Replaces the first limit by that of `line`, on its nodes and on those that start later.
    pub(super) fn reload(&mut self, net: &Network, mut line: Line<'_>) {
        let names = line.nodes();
        self.limits[0] = to_limit(NAMES[0], line);
        for node in names.iter().map(|name| &net.nodes[name]) {
            node.limiter.replace(net.now_ns + node.ahead_ns, self.plan()).unwrap();
        }
    }

    fn plan(&self) -> Plan {
        let complete = |(limit, overdraft): (Limit, Option<Overdraft>)| {
            overdraft.into_iter().fold(limit, Limit::with_overdraft)
        };
        Plan::compile(self.limits.iter().cloned().map(complete).collect(), Unmatched::Allow)
            .unwrap()
    }

    pub(super) fn start(&self, net: &mut Network, name: &'static str) {
        let settings = NodeSettings {
            waits_for_late_peers: self.waits_for_late_peers,
            ..config(name, self.names.len())
        };
        net.start_within(name, settings, (self.plan(), self.memory_bytes));
    }
}

fn to_limit(name: &str, mut line: Line<'_>) -> (Limit, Option<Overdraft>) {
    let mut limit = Limit::new(name, to_quota(&mut line));
    if let Some(endpoint) = line.option("endpoint") {
        limit = limit.with_selector(Selector::default().with_endpoints([endpoint]));
    }
    limit = limit.with_shadow(line.flag("shadow"));
    if line.flag("when_isolated=allow") {
        limit = limit.with_when_isolated(WhenIsolated::Allow);
    } else if line.flag("when_isolated=deny") {
        limit = limit.with_when_isolated(WhenIsolated::Deny);
    }
    let when_late = if line.flag("when_late=allow") { WhenLate::Allow } else { WhenLate::Deny };
    let units = line.amount_of("overdraft").map(|units| units.try_into().unwrap());
    line.finish();
    (limit, units.map(|units| Overdraft::new(units).with_when_late(when_late)))
}

fn to_quota(line: &mut Line<'_>) -> Quota {
    let rate = line.word();
    let (count, period) = rate.split_once('/').unwrap_or_else(|| line.refuse(rate));
    let limit = line.to_amount(count);
    let period_ns = line.to_amount(period);
    if line.flag("fixed-window") {
        Quota::FixedWindow { limit, window: Window::Period(period_ns) }
    } else if line.flag("sliding-window") {
        Quota::SlidingWindow { limit, period_ns }
    } else if line.flag("sliding-log") {
        Quota::SlidingLog { limit, period_ns }
    } else if line.flag("concurrency") {
        Quota::Concurrency { limit, lease_ns: period_ns }
    } else {
        let burst = line.amount_of("burst").unwrap_or(limit);
        Quota::TokenBucket { rate: Rate { count: limit, period_ns }, burst }
    }
}
