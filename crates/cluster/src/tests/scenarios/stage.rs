//! Performs the commands of a script on a virtual network, and judges its expectations.

use compact::SortedMap;
use limiter::Op;

use super::clients::Clients;
use super::figures;
use super::line::Line;
use super::setup::Setup;
use crate::config::MS;
use crate::tests::network::Network;

/// The nodes sweep, and their clocks drift, in steps of this length.
const TICK_NS: u64 = 20 * MS;
/// As on a real node, a sweep takes ten seconds.
const TICKS_PER_SWEEP: usize = 500;

pub(super) struct Stage {
    setup: Setup,
    net: Network,
    clients: Clients,
    /// The nodes' counters when the figures began.
    counted: SortedMap<&'static str, u64>,
    /// The percentage by which a node's clock is too fast.
    drifts: SortedMap<&'static str, u64>,
    /// The time that a node whose checks are late reports for each delta.
    overloads: SortedMap<&'static str, u64>,
    tick_ns: u64,
}

impl Stage {
    pub(super) fn new<'s>(members: Line<'s>, limits: impl Iterator<Item = Line<'s>>) -> Self {
        let setup = Setup::new(members, limits);
        let net = setup.form();
        Self {
            setup,
            clients: Clients::default(),
            counted: figures::of_nodes(&net),
            drifts: SortedMap::new(),
            overloads: SortedMap::new(),
            tick_ns: net.now_ns + TICK_NS,
            net,
        }
    }

    pub(super) fn perform(&mut self, mut line: Line<'_>) {
        let net = &mut self.net;
        match line.command {
            "check" | "reserve" => self.clients.plan(net.now_ns, Op::Check, &mut line),
            "peek" => self.clients.plan(net.now_ns, Op::Peek, &mut line),
            "debit" => self.clients.plan(net.now_ns, Op::Debit, &mut line),
            "refund" => self.clients.plan(net.now_ns, Op::Refund, &mut line),
            "run" => self.run(line.amount()),
            "measure" => {
                self.clients.answered.clear();
                self.counted = figures::of_nodes(net);
            }
            "pause" => line.nodes().iter().for_each(|name| net.node(name).paused = true),
            "resume" => line.nodes().iter().for_each(|name| net.node(name).paused = false),
            "crash" => line.nodes().iter().for_each(|name| net.crash(name)),
            "start" => line.nodes().iter().for_each(|name| self.setup.start(net, name)),
            "reload" => return self.setup.reload(net, line),
            "cut" => {
                let side = line.nodes();
                for other in line.nodes() {
                    side.iter().for_each(|name| net.partition(name, other));
                }
            }
            "heal" => net.reconnect(),
            "rtt" => net.far.set_round_trip(&line.nodes(), &line.nodes(), line.amount()),
            "slow" => {
                let names = line.nodes();
                let ns_per_byte = line.amount();
                names.iter().for_each(|name| net.node(name).ns_per_byte = ns_per_byte);
            }
            "drift" => {
                let names = line.nodes();
                let percent = line.amount();
                self.drifts.extend(names.into_iter().map(|name| (name, percent)));
            }
            "overload" => {
                let names = line.nodes();
                let delta_ns = line.amount();
                self.overloads.extend(names.into_iter().map(|name| (name, delta_ns)));
            }
            unknown => line.refuse(unknown),
        }
        line.finish();
        self.clients.poll(&mut self.net);
    }

    /// Fails with the measured figure, as a script would write it, if the expectation is unmet.
    pub(super) fn expect(&self, mut line: Line<'_>) -> Result<(), String> {
        let name = line.word();
        let mut figure = self.figure(&line, name).unwrap_or_else(|| line.refuse(name));
        let relation = line.word();
        let bound = line.word();
        let is_time = bound.ends_with('s');
        if is_time {
            figure = figure.div_ceil(MS).saturating_mul(MS);
        }
        let is_met = match relation {
            "=" => figure == line.to_amount(bound),
            "<=" => figure <= line.to_amount(bound),
            ">=" => figure >= line.to_amount(bound),
            unknown => line.refuse(unknown),
        };
        line.finish();
        match (is_met, is_time) {
            (true, _) => Ok(()),
            (false, true) => Err(format!("{}ms", figure / MS)),
            (false, false) => Err(figure.to_string()),
        }
    }

    fn figure(&self, line: &Line<'_>, name: &str) -> Option<u64> {
        if let Some(before) = self.counted.get(name) {
            assert!(line.client.is_empty(), "`{}`: a figure of nodes takes no name", line.text);
            // A crash takes a node's counters with it.
            return Some(figures::of_nodes(&self.net)[name].saturating_sub(*before));
        }
        let answered = self.clients.answered.iter().filter(|(call, _)| match line.client {
            "" => call.client.op == Op::Check,
            name => call.client.name == name,
        });
        let answered: Vec<_> = answered.collect();
        assert!(!answered.is_empty(), "`{}` covers no answered request", line.text);
        figures::of_clients(name, &answered, self.setup.first_quota())
    }

    fn run(&mut self, ns: u64) {
        let end_ns = self.net.now_ns + ns;
        while self.net.now_ns < end_ns {
            let next_ns = self.clients.due_ns().min(self.tick_ns).min(end_ns);
            self.net.run(next_ns.saturating_sub(self.net.now_ns).max(1));
            if self.net.now_ns >= self.tick_ns {
                self.tick();
            }
            self.clients.poll(&mut self.net);
        }
    }

    fn tick(&mut self) {
        self.tick_ns += TICK_NS;
        for (name, node) in &mut self.net.nodes {
            node.ahead_ns += self.drifts.get(name).map_or(0, |percent| TICK_NS * percent / 100);
            let buckets = node.limiter.sweep_round().div_ceil(TICKS_PER_SWEEP);
            node.limiter.sweep(self.net.now_ns + node.ahead_ns, buckets);
            if let Some(delta_ns) = self.overloads.get(name) {
                let counts = node.cluster.counts();
                let busy_ns = (counts.deltas_sent + counts.deltas_received) * delta_ns;
                node.cluster.report_work(self.net.now_ns + node.ahead_ns, busy_ns, true);
            }
        }
    }
}
