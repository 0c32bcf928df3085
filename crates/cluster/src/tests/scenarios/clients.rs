//! The clients of a script. They call the nodes as a listener does, wait, and retry.

use std::rc::Rc;

use compact::SortedMap;
use limiter::{Op, Request};
use rng::Rng;

use super::line::Line;
use crate::config::SECOND;
use crate::tests::network::{Network, Reply};

#[derive(Default)]
pub(super) struct Clients {
    /// The calls that are yet to be sent, by their time.
    planned: SortedMap<u64, Vec<Call>>,
    /// The calls without a reply, by their node and their number there.
    open: SortedMap<(&'static str, u64), Call>,
    pub(super) answered: Vec<(Call, Reply)>,
    /// The number of lines so far, which seeds the random calls of the next.
    lines: u64,
}

/// What the calls of one line have in common.
pub(super) struct Client {
    pub(super) name: String,
    pub(super) op: Op,
    pub(super) cost: u64,
    reserves: bool,
    endpoint: String,
    /// The default is the needed wait.
    wait_ns: Option<u64>,
    retries: u64,
}

#[derive(Clone)]
pub(super) struct Call {
    pub(super) client: Rc<Client>,
    pub(super) key: String,
    pub(super) sent_ns: u64,
    node: &'static str,
    retried: u64,
}

impl Clients {
    /// Plans the calls of `line`, from `now_ns` on.
    pub(super) fn plan(&mut self, now_ns: u64, op: Op, line: &mut Line<'_>) {
        self.lines += 1;
        let mut rng = Rng::new(self.lines);
        let nodes = line.nodes();
        let count = line.count().unwrap_or(1);
        let client = Rc::new(Client {
            name: line.client.into(),
            op,
            cost: line.amount_of("cost").unwrap_or(1),
            reserves: line.command == "reserve",
            endpoint: line.option("endpoint").unwrap_or_default().into(),
            wait_ns: line.amount_of("wait"),
            retries: line.amount_of("retries").unwrap_or(0),
        });
        let prefix = line.option("key").unwrap_or("key");
        let has_new_keys = line.flag("keys=new");
        let keys = line.amount_of("keys").unwrap_or(1);
        let mut add = |after_ns: u64, node, key: u64| {
            let sent_ns = now_ns + after_ns;
            let key = format!("{prefix}{key}");
            let call = Call { client: Rc::clone(&client), key, sent_ns, node, retried: 0 };
            self.planned.entry(sent_ns).or_default().extend((0..count).map(|_| call.clone()));
        };
        let span_ns = line.amount_of("for").unwrap_or(1);
        if let Some(rate) = line.amount_of("rate") {
            for _ in 0..rate * span_ns / SECOND {
                let key = if has_new_keys { rng.next_u64() } else { rng.below(keys) };
                add(rng.below(span_ns), rng.one_of(&nodes), key);
            }
        } else {
            let every_ns = line.amount_of("every").unwrap_or(span_ns);
            for after_ns in (0..span_ns).step_by(every_ns.try_into().unwrap()) {
                for node in &nodes {
                    (0..keys).for_each(|key| add(after_ns, *node, key));
                }
            }
        }
    }

    /// Sends the calls that are due, and collects the replies.
    pub(super) fn poll(&mut self, net: &mut Network) {
        while let Some(due) = self.planned.first_entry().filter(|it| *it.key() <= net.now_ns) {
            for call in due.remove() {
                let number = call.send(net);
                self.open.insert((call.node, number), Call { sent_ns: net.now_ns, ..call });
            }
        }
        for (name, node) in &mut net.nodes {
            for (number, reply) in std::mem::take(&mut node.replies) {
                let call = self.open.remove(&(*name, number)).expect("a call has one reply");
                if !reply.allowed && call.retried < call.client.retries {
                    let retry = Call { retried: call.retried + 1, ..call.clone() };
                    let at_ns = reply.at_ns.saturating_add(reply.retry_after.to_ns());
                    self.planned.entry(at_ns).or_default().push(retry);
                }
                self.answered.push((call, reply));
            }
        }
    }

    /// Returns when to poll again. A reply can come at any time.
    pub(super) fn due_ns(&self) -> u64 {
        let planned_ns = self.planned.keys().next().copied().unwrap_or(u64::MAX);
        if self.open.is_empty() { planned_ns } else { 0 }
    }
}

impl Call {
    /// Returns the number under which the node will reply.
    fn send(&self, net: &mut Network) -> u64 {
        let Client { op, cost, reserves, ref endpoint, wait_ns, .. } = *self.client;
        let now_ns = net.now_ns;
        let node = net.node(self.node);
        let request =
            Request::check(endpoint.as_bytes(), self.key.as_bytes()).with_op(op).with_cost(cost);
        if reserves {
            return node.reserve(now_ns, request);
        }
        let wait_ns = wait_ns.unwrap_or_else(|| node.limiter.round_trip().wait_needed_ns());
        node.submit(now_ns, &request, wait_ns)
    }
}
